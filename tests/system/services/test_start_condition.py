"""The start condition of a unit, with a real systemd: which units it covers, and what it means to them."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from hacore.services.unit.start_condition import FILE_NAME, PERMISSIONS, UNIT_DIRECTORY
from tests.support.service_handle import fails
from tests.support.systemd_machine import BOOT_SCRIPT, PYTHON, UNITS
from tests.system.services.unit_machine import ONESHOT, SLEEP, UnitMachine

BOOT_WITH_ETC = BOOT_SCRIPT.replace("exec env", f"mount -t tmpfs tmpfs {UNIT_DIRECTORY}\nexec env").replace(
    "SYSTEMD_UNIT_PATH=", f"SYSTEMD_UNIT_PATH={UNIT_DIRECTORY}:"
)
WRITE_DROP_INS = """
import sys
from pathlib import Path
from hacore.services.unit import drop_ins, open_reader, start_condition
start_condition.prepare()
reader = open_reader(Path("/run/hacore"), "unit:it", {"unit": sys.argv[1]})
covered = drop_ins.list_covered(reader, [unit.name for unit in reader.read()], (), sys.argv[2:])
for unit in covered:
    start_condition.write(unit, reader.name)
if drop_ins.list_unread(covered):
    drop_ins.reload_systemd()
