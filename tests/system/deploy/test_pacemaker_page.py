"""Types docs/migrate.md#move-from-pacemaker on three machines with the real Pacemaker, corosync, sbd and PostgreSQL."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from hacore.core.findings.codes import WarningCode
from tests.support.doc_commands import accept_import_differences
from tests.support.needs import needs
from tests.support.pmxcfs.corosync_config import format_corosync_config
from tests.support.processes import attach_loop, compile_library, run_command
from tests.support.systemd_machine import ROOT
from tests.support.waiting import wait_for
from tests.system.deploy.machines import (
    DEPLOY_MARKS,
    INSTALL,
    MAX_WAIT_S,
    PREPARE,
    ROOTS,
    THREE_NODES,
    DeployedCluster,
    read_blocks,
    read_steps,
)
from tests.system.guides.guide_cluster import STEPS

SWITCH_ROOT = ROOTS[13].with_name("switch")
pytestmark = [*DEPLOY_MARKS, needs("cc", "losetup", "/dev/loop-control", str(SWITCH_ROOT)), pytest.mark.search]

DISK_SIZE = "256M"
MANAGER_PROCESSES = {"pacemaker": "/pacemaker(d|-execd) ", "hacore": "hacore -C /etc/hacore daemon node"}

PREPARE_FOR_SBD = """
for unit in corosync pacemaker postgresql; do rm -f etc/systemd/system/multi-user.target.wants/$unit.service; done
# Through this file, sbd and Pacemaker would reset the real machine.
[ ! -e proc/sysrq-trigger ] || mount --bind /dev/null proc/sysrq-trigger
"""

START_PACEMAKER = """
mkdir -p /srv/shop /dev/disk/by-id
mknod {disk} b {numbers}
ln -s {disk} /dev/disk/by-id/SHARED
modprobe softdog
echo '{corosync}' > /etc/corosync/corosync.conf
echo LD_PRELOAD=/srv/shared/shared_kernel.so >> /etc/default/corosync
printf 'SBD_%s\\n' WATCHDOG_DEV=/dev/watchdog0 WATCHDOG_TIMEOUT=30 MOVE_TO_ROOT_CGROUP=no >> /etc/default/sbd
systemctl start --no-block pacemaker
"""
"""The library lets corosync start without the right to raise its limits. sbd opens the same watchdog as hacore."""


class SwitchingCluster(DeployedCluster):
    """Machines on which Pacemaker runs the group of the guide on beta. Each has its own loop device for the disk."""

    roots = {13: SWITCH_ROOT}  # noqa: RUF012 - a Mapping in the base class
    prepare = PREPARE + PREPARE_FOR_SBD
    orders = 0
    """The number of rows that the database has confirmed."""

    def start_pacemaker(self) -> None:
        source, image = ROOT / "benchmarks/pacemaker/shared_kernel.c", self.shared / "disk"
        compile_library("-o", self.shared / "shared_kernel.so", source)
        run_command("truncate", "--size", DISK_SIZE, image)
        corosync = format_corosync_config([self.net.address(number) for number in range(len(self.machines))])
        for number, name in enumerate(self.machines, 1):
            corosync = corosync.replace(f"pve{number}", name)
        for name in self.machines:
            disk = Path(self._cleanup.enter_context(attach_loop(image)))
            numbers = Path("/sys/block", disk.name, "dev").read_text().replace(":", " ")
            self.run_ok(name, START_PACEMAKER.format(disk=disk, numbers=numbers, corosync=corosync))

    def create_database(self) -> None:
        (commands,) = read_blocks(STEPS / "postgresql.md", "2. The disk and the database, on alpha only")
        for old, new in {"/15/": "/17/", "shop shop": "all all", "scram-sha-256": "trust"}.items():
            commands = commands.replace(old, new)
        self.run_ok("beta", commands)
        self.wait_for_pacemaker("Online: [ alpha beta gamma ]")
        cib = Path(__file__).with_name("pacemaker_cib.xml").read_text()
        self.run_ok("alpha", f"cibadmin --modify --allow-create --scope configuration --xml-text '{cib}'")
        self.wait_for_pacemaker("pgsql): Started beta")
        self.query("CREATE TABLE orders ()")

    def wait_for_pacemaker(self, text: str) -> None:
        show = "sleep 1; crm_mon --one-shot"
        wait_for(text, lambda: text in " ".join(self.run("alpha", show).stdout.split()), MAX_WAIT_S)

    def query(self, sql: str) -> str:
        return self.run_ok("alpha", f"PGCONNECT_TIMEOUT=60 psql -qAt -h 10.0.0.50 -U postgres -c '{sql}'")

    def check_database(self, node: str) -> str:
        """Check that only this node has the group, and that no row is lost. Return when the database was started."""
        for name, machine in self.machines.items():
            has_disk = not machine.run("mountpoint /srv/shop").returncode
            parts = machine.has_address(f"{self.net.subnet}.50"), has_disk, machine.has_process("bin/postgres ")
            assert set(parts) == {name == node}, (name, parts)
        self.orders += 1
        sql = "INSERT INTO orders DEFAULT VALUES; SELECT count(*), pg_postmaster_start_time() FROM orders"
        count, started = self.query(sql).split("|")
        assert int(count) == self.orders
        return started

    def find_managers(self) -> set[str]:
        """Return the managers that have a process on any machine."""
        machines = self.machines.values()
        return {name for name, pattern in MANAGER_PROCESSES.items() if any(it.has_process(pattern) for it in machines)}

    def is_pacemaker_reported(self, name: str) -> bool:
        findings = self.operate(name).doctor()
        starters = [finding.problem for finding in findings if finding.code is WarningCode.AUTOSTART_FOUND]
        return any("pacemaker.service" in starter for starter in starters)

    def list_watchdog_states(self) -> set[str]:
        return {machine.watchdog.state() for machine in self.machines.values()}

    def run_section(self, title: str, blocks: list[str]) -> int:
        """Run all blocks of a section, in a directory that can be written."""
        commands = accept_import_differences("\n".join(blocks))
        count = super().run_section(title, [f"cd\n{commands}"])
        assert len(self.find_managers()) <= 1, title
        return count


@pytest.fixture
def cluster(tmp_path: Path, package: Path) -> Iterator[SwitchingCluster]:
    with ExitStack() as cleanup:
        cluster = SwitchingCluster(tmp_path, cleanup, package)
        yield cluster
        print(cluster.describe())


def test_move_to_hacore_and_back(cluster: SwitchingCluster) -> None:
    move = iter(read_steps("migrate.md#Move from Pacemaker"))
    cluster.start_pacemaker()
    cluster.create_database()
    started = cluster.check_database("beta")
    move_to_hacore(cluster, move)
    assert cluster.check_database("beta") == started

    # Each manager must adopt a database that the other one has started, and be able to stop it.
    cluster.operate("alpha").move("group:shop", "gamma", timeout=120)
    started = cluster.check_database("gamma")
    move_back(cluster, move)
    assert cluster.check_database("gamma") == started
    cluster.run_ok("alpha", "crm_resource --move --resource shop --node alpha")
    cluster.wait_for_pacemaker("pgsql): Started alpha")
    assert cluster.check_database("alpha") != started
    assert (list(move), cluster.reset_machines()) == ([], set())


def move_to_hacore(cluster: SwitchingCluster, move: Iterator[tuple[str, list[str]]]) -> None:
    cluster.run_on_all(INSTALL)
    cluster.follow(move, "Release the services")
    assert "DISABLED" in cluster.run_ok("alpha", "crm_mon --one-shot")
    assert (cluster.find_managers(), cluster.list_watchdog_states()) == ({"pacemaker"}, {"active"})
    cluster.follow(move, "Free the watchdog")
    assert (cluster.find_managers(), cluster.list_watchdog_states()) == (set(), {"inactive"})
    cluster.expect_error("beta", "systemctl start pacemaker", "masked")
    cluster.check_database("beta")
    cluster.follow(((title, blocks[:1]) for title, blocks in read_steps(THREE_NODES)[1:]), "The other nodes")
    cluster.follow(move, "Adopt the services")
    cluster.settle()
    assert (cluster.find_managers(), cluster.machines["beta"].watchdog.state()) == ({"hacore"}, "active")
    assert not cluster.is_pacemaker_reported("beta")
    cluster.run_ok("beta", "systemctl unmask pacemaker && systemctl enable pacemaker")
    assert cluster.is_pacemaker_reported("beta")
    cluster.run_ok("beta", "systemctl disable pacemaker && systemctl mask pacemaker")


def move_back(cluster: SwitchingCluster, move: Iterator[tuple[str, list[str]]]) -> None:
    cluster.follow(move, "Stop hacore")
    assert (cluster.find_managers(), cluster.list_watchdog_states()) == (set(), {"inactive"})
    cluster.check_database("gamma")
    cluster.follow(move, "Start Pacemaker")
    cluster.wait_for_pacemaker("Online: [ alpha beta gamma ]")
    cluster.wait_for_pacemaker("pgsql): Started gamma")
    cluster.follow(move, "Adopt the services")
    assert (cluster.find_managers(), cluster.list_watchdog_states()) == ({"pacemaker"}, {"active"})
    assert cluster.is_pacemaker_reported("alpha"), "it runs, but is not enabled"
