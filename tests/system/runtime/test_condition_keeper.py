"""Only hacore can start a managed unit: the start conditions in a cluster of machines with a real systemd."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path

import pytest

from hacore.core.findings.codes import WarningCode
from hacore.services.unit.start_condition import PERMISSIONS, UNIT_DIRECTORY, locate
from tests.support.cluster_operator import CommandError
from tests.support.clusters.systemd_cluster import TwoNodeCluster
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.machine import HostMachine, freeze_file_system, needs_machines
from tests.support.needs import needs
from tests.support.processes import attach_loop, mount, run_command

pytestmark = [needs_etcd, needs_namespaces, *needs_machines, pytest.mark.slow, pytest.mark.timeout(600)]

INSTALL = ("[Install]", "WantedBy=multi-user.target")


class Cluster(TwoNodeCluster[HostMachine]):
    """Each test has a unit of its own name."""

    def install(self, name: str) -> None:
        """Install a unit on both nodes, which records the node of each start."""
        record = f"ExecStartPre=sh -c 'echo %H >> /srv/shared/{name}'"
        for machine in self.both:
            machine.write_unit(name, record, "ExecStart=sleep 10000", "ExecStop=sleep 1", *INSTALL)
        (self.a.shared / name).touch()

    def add_unit(self, name: str, ip: str | None = None) -> None:
        """Add the unit on ``a``, and wait until it runs there, and has its condition on both nodes."""
        self.a.operator.add(f"unit:{name}", node="a", ip=ip, no_wait=True)
        self.wait_until_running(name, self.a)
        for machine in self.both:
            self.wait_for_condition(machine, name)

    def wait_until_running(self, name: str, machine: HostMachine) -> None:
        self.wait_for(f"unit:{name} on {machine.name}", lambda: self.find_node(f"unit:{name}") is machine)

    def wait_for_condition(self, machine: HostMachine, name: str) -> None:
        self.wait_for_success(machine, f"systemctl show -p DropInPaths {name} | grep -q hacore")

    def wait_for_removal(self, machine: HostMachine, name: str) -> None:
        self.wait_for_success(machine, f"test ! -e {locate(f'{name}.service')} -a ! -e {PERMISSIONS}/{name}.service")
        self.wait_for_success(machine, f"systemctl show -p DropInPaths {name} | grep -qx DropInPaths=")

    def wait_for_permission(self, name: str, owner: HostMachine | None) -> None:
        """Wait until only this node has the permission."""
        for machine in self.both:
            negation = "" if machine is owner else "!"
            self.wait_for_success(machine, f"test {negation} -e {PERMISSIONS}/{name}.service")

    def list_starts(self, name: str) -> str:
        """Return the node of each start, as in ``aab``."""
        return "".join((self.a.shared / name).read_text().split())


def can_start(machine: HostMachine, name: str) -> bool:
    """Restart the unit by hand, which must report success, and return whether it is active then."""
    machine.run_ok(f"systemctl restart {name}")
    return machine.has(f"systemctl is-active {name}")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with ExitStack() as cleanup:
        yield Cluster(tmp_path_factory.mktemp("conditions"), cleanup, HostMachine, timing={})


def test_enable_and_restart_on_all_nodes_start_no_copy(cluster: Cluster) -> None:
    a, b = cluster.both
    cluster.install("web")
    cluster.add_unit("web", ip=f"{cluster.net.address(50)}/24")
    cluster.run_on_both("systemctl enable --now web; systemctl restart web")
    b.power_off()
    b.boot()
    cluster.wait_until_running("web", a)
    assert cluster.list_starts("web") == "aa"
    assert a.operator.status().services["unit:web"].exits == 0

    a.run_ok("systemctl kill --signal KILL web")
    cluster.wait_for("the restart of the enabled unit", lambda: cluster.list_starts("web") == "aaa")
    cluster.wait_until_running("web", a)
    cluster.retry(lambda: a.operator.move("unit:web", "b"))  # b may not be online again yet
    assert not can_start(a, "web")
    a.operator.stop("unit:web")
    assert not can_start(b, "web")
    assert cluster.list_starts("web") == "aaab"
    a.operator.remove("unit:web")


def test_running_unit_can_always_restart(cluster: Cluster) -> None:
    a = cluster.a
    cluster.install("old")
    a.run_ok("systemctl start old")
    cluster.add_unit("old")
    assert cluster.list_starts("old") == "a"
    assert can_start(a, "old")

    # The unit is frozen during the command. Then it has only its start record, as after an update from 0.3.0.
    forget = f"rm -r {locate('old.service')} {PERMISSIONS}; systemctl daemon-reload"
    a.operator.update_node("a", "sh", "-ec", f"systemctl restart old; systemctl is-active old; {forget}")
    cluster.wait_for_condition(a, "old")
    assert can_start(a, "old")
    a.deaths.expect()
    a.run_ok("pkill -KILL -f 'daemon lrm'")
    assert can_start(a, "old")
    cluster.wait_until_running("old", a)
    assert cluster.list_starts("old") == "aaaaa"
    a.operator.remove("unit:old", stop=True)


def test_only_the_named_node_has_the_permission_while_operators_manage_the_unit(cluster: Cluster) -> None:
    a, b = cluster.both
    cluster.install("db")
    cluster.add_unit("db")
    a.operator.stop("unit:db")
    a.operator.set("unit:db", state="unmanaged")
    cluster.wait_for_permission("db", a)
    assert (can_start(a, "db"), can_start(b, "db")) == (True, False)
    a.run_ok("systemctl stop db")
    a.operator.replace_document("resources", "unit:db", "node", value="b")
    cluster.wait_for_permission("db", b)
    a.operator.set("unit:db", state="stopped")
    cluster.wait_for_permission("db", None)

    a.operator.start("unit:db")
    a.operator.pause(mode="ignore")
    assert (can_start(a, "db"), can_start(b, "db")) == (False, True)
    b.run_ok("systemctl stop db")
    a.operator.replace_document("resources", "unit:db", "node", value="a")
    cluster.wait_for_permission("db", a)
    assert can_start(a, "db")
    a.operator.resume()
    cluster.wait_until_running("db", a)
    assert (can_start(a, "db"), can_start(b, "db")) == (True, False)
    a.operator.remove("unit:db", stop=True)


def test_node_that_was_off_follows_add_and_remove(cluster: Cluster) -> None:
    a, b = cluster.both
    for name in ("left", "new"):
        cluster.install(name)
    cluster.add_unit("left")
    cluster.run_on_both("systemctl enable left")
    b.power_off()
    a.operator.remove("unit:left", leave_running=True)
    cluster.add("unit:new")
    cluster.wait_for_removal(a, "left")
    assert a.has("systemctl is-enabled left")
    assert can_start(a, "left")

    b.boot()
    cluster.wait_for_removal(b, "left")
    assert not b.has("systemctl is-enabled left")
    assert cluster.list_starts("left") == "aa"
    cluster.wait_for_condition(b, "new")
    a.operator.remove("unit:new", stop=True)


def test_refusal_and_search_stay_if_the_drop_in_cannot_be_written(cluster: Cluster) -> None:
    a, b = cluster.both
    cluster.install("mail")
    read_only = f"mount -o bind,ro {UNIT_DIRECTORY} {UNIT_DIRECTORY}"
    with a.change(read_only, f"umount {UNIT_DIRECTORY}"), b.change(read_only, f"umount {UNIT_DIRECTORY}"):
        cluster.add("unit:mail")
        cluster.wait_until_running("mail", a)
        cluster.wait_for_warning(a, WarningCode.SAFETY_TASK_FAILED, "b")
        b.run_ok("systemctl start mail")
        cluster.wait_for_success(b, "! systemctl is-active mail")
        link = "/run/units/multi-user.target.wants"
        enable = f"mkdir {link}; ln -s {UNIT_DIRECTORY}/mail.service {link}; systemctl daemon-reload"
        with (
            a.change(enable, f"rm -r {link}; systemctl daemon-reload"),
            pytest.raises(CommandError, match="only hacore"),
        ):
            a.operator.restart("unit:mail")
    for machine in cluster.both:
        cluster.wait_for_condition(machine, "mail")
    cluster.wait_for("the end of the warning", lambda: not a.operator.warnings(WarningCode.SAFETY_TASK_FAILED))
    assert cluster.list_starts("mail") == "ab"
    a.operator.remove("unit:mail", stop=True)


@contextmanager
def move_units_to_disk(cluster: Cluster, path: Path) -> Iterator[Path]:
    """Put the directories of units of both nodes on one small disk. Yield where this computer has mounted that."""
    image = path / "image"
    point = path / "disk"
    point.mkdir()
    run_command("mkfs.ext4", "-q", "-m", "0", image, "8M")
    with attach_loop(image) as device, mount(point, device), ExitStack() as cleanup:
        numbers = Path("/sys/block", Path(device).name, "dev").read_text().strip().replace(":", " ")
        for machine in cluster.both:
            move = f"""
                mknod /dev/units b {numbers}
                mount --mkdir /dev/units /run/disk
                cp -a {UNIT_DIRECTORY} /run/disk/{machine.name}
                mount --bind /run/disk/{machine.name} {UNIT_DIRECTORY}
            """
            cleanup.enter_context(machine.change(move, f"umount --lazy {UNIT_DIRECTORY} /run/disk; rm /dev/units"))
        yield point


@contextmanager
def fill_file_system(point: Path) -> Iterator[None]:
    run_command(
        "sh", "-c", 'for size in 64k 1k; do dd if=/dev/zero of="$0/filler-$size" bs=$size; sync -f "$0"; done', point
    )
    yield
    for filler in point.glob("filler-*"):
        filler.unlink()


@needs("mkfs.ext4", "fsfreeze", "losetup", "/dev/loop-control")
@pytest.mark.parametrize(("name", "fault"), [("full", fill_file_system), ("frozen", freeze_file_system)])
def test_fault_of_etc_on_all_nodes_is_a_warning_and_disturbs_no_service(
    cluster: Cluster, tmp_path: Path, name: str, fault: Callable[[Path], AbstractContextManager[None]]
) -> None:
    a, b = cluster.both
    healthy = f"beside-{name}"
    cluster.install(healthy)
    cluster.install(name)
    with move_units_to_disk(cluster, tmp_path) as point:
        cluster.add_unit(healthy)  # only now, or the disk would be a late mount, which prevents the move
        with fault(point):
            cluster.add(f"unit:{name}")
            cluster.wait_until_running(name, a)
            for machine in cluster.both:
                cluster.wait_for_warning(a, WarningCode.SAFETY_TASK_FAILED, machine.name)
            assert not can_start(b, healthy)
            a.operator.move(f"unit:{healthy}", "b")
            assert not can_start(a, healthy)
        for machine in cluster.both:
            cluster.wait_for_condition(machine, name)
        cluster.wait_for("the end of the warning", lambda: not a.operator.warnings(WarningCode.SAFETY_TASK_FAILED))
        assert (cluster.list_starts(healthy), cluster.list_starts(name)) == ("ab", "a")
    for unit in (healthy, name):
        a.operator.remove(f"unit:{unit}", stop=True)


def test_cleanup_disables_the_unit_and_removes_its_condition(cluster: Cluster) -> None:
    a, b = cluster.both
    cluster.install("shop")
    cluster.add_unit("shop")
    cluster.run_on_both("systemctl enable shop")
    b.run_ok("py3clean() { :; }; set -- upgrade 0.4.0; . packaging/debian/prerm")
    assert not can_start(b, "shop")
    cluster.run_on_both("hacore -C /etc/hacore daemon cleanup")
    assert can_start(a, "shop")
    a.operator.move("unit:shop", "b")  # the daemons have not been removed yet
    for machine in cluster.both:
        assert not machine.has(f"systemctl is-enabled shop || test -e {locate('shop.service')}")
    b.operator.update_node("b", "true")  # the removal is given up
    cluster.wait_for_condition(b, "shop")
    assert can_start(b, "shop")
