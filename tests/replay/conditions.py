"""What the environment does so that a real daemon takes a step whose cause the model leaves open.

The model lets a master presume a node lost at any time, for example. A real master does so only if the node is silent.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, MutableSet
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import combinations

from msgspec.structs import replace

from hacore.core.protocol.table import And, Fact, Guard, Not, Or, Row, Table
from hacore.core.protocol.tables import QUORATE, crm_table, disarm_table, lrm_table, node_table, worker_table
from hacore.core.protocol.tables import service_table as service
from hacore_lab.sim.part_faults import ANY
from tests.replay.model_steps import ModelStep
from tests.replay.replayed_cluster import ROUND_S, SILENCE_S, TICK_S, ReplayedCluster


@dataclass(frozen=True)
class Condition:
    name: str
    hold: Callable[[ReplayedCluster, ModelStep], AbstractContextManager[None]]
    """Makes the condition true for the duration of a step, or from then on."""
    patience_s: float = 0.0
    """How long the daemon may need to notice it."""

    def __repr__(self) -> str:
        return self.name


@contextmanager
def _wait(*_: object) -> Iterator[None]:
    yield


@contextmanager
def _silence_node(cluster: ReplayedCluster, step: ModelStep) -> Iterator[None]:
    cluster.silence(cluster.find_node(step).name)
    yield


@contextmanager
def _end_silence(cluster: ReplayedCluster, _: ModelStep) -> Iterator[None]:
    cluster.sim.free |= cluster.sim.bystanders
    for node in cluster.sim.nodes.values():
        node.unreachable_peers.clear()
    cluster.sim.release_waiting()
    yield


@contextmanager
def _lose_store(cluster: ReplayedCluster, step: ModelStep) -> Iterator[None]:
    node = cluster.sim.nodes[cluster.name_actor(step).partition("/")[0]]
    node.store_refuses = True
    yield
    node.store_refuses = False


@contextmanager
def _lose_store_for_good(cluster: ReplayedCluster, step: ModelStep) -> Iterator[None]:
    cluster.find_node(step).store_refuses = True
    yield


@contextmanager
def _give_command(text: str, cluster: ReplayedCluster, step: ModelStep) -> Iterator[None]:
    mode = "ignore" if cluster.config.has("moves_by_hand") else "freeze"
    cluster.give_command(text.format(sid=cluster.get_sid(step), node=cluster.get_destination(step), mode=mode))
    yield


@contextmanager
def _prefer_destination(cluster: ReplayedCluster, step: ModelStep) -> Iterator[None]:
    cluster.allow_nodes(cluster.hosts, cluster.get_destination(step))
    yield
    cluster.allow_nodes(cluster.hosts)


@contextmanager
def _request_state(state: str, cluster: ReplayedCluster, step: ModelStep) -> Iterator[None]:
    cluster.request(cluster.get_sid(step), state)
    yield


@contextmanager
def _configure_destination(cluster: ReplayedCluster, step: ModelStep) -> Iterator[None]:
    sid = cluster.get_sid(step)
    cluster.configure(sid, replace(cluster.resources[sid], node=cluster.get_destination(step)))
    yield


@contextmanager
def _remove_service(cluster: ReplayedCluster, step: ModelStep) -> Iterator[None]:
    sid = cluster.get_sid(step)
    resource = cluster.resources[sid]
    cluster.configure(sid, None)
    yield
    cluster.configure(sid, resource)


@contextmanager
def _request_restart(cluster: ReplayedCluster, step: ModelStep) -> Iterator[None]:
    sid = cluster.get_sid(step)
    version = cluster.resources[sid].version + 1
    cluster.configure(sid, replace(cluster.resources[sid], version=version, restart_version=version))
    yield


@contextmanager
def _configure(cluster: ReplayedCluster, step: ModelStep, **settings: object) -> Iterator[None]:
    sid = cluster.get_sid(step)
    cluster.configure(sid, replace(cluster.resources[sid], **settings))
    yield


@contextmanager
def add_briefly(members: MutableSet[str], member: str) -> Iterator[None]:
    members.add(member)
    yield
    members.discard(member)


def _block_stops(cluster: ReplayedCluster, step: ModelStep) -> AbstractContextManager[None]:
    return add_briefly(cluster.sim.services.stuck, cluster.get_sid(step))


@contextmanager
def _lose_writes(cluster: ReplayedCluster, step: ModelStep) -> Iterator[None]:
    node = cluster.find_node(step)
    node.store_is_full = True
    yield
    node.store_is_full = False


@contextmanager
def _search_other_nodes(cluster: ReplayedCluster, step: ModelStep) -> Iterator[None]:
    sim = cluster.sim
    others = {f"{name}/lrm" for name in cluster.hosts if name != cluster.find_node(step).name}
    sim.free |= others
    sim.release_waiting()
    sim.run(ROUND_S)
    sim.free -= others
    yield


@contextmanager
def _crash_after_starts(cluster: ReplayedCluster, step: ModelStep) -> Iterator[None]:
    cluster.sim.services.faults.crash_loops[cluster.find_node(step).name, cluster.get_sid(step), ANY] = 0.0
    yield


def _hide_service(cluster: ReplayedCluster, step: ModelStep) -> AbstractContextManager[None]:
    return add_briefly(cluster.sim.services.hidden, cluster.get_sid(step))


def _command(text: str) -> Condition:
    return Condition(f"the command {text.split(maxsplit=1)[0]}", partial(_give_command, text))


WAITING = Condition("time", _wait, 4 * TICK_S)
NO_STORE = Condition("no store", _lose_store)
NO_WRITES = Condition("a store that takes no writes", _lose_writes)
LONG_OUTAGE = Condition("no store until the deadline is close", _lose_store, 4 * TICK_S)
OUTAGE = Condition("no store from now on", _lose_store_for_good, SILENCE_S)
SILENCE = Condition("a silent node", _silence_node, SILENCE_S)
_OTHER_NODE = Condition("another configured node", _configure_destination)
_HEARTBEATS = Condition("heartbeats", _end_silence, SILENCE_S)

_BY_LITERAL: Mapping[tuple[Fact, bool], tuple[Condition, ...]] = {
    (QUORATE, False): (NO_STORE,),
    (lrm_table.KILL_DUE, True): (LONG_OUTAGE,),
    (lrm_table.JOB_READY, True): (Condition("the time until the next check", _wait, TICK_S + ROUND_S),),
    (lrm_table.STOP_READY, False): (Condition("a stop that fails", _block_stops, SILENCE_S),),
    (service.RUNS_NOWHERE_ELSE, True): (Condition("the search on the other nodes", _search_other_nodes),),
    (crm_table.LOCK_EXPIRED, True): (WAITING,),
    (crm_table.FENCE_LOCK_DUE, True): (WAITING,),
    (crm_table.LEASE_REQUESTED, True): (OUTAGE,),
    (node_table.ONLINE, False): (SILENCE,),
    (node_table.ONLINE, True): (_HEARTBEATS,),
    (disarm_table.DISARM_COMMAND, True): (_command("disarm-ha {mode}"),),
    (disarm_table.ARM_COMMAND, True): (_command("arm-ha"),),
    (service.NODE_LOST, True): (SILENCE,),
    (service.NODE_FOUND, True): (_HEARTBEATS,),
    (service.MIGRATE_REQUESTED, True): (_command("migrate {sid} {node}"),),
    (service.RELOCATE_REQUESTED, True): (_command("relocate {sid} {node}"),),
    (service.STOP_REQUESTED, True): (_command("stop {sid} 60"),),
    (service.BETTER_NODE_FOUND, True): (Condition("a preferred node", _prefer_destination),),
    (service.WANT_STARTED, False): (Condition("a requested stop", partial(_request_state, "stopped")),),
    (service.WANT_STARTED, True): (Condition("a requested start", partial(_request_state, "started")),),
    (service.CONFIGURED_ELSEWHERE, True): (_OTHER_NODE,),
    (worker_table.ASSIGNED_HERE, False): (_OTHER_NODE, Condition("a removed service", _remove_service)),
    (worker_table.RESTART_DUE, True): (Condition("a requested restart", _request_restart),),
    (worker_table.RETRIES_LEFT, False): (Condition("no retries", partial(_configure, max_restart=0)),),
    (worker_table.BROKEN, True): (
        Condition("an unreachable engine", _hide_service),
        Condition("a crash after each start", _crash_after_starts),
    ),
}
"""By a fact and the value that it must get."""


def _list_literals(guard: Guard, *, value: bool) -> Iterator[tuple[Fact, bool]]:
    """Yield the values of facts that help to give the guard this value."""
    match guard:
        case Fact():
            yield guard, value
        case Not():
            yield from _list_literals(guard.inner, value=not value)
        case And() | Or():
            yield from _list_literals(guard.left, value=value)
            yield from _list_literals(guard.right, value=value)


def _look_up(guard: Guard, *, value: bool) -> list[Condition]:
    literals = dict.fromkeys(_list_literals(guard, value=value))
    return [condition for literal in literals for condition in _BY_LITERAL.get(literal, ())]


def list_causes(table: Table, row: Row) -> list[tuple[Condition, ...]]:
    """Return what may let the row fire: conditions for its guard, against the rows above it, and for its state."""
    own = _look_up(row.guard, value=True)
    others = []
    rows = table.by_state[row.state]
    for above in rows[: rows.index(row)]:
        others += _look_up(above.guard, value=False)
    if table.name == lrm_table.LRM.name and table.public_names[row.state] == "lost_agent_lock":
        others += [NO_STORE, NO_WRITES, LONG_OUTAGE]
    elif table.name == lrm_table.LRM.name:
        others.append(NO_STORE)
    return [*dict.fromkeys([*combinations(own, 1), *combinations(own, 2), *combinations(others, 1)])]
