"""The watchdog multiplexer of one node, with its clients and hardware: does its table keep its contract?

The cluster model (:mod:`model_check.models`) assumes this contract: if an accepted deadline is neither moved nor closed
in time, everything on the node has ended ``reset_s`` after it. This model runs the rows of the multiplexer's own table,
and records beside them what each client may rely on. A request counts from the moment at which the multiplexer read the
clock to choose a row; the row's effect follows after a pause of any length. Requests may wait for any time, clients
vanish, and the multiplexer is killed. Then a new one continues with the deadlines that were saved; a request that was
being handled is lost. The hardware resets the node when it has not been fed for its timeout. When all processes of the
node are killed, the kernel feeds it once more.

One combination of faults is excluded, because it exceeds ``reset_s`` (docs/reference/assumptions.md): a pause makes the
multiplexer feed the hardware after a deadline, and before its next step it is paused again, or killed together with the
node's main process. Likewise, all processes are not killed while the hardware runs on a feeding with the long timeout
that a pause has made late. Left out is the margin in ``reset_s``, which allows for hardware that fires late.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial

from hacore.core.protocol import durations, properties
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Action, Fact, Row, Table
from hacore.core.protocol.tables import watchdog_table as protocol
from model_check.language.expr import (
    FALSE,
    TIMER_OFF,
    Domain,
    Duration,
    Expr,
    Ref,
    Timer,
    has_passed,
    implies,
    is_ahead,
    is_no_later,
    ite,
    lift,
    now_plus,
    postpone,
)
from model_check.language.model import ActionBody, Context, Field, Model, choice, flag, variable
from model_check.models.rows import UNKNOWN, do_nothing, enabling_conditions

VERBS = ("none", "open", "resume", "keepalive", "close", "gone")
TIMEOUTS = ("ordinary", "long", "shortest")
FEED_ACTIONS = frozenset({protocol.FEED_HARDWARE, protocol.FEED_LONG})
REPLY_ACTIONS = frozenset({protocol.ACCEPT, protocol.REFUSE})


@dataclass(frozen=True)
class MultiplexerConfig:
    """The number of clients, and durations in ticks, named as in :mod:`hacore.core.protocol.durations`."""

    clients: int = 2
    watchdog_s: int = 3
    hardware_s: int = 3
    long_hardware_s: int = 0
    """Without effect unless it is longer than hardware_s."""
    shortest_s: int = 1
    """The shortest timeout of the hardware."""
    feed_s: int = 1
    margin_s: int = 0

    @property
    def reset_s(self) -> int:
        return int(durations.reset_s(self))

    @property
    def long_lead_s(self) -> int:
        return int(durations.long_lead_s(self))


SMALL_CONFIG = MultiplexerConfig(watchdog_s=6, hardware_s=2, long_hardware_s=3)


class MultiplexerModel(Model):
    """The model of one multiplexer."""

    def __init__(self, config: MultiplexerConfig, table: Table) -> None:
        self.client = Domain("Client", config.clients, "k")
        self.watchdog, self.hardware, self.shortest, self.feed, self.reset = (
            Duration(name, getattr(config, name))
            for name in ("watchdog_s", "hardware_s", "shortest_s", "feed_s", "reset_s")
        )
        self.long_hardware = Duration("long_hardware_s", max(config.hardware_s, config.long_hardware_s))
        self.long_lead = Duration("long_lead_s", config.long_lead_s)
        self.table = table
        super().__init__("watchdog", self._fields(self.client))
        self._add_rows()
        self._add_clients()
        self._add_environment()
        self._add_invariants(self.state())

    def _fields(self, client: Domain) -> list[Field]:
        until, until_reset = Timer(self.watchdog.ticks), Timer(self.watchdog.ticks + self.reset.ticks)
        with_effect = [row.id for row in self.table.rows if row.effect]
        return [
            choice("watchdog", self.table.by_state, "The state of the multiplexer."),
            flag("listening", "The multiplexer is waiting for a message.", initial=True),
            variable("message_from", Ref(client, none=True), "The client whose message is being handled."),
            choice("pending_row", ("none", *with_effect), "The chosen row whose effect is still to come."),
            flag("hardware_opened", "The multiplexer has opened the hardware."),
            flag("fed_in_round", "The multiplexer has fed the hardware in this round."),
            flag("chose_long", "The last feeding of this multiplexer has set the long timeout."),
            variable("next_feed", Timer(self.feed.ticks), "When the hardware must be fed next."),
            flag("admitted", "The multiplexer has the client on its list.", client),
            variable("deadline", until, "The client's deadline on that list.", client),
            flag("vanished", "The client's connection ended without a close.", client),
            choice("request", VERBS, "The client's message that is not answered yet.", client),
            variable("requested_deadline", until, "The deadline in that message.", client),
            flag("knows_admission", "The client has received the answer that admits it.", client),
            flag(
                "guaranteed",
                "The client relies on the node's reset: it was admitted and has not closed in time.",
                client,
            ),
            variable(
                "guaranteed_end",
                until_reset,
                "When the node must have ended: the accepted deadline plus reset_s.",
                client,
            ),
            flag("was_guaranteed", "The value of guaranteed before the chosen row changed it."),
            variable("earlier_end", until_reset, "The value of guaranteed_end before the chosen row changed it."),
            flag("hardware_armed", "The hardware watchdog is running."),
            variable("hardware_expiry", Timer(self.long_hardware.ticks), "When the hardware resets the node."),
            flag("hardware_held", "A process has the hardware open."),
            choice("timeout", TIMEOUTS, "The timeout that the hardware has."),
            flag("fed_long_late", "The last feeding was too near a deadline for its long timeout."),
            flag("fed_late", "The hardware was fed after a deadline, and that process has taken no step since."),
            flag("round_completed", "The multiplexer has ended a round since the last tick."),
            flag("was_late", "Since the hardware was armed, the multiplexer once completed no round within a tick."),
        ]

    # ------------------------------------------------------------------------------------------------------- rows

    def facts(self, c: Context) -> Mapping[Fact, Expr]:
        def is_requested(verb: str, admitted: bool) -> Expr:
            known = c.admitted[c.message_from] if admitted else ~c.admitted[c.message_from]
            return ~c.message_from.is_none() & (c.request[c.message_from] == verb) & known

        return {
            protocol.OPEN_REQUESTED: is_requested("open", admitted=False),
            protocol.RESUME_REQUESTED: is_requested("resume", admitted=False),
            protocol.MOVE_REQUESTED: is_requested("keepalive", admitted=True),
            protocol.CLOSE_REQUESTED: is_requested("close", admitted=True),
            protocol.CLIENT_VANISHED: is_requested("gone", admitted=True),
            protocol.MESSAGE_WAITING: ~c.message_from.is_none() & (c.request[c.message_from] != "gone"),
            protocol.CLIENT_LOST: c.some(lambda k: c.vanished[k]),
            protocol.LAST_CLIENT: c.admitted[c.message_from]
            & c.every(lambda k: ~c.admitted[k] | (c.message_from == k)),
            protocol.CLIENTS_LEFT: c.some(lambda k: c.admitted[k]),
            protocol.HARDWARE_OPEN: c.hardware_opened,
            protocol.DEADLINE_AHEAD: is_ahead(c.requested_deadline[c.message_from]),
            protocol.ALL_DEADLINES_AHEAD: c.every(lambda k: ~c.admitted[k] | is_ahead(c.deadline[k])),
            protocol.ALL_DEADLINES_FAR: self._are_deadlines_far(c),
            protocol.TIMEOUT_LONG: c.chose_long,
            protocol.FEED_DUE: has_passed(c.next_feed),
            protocol.FED_IN_ROUND: c.fed_in_round,
        }

    def _are_deadlines_far(self, c: Context) -> Expr:
        if not self.long_lead.ticks:
            return FALSE

        def is_far(k: Expr) -> Expr:
            is_requested = (c.message_from == k) & c.request[k].isin("open", "keepalive")
            return implies(c.admitted[k], is_ahead(c.deadline[k], self.long_lead)) & implies(
                is_requested, is_ahead(c.requested_deadline[k], self.long_lead)
            )

        return c.every(is_far)

    def _add_rows(self) -> None:
        facts = self.facts(self.state())
        for rows in self.table.by_state.values():
            fires = enabling_conditions(rows, lambda fact: facts.get(fact, UNKNOWN))
            for row in rows:
                self._add_row(row, fires[row.id])

    def _add_row(self, row: Row, fires: Expr) -> None:
        def choose(c: Context) -> None:
            c.when(~c.listening, c.pending_row == "none", c.watchdog == row.state, fires)
            if row.effect is None:
                self._perform(c, row)
                return
            c.pending_row = row.id
            self._update_guarantee(c, row)
            if {protocol.OPEN_HARDWARE, *FEED_ACTIONS} & set(row.do):
                c.next_feed = now_plus(self.feed)

        def effect(c: Context) -> None:
            c.when(c.pending_row == row.id)
            c.pending_row = "none"
            c.was_guaranteed = False
            c.earlier_end = TIMER_OFF
            self._perform(c, row)

        self.add_action(row.id, choose, row=row.id)
        if row.effect is not None:
            self.add_action(f"{row.id} (done)", effect, row=row.id)

    def _update_guarantee(self, c: Context, row: Row) -> None:
        """Record what the client may rely on from now on, if this row accepts its request."""
        k, do = c.message_from, set(row.do)
        if {protocol.ACCEPT, protocol.CLOSE_HARDWARE} & do:
            c.was_guaranteed, c.earlier_end = c.guaranteed[k], c.guaranteed_end[k]
        in_time = is_ahead(c.guaranteed_end[k], self.reset)
        if {protocol.ADMIT_CLIENT, protocol.ACCEPT} <= do:
            c.guaranteed[k] = True
            c.guaranteed_end[k] = postpone(c.requested_deadline[k], self.reset)
        elif {protocol.CLOSE_HARDWARE, protocol.REMOVE_CLIENT} & do:
            c.guaranteed[k] = c.guaranteed[k] & ~in_time
        elif protocol.ACCEPT in do and protocol.REPLACE_CLIENT not in do:
            c.guaranteed_end[k] = ite(in_time, postpone(c.requested_deadline[k], self.reset), c.guaranteed_end[k])

    def _perform(self, c: Context, row: Row) -> None:
        effects = self._list_effects()
        for action in row.do:
            effects.get(action, do_nothing)(c)
        if {*FEED_ACTIONS, protocol.CLOSE_HARDWARE}.isdisjoint(row.do):
            c.fed_late = c.fed_late & ~c.fed_in_round
        if row.target != row.state:
            c.watchdog = row.target
        if row.ends_round:
            c.listening = True
            c.round_completed = True
            if FEED_ACTIONS.isdisjoint(row.do):
                c.fed_in_round = False
            c.message_from = None
            if REPLY_ACTIONS.isdisjoint(row.do):
                c.request[:] = lambda k: ite((c.message_from == k) & (c.request[k] == "gone"), "none", c.request[k])

    def _open(self, c: Context) -> None:
        """Open the hardware; that fails if an earlier multiplexer process left it armed."""
        c.hardware_opened = ~c.hardware_armed
        c.hardware_expiry = ite(c.hardware_armed, c.hardware_expiry, now_plus(self.hardware))
        c.hardware_held = c.hardware_held | ~c.hardware_armed
        c.hardware_armed = True

    def _feed(self, c: Context) -> None:
        c.hardware_expiry = now_plus(self.hardware)
        c.timeout, c.chose_long, c.fed_long_late = "ordinary", False, False
        c.fed_in_round = True
        c.fed_late = self.has_passed_deadline(c)

    def _feed_long(self, c: Context) -> None:
        c.hardware_expiry = now_plus(self.long_hardware)
        c.timeout, c.chose_long = "long", True
        c.fed_long_late = c.some(lambda k: c.admitted[k] & ~is_ahead(c.deadline[k], self.long_lead))
        c.fed_in_round = True
        c.fed_late = self.has_passed_deadline(c)

    def _shorten(self, c: Context) -> None:
        c.hardware_expiry = now_plus(self.shortest)
        c.timeout, c.fed_long_late = "shortest", False

    def _close(self, c: Context) -> None:
        self._disarm(c)
        c.hardware_opened, c.chose_long = False, False

    def _disarm(self, c: Context) -> None:
        c.hardware_armed = c.hardware_held = c.fed_long_late = c.fed_late = c.was_late = False
        c.timeout = "ordinary"
        c.hardware_expiry = TIMER_OFF

    def has_passed_deadline(self, c: Context) -> Expr:
        return c.some(lambda k: c.guaranteed[k] & ~is_ahead(c.guaranteed_end[k], self.reset))

    def _accept(self, c: Context) -> None:
        k = c.message_from
        c.knows_admission[k] = c.request[k] != "close"
        c.request[k] = "none"

    def _admit(self, c: Context) -> None:
        c.admitted[c.message_from] = True
        self._move(c)

    def _move(self, c: Context) -> None:
        c.deadline[c.message_from] = c.requested_deadline[c.message_from]

    def _replace(self, c: Context) -> None:
        """Pass the deadline of the first vanished client on, and with it what that client relied on."""
        vanished = lift(0, Ref(self.client))
        for number in reversed(range(self.client.size)):
            vanished = ite(c.vanished[number], number, vanished)
        cleared = {"admitted": False, "guaranteed": False, "deadline": TIMER_OFF, "guaranteed_end": TIMER_OFF}
        for name, empty in cleared.items():
            values = getattr(c, name)
            values[:] = lambda k, values=values, empty=empty: ite(
                c.message_from == k, values[vanished], ite(vanished == k, empty, values[k])
            )
        c.vanished[vanished] = False

    def _remove(self, c: Context) -> None:
        c.admitted[c.message_from] = False
        c.deadline[c.message_from] = TIMER_OFF

    def _list_effects(self) -> dict[Action, ActionBody]:
        return {
            protocol.OPEN_HARDWARE: self._open,
            protocol.FEED_HARDWARE: self._feed,
            protocol.FEED_LONG: self._feed_long,
            protocol.SHORTEN_TIMEOUT: self._shorten,
            protocol.CLOSE_HARDWARE: self._close,
            protocol.ACCEPT: self._accept,
            protocol.REFUSE: lambda c: c.write("request", [c.message_from], "none"),
            protocol.ADMIT_CLIENT: self._admit,
            protocol.REPLACE_CLIENT: self._replace,
            protocol.MOVE_DEADLINE: self._move,
            protocol.REMOVE_CLIENT: self._remove,
            protocol.BLOCK_RENEWAL: lambda c: c.write("vanished", [c.message_from], True),
        }

    # ------------------------------------------------------------------------------------------ clients and environment

    def _add_clients(self) -> None:
        def send(verb: str, c: Context, k: Expr) -> None:
            c.when(c.request[k] == "none", c.knows_admission[k] == (verb in {"keepalive", "close"}))
            c.request[k] = verb
            c.requested_deadline[k] = TIMER_OFF if verb == "resume" else now_plus(self.watchdog)

        for name, verb in {"opens": "open", "resumes": "resume", "moves": "keepalive", "closes": "close"}.items():
            self.add_action(f"world.client_{name}", partial(send, verb))

        @self.event
        def client_vanishes(c: Context, k: Expr) -> None:
            c.when(c.request[k] == "none", c.knows_admission[k])
            c.request[k] = "gone"
            c.knows_admission[k] = False

        @self.event
        def message_arrives(c: Context, k: Expr) -> None:
            c.when(c.listening, c.watchdog != "expired", c.request[k] != "none")
            c.listening = False
            c.message_from = k

        @self.event
        def no_message_arrives(c: Context) -> None:
            c.when(c.listening, c.watchdog != "expired")
            c.listening = False

    def _add_environment(self) -> None:
        def time_passes(c: Context) -> None:
            c.when(~(c.hardware_armed & has_passed(c.hardware_expiry)), ~(c.fed_late & c.fed_in_round) | c.listening)
            c.was_late = c.hardware_armed & (c.was_late | ~c.round_completed | ~c.listening)
            c.round_completed = False

        self.add_action("world.time_passes", time_passes, passes_time=True)

        @self.event
        def hardware_resets(c: Context) -> None:
            c.when(c.hardware_armed, has_passed(c.hardware_expiry))
            self._restart(c)
            self._forget_clients(c)
            c.guaranteed[:] = False
            c.guaranteed_end[:] = TIMER_OFF
            self._disarm(c)

        @self.event
        def watchdog_dies(c: Context) -> None:
            """Kill the multiplexer: what it had saved is left to the next one, if the hardware is still armed."""
            self._restart(c)
            self._withdraw_answer(c)
            self._leave_clients(c)
            c.was_late = c.was_late | (c.hardware_armed & ~c.some(lambda k: c.admitted[k]))

        @self.event
        def node_dies(c: Context) -> None:
            """Kill all processes of the node: the kernel closes the hardware, and feeds it once more."""
            c.when(c.hardware_held, ~c.fed_late, ~c.fed_long_late)
            self._restart(c)
            self._withdraw_answer(c)
            self._forget_clients(c)
            c.was_late = True
            c.hardware_held = False
            unless_shortest = ite(c.timeout == "long", now_plus(self.long_hardware), now_plus(self.hardware))
            c.hardware_expiry = ite(c.timeout == "shortest", now_plus(self.shortest), unless_shortest)

    def _restart(self, c: Context) -> None:
        """Restart the multiplexer's process."""
        c.watchdog = self.table.initial
        c.listening = True
        c.round_completed = False
        c.message_from = None
        c.pending_row = "none"
        c.hardware_opened = False
        c.fed_in_round, c.chose_long = False, False
        c.next_feed = TIMER_OFF
        c.was_guaranteed = False
        c.earlier_end = TIMER_OFF

    def _withdraw_answer(self, c: Context) -> None:
        """Undo what the chosen row has changed for its client, because that gets no answer."""
        rows = [
            row.id for row in self.table.rows if {protocol.ACCEPT, protocol.CLOSE_HARDWARE} & set(row.do) and row.effect
        ]

        def is_unanswered(k: Expr) -> Expr:
            return c.pending_row.isin(*rows) & (c.message_from == k)

        c.guaranteed[:] = lambda k: ite(is_unanswered(k), c.was_guaranteed, c.guaranteed[k])
        c.guaranteed_end[:] = lambda k: ite(is_unanswered(k), c.earlier_end, c.guaranteed_end[k])

    def _leave_clients(self, c: Context) -> None:
        """Keep the admitted clients with their deadlines and connections, and disconnect the others."""

        def is_left(k: Expr) -> Expr:
            return c.hardware_armed & c.admitted[k]

        def is_gone(k: Expr) -> Expr:
            return is_left(k) & (c.vanished[k] | (c.request[k] == "gone"))

        c.admitted[:] = is_left
        c.knows_admission[:] = lambda k: is_left(k) & c.knows_admission[k]
        c.deadline[:] = lambda k: ite(is_left(k), c.deadline[k], TIMER_OFF)
        c.requested_deadline[:] = lambda k: ite(is_left(k), c.requested_deadline[k], TIMER_OFF)
        c.request[:] = lambda k: ite(is_gone(k), "gone", ite(is_left(k) & (c.message_from != k), c.request[k], "none"))
        c.vanished[:] = False

    def _forget_clients(self, c: Context) -> None:
        c.admitted[:] = c.vanished[:] = c.knows_admission[:] = False
        c.request[:] = "none"
        c.deadline[:] = c.requested_deadline[:] = TIMER_OFF

    def _add_invariants(self, c: Context) -> None:
        def keeps_last_deadline(k: Expr) -> Expr:
            noted = postpone(c.deadline[k], self.reset)
            is_kept = is_no_later(noted, c.guaranteed_end[k]) & is_no_later(c.guaranteed_end[k], noted)
            return implies((c.pending_row == "none") & c.admitted[k] & is_ahead(c.deadline[k]), is_kept)

        resets = c.hardware_armed & has_passed(c.hardware_expiry)
        # A multiplexer that has given up completes no rounds, so it would count as late.
        gives_up_early = (c.watchdog == "expired") & self.facts(c)[protocol.ALL_DEADLINES_AHEAD]
        is_reset_justified = implies(resets, c.was_late | self.has_passed_deadline(c))
        self.invariants = {
            properties.RESET_IN_TIME.name: c.every(lambda k: ~c.guaranteed[k] | ~has_passed(c.guaranteed_end[k])),
            properties.STAYS_ARMED.name: c.every(lambda k: implies(c.guaranteed[k], c.hardware_armed)),
            properties.NO_EARLY_RESET.name: is_reset_justified & ~gives_up_early,
            properties.LAST_DEADLINE_COUNTS.name: c.every(keeps_last_deadline),
        }


def list_possibilities(c: Context) -> dict[str, Expr]:
    """Return what must happen in some run, by its sentence."""
    return {"A client is admitted.": c.some(lambda k: c.guaranteed[k])}


def build_multiplexer_model(tables: Mapping[str, Table] = TABLES, config: MultiplexerConfig = SMALL_CONFIG) -> Model:
    """The model, with its properties as invariants."""
    return MultiplexerModel(config, tables["watchdog"])
