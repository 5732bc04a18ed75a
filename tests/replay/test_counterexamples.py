"""Each counterexample of a wrong protocol tests the code: with the wrong table it does harm, and with hacore's none.

If a protocol fails here, read the log in the message first. A new event of a model needs a fault in that model's
replay, and a new fact may need an entry in conditions.py. If real code cannot take the run, say why in limits.py.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cache

import pytest

from hacore.core.protocol import properties
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from model_check.wrong_protocols.catalogue import WRONG_PROTOCOLS, WRONG_PROTOCOLS_BY_NAME
from model_check.wrong_protocols.wrong_protocol import WrongProtocol
from tests.replay.cluster_replay import ClusterReplay
from tests.replay.derivation import CLUSTER, REPLAYS_BY_MODEL, list_replays, name_model, shows_harm
from tests.replay.interlock_replay import InterlockReplay
from tests.replay.limits import MODELS_WITHOUT_REPLAY, NO_WRONG_ROW, REASONS, WRONG_TIMINGS, explain_missing_replay
from tests.replay.replays import Replay, RunHistory

QUICK = frozenset({"service.fence.fenced: without FENCED", "watchdog.late_disarm", "interlock.fence_frozen"})
REPLAYED = [wrong for wrong in WRONG_PROTOCOLS if not explain_missing_replay(wrong)]
LISTED = [wrong for wrong in WRONG_PROTOCOLS if explain_missing_replay(wrong) and name_model(wrong) in REPLAYS_BY_MODEL]

PREVENTED_FAULTS = {
    "interlock.forget_elsewhere": {"service_is_started_by_hand"},
    "replica.begin.outdated: if ~RECORDED_CURRENT & (FOR_START | FOR_CLAIM)": {
        "the store fails at replica.recording.write"
    },
    "replica.begin.outdated: if ~RECORDED_CURRENT & ~FOR_CLAIM": {"the store fails at replica.claiming.write"},
    "replica.inspecting.diskless: left out": {"the store fails at replica.recording.write"},
}
"""By protocol: the faults that hacore's tables leave no occasion for."""

TWO_WRITERS = frozenset({properties.SINGLE_OWNER.name, properties.NO_LATE_WRITE.name})
ABOUT_WRITERS = TWO_WRITERS | {
    properties.FENCE_BEFORE_RECOVER.name,
    properties.NODE_GUARDED.name,
    properties.ONE_PLACE.name,
}
"""The properties whose violation is a step towards two writers."""
ONE_WRITER_REMAINS = {
    "lrm.active.exit_frozen: without ~WORKER_RUNNING": "The service is frozen, so the master does not recover it.",
    "lrm.active.exit_frozen: without RELEASABLE": "The master freezes the service, because its LRM is restarting.",
    "service.freeze.take_back: left out": "The guest is registered with the other node, so the old one refuses it.",
    "service.freeze.take_back: does not ADOPT_CONFIGURED_NODE": "The service is new, and awaits the isolated node.",
    "service.stopped.registered: left out": "The guest stays registered with its node, so no other node starts it.",
}
"""The protocols after whose run the isolation of the service leads to no second writer, even without the interlock."""
_OUTSIDE_START = "The interlock does not see an instance that something else has started."
BEYOND_INTERLOCK = {
    "service.new.node_off: without NODE_OFF": _OUTSIDE_START,
    "service.started.follow: leads to fence": _OUTSIDE_START,
    "service.recovery.registered: left out": _OUTSIDE_START,
    "service.relocate.registered: left out": _OUTSIDE_START,
    "start.no_search": _OUTSIDE_START,
    "service.new.start: if SUCCEEDED & ~NODE_LOST & ~FOUND_ELSEWHERE": _OUTSIDE_START,
    "service.new.wait: does RECORD_ARRIVAL": _OUTSIDE_START,
    "service.new.stop: if SUCCEEDED & ~NODE_LOST": _OUTSIDE_START,
    "interlock.forget_elsewhere": _OUTSIDE_START,
    "short_lock": "The interlock relies on the same timing.",
    "worker.begin.clean_up: leads to starting, does START_SERVICE": (
        "A live move flushes only after a recorded stop, and this worker restarts a crashed service without a stop."
    ),
}
"""The protocols that lead to two writers although the interlock is complete."""


def list_cases(protocols: Iterable[WrongProtocol]) -> list[object]:
    return [
        pytest.param(wrong.name, id=wrong.name, marks=() if wrong.name in QUICK else pytest.mark.slow)
        for wrong in protocols
    ]