print(*covered)
"""
INSTALL = "[Install]\nWantedBy=multi-user.target"


class ConditionMachine(UnitMachine):
    """A machine whose systemd reads a directory of its own in /etc."""

    def write_drop_ins(self, unit: str = "it.service", *holds: str) -> set[str]:
        """Write the drop-ins of a service, as an LRM does, and return their units."""
        return {*self.run(*PYTHON, "-c", WRITE_DROP_INS, unit, *holds).stdout.split()}

    def can_start(self, unit: str = "it.service") -> bool:
        """Restart the unit by hand, which must report success, and return whether it is active then."""
        self.run("systemctl", "restart", unit)
        return self.is_active(unit)

    def is_active(self, unit: str) -> bool:
        return self.run("systemctl", "is-active", unit, check=False).returncode == 0


def write_mount(machine: ConditionMachine, name: str, dependency: str = "") -> None:
    """Write the unit that mounts /tmp/NAME."""
    machine.run("mkdir", f"/run/{name}")
    mount = f"[Mount]\nWhat=/run/{name}\nOptions=bind\nWhere=/tmp/{name}"
    machine.write_file(f"{UNITS}/tmp-{name}.mount", f"[Unit]\nDefaultDependencies=no\n{dependency}\n{mount}")


@pytest.fixture(scope="module")
def machine_with_etc() -> Iterator[ConditionMachine]:
    with closing(ConditionMachine(BOOT_WITH_ETC)) as machine:
        machine.wait_until_up()
        yield machine


@pytest.fixture
def machine(machine_with_etc: ConditionMachine) -> Iterator[ConditionMachine]:
    yield machine_with_etc
    machine_with_etc.remove_units()
    machine_with_etc.run_shell(f"rm -rf {UNIT_DIRECTORY}/* {PERMISSIONS}; systemctl daemon-reload")


def test_parts_and_triggers_are_covered_but_no_shared_unit(machine: ConditionMachine) -> None:
    pulled_in = "it@1.service it-helper.service it-needed.service it-shared.service it-dump.timer"
    machine.write_unit("it.service", f"{ONESHOT}\nExecStart=true", f"[Unit]\nWants={pulled_in}")
    machine.write_unit("it@.service", SLEEP, "[Unit]\nPartOf=it.service")
    machine.write_unit("it-helper.service", SLEEP, "[Unit]\nBindsTo=it.service")
    machine.write_unit("it-needed.service", SLEEP)
    machine.write_unit("it-shared.service", SLEEP, "[Unit]\nPartOf=it.service it-needed.service")
    machine.write_unit("it-dump.service", SLEEP, "[Unit]\nWants=it.service")
    machine.write_file(f"{UNITS}/it-dump.timer", "[Timer]\nOnActiveSec=1000")
    machine.write_file(f"{UNITS}/it@1.socket", "[Socket]\nListenStream=/run/it.socket")
    machine.write_file(f"{UNITS}/it.timer", "[Timer]\nOnActiveSec=1000")
    covered = machine.write_drop_ins()
    triggers = {"it-dump.timer", "it@1.socket", "it.timer"}
    assert covered == {"it.service", "it@1.service", "it-helper.service", "it-dump.service", *triggers}
    assert not any(map(machine.can_start, covered))
    assert machine.can_start("it-needed.service")
    machine.start_service()
    assert all(map(machine.is_active, ("it@1.service", "it-helper.service", "it-dump.timer")))


@pytest.mark.parametrize("instance", ["it@a.service", r"it@a\x2db.service"])
def test_instance_is_covered_without_its_siblings(machine: ConditionMachine, instance: str) -> None:
    machine.write_unit("it@.service", SLEEP, INSTALL)
    assert machine.write_drop_ins(instance) == {instance}
    machine.run("systemctl", "enable", instance)
    assert not machine.can_start(instance)
    assert machine.can_start("it@other.service")
    assert machine.open("unit:it", {"unit": instance}).start().probe()


def test_timer_and_its_job_are_covered(machine: ConditionMachine) -> None:
    machine.write_unit("it.service", SLEEP)
    machine.write_file(f"{UNITS}/it.timer", "[Timer]\nOnCalendar=2100-01-01\nPersistent=true")
    assert not any(map(machine.can_start, machine.write_drop_ins("it.timer") | {"it.service"}))
    machine.open("unit:it.timer").start()
    assert machine.can_start("it.service")


def test_declared_mount_is_not_pulled_in_by_a_skipped_start(machine: ConditionMachine) -> None:
    for name in ("data", "other"):
        write_mount(machine, name)
    machine.write_unit("it.service", SLEEP, "[Unit]\nRequiresMountsFor=/tmp/data/files /tmp/other")
    assert machine.write_drop_ins("it.service", "mount:/tmp/data") == {"it.service", "tmp-data.mount"}
    assert not machine.can_start()
    assert (machine.is_active("tmp-data.mount"), machine.is_active("tmp-other.mount")) == (False, True)
    machine.start_service()
    assert machine.is_active("tmp-data.mount")


def test_declared_file_server_is_left_to_the_other_units_that_need_it(machine: ConditionMachine) -> None:
    """If systemd skipped the mount, they would start all the same, and write into the empty directory."""
    mount = "[Unit]\nDefaultDependencies=no\n[Mount]\nWhat=192.0.2.1:/export\nType=nfs\nWhere=/tmp/share"
    machine.write_file(f"{UNITS}/tmp-share.mount", mount)
    machine.write_unit("it.service", SLEEP, "[Unit]\nRequiresMountsFor=/tmp/share")
    assert machine.write_drop_ins("it.service", "mount:/tmp/share") == {"it.service"}


def test_declared_unit_is_not_pulled_in_by_a_skipped_start(machine: ConditionMachine) -> None:
    machine.write_unit("it-db.service", "ExecStart=/bin/sleep 1001")
    machine.write_unit("it.service", SLEEP, "[Unit]\nRequires=it-db.service")
    machine.write_drop_ins("it.service", "unit:it-db.service")
    assert not machine.can_start()
    assert not machine.is_active("it-db.service")
    machine.start_service()
    assert machine.is_active("it-db.service")


def test_declared_unit_and_mount_are_covered_behind_other_units(machine: ConditionMachine) -> None:
    write_mount(machine, "deep")
    machine.write_unit("it-db.service", "ExecStart=/bin/sleep 1001")
    machine.write_unit("it-engine.service", "ExecStart=/bin/sleep 1002", "[Unit]\nWants=it-db.service")
    needs = "Requires=it-db.service\nAfter=it-db.service\nRequiresMountsFor=/tmp/deep"
    machine.write_file(f"{UNITS}/it-all.target", f"[Unit]\n{needs}")
    machine.write_unit("it.service", SLEEP, "[Unit]\nWants=it-all.target it-engine.service\nAfter=it-all.target")
    covered = machine.write_drop_ins("it.service", "unit:it-db.service", "unit:it-absent.service", "mount:/tmp/deep")
    assert covered == {"it.service", "it-all.target", "it-db.service", "tmp-deep.mount"}
    assert not machine.can_start()
    assert not any(map(machine.is_active, covered))
    machine.start_service()
    assert all(map(machine.is_active, covered))


def test_target_and_mount_that_are_parts_are_covered(machine: ConditionMachine) -> None:
    write_mount(machine, "part", "PartOf=it.service")
    machine.write_unit("it-worker.service", "ExecStart=/bin/sleep 1001", "[Unit]\nPartOf=it-all.target")
    machine.write_file(f"{UNITS}/it-all.target", "[Unit]\nWants=it-worker.service\nPartOf=it.service")
    machine.write_unit("it.service", SLEEP, "[Unit]\nWants=it-all.target\nRequiresMountsFor=/tmp/part")
    parts = {"it.service", "it-all.target", "it-worker.service", "tmp-part.mount"}
    machine.write_drop_ins()
    assert not machine.can_start()
    assert [*filter(machine.is_active, parts)] == []
    machine.start_service()
    assert all(map(machine.is_active, parts))
    machine.stop_service()


@pytest.mark.parametrize(
    "starter",
    [
        "systemctl start it-alias",
        "systemctl start it-all.target",
        "systemctl start it-client",
        "systemctl start it-failing || true",
        "systemctl start it-other.timer",
        "systemctl start it-other.path",
        "systemd-run --property Wants=it.service true",
    ],
)
def test_starter_that_is_installed_later_starts_nothing(machine: ConditionMachine, starter: str) -> None:
    machine.write_unit("it.service", SLEEP)
    machine.write_drop_ins()
    machine.run_shell(f"ln -s it.service {UNITS}/it-alias.service")
    files = {
        "it-all.target": "[Unit]\nUpholds=it.service",
        "it-client.service": "[Unit]\nRequires=it.service\n[Service]\nExecStart=true",
        "it-failing.service": "[Unit]\nOnFailure=it.service\n[Service]\nExecStart=false",
        "it-other.timer": "[Timer]\nOnActiveSec=0\nAccuracySec=1ms\nUnit=it.service",
        "it-other.path": "[Path]\nPathExists=/run\nUnit=it.service",
        "it-keeper.target": "[Unit]\nAfter=it.service",
    }
    for name, text in files.items():
        machine.write_file(f"{UNITS}/{name}", text)
    # systemd would unload the skipped unit, and forget the attempt, unless an active unit refers to it.
    machine.run_shell(f"systemctl start it-keeper.target; {starter}")
    machine.wait_until("systemctl show it -P ConditionTimestamp | grep -q .")
    assert machine.run_shell("systemctl show it -P ConditionResult") == "no\n"
    assert not machine.has_process("/bin/sleep 1000")


@pytest.mark.parametrize("dependency", ["Requires", "Wants", "BindsTo"])
def test_member_starts_with_the_later_member_that_it_pulls_in(machine: ConditionMachine, dependency: str) -> None:
    check = "ExecStartPre=systemctl is-active it-db"
    machine.write_unit("it-db.service", "ExecStart=/bin/sleep 1001")
    machine.write_unit("it.service", f"{check}\n{SLEEP}", f"[Unit]\n{dependency}=it-db.service\nAfter=it-db.service")
    for unit in ("it.service", "it-db.service"):
        machine.write_drop_ins(unit)
    group = machine.open("group:it", {"members": ["unit:it", "unit:it-db"]})
    assert group.start().probe()
    group.stop()
    assert not any(map(machine.can_start, ("it.service", "it-db.service")))


@pytest.mark.parametrize("first", ["unit:it", "proc:it"])
def test_failed_start_leaves_no_permission_of_a_later_member(machine: ConditionMachine, first: str) -> None:
    machine.write_unit("it.service", "ExecStart=false")
    machine.write_unit("it-db.service", SLEEP)
    machine.write_drop_ins("it-db.service")
    settings = {"command": "false"} if first == "proc:it" else {}
    with fails("exited"):
        machine.open("group:it", {"members": [first, "unit:it-db"], "it": settings}).start()
    assert not machine.can_start("it-db.service")


def test_enabling_a_unit_for_its_engine_does_not_make_that_its_part(machine: ConditionMachine) -> None:
    machine.write_unit("it-engine.service", "ExecStart=/bin/sleep 1001", INSTALL)
    machine.write_unit("it.service", SLEEP, "[Unit]\nRequires=it-engine.service\n[Install]\nWantedBy=it-engine.service")
    machine.run_shell("systemctl enable it it-engine; systemctl start multi-user.target")
    assert machine.write_drop_ins() == {"it.service"}
    machine.stop_service()
    assert machine.is_active("it-engine.service")


def test_own_conditions_keep_their_meaning(machine: ConditionMachine) -> None:
    conditions = "ConditionPathExists=|/run/first\nConditionPathExists=|/run/second\nConditionPathExists=!/run/off"
    machine.write_unit("it.service", SLEEP, f"[Unit]\n{conditions}")
    machine.write_drop_ins()
    machine.run_shell("touch /run/second")
    assert not machine.can_start()
    machine.start_service()
    for change in ("touch /run/off", "rm /run/off /run/second"):
        machine.run_shell(change)
        assert not machine.can_start()


def test_enabled_unit_is_refused_unless_its_condition_is_in_force(machine: ConditionMachine) -> None:
    def is_refused() -> bool:
        return bool(machine.call("check_starters").found)

    machine.write_unit("it.service", SLEEP, INSTALL)
    machine.run_shell("systemctl enable it; systemctl start multi-user.target; systemctl stop it")
    assert is_refused()
    machine.write_drop_ins()
    assert not is_refused()
    directory = f"{UNIT_DIRECTORY}/it.service.d"
    machine.write_file(f"{directory}/override.conf", "[Unit]\nConditionPathExists=")
    assert not is_refused()
    assert not machine.can_start()
    machine.run_shell(f"mv {directory}/{FILE_NAME} /run/drop-in")  # it would be missing at a boot
    assert is_refused()
    machine.run_shell(f"systemctl daemon-reload; mv /run/drop-in {directory}/{FILE_NAME}")  # systemd has not read it
    assert is_refused()
    machine.write_file(f"{directory}/zzz.conf", "[Unit]\nConditionHost=")
    assert is_refused()
    assert machine.can_start()


@pytest.mark.parametrize("end", [("stop", None), ("kill",)], ids=["stop", "kill"])
def test_permission_lasts_from_the_start_to_the_end(machine: ConditionMachine, end: tuple[str, ...]) -> None:
    machine.write_unit("it.service", f"{SLEEP}\nRestart=always")
    machine.write_drop_ins()
    machine.start_service()
    assert machine.can_start()
    machine.run_shell("systemctl kill it")
    machine.wait_until("systemctl show it | grep -qx NRestarts=1 && systemctl is-active it")
    machine.call(*end)
    assert not machine.can_start()


def test_stop_after_a_failed_start_ends_the_permission(machine: ConditionMachine) -> None:
    machine.write_unit("it.service", f"ExecStartPre=test -e /run/repaired\n{SLEEP}")
    machine.write_drop_ins()
    with fails("exited right after its start"):
        machine.start_service()
    machine.stop_service()
    machine.run_shell("touch /run/repaired")
    assert not machine.can_start()


def test_service_starts_with_the_drop_in_of_its_earlier_unit(machine: ConditionMachine) -> None:
    machine.write_unit("it.service", f"{ONESHOT}\nExecStart=true", "[Unit]\nWants=it@1.service")
    machine.write_unit("it@.service", SLEEP, "[Unit]\nPartOf=it.service")
    machine.write_drop_ins()
    machine.open("unit:it", {"unit": "it@1.service"}).start().stop()
    assert not machine.can_start("it@1.service")


@pytest.mark.parametrize("verb", ["restart", "stop"])
def test_restart_by_hand_is_no_failure_but_a_stop_is(machine: ConditionMachine, verb: str) -> None:
    stop = "ExecStop=/bin/sh -c 'kill $MAINPID; until rm /run/go-on; do sleep 0.05; done'"
    machine.write_unit("it@.service", f"{SLEEP}\n{stop}", "[Unit]\nPartOf=it.service")
    machine.start_unit(f"{ONESHOT}\nExecStart=true", "[Unit]\nWants=it@1.service")
    machine.run("systemctl", verb, "--no-block", "it")
    machine.wait_for_state("it@1", "deactivating")
    try:
        if verb == "restart":
            assert machine.is_running()
        else:
            with fails("is stopping|is not active"):
                machine.is_running()
    finally:
        machine.run_shell("touch /run/go-on")
    machine.wait_for_state("it@1", "active" if verb == "restart" else "inactive")
    machine.run_shell("touch /run/go-on; systemctl stop it@1")


def test_cleanup_disables_units_and_keeps_the_condition_of_one_that_would_start(machine: ConditionMachine) -> None:
    machine.write_unit("it.service", SLEEP, INSTALL)
    machine.write_file(f"{UNITS}/it.timer", f"[Timer]\nOnActiveSec=1000\n{INSTALL}")
    machine.write_unit("it-fixed.service", SLEEP)
    machine.write_file(f"{UNITS}/it.target", f"[Unit]\nWants=it-fixed.service\n{INSTALL}")
    machine.run_shell("systemctl enable it it.timer it.target; systemctl start it.timer")
    for unit in ("it.service", "it-fixed.service"):
        machine.write_drop_ins(unit)
    cleanup = machine.run(*PYTHON, "-m", "hacore", "daemon", "cleanup", check=False)
    assert cleanup.returncode == 1
    assert "systemd starts it-fixed.service with it.target" in " ".join(cleanup.stderr.split())
    assert machine.run("systemctl", "is-enabled", "it", "it.timer", check=False).stdout.split() == ["disabled"] * 2
    assert not machine.is_active("it.timer")
    assert machine.can_start()
    assert not machine.can_start("it-fixed.service")


def test_cleanup_frees_a_unit_that_an_enabled_member_requires(machine: ConditionMachine) -> None:
    machine.write_unit("it-db.service", SLEEP)
    machine.write_unit("it-web.service", SLEEP, f"[Unit]\nRequires=it-db.service\n{INSTALL}")
    for unit in ("it-db.service", "it-web.service"):
        machine.write_drop_ins(unit)
    machine.run_shell("systemctl enable it-web; systemctl start multi-user.target")
    machine.run(*PYTHON, "-m", "hacore", "daemon", "cleanup")
    assert machine.can_start("it-db.service")


# ------------------------------------------------------------------------------------------------------- the keeper

RUN_KEEPER = """
import sys
from pathlib import Path
from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.resources import Resource
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.settings_document import Settings
from hacore.linux.clock import now_s
from hacore.node.runtime.condition_keeper import ConditionKeeper
from hacore.node.runtime.workers import Workers
is_forbidden = sys.argv[1] == "True"
resources = {"unit:it": Resource(node) for node in sys.argv[2:]}
status = Status(services={"unit:it": ServiceRecord("started", node, "1") for node in sys.argv[2:]})
duties = NodeDuties("node1", status, resources, LrmStatus("active", 0), Settings())
keeper = ConditionKeeper(Workers("node1", Path("/run/hacore"), None), lambda: duties, lambda sid: is_forbidden)
for task in keeper.safety_tasks.values():
    assert task.finish(now_s() + 600)
