"""Hypothesis strategies for clusters in any condition."""

from hypothesis import strategies as st

from hacore.core.documents.lrm_status import LrmStatus, RequestAnswer, ServiceReport
from hacore.core.documents.manager_status import Disarm, ServiceRecord, Status
from hacore.core.documents.operator_documents import Command, Commands
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import FenceDevice, Settings
from hacore.core.manager.round_state import NodeObservations
from hacore.core.protocol.tables.service_table import SERVICE
from hacore.interlock.locks import FENCING_OWNER, Lock
from tests.unit.core.manager.cluster_state import LAST_REQUEST_ID, MASTER_NODE, NODES, ClusterState

SIDS = ("proc:a", "proc:b", "vm:1")
POSSIBLE_NODES = (*NODES, "n4")
"""n4 is not always a member."""

nodes = st.sampled_from(POSSIBLE_NODES)
members = st.sampled_from([[*NODES], [*POSSIBLE_NODES], ["n1", "n3"]])
node_states = st.sampled_from(["unknown", "online", "online", "maintenance", "fence", "gone"])
answers = st.sampled_from(["success", "success", "failed", "stuck", "down", "wrong_node", "ignored"])
modes = st.sampled_from(["", "active", "active", "idle", "restart", "disarm", "maintenance", "shutdown"])
visibilities = st.sampled_from(["online", "online", "away", "lost", "gone"])
command_texts = st.sampled_from(
    [
        *(f"{verb} {sid} n2" for verb in ("migrate", "relocate") for sid in SIDS),
        *("stop proc:a 5", "stop vm:9 5", "enable-node-maintenance n1", "disable-node-maintenance n1"),
        *("disarm-ha freeze", "disarm-ha ignore", "arm-ha", "nonsense", "migrate proc:a", ""),
    ]
)
records = st.builds(
    ServiceRecord,
    state=st.sampled_from([state.name for state in SERVICE.states]),
    node=nodes,
    request_id=st.integers(1, LAST_REQUEST_ID).map(str),
    target=st.sampled_from(["", "n1", "n2", "n3"]),
    timeout_s=st.sampled_from([None, 5.0]),
    running=st.booleans(),
    generation=st.integers(0, 2),
    failed_nodes=st.lists(nodes, max_size=2),
    maintenance_node=st.sampled_from(["", "", "n1", "n2"]),
)
resources = st.builds(
    Resource,
    node=nodes,
    state=st.sampled_from(["started", "started", "started", "stopped", "disabled", "ignored"]),
    failback=st.booleans(),
)
reports = st.builds(
    ServiceReport,
    answers=st.dictionaries(
        st.integers(1, LAST_REQUEST_ID).map(str), st.builds(RequestAnswer, result=answers), max_size=6
    ),
)
lrms = st.builds(
    LrmStatus,
    mode=modes,
    generation=st.integers(0, 2),
    services=st.fixed_dictionaries({SIDS[0]: reports}),  # the master finds an answer by its request id alone
)
disarms = st.sampled_from(
    [
        None,
        None,
        None,
        *((mode, state) for mode in ("freeze", "ignore") for state in ("deferred", "disarming", "disarmed")),
    ]
)


@st.composite
def clusters(draw: st.DrawFn) -> ClusterState:
    """Documents and observations in any combination that the types allow; n3, the master's node, is online."""
    status = Status(
        master=draw(nodes),
        nodes=draw(st.dictionaries(nodes, node_states)) | {MASTER_NODE: "online"},
        services=draw(st.dictionaries(st.sampled_from(SIDS), records, max_size=3)),
        maintenance=sorted(draw(st.sets(nodes, max_size=1))),
        last_request_id=LAST_REQUEST_ID,
    )
    disarm = draw(disarms)
    status.disarm = Disarm(*disarm) if disarm else None
    request_ids = iter(draw(st.permutations(range(1, LAST_REQUEST_ID))))
    for record in status.services.values():
        record.request_id = str(next(request_ids))
    texts = draw(st.lists(command_texts, max_size=2))
    configured = draw(st.dictionaries(st.sampled_from(SIDS), resources, max_size=3))
    for sid in draw(st.sets(st.sampled_from(sorted(status.services)))) if status.services else ():
        configured.setdefault(sid, Resource(status.services[sid].node))
    return ClusterState(
        status=status,
        resources=configured,
        lrms=draw(st.fixed_dictionaries({}, optional=dict.fromkeys(POSSIBLE_NODES, lrms))),
        locks={
            node: Lock(owner, 5, 3, 9.0)
            for node, owner in draw(st.dictionaries(nodes, st.sampled_from(["", "self", FENCING_OWNER]))).items()
        },
        settings=Settings(
            rebalance_on_start=draw(st.booleans()),
            fencing={node: [[FenceDevice("fence_dummy")]] for node in ("n1", "n2", "n4")},
        ),
        members=draw(members),
        commands=Commands(2, [Command(number, text) for number, text in enumerate(texts, 1)]),
        observations=draw(observations()),
    )


@st.composite
def observations(draw: st.DrawFn) -> NodeObservations:
    """Observations of a CRM on n3: lost nodes are not online, and long absent nodes are lost."""
    seen = {node: draw(visibilities) for node in POSSIBLE_NODES} | {MASTER_NODE: "online"}
    shot = draw(st.sampled_from([{}, {"n1": False}, {"n1": True}, {"n2": True, "n4": False}]))
    return NodeObservations(
        online=frozenset(node for node in POSSIBLE_NODES if seen[node] == "online"),
        lost=frozenset(node for node in POSSIBLE_NODES if seen[node] in {"lost", "gone"}),
        gone_long=frozenset(node for node in POSSIBLE_NODES if seen[node] == "gone"),
        expired=frozenset(draw(st.sets(nodes))),
        power_off_requested=frozenset(shot),
        powered_off=frozenset(node for node, known in shot.items() if known),
    )