@cache
def find_harmful_replay(name: str) -> tuple[Replay, RunHistory]:
    wrong = WRONG_PROTOCOLS_BY_NAME[name]
    logs = []
    for replay in list_replays(wrong):
        history = replay.run_wrong()
        if shows_harm(wrong, history):
            return replay, history
        logs.append(history.log)
    raise AssertionError("\n".join([f"no replay violates {wrong.violates}; the most faithful one:", *logs[:1]]))


def assert_harmless(history: RunHistory, replay: Replay) -> None:
    # The interlock's replay asks for what the wrong table allows, so hacore's table must refuse.
    expected = {properties.NEVER_REFUSED.name} if isinstance(replay, InterlockReplay) else set()
    assert history.harms.keys() - expected == set(), history.log


def list_rows_of_changed_states(tables: Mapping[str, Table]) -> set[str]:
    """Return hacore's rows of the states in which the tables differ from hacore's."""
    return {
        row.id
        for name, table in TABLES.items()
        for state, rows in table.by_state.items()
        if rows != tables[name].by_state.get(state)
        for row in rows
    }


@pytest.mark.parametrize("name", list_cases(REPLAYED))
def test_harm_occurs_only_with_the_wrong_protocol(name: str) -> None:
    replay, wrong = find_harmful_replay(name)
    own = replay.run_own()
    assert_harmless(own, replay)
    if isinstance(replay, ClusterReplay):
        assert_harmless(replay.run_whole_hacore(), replay)

    # hacore's run has the same faults, and is the same run until it reaches the state with the safeguard.
    assert {*wrong.faults} - {*own.faults} == PREVENTED_FAULTS.get(name, set())
    if name not in WRONG_TIMINGS:
        safeguards = list_rows_of_changed_states(replay.wrong_tables)
        reached = [number for number, row in enumerate(own.rows) if row in safeguards]
        assert reached, own.log
        assert own.rows[: reached[0]] == wrong.rows[: reached[0]]


@pytest.mark.parametrize("name", list_cases(LISTED))
def test_listed_protocol_does_no_harm_and_nor_does_hacore(name: str) -> None:
    wrong = WRONG_PROTOCOLS_BY_NAME[name]
    for replay in list_replays(wrong):
        assert_harmless(replay.run_own(), replay)
        if explain_missing_replay(wrong) == NO_WRONG_ROW:  # both runs are the same
            break
        assert not shows_harm(wrong, replay.run_wrong()), "it can be replayed, so remove it from limits.py"


@pytest.mark.parametrize(
    "name", list_cases(it for it in REPLAYED if name_model(it) == CLUSTER and it.violates in ABOUT_WRITERS)
)
def test_failover_has_two_writers_only_without_the_interlock(name: str) -> None:
    replay, _ = find_harmful_replay(name)
    assert isinstance(replay, ClusterReplay)
    unprotected = replay.run_into_failover(has_interlock=False)
    protected = replay.run_into_failover(has_interlock=True)
    assert TWO_WRITERS.isdisjoint(unprotected.harms) == (name in ONE_WRITER_REMAINS), unprotected.log
    assert TWO_WRITERS.isdisjoint(protected.harms) == (name not in BEYOND_INTERLOCK), protected.log


@pytest.mark.parametrize("name", list_cases(it for it in REPLAYED if it.build_tables()["owner"] != TABLES["owner"]))
def test_invariants_make_up_for_a_wrong_owner_table(name: str) -> None:
    replay, _ = find_harmful_replay(name)
    assert isinstance(replay, InterlockReplay)
    protected = replay.run_with_invariants()
    assert TWO_WRITERS.isdisjoint(protected.harms) == (name not in BEYOND_INTERLOCK), protected.log


def test_each_model_is_replayed_or_listed() -> None:
    assert REPLAYS_BY_MODEL.keys() ^ MODELS_WITHOUT_REPLAY.keys() == {*map(name_model, WRONG_PROTOCOLS)}


def test_lists_name_only_protocols_that_exist() -> None:
    assert {*REASONS, *WRONG_TIMINGS} <= WRONG_PROTOCOLS_BY_NAME.keys()
    assert {*QUICK, *PREVENTED_FAULTS, *ONE_WRITER_REMAINS, *BEYOND_INTERLOCK} <= {wrong.name for wrong in REPLAYED}
