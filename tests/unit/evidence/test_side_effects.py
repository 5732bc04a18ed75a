"""The attribution of side effects, on plain data. tests/system/drivers/test_containment.py has real ones."""

from collections.abc import Iterable, Mapping
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hacore.core.evidence.side_effects import (
    Record,
    Scene,
    SideEffect,
    StopBeginning,
    Survey,
    Suspicion,
    begin_stop,
    discount_stop,
    drop_explained,
    find_newer,
    find_remains,
    find_suspects,
    split_words,
)

ROOT, BEGAN_S = "/sys/fs/cgroup", 100.0
REQUEST = Suspicion.DURING_REQUEST


def group(path: str) -> SideEffect:
    return SideEffect("control group", f"{ROOT}/{path}")


A, B, C = CONTAINERS = [group(f"system.slice/docker-{name}.scope") for name in "abc"]
MOUNT, GUEST = SideEffect("mount", "/srv/data"), group("qemu.slice/100.scope")


def record(appeared: Mapping[SideEffect, Suspicion] | None, **fields: Any) -> Record:
    return Record("boot", BEGAN_S, set(), [], appeared=None if appeared is None else [*appeared.items()], **fields)


def scene(own: Record, new: Iterable[SideEffect], commands: str = "server", /, **others: Record) -> Scene:
    return Scene(own, split_words(commands), dict.fromkeys(new).keys(), others)


@pytest.mark.parametrize(
    ("found", "commands", "is_named"),
    [
        (group("machine.slice/machine-qemu\\x2d1\\x2ddb.scope"), "virsh start db", True),
        (group("machine.slice/machine-qemu\\x2d1\\x2ddb.scope"), "virsh start db2", False),
        (group("system.slice/web.service"), "systemctl start web", True),
        (group("system.slice/web.service"), "systemctl start web.service", True),
        (GUEST, "/usr/sbin/qm start 100", True),
        (GUEST, "sleep 100", False),
        (GUEST, "qm start 101", False),
        (group("lxc/100"), "pct start 100", True),
        (group("plain\\x2dname"), "run plain-name", True),
        (SideEffect("mount", "/lxc/100"), "mount /lxc/100", True),
        (MOUNT, "mount /dev/sdb /srv/data/", True),
        (MOUNT, "ls data", False),
        (SideEffect("address", "10.0.0.5"), "ip address add 10.0.0.5/24 dev eth0", True),
        (SideEffect("address", "10.0.0.5"), "ping 10.0.0", False),
    ],
)
def test_commands_name_side_effects(found: SideEffect, commands: str, is_named: bool) -> None:
    assert found.is_named_in(split_words(commands)) is is_named


def test_old_and_routine_side_effects_count_only_if_they_are_asked_for() -> None:
    old, routine, session = SideEffect("mount", "/home"), SideEffect("mount", "/tmp/x"), group("session-c1.scope")
    survey = Survey({old: False, MOUNT: False, routine: True}, {A: BEGAN_S, B: BEGAN_S + 1, session: BEGAN_S + 1})
    own = record({})
    own.before = {old}
    assert find_newer(own, split_words("server"), survey) == {MOUNT, B}
    assert find_newer(own, split_words("/bin/su -c 'mount /tmp/x /home'"), survey) == {MOUNT, B, routine, session}


def test_unit_of_a_user_is_not_explained_by_a_system_unit_of_the_same_name() -> None:
    of_user = group("user.slice/user-1.slice/user@1.service/app.slice/web.service")
    units = [group("system.slice/web.service"), group("system.slice/system-a.slice/_cpu.service"), of_user]
    assert drop_explained([*units, MOUNT, A], {"web.service", "cpu.service", MOUNT.name}, ROOT) == {of_user, A}


@pytest.mark.parametrize(
    ("own", "commands", "suspects"),
    [
        (record({}), "server", {}),
        (record(None), "server", {A: Suspicion.DURING_START, MOUNT: Suspicion.DURING_START}),
        (record(None, hands_over=True), "server", {A: REQUEST, MOUNT: Suspicion.DURING_START}),
        (record({}, engine="/run/docker.sock"), "server", {A: Suspicion.LATER}),
        (record({}), "/usr/bin/docker-compose up", {A: Suspicion.LATER}),
        (record({}), "docker run split", {A: Suspicion.LATER}),
        (record({}), "docker run --cgroups=enabled", {A: Suspicion.LATER}),
        (record({}), "docker run --cgroups=split", {}),
        (record({}), "qm start 100; mount /srv/data", {GUEST: Suspicion.NAMED, MOUNT: Suspicion.NAMED}),
    ],
)
def test_suspects(own: Record, commands: str, suspects: dict[SideEffect, Suspicion]) -> None:
    assert find_suspects(scene(own, [GUEST, A, MOUNT], commands)) == suspects