"""


def run_keeper(machine: ConditionMachine, *node: str, is_forbidden: bool = False) -> None:
    """Let the keeper of node1 follow a service that is on this node, or without one, has been removed."""
    machine.run(*PYTHON, "-c", RUN_KEEPER, str(is_forbidden), *node)


def test_keeper_lets_a_unit_start_only_on_its_node(machine: ConditionMachine) -> None:
    machine.write_unit("it.service", SLEEP)
    run_keeper(machine, "node2")
    assert not machine.can_start()
    machine.start_service()
    run_keeper(machine, "node1")
    assert machine.can_start()
    run_keeper(machine, "node2")
    assert not machine.can_start()


def test_interlock_overrules_duties_that_would_let_a_unit_start(machine: ConditionMachine) -> None:
    machine.write_unit("it.service", SLEEP)
    run_keeper(machine, "node2")
    machine.start_service()
    run_keeper(machine, "node1")
    assert machine.can_start()
    run_keeper(machine, "node1", is_forbidden=True)
    assert not machine.can_start()


def test_keeper_disables_the_unit_of_a_removed_service_before_it_frees_it(machine: ConditionMachine) -> None:
    machine.write_unit("it.service", SLEEP, INSTALL)
    run_keeper(machine, "node2")
    machine.run("systemctl", "enable", "it.service")
    run_keeper(machine)
    assert machine.run("systemctl", "is-enabled", "it.service", check=False).stdout == "disabled\n"
    assert machine.can_start()
