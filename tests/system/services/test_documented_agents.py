"""The OCF agents that the docs name, as the real programs of Debian 13.

Those of containers and guests run on a machine with the engines. ZFS has a kernel with its module, and all others
share one User-mode Linux.
"""

import json
import re
import shlex
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from subprocess import CompletedProcess
from typing import NamedTuple, TypeAlias

import pytest

from hacore.admin.api.agent_meta_data import PROMOTABLE_AGENTS, needs_pacemaker
from hacore.services.ocf import DEFAULT_OCF_ROOT
from tests.support.etcd.network import Network, needs_namespaces
from tests.support.etcd.releases import BUILD_DIR
from tests.support.machine import MAX_WAIT_S, Machine
from tests.support.needs import needs
from tests.support.repository import ROOT
from tests.support.uml_machine import UmlMachine
from tests.support.waiting import wait_for
from tests.system.engines.lab import IMAGE, LAB_MARKS, EngineMachine
from tests.system.vm.driver_guest import boot_guest

Test: TypeAlias = Callable[..., None]

AGENTS_ROOT = BUILD_DIR.with_name("agents")
ZFS_ROOT = BUILD_DIR.with_name("zfs")
INSTALLED_AGENTS = Path(DEFAULT_OCF_ROOT, "resource.d")
GUEST_MARKS = [pytest.mark.vm, pytest.mark.timeout(1800), needs(str(AGENTS_ROOT)), needs_namespaces]
POOL_MARKS = [pytest.mark.vm, pytest.mark.timeout(1800), needs(str(ZFS_ROOT)), needs_namespaces]

PREPARE_GUEST = """
for unit in apache2 mariadb nfs-server nginx postgresql redis-server
do rm -f etc/systemd/system/multi-user.target.wants/$unit.service; done
echo 'global { system_id_source = "uname" }' > etc/lvm/lvmlocal.conf
"""
SHELL_SETUP = """
export PYTHONPATH=/srv/hacore PYTHONPYCACHEPREFIX=/var/cache/python
make_disk() { modprobe loop; truncate -s 32M /var/tmp/$1; ln -s $(losetup --find --show /var/tmp/$1) /dev/$1; }
make_volume() {
    make_disk $1-disk
    vgcreate -q --setautoactivation n $1 /dev/$1-disk
    lvcreate -q -L 24M -n data $1
}
make_luks() { echo key > /etc/key; cryptsetup luksFormat -q --pbkdf pbkdf2 --pbkdf-force-iterations 1000 $1 /etc/key; }
make_array() {
    make_disk $1-a; make_disk $1-b; modprobe raid1
    mdadm --create /dev/$1 --run --level 1 --raid-devices 2 --assume-clean $(realpath /dev/$1-a /dev/$1-b)
    mdadm --detail --brief /dev/$1 > /etc/$1.conf
    udevadm settle; mdadm --stop /dev/$1
}
"""
CYCLE = ["stopped", "running", "stopped"]


class Case(NamedTuple):
    """The parameters of an agent, and the script that creates what they name."""

    parameters: dict[str, object] = {}  # noqa: RUF012 - never changed
    setup: str = ""


LIO = {"implementation": "lio-t"}
LUKS = {"crypt_type": "luks2", "key_file": "/etc/key"}
IQN = "iqn.2020-01.org.example"
POSTGRESQL = "/usr/lib/postgresql/17/bin"
CONTAINER = Case({"image": IMAGE, "run_cmd": "work app", "run_opts": "--network none"})

