"""Containment, and stops of services with side effects. The engine is a real systemd; tests/system/engines has
others."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hacore.admin.api.agent_meta_data import check_parameters
from hacore.core.operations.driver import Config
from tests.support.needs import needs
from tests.support.service_handle import ServiceHandle, fails, open_local
from tests.support.systemd_machine import PYTHON as CHECKOUT_PYTHON
from tests.support.systemd_machine import UNITS
from tests.system.services.unit_machine import ONESHOT, SLEEP, UnitMachine

AGENTS = "/usr/lib/ocf/resource.d"
PLAIN: Config = {"command": "exec sleep 1000"}
GUEST = "systemd-run --unit guest sleep 1000"
MOUNT_DISK = "truncate -s 8M /run/disk; mkfs.ext4 -q /run/disk; mount --mkdir -o loop /run/disk /run/data"
SIDE_EFFECTS = {
    "unit:guest.service": (GUEST, "systemctl stop guest"),
    "mount:/run/data": (MOUNT_DISK, "umount /run/data"),
    "address:192.0.2.7": ("ip address add 192.0.2.7/32 dev lo", "ip address delete 192.0.2.7/32 dev lo"),
}
HOLDS_GUEST: Config = {"holds": ["unit:guest.service"]}
CONTAINER_ID = "1f" * 32
needs_disk = needs("mkfs.ext4", "/dev/loop-control")
PYTHON = f"{sys.executable} -IS"
SERVER = """
import os, socket, time
server = socket.create_server("/run/server.sock", family=socket.AF_UNIX)
if os.fork() == 0:
    connection = server.accept()
    time.sleep(1000)
"""
CLIENT = """
import socket, time
client = socket.socket(socket.AF_UNIX)
client.connect("/run/server.sock")
time.sleep(1000)
"""
ENTER_DAEMON_GROUP = "cd /sys/fs/cgroup; mkdir daemon; pgrep -f '[S]erviceCalls' > daemon/cgroup.procs"
"""The process with the drivers comes from outside the machine's control groups, where it can create none."""
START_TOGETHER = """
import pathlib, sys, threading
from hacore.core.documents.decoders import prepare_decoders
from hacore.services.registry import SERVICE_TYPES
from hacore_lab.testing import ServiceCalls
SERVICE_TYPES.load_all()  # as a daemon does before its threads start
prepare_decoders()
for sid in sys.argv[1:]:
    threading.Thread(target=ServiceCalls(pathlib.Path("/run/hacore"), "node1").start, args=(sid, {})).start()
"""
SEARCH_SHARE = """
import pathlib, threading
from hacore.core.protocol.job_requests import FindCopies, Job
from hacore.node.runtime.service_searches import CopyFinder
from hacore.node.runtime.workers import Workers
parameters = {"device": "/usr", "directory": "/run/data", "fstype": "none", "options": "bind"}
own, other = (Job("", f"ocf:{name}", "", {"agent": "heartbeat:Filesystem", "parameters": parameters}) for name in "ab")
finder = CopyFinder(Workers("node1", pathlib.Path("/run/hacore"), None), threading.Event(), shares_machine=False)
for own_services in ((), (own,)):
    outcomes = finder.find(FindCopies((other,), own_services))
    while not outcomes:
        outcomes = finder.find(FindCopies((), ()))
    print(outcomes[0].code)
"""
CHECK_HOLDS = """
import sys
from hacore.admin.api.holds import check_holds
from hacore.core.documents.resources import Resource
check_holds(sys.argv[1], Resource("node1", holds=sys.argv[2:]))
"""
USER_MANAGER = "user.slice/user-7.slice/user@7.service"


@pytest.fixture
def machine() -> Iterator[UnitMachine]:
    with closing(UnitMachine()) as machine:
        machine.wait_until_up()
        yield machine


def assert_stop_fails(service: ServiceHandle, message: str, timeout_s: float = 0) -> None:
    last = ("probe",) if "holds" in service.config else ("kill",)  # a declaration vetoes the kill
    for action, *arguments in (("stop", timeout_s), ("probe",), last, ("stop", 0)):
        with fails(message):
            service(action, *arguments)
    assert service.find_escape()


def list_warnings(service: ServiceHandle) -> list[str]:
    """Return the side effects that keep the service on the node."""
    return list(service("list_side_effects"))


