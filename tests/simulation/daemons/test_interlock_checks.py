"""The simulator finds a daemon that the interlock refuses, and an interlock whose records are wrong."""

from hacore.core.protocol.properties import SERVICES_GUARDED
from hacore.interlock.lease_table import CLOSE_ASKED, LEASE
from hacore.interlock.owner_table import MINE, OWNER
from hacore_lab.sim.interlock_bypass import without_invariants
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, violates
from tests.simulation.daemons.weakened_variants import EarlyCloseLrm, change_row, with_table


def test_refused_request_is_detected() -> None:
    cluster = SimulatedCluster(lrm=EarlyCloseLrm)
    cluster.cut("n2")
    with violates("NeverRefused: .* refuses CLOSE_ASKED"):
        cluster.run(10)


def test_guarded_record_without_a_watchdog_is_detected() -> None:
    lease = change_row(LEASE, "lease.guarding.close", guard=CLOSE_ASKED)
    cluster = SimulatedCluster(tables=with_table(lease) | {"lrm": EarlyCloseLrm.table})
    cluster.sim.checker.disabled_properties = frozenset({SERVICES_GUARDED})
    cluster.cut("n2")
    with violates("RunsWhereRecorded: ct:2 has a guarded owner record on n2"):
        cluster.run(10)


RELEASES_ANY = with_table(change_row(OWNER, "owner.guarded.release", guard=~MINE))


def test_violated_invariant_is_detected() -> None:
    with violates("NeverRefused: .* a change of the owner record of ct:"):
        SimulatedCluster(tables=RELEASES_ANY).run(10)


def test_record_that_leaves_a_running_service_is_detected() -> None:
    with violates("RunsWhereRecorded: .* but its owner record is"), without_invariants():
        SimulatedCluster(tables=RELEASES_ANY).run(10)
