"""Machines that `hacore cluster recover` or `hacore cluster restore` has left behind get their power back."""

from pathlib import Path

from tests.support.needs import needs
from tests.support.waiting import wait_for
from tests.system.deploy.machines import DEPLOY_MARKS, INSTALL, MAX_WAIT_S, THREE, DeployedCluster
from tests.system.deploy.pairs import PEERS, Site, deploy_pair

pytestmark = [*DEPLOY_MARKS, needs(python="pyghmi")]

OLD = ("beta", "gamma")
OUTDATED = "This machine is outdated"


def wait_for_status(cluster: DeployedCluster, name: str, text: str) -> None:
    wait_for(f"'{text}' on {name}", lambda: text in cluster.ask(name).lower(), MAX_WAIT_S)


def wait_for_services(site: Site, name: str) -> None:
    def count_copies() -> int:
        return len(site.cluster.run(name, "pgrep -xf 'sleep infinity'").stdout.split())

    wait_for(f"both services on {name}", lambda: count_copies() == len(PEERS), MAX_WAIT_S)


def test_former_survivor_of_a_pair_serves_nothing_after_the_other_was_recovered(tmp_path: Path, package: Path) -> None:
    with deploy_pair(tmp_path, package) as site:
        cluster = site.cluster
        site.wait_for_message("beta", "the store works")
        site.power_off("alpha")
        wait_for_services(site, "beta")
        site.power_off("beta")
        cluster.net.heal()
        cluster.net.isolate(1)
        cluster.boot("alpha")
        site.wait_for_message("alpha", "may have newer data")

        site.in_firmware.add("beta")
        cluster.expect_error("alpha", "hacore cluster recover --yes", "the fence device of beta reports on")
        site.in_firmware.clear()
        assert "Keep this one on" in cluster.run_ok("alpha", "hacore cluster recover --yes")
        wait_for_services(site, "alpha")

        cluster.boot("beta")  # its power returns before its link does
        site.wait_for_message("beta", "it may have continued alone")
        wait_for_status(cluster, "beta", "this machine starts no services yet")
        cluster.run("beta", "systemctl reload hacore; sleep 30")  # longer than a registration takes
        wait_for_status(cluster, "alpha", "the lost machine of beta has power")
        assert not cluster.machines["beta"].has_process("^sleep infinity")
        site.repair()
        cluster.settle()


def test_old_majority_gives_way_and_remembers_that(cluster: DeployedCluster) -> None:
    cluster.deploy()
    site = Site(cluster, is_pair=False)
    site.add_services()
    with site.expect_restarts():
        cluster.power_off(*THREE)
        site.switch_on()
    cluster.power_off(*THREE)
    cluster.boot("alpha")
    assert "if a majority of them boots" in cluster.run_ok("alpha", "hacore cluster recover --yes")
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
        wait_for_status(cluster, name, OUTDATED.lower())
        assert cluster.run(name, "systemctl start etcd; systemctl is-active etcd").stdout == "inactive\n"
    cluster.net.heal()
    for name in OLD:
        assert "hacore node join root@NODE --replace" in cluster.ask(name)
        cluster.run_ok(name, "hacore node join root@alpha --replace --yes")
    cluster.settle()
    assert not (cluster.shared / "twice").exists()
    assert len(site.list_starts("alpha")) <= len(own_starts) + 1, "only the old majority may have started it again"


def test_old_majority_starts_nothing_next_to_a_restored_cluster(cluster: DeployedCluster) -> None:
    cluster.deploy()
    site = Site(cluster, is_pair=False)
    site.add_services()
    cluster.run_ok("alpha", "hacore cluster backup /srv/shared/cluster.hacore")
    for name in OLD:
        site.power_off(name)
    cluster.destroy("alpha")
    cluster.run_ok("alpha", f"{INSTALL}\nhacore cluster restore /srv/shared/cluster.hacore --yes")
    wait_for("the service", lambda: cluster.machines["alpha"].has_process("^sleep infinity"), MAX_WAIT_S)
    starts = [*map(site.list_starts, PEERS)]

    cluster.net.heal()
    cluster.boot(*OLD)
    wait_for("an outdated machine", lambda: any(OUTDATED in cluster.ask(it) for it in OLD), 120)
    assert [*map(site.list_starts, PEERS)] == starts
    assert not any(cluster.machines[name].has_process("daemon lrm") for name in OLD)