def start_command(machine: UnitMachine, command: str = PLAIN["command"], **settings: object) -> ServiceHandle:
    return machine.open("proc:it", {"command": command, **settings}).start()


def run_python(machine: UnitMachine, script: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    return machine.run(*CHECKOUT_PYTHON, "-c", script, *arguments, check=False, within_s=60)


def populate(machine: UnitMachine, group: str) -> str:
    """Run a process in a new control group; return the command that ends it."""
    script = 'mkdir -p "$0"; sleep 1000 > /dev/null 2>&1 & echo $! | tee "$0/cgroup.procs"'
    pid = int(machine.run("sh", "-c", script, f"/sys/fs/cgroup/{group}").stdout)
    return f"kill {pid}; while [ -e /proc/{pid} ]; do sleep 0.01; done"


def start_server(machine: UnitMachine, settings: str = "") -> None:
    machine.write_file("/run/server.py", SERVER)
    machine.write_file("/run/client.py", CLIENT)
    machine.write_unit("server.service", f"Type=forking\nExecStart={PYTHON} /run/server.py\n{settings}")
    machine.run_shell("systemctl start server")


@needs("ip", "mkfs.ext4", "/dev/loop-control")
@pytest.mark.parametrize("name", SIDE_EFFECTS)
@pytest.mark.parametrize("sid", ["proc:it", pytest.param("unit:it", marks=pytest.mark.slow)])
def test_side_effect_of_a_script_keeps_its_service_on_the_node(machine: UnitMachine, sid: str, name: str) -> None:
    """It is a warning that outlasts a stop. Once it is declared, the stop fails instead."""
    cause, end = SIDE_EFFECTS[name]
    machine.write_file("/run/script", cause)
    machine.write_unit("it.service", f"ExecStartPre=/bin/sh /run/script\n{SLEEP}")
    config: Config = {"command": "sh /run/script; exec sleep 1000"} if sid == "proc:it" else {}
    service = machine.open(sid, config).start()
    assert list_warnings(service) == [name]
    service.stop(20)
    assert list_warnings(service) == [name]
    assert name in service.find_escape()
    declared = service.with_settings(holds=[name])
    assert not list_warnings(declared)
    assert_stop_fails(declared, f"it still holds {name}")
    machine.run_shell(end)
    declared.stop(20)
    assert not list_warnings(service)


@pytest.mark.parametrize("name", SIDE_EFFECTS)
def test_end_of_a_declared_side_effect_is_a_failure(machine: UnitMachine, name: str) -> None:
    """The stop command fails, because nothing is left for it to end."""
    cause, end = SIDE_EFFECTS[name]
    machine.write_file("/run/script", cause)
    machine.write_unit(
        "it.service", "Type=oneshot\nRemainAfterExit=yes\nExecStart=/bin/sh /run/script\nExecStop=/bin/false"
    )
    service = machine.open("unit:it", {"holds": [name]})
    assert service("watch_holds") == "missing"
    service.start()
    assert service("watch_holds") == "active"
    machine.run_shell(end)
    assert service("watch_holds") == f"it has lost {name}"
    service.stop(20)
    assert not service.probe()


@needs("/dev/fuse")
@pytest.mark.parametrize(("filesystem", "is_shareable"), [("fuse.glusterfs", True), ("fuse.other", False)])
def test_only_a_network_file_system_may_stay_mounted_after_a_stop(
    machine: UnitMachine, filesystem: str, is_shareable: bool
) -> None:
    service = start_command(machine, holds=["mount:/run/share"])
    options = "fd=3,rootmode=40000,user_id=0,group_id=0"
    machine.run_shell("mkdir -p /run/share /run/devices; mount -t tmpfs none /run/devices")
    machine.run_shell("mknod /run/devices/fuse c 10 229")
    machine.run_shell(f"mount -ict {filesystem} -o {options} nas:/data /run/share 3<> /run/devices/fuse")
    assert service("watch_holds") == "active"
    if not is_shareable:
        assert_stop_fails(service, "it still holds mount:/run/share")
        machine.run_shell("umount /run/share")
    service.stop(20)


def test_local_mounts_and_workloads_of_users_are_no_warning(machine: UnitMachine) -> None:
    """The start has not ended for hacore until the next probe."""
    service = start_command(machine)
    machine.run_shell("mkdir /run/a; mount --mkdir --bind /run/a /run/b; mount --mkdir -t tmpfs none /run/c")
    populate(machine, f"{USER_MANAGER}/user.slice/libpod-{CONTAINER_ID}.scope")
    populate(machine, "user.slice/user-7.slice/session-c1.scope")
    populate(machine, "lxc/100")
    populate(machine, f"system.slice/docker-{CONTAINER_ID}.scope")
    assert list_warnings(service) == [f"container:{CONTAINER_ID[:12]}", "guest:100"]


@needs_disk
def test_declared_mount_that_only_another_namespace_has_fails_the_stop(machine: UnitMachine) -> None:
    service = start_command(machine, f"{MOUNT_DISK}; exec sleep 1000", holds=["mount:/run/data"])
    machine.run_shell("systemd-run --service-type=exec --unit=copy unshare --mount sleep 1000")
    machine.run_shell("until pgrep -x sleep --count | grep -x 2; do sleep 0.02; done; umount /run/data")
    assert_stop_fails(service, "it still holds mount:/run/data")
    machine.run_shell("systemctl stop copy")
    service.stop(20)


@needs(f"{AGENTS}/heartbeat/Filesystem", "mkfs.ext4", "/dev/loop-control")
@pytest.mark.parametrize("cause", ["stop", "failed start"])
def test_disk_of_a_group_stays_mounted_until_its_declared_guest_has_ended(machine: UnitMachine, cause: str) -> None:
    """The agent would kill the guest, which still shuts down."""
    machine.run_shell("truncate -s 8M /run/disk; mkfs.ext4 -q /run/disk; mkdir /run/data")
    machine.write_file("/run/guest", "cd /run/data; while pgrep -x tail; do sleep 0.1; done; sleep 2; touch /run/ended")
    parameters = {"device": "/run/disk", "directory": "/run/data", "fstype": "ext4", "options": "loop"}
    group = machine.open(
        "group:it",
        {
            "members": ["ocf:disk", "proc:app"],
            "disk": {"agent": "heartbeat:Filesystem", "parameters": parameters},
            "app": {"command": "exec tail -f /dev/null"},
            **HOLDS_GUEST,
        },
    )
    if cause == "stop":
        group.start()
        machine.run_shell("systemd-run --unit guest sh /run/guest")
        group("stop", 30)
    else:
        machine.write_unit("guest.service", "ExecStart=sh /run/guest")
        machine.write_unit("broken.service", "Type=forking\nExecStartPre=systemctl start guest\nExecStart=false")
        with fails("unit:broken"):
            group.with_settings(members=["ocf:disk", "proc:app", "unit:broken"]).start()
    machine.run_shell("test -e /run/ended")


def find_refusal(machine: UnitMachine, sid: str, *holds: str) -> str:
    """Return why the service needs another declaration; "" if it does not."""
    return run_python(machine, CHECK_HOLDS, sid, *holds).stderr


@pytest.mark.parametrize("sid", ["unit:it", "unit:it.timer"])
def test_exec_line_that_calls_an_engine_needs_a_declaration(machine: UnitMachine, sid: str) -> None:
    machine.write_unit("it.service", f"{SLEEP}\nExecStop=/usr/bin/docker compose down")
    assert "calls docker" in find_refusal(machine, sid)
    assert not find_refusal(machine, sid, "container:it")


def test_exec_lines_of_parts_and_with_prefixes_are_checked_but_not_those_of_quadlet(machine: UnitMachine) -> None:
    machine.write_unit("all.service", f"{ONESHOT}\nExecStart=true", "[Unit]\nWants=part@1.service")
    machine.write_unit("part@.service", "ExecStart=docker start -a web%i", "[Unit]\nPartOf=all.service")
    machine.write_unit("renamed.service", "ExecStart=-@/usr/bin/docker web start -a web")
    run = '/usr/bin/podman run --cgroups=split --health-cmd "true || false" image'
    machine.write_unit("quadlet.service", f"ExecStart={run}\nExecStopPost=-/usr/bin/podman rm -f -i web")
    refusals = [find_refusal(machine, f"unit:{name}") for name in ("all", "renamed")]
    assert ["calls docker" in refusal for refusal in refusals] == [True, True]
    assert not find_refusal(machine, "unit:quadlet")


def write_mount(machine: UnitMachine, *lines: str) -> None:
    """Write run-disk.mount, and it.service, which pulls it in. ``lines`` begin in the section [Mount]."""
    machine.write_file(f"{UNITS}/run-disk.mount", "\n".join(("[Mount]", "What=/run/none", "Where=/run/disk", *lines)))
    machine.write_unit("it.service", SLEEP, "[Unit]\nRequiresMountsFor=/run/disk/data /var")


def test_mount_that_a_unit_pulls_in_needs_a_declaration_and_the_advice_works(machine: UnitMachine) -> None:
    write_mount(machine, "Options=bind")
    assert "--holds mount:/run/disk" in find_refusal(machine, "unit:it")
    assert "StopWhenUnneeded=yes" in find_refusal(machine, "unit:it", "mount:/run/other")
    assert not find_refusal(machine, "unit:it", "mount:/run/disk")
    write_mount(machine, "Options=bind", "[Unit]", "StopWhenUnneeded=yes")
    service = machine.open("unit:it", {"holds": ["mount:/run/disk"]}).start()
    machine.run_shell("systemctl start it; findmnt /run/disk")
    service.stop(20)
    machine.run_shell("! findmnt /run/disk")


def test_mount_of_its_own_disk_needs_no_declaration(machine: UnitMachine) -> None:
    write_mount(machine, "Options=bind")
    with_disk = CHECK_HOLDS.replace("holds=sys.argv[2:]", "config={'+disk': sys.argv[2:]}")
    assert "--holds mount:/run/disk" in run_python(machine, with_disk, "unit:it", "LABEL=it:/run/other").stderr
    assert not run_python(machine, with_disk, "unit:it", "LABEL=it:/run/disk").stderr


def test_mount_that_no_move_could_leave_behind_needs_no_declaration(machine: UnitMachine) -> None:
    for lines in (["Type=tmpfs"], ["Options=bind,ro"], ["Options=bind", "[Unit]", "PartOf=it.service"]):
        write_mount(machine, *lines)
        machine.run_shell("systemctl start it")  # systemd links the parts only of a unit that it keeps loaded
        assert not find_refusal(machine, "unit:it"), lines
        machine.run_shell("systemctl stop it run-disk.mount")
    write_mount(machine, "Type=nfsd")  # as nfs-server.service requires
    assert not find_refusal(machine, "unit:it")
    write_mount(machine, "Options=bind")
    machine.write_file(f"{UNITS}/remote-fs.target", "[Unit]\nRequires=run-disk.mount\n")  # as for a line of fstab
    machine.run_shell("systemctl start remote-fs.target")
    assert not find_refusal(machine, "unit:it")


@pytest.mark.parametrize(("file", "sid"), [("web.container", "web"), ("web.pod", "web-pod"), ("web.kube", "web")])
def test_name_of_a_quadlet_file_is_answered_with_the_id_of_its_unit(machine: UnitMachine, file: str, sid: str) -> None:
    with fails(f"use the id unit:{sid}$"):
        machine.open(f"unit:{file}")("check_starters")


@needs("ip", f"{AGENTS}/heartbeat/IPaddr2")
def test_plain_services_are_contained_next_to_each_other_and_to_routine_changes(machine: UnitMachine) -> None:
    machine.run_shell(f"{GUEST}; ip link add eth0 up type veth; ln -s /run /var/run; mkdir /run/resource-agents")
    machine.write_unit(
        "it.service", SLEEP, "[Unit]\nWants=network-online.target absent.service\nRequiresMountsFor=/var"
    )
    address = {"agent": "heartbeat:IPaddr2", "parameters": {"ip": "192.0.2.7", "cidr_netmask": 24, "nic": "eth0"}}
    services = machine.open("proc:it", PLAIN), machine.open("unit:it"), machine.open("ocf:it", address)
    for service in services:
        assert not service.find_escape()
        service.start()
    machine.write_unit("backup.service", SLEEP)
    machine.write_file(f"{UNITS}/backup.timer", "[Timer]\nOnActiveSec=1000\n")
    machine.run_shell("systemctl start backup.timer backup; mount --mkdir -t tmpfs tmpfs /run/user/0")
    for service in services:
        assert not list_warnings(service)
        assert not service.find_escape()
        service("kill")


def test_later_side_effect_requires_a_reset_but_does_not_prevent_a_stop(machine: UnitMachine) -> None:
    service = start_command(machine)
    assert not list_warnings(service)
    machine.run_shell(GUEST)
    assert not list_warnings(service)
    assert "guest.service" in service.find_escape()
    service.stop(20)
    machine.run_shell("systemctl is-active guest")


def test_workloads_of_users_and_guests_require_a_reset_but_logins_do_not(machine: UnitMachine) -> None:
    service = machine.start_unit()
    for group in ("../session-3.scope", "init.scope", "session.slice/dbus.service", "user.slice/podman-pause-1f.scope"):
        populate(machine, f"{USER_MANAGER}/{group}")
    assert not service.find_escape()
    for group, name in {
        f"{USER_MANAGER}/user.slice/libpod-1f.scope": "libpod-1f.scope",
        f"{USER_MANAGER}/app.slice/it.service": "app.slice/it.service",
        "user.slice/user-7.slice/session-c1.scope": "session-c1",
        "qemu.slice/100.scope": "guest:100",
        "lxc/100/ns/system.slice/it.service": "guest:100",
    }.items():
        end = populate(machine, group)
        assert name in service.find_escape()
        machine.run_shell(end)


@pytest.mark.parametrize(
    ("hold", "group", "message"),
    [
        ("guest:100", "qemu.slice/100.scope", "it still holds guest:100"),
        ("container:web", f"system.slice/docker-{CONTAINER_ID}.scope", "their engine does not answer"),
    ],
)
def test_late_workload_prevents_the_stop_only_of_a_service_that_declares_it(
    machine: UnitMachine, hold: str, group: str, message: str
) -> None:
    plain, declared = machine.open("proc:plain", PLAIN).start(), start_command(machine, holds=[hold])
    assert list_warnings(plain) == list_warnings(declared) == []
    end = populate(machine, group)
    plain.stop(20)
    assert_stop_fails(declared, message)
    machine.run_shell(end)
    declared.stop(20)


def test_container_inside_a_guest_belongs_to_that_guest(machine: UnitMachine) -> None:
    """This machine's engines do not list such a container, although they answer."""
    declared = start_command(machine, holds=["container:web"])
    populate(machine, f"lxc/100/ns/system.slice/docker-{CONTAINER_ID}.scope")
    warnings = list_warnings(declared)
    declared.stop(20)
    assert warnings == ["guest:100"]


@pytest.mark.slow
def test_unit_that_a_command_starts_is_a_warning(machine: UnitMachine) -> None:
    machine.write_unit("db.service", SLEEP)
    service = start_command(machine, "systemctl start db; exec sleep 1000")
    assert list_warnings(service) == ["unit:db.service"]


@needs(f"{AGENTS}/heartbeat/Filesystem")
def test_share_that_an_own_service_has_mounted_is_no_copy_of_another(machine: UnitMachine) -> None:
    machine.run_shell("mount --mkdir --bind /usr /run/data")
    outcomes = run_python(machine, SEARCH_SHARE).stdout
    assert outcomes.split() == ["running", "absent"]


@pytest.mark.slow
def test_client_of_a_database_is_not_contained_but_can_be_stopped(machine: UnitMachine) -> None:
    start_server(machine)
    service = start_command(machine, f"trap '' TERM; {PYTHON} /run/client.py")
    assert "client of /run/server.sock" in service.find_escape()
    machine.run_shell(GUEST)
    service.stop(0)


def test_start_lasts_while_its_command_waits_for_a_daemon_of_root(machine: UnitMachine) -> None:
    """The daemon creates the guest only after a while, as an engine does that must first unpack an image."""
    start_server(machine)
    service = start_command(machine, f"(sleep 1; {GUEST}) & exec {PYTHON} /run/client.py")
    assert list_warnings(service) == ["unit:guest.service"]


@pytest.mark.parametrize(
    "settings", [f"{ONESHOT}\nExecStart=/bin/true\nExecStop=/bin/false", f"{SLEEP}\nExecStopPost=/bin/false"]
)
def test_failed_stop_command_counts_until_the_unit_is_reset(machine: UnitMachine, settings: str) -> None:
    service = machine.start_unit(settings)
    for _ in range(2):
        assert_stop_fails(service, "/bin/false has failed.*`systemctl reset-failed it.service`", 20)
        machine.run_shell("systemctl daemon-reload")
    machine.run_shell("systemctl reset-failed it.service")
    service.stop(20)


def test_crash_of_a_plain_unit_is_no_failed_stop(machine: UnitMachine) -> None:
    service = machine.start_unit(f"{SLEEP}\nExecStop=/bin/kill $MAINPID")
    machine.run_shell("pkill -x sleep; until systemctl is-failed it; do sleep 0.05; done")
    service.stop(20)


@pytest.mark.parametrize("is_adopted", [False, True])
def test_stop_waits_for_a_guest_that_outlives_the_stop_command(machine: UnitMachine, is_adopted: bool) -> None:
    machine.write_file("/run/script", GUEST)
    machine.write_unit("it.service", f"{ONESHOT}\nExecStart=/bin/sh /run/script")
    if is_adopted:
        machine.run_shell("systemctl start it")
    service = machine.open("unit:it", HOLDS_GUEST).start()
    assert_stop_fails(service, "guest.service")
    machine.run_shell("(sleep 0.3; systemctl stop guest) > /dev/null 2>&1 &")
    service.stop(20)


def test_services_that_started_together_share_a_warning_and_all_stop(machine: UnitMachine) -> None:
    sids = ["unit:leaky", "unit:plain", "unit:tidy"]
    barrier = "meet() { touch /run/$1-$2; until [ $(ls /run/$1-* | wc -l) = 3 ]; do sleep 0.02; done; }"
    guest = "[ $1 = plain ] || systemd-run --unit guest-$1 sleep 1000"
    machine.write_file("/run/script", f"{barrier}; meet began $1; {guest}; meet ended $1")
    machine.write_unit("plain.service", f"ExecStartPre=/bin/sh /run/script %N\n{SLEEP}")
    machine.write_unit("leaky.service", f"{ONESHOT}\nExecStart=/bin/sh /run/script %N")
    machine.write_unit("tidy.service", f"{ONESHOT}\nExecStart=/bin/sh /run/script %N\nExecStop=systemctl stop guest-%N")
    run_python(machine, START_TOGETHER, *sids).check_returncode()
    services = [*map(machine.open, sids)]
    for service in services:
        assert list_warnings(service) == ["unit:guest-leaky.service", "unit:guest-tidy.service"]
    for service in services:
        service.stop(20)
    assert list_warnings(services[0]) == ["unit:guest-leaky.service"]


@needs_disk
def test_mount_that_a_unit_pulls_in_is_a_warning(machine: UnitMachine) -> None:
    machine.run_shell("truncate -s 8M /run/disk; mkfs.ext4 -q /run/disk")
    machine.write_file(f"{UNITS}/run-data.mount", "[Mount]\nWhat=/run/disk\nWhere=/run/data\nOptions=loop\n")
    service = machine.start_unit(SLEEP, "[Unit]\nRequiresMountsFor=/run/data")
    assert list_warnings(service) == ["mount:/run/data"]
    machine.run_shell("umount /run/data")
    service.stop(20)
    assert "pulls in run-data.mount" in service.find_escape()


@needs(AGENTS)
def test_container_of_an_agent_stays_in_its_scope_and_is_checked_there(machine: UnitMachine) -> None:
    start = "env -i systemd-run --scope --unit box setsid -f sleep 1000"
    machine.run_shell(f"mount -t tmpfs tmpfs {AGENTS}; install -D /dev/null {AGENTS}/test/it")
    machine.write_file(f"{AGENTS}/test/it", f"#!/bin/sh\ncase $1 in start) {start};; monitor) exit 7;; esac")
    service = machine.open("ocf:it", {"agent": "test:it", "stop_timeout_s": 1})
    service.probe()
    machine.run_shell(ENTER_DAEMON_GROUP)
    service.start()
    assert "box.scope" in machine.run_shell("grep ^0: /proc/$(pgrep -x sleep)/cgroup")
    assert list_warnings(service) == ["unit:box.scope"]
    assert_stop_fails(service.with_settings(holds=["unit:box.scope"]), r"box\.scope")


@pytest.mark.parametrize("agent", ["heartbeat:docker", "heartbeat:LVM-activate", "own:agent"])
def test_agent_without_a_kernel_check_is_not_contained(tmp_path: Path, agent: str) -> None:
    assert open_local(tmp_path, "ocf:it", {"agent": agent}).find_escape()


@needs(f"{AGENTS}/heartbeat/pgsql")
def test_agents_that_need_promotion_are_refused() -> None:
    for name in ("conntrackd", "galera"):
        with fails("works only as a promotable clone"):
            check_parameters("ocf:it", {"agent": f"heartbeat:{name}"})
    for name in ("pgsql", "mysql"):
        check_parameters("ocf:it", {"agent": f"heartbeat:{name}"})
