"""Types docs/two-machines.md, and injects its faults HACORE_TEST_ROUNDS times. With -s, it prints the times."""

import re
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pytest

from hacore.core.findings.codes import Finding, WarningCode
from hacore.node.history.cluster_history import TAKEOVER_EVENT
from tests.support.cluster_operator import CommandError, has_condition, quote
from tests.support.etcd.releases import ETCD
from tests.support.needs import needs
from tests.support.waiting import wait_for
from tests.system.deploy.machines import (
    DEPLOY_MARKS,
    NAMES,
    DeployedCluster,
    read_block,
    read_blocks,
)
from tests.system.deploy.pairs import PEERS, ROUNDS, Site, deploy_pair

pytestmark = [*DEPLOY_MARKS, needs(python="pyghmi"), pytest.mark.once]

DEVICE_REPORT_S = 200.0
"""How long a report of a fence device may take. Each device is queried once per minute."""


@pytest.fixture(scope="module", params=[(13, ""), (12, ""), (13, ETCD)], ids=["debian13", "debian12", "newest_etcd"])
def pair(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, package: Path) -> Iterator[Site]:
    with deploy_pair(tmp_path_factory.mktemp("pair"), package, *request.param) as site:
        yield site
        site.print_times()


@pytest.mark.parametrize("round_number", range(ROUNDS))
class TestFaults:
    @pytest.mark.parametrize("lost", PEERS)
    def test_power_loss(self, pair: Site, lost: str, round_number: int) -> None:
        with pair.expect_failover(lost, "power loss in a pair"):
            pair.power_off(lost)
        answer = pair.cluster.operate(lost).why(lost)
        assert re.search(r"fell silent \(last answer at .*fence_ipmilan \(level 1\) found it off", answer.text)

    @pytest.mark.search
    def test_cut_link(self, pair: Site, round_number: int) -> None:
        with pair.expect_failover("beta", "cut link in a pair"):
            pair.cut_link()

    @pytest.mark.search
    def test_cut_link_with_a_dead_bmc(self, pair: Site, round_number: int) -> None:
        with pair.expect_failover("alpha", "cut link in a pair, with a dead BMC"):
            pair.break_bmc("beta")
            pair.cut_link()

    @pytest.mark.search
    def test_power_failure_of_both(self, pair: Site, round_number: int) -> None:
        with pair.expect_restarts():
            for name in PEERS:
                pair.power_off(name)
            pair.switch_on()


def test_machine_that_is_lost_with_its_bmc_needs_a_confirmation(pair: Site) -> None:
    with pair.expect_failover("alpha"):
        pair.break_bmc("alpha")
        pair.power_off("alpha")
        pair.wait_for_message("beta", quote("its devices fail"))
        assert pair.list_starts("alpha")[-1] == "alpha"
        pair.cluster.run_ok("beta", read_block("two-machines.md", "Take over by hand"))
    (takeover,) = pair.cluster.operate("beta").history("alpha", event=TAKEOVER_EVENT)[-1:]
    assert quote("confirmed with `hacore cluster recover` that") + " alpha" in takeover.text


@pytest.mark.search
def test_outdated_password_is_reported(pair: Site) -> None:
    def wait_until_reported(what: str, condition: Callable[[], object]) -> None:
        wait_for(what, condition, DEVICE_REPORT_S, interval_s=2, describe=pair.cluster.describe)

    def has_failure(conditions: Sequence[Finding], name: str) -> bool:
        return has_condition(conditions, WarningCode.FENCE_DEVICE_FAILED, "alpha", name)

    def is_explained() -> bool:
        try:
            return query in beta.why().text
        except CommandError as error:
            return query in str(error)

    def has_metric() -> bool:
        return any(WarningCode.FENCE_DEVICE_FAILED in sample for sample in beta.metrics())

    beta = pair.cluster.operate("beta")
    file = "/etc/hacore/bmc-password"
    query = "fence_ipmilan status"
    with pair.expect_failover("alpha"):
        pair.cluster.run_ok("beta", f"cp {file} {file}.right; echo outdated > {file}")
        wait_until_reported("the warning", lambda: has_failure(beta.list_warnings(), "on beta"))
        assert "alpha " + quote("has no working fence device") in beta.plan_node_down("alpha").stranded["proc:alpha"]
        pair.power_off("alpha")
        wait_until_reported("the outage", lambda: beta.metrics()["hacore_store_up"] == 0)
        wait_until_reported("the cause in the status", lambda: has_failure(beta.list_warnings(), query))
        wait_until_reported("the cause from the doctor", lambda: has_failure(beta.doctor(), query))
        wait_until_reported("the cause in the explanation", is_explained)
        wait_until_reported("the metric", has_metric)
        pair.cluster.run_ok("beta", f"cp {file}.right {file}")


