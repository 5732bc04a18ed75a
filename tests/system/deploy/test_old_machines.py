"""Machines that `hacore cluster recover` or `hacore cluster restore` has left behind get their power back."""

from pathlib import Path

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import expect_error, quote
from tests.support.needs import needs
from tests.support.waiting import wait_for
from tests.system.deploy.machines import DEPLOY_MARKS, INSTALL, MAX_WAIT_S, THREE, DeployedCluster
from tests.system.deploy.pairs import PEERS, Site, deploy_pair

pytestmark = [*DEPLOY_MARKS, needs(python="pyghmi")]

OLD = ("beta", "gamma")


def list_outdated_warnings(cluster: DeployedCluster, name: str) -> list[str]:
    """Return the texts by which the machine's status reports that it must run no services."""
    warnings = cluster.operate(name).list_warnings()
    return [warning.text for warning in warnings if warning.code is WarningCode.MACHINE_OUTDATED]


def wait_until_outdated(cluster: DeployedCluster, name: str, words: str) -> None:
    def is_reported() -> bool:
        return any(words in text for text in list_outdated_warnings(cluster, name))

    wait_for(f"'{words}' on {name}", is_reported, MAX_WAIT_S)


def wait_for_services(site: Site, name: str) -> None:
    def count_copies() -> int:
        return len(site.cluster.run(name, "pgrep -xf 'sleep infinity'").stdout.split())

    wait_for(f"both services on {name}", lambda: count_copies() == len(PEERS), MAX_WAIT_S)


@pytest.mark.search
def test_former_survivor_of_a_pair_serves_nothing_after_the_other_was_recovered(tmp_path: Path, package: Path) -> None:
    with deploy_pair(tmp_path, package) as site:
        cluster = site.cluster
        site.wait_for_message("beta", quote("the store works"))
        site.power_off("alpha")
        wait_for_services(site, "beta")
        site.power_off("beta")
        cluster.net.heal()
        cluster.net.isolate(1)
        cluster.boot("alpha")
        site.wait_for_message("alpha", quote("may have newer data"))

        site.in_firmware.add("beta")
        with expect_error(ErrorKind.REFUSED, "beta", quote("reports on")):
            cluster.operate("alpha").recover()
        site.in_firmware.clear()
        assert quote("Keep this one on") in cluster.run_ok("alpha", "hacore cluster recover --yes")
        wait_for_services(site, "alpha")

        cluster.boot("beta")  # its power returns before its link does
        site.wait_for_message("beta", quote("it may have continued alone"))
        wait_until_outdated(cluster, "beta", quote("this machine starts no services yet"))
        cluster.run("beta", "systemctl reload hacore; sleep 30")  # longer than a registration takes
        cluster.wait_for_warning(
            cluster.machines["alpha"], WarningCode.LOST_MACHINE_RETURNED, "beta", quote("has power")
        )
        assert not cluster.machines["beta"].has_process("^sleep infinity")
        site.repair()
        cluster.settle()


@pytest.mark.search
def test_old_majority_gives_way_and_remembers_that(cluster: DeployedCluster) -> None:
    cluster.deploy()
    site = Site(cluster, is_pair=False)
    site.add_services()
    with site.expect_restarts():
        cluster.power_off(*THREE)
        site.switch_on()
    cluster.power_off(*THREE)
    cluster.boot("alpha")
    assert quote("if a majority of them boots") in cluster.run_ok("alpha", "hacore cluster recover --yes")
    wait_for_services(site, "alpha")
    own_starts = site.list_starts("alpha")

    # Nothing can prevent this double run, but it ends with the cut.
    cluster.net.isolate(0)
    cluster.boot(*OLD)
    wait_for("the second copy", (cluster.shared / "twice").exists, MAX_WAIT_S)
    cluster.net.heal()
    wait_for("the resets", lambda: not any(map(site.is_on, OLD)), MAX_WAIT_S)
    (cluster.shared / "twice").unlink()

    cluster.net.isolate(0)
    cluster.boot(*OLD)
    for name in OLD:
        wait_until_outdated(cluster, name, quote("this machine is outdated"))
        assert cluster.run(name, "systemctl start etcd; systemctl is-active etcd").stdout == "inactive\n"
    cluster.net.heal()
    for name in OLD:
        assert any("hacore node join root@NODE --replace" in text for text in list_outdated_warnings(cluster, name))
        cluster.operate(name).join("root@alpha", replace=True)
    cluster.settle()
    assert not (cluster.shared / "twice").exists()
    assert len(site.list_starts("alpha")) <= len(own_starts) + 1, "only the old majority may have started it again"


def test_old_majority_starts_nothing_next_to_a_restored_cluster(cluster: DeployedCluster) -> None:
    cluster.deploy()
    site = Site(cluster, is_pair=False)
    site.add_services()
    cluster.operate("alpha").back_up("/srv/shared/cluster.hacore")
    for name in OLD:
        site.power_off(name)
    cluster.destroy("alpha")
    cluster.run_ok("alpha", INSTALL)
    cluster.operate("alpha").restore("/srv/shared/cluster.hacore")
    wait_for("the service", lambda: cluster.machines["alpha"].has_process("^sleep infinity"), MAX_WAIT_S)
    starts = [*map(site.list_starts, PEERS)]

    cluster.net.heal()
    cluster.boot(*OLD)

    def has_given_way() -> bool:
        texts = [text for name in OLD for text in list_outdated_warnings(cluster, name)]
        return any(quote("this machine is outdated, and runs no services") in text for text in texts)

    wait_for("an outdated machine", has_given_way, 120)
    assert [*map(site.list_starts, PEERS)] == starts
    assert not any(cluster.machines[name].has_process("daemon lrm") for name in OLD)