GUEST_CASES = {
    "pacemaker:Dummy": Case(),
    "heartbeat:Dummy": Case(),
    "heartbeat:Delay": Case({"startdelay": 0, "stopdelay": 0, "mondelay": 0}),
    "heartbeat:anything": Case({"binfile": "/bin/sleep", "cmdline_options": 1000}),
    "heartbeat:IPaddr": Case({"ip": "192.0.2.7", "cidr_netmask": 24, "nic": "eth0"}),
    "heartbeat:IPaddr2": Case({"ip": "192.0.2.8", "cidr_netmask": 24, "nic": "eth0"}),
    "heartbeat:IPv6addr": Case(
        {"ipv6addr": "2001:db8::7", "cidr_netmask": 64, "nic": "eth0"}, "ip address add 2001:db8::1/64 dev eth0 nodad"
    ),
    "heartbeat:Filesystem": Case(
        {"device": "/dev/plain", "directory": "/srv/plain", "fstype": "ext4"}, "make_disk plain; mkfs.ext4 /dev/plain"
    ),
    "heartbeat:LVM-activate": Case(
        {"vgname": "alone", "vg_access_mode": "system_id"}, "make_volume alone; vgchange -an alone"
    ),
    "heartbeat:crypt": Case(
        {"encrypted_dev": "/dev/secret", "crypt_dev": "clear", **LUKS}, "make_disk secret; make_luks /dev/secret"
    ),
    "heartbeat:mdraid": Case({"md_dev": "/dev/md1", "mdadm_conf": "/etc/md1.conf"}, "make_array md1"),
    "heartbeat:Raid1": Case({"raiddev": "/dev/md2", "raidconf": "/etc/md2.conf"}, "make_array md2"),
    "heartbeat:sfex": Case({"device": "/dev/lock"}, "make_disk lock; sfex_init /dev/lock"),
    "heartbeat:AoEtarget": Case({"device": "/dev/blade", "shelf": 1, "slot": 1}, "make_disk blade"),
    "heartbeat:iSCSITarget": Case({"iqn": f"{IQN}:alone", **LIO}),
    "heartbeat:iSCSILogicalUnit": Case(
        {"target_iqn": f"{IQN}:lun", "lun": 1, "path": "/dev/lun", **LIO},
        f"make_disk lun; targetcli /iscsi create {IQN}:lun",
    ),
    "heartbeat:nfsserver": Case({"nfs_server_scope": "files"}),
    "heartbeat:apache": Case({"configfile": "/etc/apache2/apache2.conf"}),
    "heartbeat:nginx": Case({"configfile": "/etc/nginx/nginx.conf"}),
    "heartbeat:mysql": Case(),
    "heartbeat:pgsql": Case(
        {
            "pgctl": f"{POSTGRESQL}/pg_ctl",
            "pgdata": "/var/lib/postgresql/17/main",
            "socketdir": "/run/postgresql",
            "config": "/etc/postgresql/17/main/postgresql.conf",
        }
    ),
    "heartbeat:redis": Case(),
}
ENGINE_CASES = {
    "heartbeat:docker": CONTAINER,
    "heartbeat:podman": CONTAINER,
    "heartbeat:docker-compose": Case({"dirpath": "/srv/app"}),
    "heartbeat:VirtualDomain": Case({"config": "/srv/app.xml", "force_stop": True}),
}
POOL_CASES = {
    "heartbeat:ZFS": Case(
        {"pool": "tank"}, "modprobe zfs; zpool create -o cachefile=none tank /dev/mapper/SHARED; zpool export tank"
    )
}
CASES = GUEST_CASES | ENGINE_CASES | POOL_CASES
UNTESTED = {"heartbeat:nvmet-namespace", "heartbeat:scsi2reservation", "ceph:rbd"}
"""The test machines lack their module, program or server. The page on service types must say that they are untested."""
BROKEN = {"heartbeat:nfsnotify"}
OTHER_MEANINGS = {"LVM", "Stateful", "dovecot", "ids", "iscsi", "lvmlockd", "lxc", "named", "postfix", "slapd"}
"""The names of agents that the docs use only as ordinary words, or for other software."""


@pytest.fixture(scope="module")
def shared_guest(tmp_path_factory: pytest.TempPathFactory) -> Iterator[UmlMachine]:
    path = tmp_path_factory.mktemp("agents")
    (path / "shared").mkdir()
    with ExitStack() as cleanup:
        net = cleanup.enter_context(closing(Network(1)))
        net.add_tap(0)
        machine = UmlMachine(
            "alpha",
            path,
            net.command_prefix(0),
            AGENTS_ROOT,
            PREPARE_GUEST,
            address=net.address(0),
            shared=path / "shared",
        )
        yield cleanup.enter_context(closing(machine))


@pytest.fixture
def guest(shared_guest: UmlMachine) -> UmlMachine:
    """The guest, also after a test that has shut it down."""
    if not shared_guest.is_on():
        shared_guest.boot()
    return shared_guest


@pytest.fixture(scope="module")
def engines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EngineMachine]:
    with closing(EngineMachine("a", tmp_path_factory.mktemp("engines"))) as machine:
        machine.write_project("app")
        machine.define_guest("app")
        yield machine