@pytest.mark.parametrize(
    ("theirs", "remains"), [(Suspicion.DURING_START, {A}), (REQUEST, {A}), (Suspicion.NAMED, set())]
)
def test_only_a_better_fit_of_another_service_clears_a_suspect(theirs: Suspicion, remains: set[SideEffect]) -> None:
    assert find_remains(scene(record({A: REQUEST}), [A], other=record({A: theirs})), StopBeginning()) == remains


@pytest.mark.parametrize(("is_rival_stopping", "remains"), [(False, set()), (True, {B, C})])
def test_end_during_a_stop_clears_doubtful_suspects_unless_a_rival_stops_too(
    is_rival_stopping: bool, remains: set[SideEffect]
) -> None:
    all_three = dict.fromkeys(CONTAINERS, REQUEST)
    own, other = record(all_three), record(all_three, is_stopping=is_rival_stopping)
    stop = begin_stop(scene(own, CONTAINERS, other=other), has_processes=True, is_attached=True)
    after = scene(own, [B, C], other=other)
    assert find_remains(after, stop) == remains
    assert find_remains(after, discount_stop(own, stop)[1]) == {B, C}


@pytest.mark.parametrize(("has_processes", "remains"), [(False, set()), (True, {B})])
def test_container_that_the_service_has_outlived_was_not_its_own(has_processes: bool, remains: set[SideEffect]) -> None:
    now = scene(record({A: REQUEST, B: REQUEST}), [B], other=record({B: REQUEST}))
    assert find_remains(now, begin_stop(now, has_processes=has_processes, is_attached=False)) == remains


def test_killed_client_without_a_new_container_may_own_an_older_one() -> None:
    own = record({}, engine="/run/docker.sock")
    own, stop = discount_stop(own, begin_stop(scene(own, []), has_processes=True, is_attached=True))
    assert find_remains(scene(own, find_newer(own, set(), Survey({}, {A: BEGAN_S - 50}))), stop) == {A}


@pytest.mark.parametrize("program", ["su", "runuser", "sudo"])
def test_session_of_a_change_of_user_counts(program: str) -> None:
    assert find_newer(record({}), {program}, Survey({}, {group("session-c1.scope"): BEGAN_S + 1}))


def test_certain_suspect_is_not_cleared_by_the_end_of_another() -> None:
    others = {"weaker": record({B: Suspicion.DURING_START}), "starting": record(None)}
    now = scene(record({A: REQUEST, B: REQUEST}), [B, C, MOUNT], "docker run; mount /srv/data", **others)
    assert find_remains(now, StopBeginning({A, B})) == {B, MOUNT}


def test_end_of_a_mount_or_of_a_rivals_container_clears_nothing() -> None:
    now = scene(record({MOUNT: REQUEST}), [B], "docker run")
    assert find_remains(now, StopBeginning({A, B}, {"stopped meanwhile"})) == {B}


def test_stop_may_begin_before_the_start_has_ended() -> None:
    assert begin_stop(scene(record(None), [A]), has_processes=True, is_attached=False).suspects == {A}


def test_older_containers_count_only_for_a_client_without_a_new_one() -> None:
    stops = (StopBeginning(), StopBeginning({A, MOUNT}, was_attached=True), StopBeginning({MOUNT}, was_attached=True))
    assert [discount_stop(record({}), stop)[0].began_s for stop in stops] == [BEGAN_S, BEGAN_S, 0]


effects = st.sampled_from([*CONTAINERS, MOUNT])
appearances = st.dictionaries(effects, st.sampled_from(Suspicion))
records = st.builds(record, appearances, is_stopping=st.booleans(), engine=st.sampled_from(["", "/run/docker.sock"]))
names = st.sampled_from(["one", "two"])
stops = st.builds(StopBeginning, st.sets(effects), st.sets(names), st.booleans())


@given(appearances, st.sets(effects), st.dictionaries(names, records), stops)
def test_nothing_clears_a_side_effect_that_appeared_during_this_start_only(
    appeared: dict[SideEffect, Suspicion], new: set[SideEffect], others: dict[str, Record], stop: StopBeginning
) -> None:
    only_here = group("system.slice/docker-own.scope")
    remains = find_remains(scene(record({**appeared, only_here: REQUEST}), {*new, only_here}, **others), stop)
    assert only_here in remains <= {*new, only_here}


@given(records, st.sets(effects), st.dictionaries(names, records), stops)
def test_kill_never_clears_more_than_an_orderly_stop(
    own: Record, new: set[SideEffect], others: dict[str, Record], stop: StopBeginning
) -> None:
    now = scene(own, new, **others)
    assert find_remains(now, stop) <= find_remains(now, discount_stop(own, stop)[1])


@pytest.mark.parametrize(("theirs", "remains"), [(Suspicion.DURING_START, {A}), (REQUEST, set())])
def test_late_container_is_left_only_to_a_service_that_asked_for_one(theirs: Suspicion, remains: set[Any]) -> None:
    found = scene(record({}), [A], "docker run db", other=record({A: theirs}))
    assert find_remains(found, StopBeginning()) == remains
