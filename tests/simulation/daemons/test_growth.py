"""Services with ever new names leave nothing in the daemons or in the store."""

import gc
from types import FunctionType, ModuleType

from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.resources import Resource
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import untraced

pytestmark = untraced


def list_strings(root: object) -> set[str]:
    """Return the strings that an object refers to, directly or not."""
    strings, seen, waiting = set[str](), set[int](), [root]
    while waiting:
        item = waiting.pop()
        if isinstance(item, str):
            strings.add(item)
        elif id(item) not in seen and not isinstance(item, type | FunctionType | ModuleType):
            seen.add(id(item))
            waiting += [*gc.get_referents(item), *(item if isinstance(item, dict) else ())]
    return strings


def add_and_remove(cluster: SimulatedCluster, batch: int) -> list[str]:
    """Add services that crash, move, fail to start or to stop, or are locked. Remove them in whatever state.

    Returns their ids, and those of their last requests.
    """
    sids = crashing, moving, failing, stuck, locked, stopped = [f"ct:{batch}00{number}" for number in range(6)]
    cluster.services.failing.add(failing)
    for sid in sids:
        cluster.configure(sid, Resource("n1", max_restart=100))
    cluster.wait_for_running(*{*sids} - {failing}, within_s=60)
    cluster.crash(crashing)
    cluster.block_stops(stuck)
    cluster.change_service(locked, "lock")
    for sid in (stuck, locked, stopped):
        cluster.request(sid, "stopped")
    cluster.give(f"relocate {moving} n2", 10)
    request_ids = [cluster.read_record(sid)["request_id"] for sid in sids]
    for sid in sids:
        cluster.configure(sid, None)
    cluster.run(10)
    return sids + request_ids


def test_removed_services_are_forgotten() -> None:
    cluster = SimulatedCluster()
    names = add_and_remove(cluster, 1)
    for batch in (2, 3):  # a report keeps an entry until it has other news
        add_and_remove(cluster, batch)
    # The master must remember those that may still run, until their node boots. A boot here would hide any other leak.
    status = dict(cluster.read(STATUS))
    remembered = {sid for sids in status.pop("left_running").values() for sid in sids}
    assert remembered.isdisjoint({"ct:1005", "ct:2005", "ct:3005"})
    cluster.sim.write(STATUS, status)
    cluster.stop("ct:1")  # the master keeps its last decision
    daemons = [node.daemons[kind].machine for node in cluster.nodes.values() for kind in ("crm", "lrm")]
    strings = list_strings([daemons, cluster.snapshot])
    assert "ct:1" in strings
    assert not [text for text in strings if any(name in text for name in names)]