@pytest.mark.search
def test_fencing_by_hand_needs_no_store(pair: Site) -> None:
    (command,) = read_blocks("two-machines.md", "Fence by hand")
    with pair.expect_failover("beta"):
        pair.cluster.run_ok("beta", "systemctl kill --signal=STOP etcd")
        pair.cluster.expect_error("beta", command, quote("can fence only") + " alpha")
        assert "beta is off" in pair.cluster.run_ok("alpha", command)
    history = pair.cluster.operate("alpha").history()
    assert any("beta " + quote("was fenced by an operator") in entry.text for entry in history)


@pytest.mark.search
def test_member_that_does_not_stop_is_killed(pair: Site) -> None:
    path = "/etc/systemd/system/etcd.service.d/test.conf"
    endless_stop = "[Service]\nKillSignal=SIGCONT\nTimeoutStopSec=infinity"
    pair.cluster.run_ok("beta", f"echo '{endless_stop}' > {path}; systemctl daemon-reload")
    with pair.expect_failover("alpha"):
        pair.power_off("alpha")
    pair.cluster.run_ok("beta", f"rm {path}; systemctl daemon-reload")


@pytest.mark.search
def test_survivor_fails_in_the_middle_and_the_loser_boots_alone(pair: Site) -> None:
    cluster = pair.cluster
    pair.power_off("alpha")
    cluster.run_ok("beta", "timeout 120 sh -c 'until [ -e /etc/etcd/takeover ]; do sleep 0.05; done'")
    pair.power_off("beta")
    cluster.net.heal()
    cluster.boot("alpha")
    time.sleep(20)  # longer than a current member would wait
    pair.wait_for_message("alpha", quote("may have newer data"))
    assert cluster.list_voters("alpha") == ["alpha", "beta"]
    with pair.expect_restarts():
        cluster.boot("beta")


@pytest.mark.search
def test_machines_reboot_one_after_the_other_and_then_at_once(pair: Site) -> None:
    cluster = pair.cluster
    for name, other in PEERS.items():
        starts = pair.list_starts(other)
        pair.in_firmware.add(name)
        cluster.take_down(name, "systemctl reboot")
        cluster.operate(other).set(f"proc:{other}", comment=f"during the reboot of {name}")
        assert pair.is_on(name)
        pair.repair()
        assert pair.list_starts(other) == starts
    with pair.expect_restarts():
        cluster.machines["alpha"].run("systemctl reboot")
        cluster.take_down("beta", "systemctl reboot")
        cluster.wait_for("alpha to go down", lambda: not pair.is_on("alpha"))
        pair.switch_on()


@pytest.mark.search
def test_failed_invitation_is_reported_and_can_be_removed(pair: Site) -> None:
    alpha = pair.cluster.operate("alpha")
    invite = "hacore node invite gamma 10.0.0.3 --witness --no-wait > /dev/null"
    pair.cluster.run_ok("alpha", invite)
    (warning,) = (it for it in alpha.list_warnings() if it.code is WarningCode.NODE_WITHOUT_VOTE)
    alpha.remove_node(warning.subject)
    assert not alpha.warnings(WarningCode.NODE_WITHOUT_VOTE)

    pair.cluster.run_ok("alpha", invite)
    pair.in_firmware.add("beta")
    pair.cluster.take_down("beta", "systemctl reboot")
    alpha.set("proc:alpha", comment="beta has given up its vote")
    pair.repair()


@pytest.mark.search
def test_survivor_is_lost_during_the_rejoin(pair: Site) -> None:
    cluster = pair.cluster
    pair.in_firmware.add("beta")
    cluster.take_down("beta", "systemctl reboot")
    cluster.boot("beta")
    cluster.run_ok("beta", "timeout 120 sh -c 'until [ -e /var/lib/etcd/hacore.rejoining ]; do sleep 0.02; done'")
    pair.power_off("alpha")
    output = cluster.run_ok("beta", "hacore cluster recover --yes 2>&1")
    assert quote("only has an old copy of the store") in " ".join(output.split())
    cluster.wait_for("the services", lambda: {pair.list_starts(name)[-1] for name in PEERS} == {"beta"})
    pair.repair()


@pytest.mark.search
def test_orderly_poweroff(pair: Site) -> None:
    with pair.expect_failover("beta"):
        pair.cluster.take_down("beta", "systemctl poweroff")


@pytest.mark.search
def test_three_nodes_for_comparison(cluster: DeployedCluster) -> None:
    cluster.deploy()
    site = Site(cluster, is_pair=False)
    site.add_services()
    for number in range(ROUNDS):
        lost = NAMES[number % len(PEERS)]
        with site.expect_failover(lost, "power loss among three nodes"):
            site.power_off(lost)
    site.print_times()
