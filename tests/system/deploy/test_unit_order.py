"""The order in which a real systemd stops hacore.service, the units that it manages, and those that it needs."""

import pytest

from tests.support.systemd_machine import ROOT, UNITS, SystemdMachine, needs_systemd
from tests.support.waiting import wait_until

pytestmark = needs_systemd

PROXMOX_SERVICES = ("corosync", "pve-cluster", "pve-guests", "pvedaemon", "pveproxy", "qmeventd", "lxc", "ssh")
SERVICES = (*PROXMOX_SERVICES, "blk-availability", "rtslib-fb-targetctl", "tgt", "registered")
NEEDED_UNITS = ("pve-storage.target", *SERVICES)
ENDLESS_STOP = "[Service]\nType=simple\nExecStart=\nExecStart=sleep infinity\nExecStop=sleep infinity\n"


def test_units_of_proxmox_and_of_agents_wait_until_hacore_has_stopped(machine: SystemdMachine) -> None:
    def read_state(unit: str) -> str:
        return machine.run("systemctl", "is-active", unit, check=False).stdout.strip()

    for name in (*SERVICES, "unrelated"):
        machine.write_unit(f"{name}.service", "ExecStart=sleep infinity")
    machine.write_file(f"{UNITS}/pve-storage.target", "[Unit]\n")
    machine.write_file(f"{UNITS}/resource-agents-deps.target", "[Unit]\nAfter=registered.service\n")
    unit = (ROOT / "packaging/systemd/hacore.service").read_text()
    machine.write_file(f"{UNITS}/hacore.service", unit + ENDLESS_STOP)
    machine.run("systemctl", "start", "hacore", "unrelated", *NEEDED_UNITS)
    machine.run_shell("systemctl start --no-block shutdown.target")
    wait_until(lambda: read_state("unrelated") == "inactive")
    assert read_state("hacore") == "deactivating"
    assert [unit for unit in NEEDED_UNITS if read_state(unit) != "active"] == []
    assert machine.run_shell("systemctl show hacore -P TimeoutStopUSec") == "infinity\n"


SHOP = {"members": ["unit:db", "unit:app"]}


@pytest.fixture
def shop(machine: SystemdMachine) -> SystemdMachine:
    """A machine on which each unit logs the end of its stop. The database requires a disk, and hacore never ends."""
    for name, more in {
        "disk": "",
        "db": "Requires=disk.service\nAfter=disk.service",
        "app": "",
        "other": "",
    }.items():
        service = "ExecStart=sleep infinity\nExecStopPost=sh -c 'echo %N >> /run/stopped'"
        machine.write_unit(f"{name}.service", service, f"[Unit]\n{more}")
    machine.write_unit("hacore.service", "ExecStart=sleep infinity\nExecStop=sleep infinity")
    machine.run_shell("systemctl start hacore disk other")
    return machine


def list_stopped(machine: SystemdMachine) -> list[str]:
    return machine.run("cat", "/run/stopped", check=False).stdout.split()


def begin_shutdown(machine: SystemdMachine) -> None:
    machine.run_shell(": > /run/stopped; systemctl start --no-block --job-mode=replace-irreversibly shutdown.target")
    wait_until(lambda: "other" in list_stopped(machine))


@pytest.mark.parametrize(
    "how", ["start", pytest.param("restart", marks=pytest.mark.slow), pytest.param("adopt", marks=pytest.mark.slow)]
)
def test_shutdown_leaves_the_stop_of_a_group_to_hacore(shop: SystemdMachine, how: str) -> None:
    group = shop.open("group:shop", SHOP)
    if how == "adopt":
        shop.run_shell("systemctl start db app")
    elif how == "restart":
        group("start")
        group("stop", None)
    group("adopt" if how == "adopt" else "start")
    begin_shutdown(shop)
    assert group("probe")
    group("stop", None)
    wait_until(lambda: list_stopped(shop) == ["other", "app", "db", "disk"])


@pytest.mark.slow
def test_systemd_stops_the_units_that_hacore_has_left(shop: SystemdMachine) -> None:
    shop.call_resource("start", "group:shop", SHOP)
    begin_shutdown(shop)
    shop.run_shell("systemctl kill --signal KILL hacore")
    wait_until(lambda: sorted(list_stopped(shop)) == ["app", "db", "disk", "other"])


@pytest.mark.slow
@pytest.mark.parametrize("action", [("stop", 4), ("kill",)])
def test_unit_is_stopped_although_systemd_would_stop_another_one_first(
    shop: SystemdMachine, action: tuple[str]
) -> None:
    shop.write_unit("app.service", "ExecStart=sleep infinity", "[Unit]\nAfter=db.service")
    for sid in SHOP["members"]:
        shop.call_resource("start", sid, {})
    begin_shutdown(shop)
    shop.call_resource(action[0], "unit:db", {}, *action[1:])
    assert "db" in list_stopped(shop)


@pytest.mark.slow
def test_unit_that_is_ordered_after_hacore_makes_no_cycle(shop: SystemdMachine) -> None:
    shop.write_file(f"{UNITS}/multi-user.target", "[Unit]\nAfter=hacore.service\n")
    shop.write_unit("app.service", "ExecStart=sleep infinity", "[Unit]\nAfter=multi-user.target")
    shop.run_shell("systemctl start multi-user.target")
    shop.call_resource("start", "group:shop", SHOP)
    holds = shop.run("systemctl", "list-units", "--plain", "--no-legend", "hacore-hold-*").stdout.splitlines()
    assert [line.split()[0] for line in holds] == ["hacore-hold-db.service"]
