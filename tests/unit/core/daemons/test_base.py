"""A daemon binds every fact and action of its table, and its state changes before effects happen."""

from typing import Any, ClassVar

import pytest
from msgspec.structs import replace

from hacore.core.daemons.base import Daemon
from hacore.core.daemons.crm import Crm
from hacore.core.daemons.lrm import Lrm
from hacore.core.daemons.worker import Worker
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.requests import Request, RequestGenerator
from hacore.core.protocol.round_requests import Clock, EmitEvent, PendingSignals, RowFired, Sleep, WallClock
from hacore.core.protocol.state_machine import performs, store_checks
from hacore.core.protocol.store_requests import Committed, Conflict, Transact, Unavailable
from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Row, Scope, State, Table
from hacore.core.protocol.tables import GRANTED, HEARTBEAT, RESTART_REQUESTED, SHUTDOWN_REQUESTED
from hacore.interlock.multiplexer import WatchdogMux
from tests.unit.core.daemons.drive import A, drive, fired_rows, select

DARK = Fact("DARK", FactSource.READ, "It is dark.")
LOCKED = Fact("LOCKED", FactSource.LOCAL, "The door is locked.")
MINE = Fact("MINE", FactSource.STORE, "The lamp is mine.")
NOTE = Action("NOTE", Scope.LOCAL, "Remember.")
WRITE = Action("WRITE", Scope.STORE, "Write it down.")
LAMP = Table(
    "lamp",
    "A lamp.",
    (
        State("off", "The lamp is off."),
        State("off.asked", "The store has answered.", "off"),
        State("on", "The lamp is on."),
        State("gone", "The lamp is gone.", final=True),
    ),
    (
        Row("lamp.off.leave", "off", RESTART_REQUESTED | SHUTDOWN_REQUESTED, "gone", ends_round=True),
        Row("lamp.off.write", "off", ~LOCKED, "off.asked", do=(NOTE, WRITE), given=(MINE,)),
        Row("lamp.off.stay", "off", ALWAYS, "off", ends_round=True),
        Row("lamp.asked.on", "off.asked", GRANTED, "on"),
        Row("lamp.asked.off", "off.asked", ALWAYS, "off", do=(HEARTBEAT,), ends_round=True),
        Row("lamp.on.dark", "on", DARK, "off", ends_round=True),
        Row("lamp.on.stay", "on", ALWAYS, "on", ends_round=True),
    ),
)


COMMITTED = Committed(9)


