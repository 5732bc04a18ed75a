"""Which dependencies really start a unit, and the advice that removes them."""

import pytest

from hacore.core.operations.driver import Starters
from hacore.core.operations.unit_starters import StartLinks, find_starters, list_relevant

BOOT = ("multi-user.target",)
ENABLED = StartLinks(started_by=BOOT, enabled_for=BOOT)
WANTED = StartLinks(started_by=("other.service",))


def advise(parts: dict[str, StartLinks], others: dict[str, StartLinks]) -> Starters:
    machine = {"multi-user.target": StartLinks(started_by=("graphical.target",), is_active=True), **parts, **others}
    return find_starters([*parts], {name: machine[name] for name in list_relevant([*parts], machine)})


@pytest.mark.parametrize(
    "other",
    [StartLinks(), StartLinks(is_active=True, is_managed=True), StartLinks(started_by=("it.service", "other.service"))],
)
def test_unit_that_nothing_starts_is_no_starter(other: StartLinks) -> None:
    assert advise({"it.service": WANTED}, {"other.service": other}) == Starters(())


def test_parts_do_not_start_each_other() -> None:
    parts = {
        "it.service": StartLinks(started_by=("it.socket", "helper.service")),
        "it.socket": StartLinks(started_by=("it.service",), is_active=True),
        "helper.service": StartLinks(started_by=("it.service",), enabled_for=("it.service",), is_active=True),
    }
    assert advise(parts, {}) == Starters(())
    assert advise(parts | {"it.socket": ENABLED}, {}) == Starters(
        ("systemd starts it.socket with multi-user.target",),
        commands=("systemctl stop it.service it.socket helper.service", "systemctl disable it.socket"),
    )


@pytest.mark.parametrize(
    ("other", "commands"),
    [
        (ENABLED, ("stop it.service", "disable other.service")),
        (StartLinks(enabled_for=("printer.target",)), ("stop it.service", "disable other.service")),
        (StartLinks(is_active=True), ("stop it.service other.service",)),
        (StartLinks(started_by=("other.timer",)), ("stop it.service other.timer", "disable other.timer")),
        (StartLinks(started_by=BOOT), ("stop it.service", "mask other.service")),
    ],
)
def test_advice_removes_the_origin_of_a_chain(other: StartLinks, commands: tuple[str, ...]) -> None:
    timer = StartLinks(enabled_for=("timers.target",), is_active=True)
    advice = advise({"it.service": WANTED}, {"other.service": other, "other.timer": timer})
    assert advice.found == ("systemd starts it.service with other.service",)
    assert advice.commands == tuple(f"systemctl {command}" for command in commands)


def test_unit_that_is_enabled_for_another_leaves_that_one_alone() -> None:
    advice = advise({"it.service": StartLinks(("other.service",), (), ("other.service",))}, {"other.service": ENABLED})
    assert advice.commands == ("systemctl stop it.service", "systemctl disable it.service")


@pytest.mark.parametrize(
    ("source", "edit"),
    [
        ("", "the dependency of graphical.target on it.service"),
        ("/etc/it.container", "[Install] from /etc/it.container"),
    ],
)
def test_link_that_no_command_removes_needs_an_edit(source: str, edit: str) -> None:
    unit = StartLinks(started_by=("graphical.target",), install_source=source)
    advice = advise({"it.service": unit}, {"graphical.target": StartLinks(is_boot_target=True)})
    assert advice.advice[-1] == f"remove {edit} on every node, and run `systemctl daemon-reload`"
    assert advice.commands == ("systemctl stop it.service",)


def test_advice_names_the_other_instances_of_a_wrapper() -> None:
    wrapper = StartLinks(started_by=BOOT, enabled_for=BOOT, consists_of=("it.service", "management.service"))
    advice = advise({"it.service": WANTED}, {"other.service": wrapper})
    assert "without other.service, systemd no longer runs management.service" in advice.advice[-1]