@pytest.fixture
def zfs_guest(tmp_path: Path) -> Iterator[UmlMachine]:
    with boot_guest(ZFS_ROOT, tmp_path) as booted:
        yield booted.machine


def run_cycle(machine: Machine, agent: str, case: Case) -> CompletedProcess[str]:
    machine.run_ok(SHELL_SETUP + case.setup)
    config = {"agent": agent, "parameters": case.parameters, "monitor_timeout_s": 60}
    return machine.run(f"{SHELL_SETUP}python3 -m tests.support.agent_cycle {shlex.quote(json.dumps(config))}")


@pytest.mark.parametrize(
    ("agent", "fixture"),
    [
        *(pytest.param(agent, "guest", marks=GUEST_MARKS) for agent in GUEST_CASES),
        *(pytest.param(agent, "engines", marks=LAB_MARKS) for agent in ENGINE_CASES),
        *(pytest.param(agent, "zfs_guest", marks=POOL_MARKS) for agent in POOL_CASES),
    ],
)
def test_agent_alone_is_stopped_starts_runs_and_stops(agent: str, fixture: str, request: pytest.FixtureRequest) -> None:
    done = run_cycle(request.getfixturevalue(fixture), agent, CASES[agent])
    assert (done.stdout.split(), done.returncode) == (CYCLE, 0), done.stderr


@needs(str(INSTALLED_AGENTS / "heartbeat/Dummy"))
def test_each_agent_in_the_docs_has_a_case() -> None:
    pages = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("docs/**/*.toml")]
    text = "\n".join(page.read_text() for page in pages)
    words = set(re.findall(r"\w[\w-]*", text)) - OTHER_MEANINGS
    named = {f"heartbeat:{path.name}" for path in INSTALLED_AGENTS.glob("heartbeat/*") if path.name in words}
    named.update(re.findall(r"\b(?:heartbeat|pacemaker|ceph):[\w-]+", text))
    accepted = {agent for agent in named - PROMOTABLE_AGENTS if not needs_pacemaker(agent)}
    assert accepted - CASES.keys() == UNTESTED | BROKEN
    reference = (ROOT / "docs/service-types.md").read_text()
    [sentence] = re.findall(r"The agents ([^.]+) were \*\*not tested\*\*", reference)
    assert set(re.split(r",\s|\sand\s", sentence)) == {agent.removeprefix("heartbeat:") for agent in UNTESTED}


# ------------------------------------------------------------------------------- the agents of which the import warns


def in_guest(test: Test) -> Test:
    for mark in GUEST_MARKS:
        test = mark(test)
    return test


END_WITH_SERVER = """
for unit in nfsdcld fsidd; do
    mkdir -p /run/systemd/system/$unit.service.d
    printf '[Unit]\\nPartOf=nfs-server.service\\n' > /run/systemd/system/$unit.service.d/server.conf
done
systemctl daemon-reload
"""


@in_guest
@pytest.mark.search
def test_nfsserver_with_a_shared_directory_stops_only_with_the_advice_of_the_import(guest: UmlMachine) -> None:
    parameters: dict[str, object] = {"nfs_shared_infodir": "/srv/info"}
    cured = run_cycle(guest, "heartbeat:nfsserver", Case(parameters, END_WITH_SERVER))
    assert cured.stdout.split() == CYCLE, cured.stderr
    undo = "rm /run/systemd/system/*.service.d/server.conf; systemctl daemon-reload"
    broken = run_cycle(guest, "heartbeat:nfsserver", Case(parameters, undo))
    guest.run("systemctl stop nfsdcld fsidd; umount /var/lib/nfs")
    assert broken.stdout.split() == ["stopped", "running"]
    assert "Failed to unmount" in broken.stderr


@in_guest
def test_enabled_nfs_server_is_a_starter_of_its_agent(guest: UmlMachine) -> None:
    search = 'ServiceCalls(Path("/run/node"), "alpha").check_boot_starters("ocf:nfs", {"agent": "heartbeat:nfsserver"})'
    script = f"from pathlib import Path; from hacore_lab.testing import ServiceCalls; print(*{search}.commands)"
    print_remedy = f"{SHELL_SETUP}python3 -c '{script}'"
    guest.run_ok("systemctl enable nfs-server")
    remedy = guest.run_ok(print_remedy)
    assert remedy.split() == ["systemctl", "disable", "nfs-server.service"]
    guest.run_ok(remedy)
    assert not guest.run_ok(print_remedy).strip()