class LampBase(Daemon):
    """Methods for everything in the lamp's table, but without the table itself."""

    name = "lamp"
    wake_on = ("lamps/",)

    def __init__(self) -> None:
        super().__init__("n1", Timing())
        self.revisions: dict[str, int] | None = {"lamp": 3}
        self.notes: list[str] = []
        self.dark = self.locked = False
        self.facts_read: list[tuple[str, ...]] = []

    def read_inputs(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        self.facts_read.append(tuple(fact.name for fact in facts))
        yield from ()

    evaluators: ClassVar = {**Daemon.evaluators, DARK: lambda lamp: lamp.dark, LOCKED: lambda lamp: lamp.locked}

    @store_checks(MINE)
    def _mine(self) -> dict[str, int] | None:
        return self.revisions

    @performs(NOTE)
    def _note(self) -> None:
        self.notes.append(self.state)

    @performs(WRITE)
    def _write(self) -> RequestGenerator[None]:
        yield from self.transact({"lamp": {"seen_in": self.state}})


class Lamp(LampBase):
    table = LAMP


def serve(requests: RequestGenerator[A], store: object = COMMITTED, *signals: str) -> tuple[A, list[Request[Any]]]:
    answers = {PendingSignals: frozenset(signals), Clock: 50.0, WallClock: 9e8, Transact: store}
    return drive(requests, lambda request: answers.get(type(request)))


# -------------------------------------------------------------------------------------------- what must be bound


@pytest.mark.parametrize(
    ("changes", "name"),
    [
        ({"guard": Fact("WARM", FactSource.DEVICE, "It is warm.")}, "WARM"),
        ({"do": (Action("RING", Scope.DEVICE, "Ring."),)}, "RING"),
        ({"do": (Action("COUNT", Scope.LOCAL, "Count."),)}, "COUNT"),
        ({"do": (WRITE,), "given": (Fact("YOURS", FactSource.STORE, "It is yours."),)}, "YOURS"),
    ],
)
def test_unbound_fact_or_action_is_refused_when_the_class_is_defined(changes: dict[str, Any], name: str) -> None:
    row = replace(Row("lamp.on.new", "on", LOCKED, "off"), **changes)
    table = LAMP.replace_rows({"lamp.on.stay": (row, LAMP.by_id["lamp.on.stay"])})
    with pytest.raises(TypeError, match=f"Broken has no method for {name}"):
        type("Broken", (LampBase,), {"table": table})


def test_store_fact_must_be_bound_with_store_checks() -> None:
    class OnlySeen(LampBase):
        evaluators: ClassVar = {**LampBase.evaluators, MINE: lambda _: True}

        def _mine(self) -> dict[str, int] | None:
            return {}

    with pytest.raises(TypeError, match="has no method for MINE"):
        type("Broken", (OnlySeen,), {"table": LAMP})


def test_several_missing_names_are_named_together() -> None:
    with pytest.raises(TypeError, match="has no method for DARK, LOCKED"):
        type("Broken", (Daemon,), {"table": LAMP})


def test_every_daemon_runs_the_table_of_the_protocol() -> None:
    assert {cls.table for cls in (Crm, Lrm, Worker, WatchdogMux)} == {
        TABLES[name] for name in ("crm", "lrm", "worker", "watchdog")
    }


# --------------------------------------------------------------------------------------------------------- a round


def test_state_changes_before_actions_and_effects() -> None:
    lamp = Lamp()
    _, asked = serve(lamp.step())
    assert lamp.notes == ["off.asked"]
    assert asked == [
        RowFired("lamp.off.write", "off", "off.asked", ()),
        Transact({"lamp": 3}, {"lamp": {"seen_in": "off.asked"}}),
    ]


def test_round_ends_with_its_last_row_and_reports_only_public_states() -> None:
    lamp = Lamp()
    sleep, asked = serve(lamp.run_round())
    assert [type(each) for each in asked[:2]] == [PendingSignals, Clock]
    assert fired_rows(asked) == ["lamp.off.write", "lamp.asked.on", "lamp.on.stay"]
    assert sleep == Sleep(50.0 + lamp.timing.round_s, 0, ("lamps/",))
    assert lamp.state == "on"
    assert lamp.facts_read == [("DARK",)], "inputs are read only for facts outside the process"
    assert select(asked, EmitEvent) == [EmitEvent("daemon_state", {"from": "off", "to": "on"})]


def test_facts_that_held_are_in_the_trace() -> None:
    lamp = Lamp()
    lamp.locked = True
    _, asked = serve(lamp.run_round())
    assert RowFired("lamp.off.stay", "off", "off", ("LOCKED",)) in asked


@pytest.mark.parametrize("answer", [Conflict("lamp"), Unavailable("no quorum")])
def test_unconfirmed_transaction_is_not_granted(answer: Conflict | Unavailable) -> None:
    _, asked = serve(Lamp().run_round(), answer)
    assert fired_rows(asked) == ["lamp.off.write", "lamp.asked.off"]


def test_no_transaction_is_sent_if_a_condition_is_known_to_fail() -> None:
    lamp = Lamp()
    lamp.revisions = None
    _, asked = serve(lamp.run_round())
    assert fired_rows(asked) == ["lamp.off.write", "lamp.asked.off"]
    assert select(asked, Transact) == [Transact({}, {heartbeat_key("n1"): {"by": "lamp", "at_s": 9e8}})]


@pytest.mark.parametrize("signal", ["restart", "shutdown", "reboot"])
def test_daemon_exits_on_request(signal: str) -> None:
    lamp = Lamp()
    sleep, asked = serve(lamp.run_round(), COMMITTED, signal)
    assert sleep is None
    assert lamp.is_finished
    assert fired_rows(asked) == ["lamp.off.leave"]
    (fired,) = select(asked, RowFired)
    assert fired.facts == (("RESTART_REQUESTED",) if signal == "restart" else ("SHUTDOWN_REQUESTED",))