# ---------------------------------------------------------------------------------------------------------- shutdown

STORAGE = """
make_volume shared; make_luks /dev/shared/data; lvcreate -q -L 4M -n files shared; mkfs.ext4 -q /dev/shared/files
vgchange -an shared
systemctl start blk-availability rtslib-fb-targetctl
"""
FILE_SERVER = {
    "volumes": ("LVM-activate", {"vgname": "shared", "vg_access_mode": "system_id"}),
    "disk": ("Filesystem", {"device": "/dev/shared/files", "directory": "/srv/files", "fstype": "ext4"}),
    "luks": ("crypt", {"encrypted_dev": "/dev/shared/data", "crypt_dev": "exported", **LUKS}),
    "target": ("iSCSITarget", {"iqn": f"{IQN}:san", **LIO}),
    "lun": ("iSCSILogicalUnit", {"target_iqn": f"{IQN}:san", "lun": 1, "path": "/dev/mapper/exported", **LIO}),
    "server": ("nfsserver", {"nfs_server_scope": "files"}),
}
NODE = """
import json, subprocess, sys, time
from pathlib import Path
from hacore_lab.testing import ServiceCalls

calls = ServiceCalls(Path("/run/node"), "alpha")
group = "group:files", json.loads(Path("/etc/group.json").read_text())
if sys.argv[1] == "start":
    calls.start(*group)
else:
    # systemd gets the time to stop all that does not wait for hacore.
    jobs = "systemctl", "list-jobs", "--no-legend"
    while subprocess.check_output(jobs, text=True).count(" running") > 1:
        time.sleep(0.5)
    print("running:", calls.probe(*group), flush=True)
    calls.stop(*group, None)
    print("running:", calls.probe(*group), flush=True)
"""
"""Takes the place of the daemons in hacore's real unit."""
RUN_NODE = """
[Service]
Type=oneshot
RemainAfterExit=yes
Restart=no
TimeoutStartSec=infinity
Environment=PYTHONPATH=/srv/hacore PYTHONPYCACHEPREFIX=/var/cache/python
ExecStart=
ExecStart=python3 /etc/node.py start
ExecStop=
ExecStop=sh -c 'python3 /etc/node.py stop > /srv/shared/stop.log 2>&1'
"""


@in_guest
def test_shutdown_leaves_the_storage_and_its_servers_to_hacore(guest: UmlMachine) -> None:
    group: dict[str, object] = {"members": [f"ocf:{name}" for name in FILE_SERVER]}
    for name, (agent, parameters) in FILE_SERVER.items():
        group[name] = {"agent": f"heartbeat:{agent}", "parameters": parameters, "monitor_timeout_s": 60}
    guest.write("/etc/group.json", json.dumps(group))
    guest.write("/etc/node.py", NODE)
    guest.write("/run/systemd/system/hacore.service.d/node.conf", RUN_NODE)
    guest.run_ok(f"{SHELL_SETUP}{STORAGE}cp packaging/systemd/hacore.service /run/systemd/system/")
    guest.run_ok("systemctl daemon-reload; systemctl start hacore || { journalctl -u hacore; false; }")
    guest.run_ok("systemctl add-wants --runtime multi-user.target hacore")
    assert "cycle" not in guest.run("systemd-analyze verify --man=no multi-user.target 2>&1").stdout
    guest.run("systemctl poweroff")
    wait_for("the shutdown", lambda: not guest.is_on(), MAX_WAIT_S)
    assert (guest.shared / "stop.log").read_text() == "running: True\nrunning: False\n"


@in_guest
@pytest.mark.search
def test_nfsnotify_misses_the_clients(guest: UmlMachine) -> None:
    """This test is the last one, because the agent nfsserver may fail to start after it."""
    client = "/var/lib/nfs/sm/client"
    # Otherwise systemd's own sm-notify, which rpc-statd pulls in, may still be about to run.
    setup = f"systemctl start nfs-server rpc-statd rpc-statd-notify; touch {client}"
    done = run_cycle(guest, "heartbeat:nfsnotify", Case({"source_host": "127.0.0.1"}, setup))
    assert done.stdout.split() == CYCLE, done.stderr
    assert guest.has(f"test -e {client}"), "sm-notify moves the record of each client that it notifies"
    assert guest.has("test -d /var/lib/nfs/statd")
