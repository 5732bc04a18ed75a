"""A model of the takeover table: two machines, each with its daemon, its member of etcd, and files on disk and in /run.

The model has no time, and no step is bound to happen. So a daemon may pause anywhere, and may suspect a healthy peer. A
cut link is a run without steps that need both members, a dead device one in which each power-off fails, and a late
power-off command is a loss of power. A power-on is a boot, which may follow any power-off at once, however long ago it
was requested. The model follows one write, which may be any. It assumes this of etcd:

1. A call is confirmed only with all members that vote, and not by a learner.
2. After a barrier, each member that votes has marked all earlier entries as committed, on its disk.
3. A forced start keeps the marked entries. The peer's removal is durable once the forced member has confirmed a write.
4. A member's request to remove itself needs both members, and takes effect before that member confirms a later call, or
   never. Of two such requests, at most one takes effect; the host's claim sees to that. A peer that forgets the removal
   in a crash confirms nothing until it has made it again, as if it were stopped.

And this of the host: MEMBER_CONFIRMS includes a barrier; a member starts only after the decision, or its removal, is
durable; the daemon and `hacore cluster recover` never run a round at the same time; and that command refuses a learner.

An operator may recover any other member at any time. The confirmation must be true, but only at one moment while that
member is held. A later recovery gets the higher generation. A machine may find a newer store where there is none.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from hacore.core.protocol.properties import FORCED_IN_PRIVATE, NO_LOST_WRITE, ONE_STORE, TRUE_CONFIRMATION
from hacore.core.protocol.table import Action, Fact, Table
from hacore.core.protocol.tables import takeover_table as protocol
from model_check.language.expr import Enum, Expr, implies, ite, lift
from model_check.language.model import ActionBody, Context, Model, choice, flag, variable
from model_check.models.replica import NODE, add_node_actions, is_in_pair, of_both, peer_of
from model_check.models.rows import (
    UNKNOWN,
    Outcomes,
    TableSemantics,
    Truth,
    assign,
    build_table_model,
    do_nothing,
    unknown_if,
)

MEMBER = Enum("member", ("stopped", "serving", "private"))

FIELDS = (
    variable("member", MEMBER, "The member's process. A private one was forced, and is out of reach.", NODE),
    choice(
        "lists_peer",
        ("voter", "half_removed", "removed", "learner"),
        "What the peer is according to the member's data.",
        NODE,
    ),
    flag("held", "The member cannot start.", NODE),
    flag("decided", "The disk has the decision, so each start forces the member.", NODE),
    flag("saw_confirmation", "The member has confirmed the daemon's call, any time ago.", NODE),
    flag("saw_alone", "It was the only voter then.", NODE),
    flag("found_off", "A device or an operator has told the daemon that the peer is off.", NODE),
    flag("superseded", "The member's data has a lower generation than the peer's.", NODE),
    flag("noted", "The member is noted as current, so the machine may serve.", NODE),
    flag("step_done", "The daemon's last action has succeeded.", NODE),
    choice("rejoin", ("idle", "listing", "emptying", "adding"), "The next step of the member's return.", NODE),
    flag("removal", "The member has requested its removal, which may still take effect.", NODE),
    choice(
        "call", ("unsent", "committed", "unanswered", "confirmed"), "The call with the write that the model follows."
    ),
    choice(
        "entry",
        ("absent", "unmarked", "marked"),
        "Whether the member's log has that write, and marks it as committed.",
        NODE,
    ),
    flag("used_store", "The machine has reached its peer's store since it was last off.", NODE),
    flag("false_confirmation", "Such a machine was confirmed to be off."),
)


def build_takeover_model(
    table: Table = protocol.TAKEOVER, *, has_write_barrier: bool = True, has_probe_barrier: bool = True
) -> Model:
    """Build the model, with its properties as invariants. The flags: whether a barrier follows these calls."""
    state = choice("takeover", ("off", *table.by_state), "The daemon's state in the table.", NODE)
    model = build_table_model("takeover", (*FIELDS, state), table, partial(_build_semantics, table))
    _add_machines(model, table.initial)
    _add_calls(model, has_write_barrier=has_write_barrier, has_probe_barrier=has_probe_barrier)
    _add_rejoin(model)
    c = model.state()
    model.invariants = {
        ONE_STORE.name: of_both(lambda n, peer: implies(_is_alone(c, n) & c.noted[n], ~c.noted[peer])),
        NO_LOST_WRITE.name: implies(c.call == "confirmed", _is_write_stored(c)),
        FORCED_IN_PRIVATE.name: of_both(lambda n, _: (c.lists_peer[n] != "half_removed") | (c.member[n] != "serving")),
        TRUE_CONFIRMATION.name: ~c.false_confirmation,
    }
    return model


def list_possibilities(c: Context) -> dict[str, Expr]:
    """Return what must happen in some run, by its sentence."""
    return {"Both members are current.": of_both(lambda n, _: c.noted[n])}


def _is_alone(c: Context, n: Expr) -> Expr:
    """Whether the member needs no other one for a quorum."""
    return c.lists_peer[n] != "voter"


def _can_confirm(c: Context, n: Expr) -> Expr:
    has_quorum = _is_alone(c, n) | (~_is_alone(c, peer_of(n)) & (c.member[peer_of(n)] == "serving"))
    return has_quorum & (c.member[n] == "serving")


def _is_write_stored(c: Context) -> Expr:
    """Whether each quorum of the highest generation has the write."""

    def is_stored(n: Expr, peer: Expr) -> Expr:
        return c.superseded[n] | (c.entry[n] != "absent") | (~_is_alone(c, n) & (c.entry[peer] != "absent"))

    return of_both(is_stored)


def _end_daemon(c: Context, n: Expr, state: str) -> None:
    c.takeover[n], c.rejoin[n] = state, "idle"
    c.step_done[n] = c.found_off[n] = False
    _forget_probe(c, n)


def _forget_probe(c: Context, n: Expr) -> None:
    c.saw_confirmation[n] = c.saw_alone[n] = False


def _switch_off(c: Context, n: Expr) -> None:
    _end_daemon(c, n, "off")
    c.member[n] = "stopped"
    c.held[n] = c.noted[n] = c.used_store[n] = False


def _hold(c: Context, n: Expr) -> None:
    c.held[n], c.member[n] = True, "stopped"


def _record_recovery(c: Context, n: Expr) -> None:
    """Decide, with a new generation. The operator gives up the write, unless the member is known to have it."""
    is_given_up = (c.call != "unsent") & (~c.noted[n] | c.superseded[n])
    c.call = ite(is_given_up, "unanswered", c.call)
    has_rejoined = (c.rejoin[peer_of(n)] == "adding") | (c.lists_peer[n] == "learner")  # so it has no store of its own
    c.superseded[:] = lambda m: (m == peer_of(n)) & ~has_rejoined
    c.decided[n], c.rejoin[n], c.removal[n] = True, "idle", False


def _start_member(c: Context, n: Expr) -> None:
    """Start the member. The decision forces it, which drops an unmarked entry and changes the leader's term."""
    is_forced = c.decided[n]
    c.member[n] = ite(is_forced, lift("private", MEMBER), "serving")
    c.lists_peer[n] = ite(is_forced & (c.lists_peer[n] != "removed"), "half_removed", c.lists_peer[n])
    c.entry[n] = ite(is_forced & (c.entry[n] == "unmarked"), "absent", c.entry[n])
    c.call = ite(is_forced & (c.call == "committed"), "unanswered", c.call)


def _write_barrier(c: Context, n: Expr) -> None:
    has_entry = (c.entry[n] != "absent") | (~_is_alone(c, n) & (c.entry[peer_of(n)] != "absent"))
    c.entry[:] = lambda m: ite(has_entry & ((m == n) | ~_is_alone(c, n)), "marked", c.entry[m])


def _request_removal(c: Context, n: Expr) -> None:
    c.when(~_has_left(c, n))  # otherwise the peer's member is removed, and takes no request
    c.removal[n] = True


def _remove_member(c: Context, n: Expr) -> None:
    """Commit the member's removal. It is an entry of the log, and so a barrier."""
    c.when(~_is_alone(c, peer_of(n)), _can_confirm(c, peer_of(n)))
    _write_barrier(c, peer_of(n))
    c.lists_peer[peer_of(n)] = "removed"
    c.removal[:] = False


def _list_outcomes(is_noted: bool, effect: ActionBody, first_part: ActionBody | None = None) -> Outcomes:
    """Return the outcomes of an action. One that fails has no effect, all of it, or its first part.

    ``is_noted``: whether they set ``step_done``, because a row may read it afterwards.
    """

    def perform(part: ActionBody, is_done: bool, c: Context, n: Expr) -> None:
        c.apply(part)
        if is_noted:
            c.step_done[n] = is_done

    parts = {"": effect, "(unanswered)": effect, "(half done)": first_part, "(fails)": do_nothing}
    return {name: partial(perform, part, not name) for name, part in parts.items() if part}


_assign = partial(assign, over="n")


def _enter_state(c: Context, state: str, n: Expr) -> str:
    """Forget what no later row reads, which saves most of the states."""
    if state == "watching":
        c.overwrite("step_done", [n], value=False)
    elif state == "leaving":  # another process than the one that rejoins
        c.overwrite("rejoin", [n], "idle")
    return state


def _force(c: Context, n: Expr) -> None:
    c.held[n] = False
    _start_member(c, n)


def _list_facts(c: Context, n: Expr) -> dict[Fact, Truth]:
    return {
        protocol.PAIR_ENDS: UNKNOWN,
        protocol.MEMBER_EXCLUDED: UNKNOWN,
        protocol.MEMBER_WORKS: UNKNOWN,
        protocol.TAKEOVER_ARMED: UNKNOWN,
        protocol.PEER_FAILED: UNKNOWN,
        protocol.RETRY_TOO_EARLY: UNKNOWN,
        protocol.PEER_OVERDUE: UNKNOWN,
        protocol.DEVICE_ANSWERS: UNKNOWN,
        protocol.DEVICE_REPORTS_OFF: UNKNOWN,
        protocol.MEMBER_OUTDATED: UNKNOWN,
        protocol.NEWER_STORE: UNKNOWN,
        protocol.RECOVERY_REQUESTED: unknown_if(c.lists_peer[peer_of(n)] != "learner"),
        protocol.OTHERS_OFF: unknown_if(c.found_off[n]),
        protocol.MEMBER_ALONE: c.saw_alone[n],
        protocol.DECISION_RECORDED: c.decided[n],
        protocol.MEMBER_HELD: c.held[n],
        protocol.MEMBER_CONFIRMS: c.saw_confirmation[n],
        protocol.MEMBER_CURRENT: unknown_if(c.noted[n]),  # the note may get lost
        protocol.LEAVING: UNKNOWN,
        protocol.VOTE_SPARE: unknown_if(~_has_left(c, n)),
        protocol.STEP_DONE: c.step_done[n],
    }


def _build_semantics(table: Table, c: Context) -> TableSemantics:
    def confirm_off(c: Context, n: Expr) -> None:
        c.when(c.member[n] == "private")
        c.lists_peer[n], c.false_confirmation = "removed", c.used_store[peer_of(n)]

    effects: dict[Action, ActionBody] = {
        protocol.NOTE_CURRENT: _assign("noted", True),
        protocol.HOLD_MEMBER: _hold,
        protocol.RELEASE_MEMBER: _assign("held", False),
        protocol.SWITCH_PEER_OFF: lambda c, n: _switch_off(c, peer_of(n)),
        protocol.RECORD_DECISION: _assign("decided", True),
        protocol.RECORD_RECOVERY: _record_recovery,
        protocol.STOP_NODE: do_nothing,
        protocol.MARK_OUTDATED: _assign("member", "stopped"),
        protocol.RESET_MACHINE: do_nothing,  # a machine may lose its power anyway
        protocol.FORCE_MEMBER: _force,
        protocol.CONFIRM_OTHERS_OFF: confirm_off,
        protocol.CLEAR_DECISION: _assign("decided", False),
        protocol.FORGET_CURRENT: _assign("noted", False),
        protocol.WITHDRAW: _assign("noted", False),
        protocol.COPY_DATA: do_nothing,
        protocol.MOVE_LEADER: do_nothing,
        protocol.REMOVE_MEMBER: _remove_member,
        protocol.END_CLAIM: do_nothing,
        protocol.RESTORE_COPY: _assign("entry", "absent"),
        protocol.REJOIN_STORE: _assign("rejoin", "listing"),
    }
    first_parts = {
        protocol.HOLD_MEMBER: _assign("held", True),
        protocol.FORCE_MEMBER: _assign("held", False),
        protocol.REMOVE_MEMBER: _request_removal,
    }
    followed = {action for row in table.rows if row.target != table.initial for action in row.do}
    return TableSemantics(
        state_field="takeover",
        params="n",
        facts=_list_facts(c, c.symbol("n")),
        effects={
            action: _list_outcomes(action in followed, effect, first_parts.get(action))
            for action, effect in effects.items()
        },
        on_enter=_enter_state,
        answer_resets={protocol.MEMBER_CONFIRMS: _forget_probe, protocol.OTHERS_OFF: _assign("found_off", False)},
    )


def _add_machines(model: Model, initial_state: str) -> None:
    def machine_boots(c: Context, n: Expr) -> None:
        c.when(c.takeover[n] == "off")
        c.takeover[n] = initial_state

    def machine_loses_power(c: Context, n: Expr) -> None:
        _switch_off(c, n)

    def daemon_restarts(c: Context, n: Expr) -> None:
        c.when(c.takeover[n] != "off")
        _end_daemon(c, n, initial_state)

    def member_starts(c: Context, n: Expr) -> None:
        c.when(c.takeover[n] != "off", c.member[n] == "stopped", ~c.held[n])
        _start_member(c, n)

    def member_stops(c: Context, n: Expr) -> None:
        c.member[n] = "stopped"

    def peer_is_found_off(c: Context, n: Expr) -> None:
        """A true answer of a device or an operator. The peer may boot right afterwards."""
        c.when(c.takeover[n].isin("alone", "recovering"), c.takeover[peer_of(n)] == "off")
        c.found_off[n] = True

    add_node_actions(model, machine_boots, machine_loses_power, daemon_restarts)
    add_node_actions(model, member_starts, member_stops, peer_is_found_off)


def _add_calls(model: Model, *, has_write_barrier: bool, has_probe_barrier: bool) -> None:
    def write_is_committed(c: Context, n: Expr) -> None:
        c.when(c.call == "unsent", _can_confirm(c, n), ~c.superseded[n])
        c.call = "committed"
        c.entry[:] = lambda m: ite((m == n) | ~_is_alone(c, n), "unmarked", c.entry[m])

    def write_is_confirmed(c: Context, n: Expr) -> None:
        c.when(c.call == "committed", _can_confirm(c, n), ~c.superseded[n])
        c.call = "confirmed"
        if has_write_barrier:
            _write_barrier(c, n)

    def entry_is_marked(c: Context, n: Expr) -> None:
        c.when(c.member[n] == "serving", c.entry[n] == "unmarked")
        c.entry[n] = "marked"

    def member_confirms_probe(c: Context, n: Expr) -> None:
        c.when(c.takeover[n] == "watching", _can_confirm(c, n))
        c.saw_confirmation[n], c.saw_alone[n] = True, _is_alone(c, n)
        c.removal[n] = False
        if has_probe_barrier:
            _write_barrier(c, n)

    def machine_reaches_store(c: Context, n: Expr) -> None:
        c.when(c.takeover[n] != "off", _can_confirm(c, peer_of(n)))
        c.used_store[n] = True

    def removal_is_committed(c: Context, n: Expr) -> None:
        c.when(c.removal[n])
        _remove_member(c, n)

    add_node_actions(model, write_is_committed, write_is_confirmed, entry_is_marked, removal_is_committed)
    add_node_actions(model, member_confirms_probe, machine_reaches_store)


def _add_rejoin(model: Model) -> None:
    """Add the steps of REJOIN_STORE. A learner may be promoted at any time, even if it is empty or off."""

    def member_is_found_unlisted(c: Context, n: Expr) -> None:
        c.when(c.rejoin[n] == "listing", c.member[peer_of(n)] == "serving", c.lists_peer[peer_of(n)] == "removed")
        c.when(~c.superseded[peer_of(n)])
        c.rejoin[n] = "emptying"

    def data_is_put_aside(c: Context, n: Expr) -> None:
        c.when(c.rejoin[n] == "emptying", c.takeover[n] == "watching")
        c.noted[n] = c.found_off[n] = c.decided[n] = c.superseded[n] = False
        _forget_probe(c, n)
        c.rejoin[n], c.member[n], c.lists_peer[n], c.entry[n] = "adding", "stopped", "voter", "absent"

    def learner_is_added(c: Context, n: Expr) -> None:
        c.when(c.rejoin[n] == "adding", c.takeover[n] == "watching", _can_confirm(c, peer_of(n)))
        c.rejoin[n], c.lists_peer[peer_of(n)] = "idle", "learner"

    def member_catches_up(c: Context, n: Expr) -> None:
        c.when(c.lists_peer[peer_of(n)].isin("learner", "voter"), of_both(lambda m, _: c.member[m] == "serving"))
        c.when(~_is_alone(c, n), c.entry[n] == "absent", c.entry[peer_of(n)] != "absent")
        c.entry[n] = "unmarked"

    def learner_is_promoted(c: Context, n: Expr) -> None:
        c.when(c.lists_peer[peer_of(n)] == "learner", _can_confirm(c, peer_of(n)))
        c.lists_peer[peer_of(n)] = "voter"

    add_node_actions(model, member_is_found_unlisted, data_is_put_aside, learner_is_added)
    add_node_actions(model, member_catches_up, learner_is_promoted)


def _has_left(c: Context, n: Expr) -> Expr:
    """Whether the member's data is a store of its own, or will be after any boot."""
    return _is_alone(c, n) | c.decided[n]


def _is_current(c: Context, n: Expr) -> Expr:
    """Whether the member is noted as current, or may act as such without further evidence."""
    is_trying = c.takeover[n].isin("suspecting", "held", "switched")
    return c.noted[n] | is_trying | (c.saw_confirmation[n] & ~c.saw_alone[n])


def _may_go_alone(c: Context, n: Expr) -> Expr:
    return _has_left(c, n) | _is_current(c, n) | c.saw_confirmation[n] | (c.takeover[n] == "alone")


def _has_done(c: Context, n: Expr, *states: str) -> Expr:
    return c.takeover[n].isin(*states) & c.step_done[n]


def _list_departure_implications(c: Context) -> dict[str, Callable[[Expr, Expr], Expr]]:
    return {
        "LeaverHasForgotten": lambda n, _: implies(
            _has_done(c, n, "forgotten") | c.takeover[n].isin("copied", "following", "removed", "departed"), ~c.noted[n]
        ),
        "RemovedIsNotCurrent": lambda n, _: implies(c.removal[n], ~_may_go_alone(c, n)),
        "CopyIsOutside": lambda n, peer: implies(
            _has_done(c, n, "removed") | (c.takeover[n] == "departed"),
            (c.lists_peer[peer] == "removed") & ~_has_left(c, n),
        ),
    }


def auxiliary_invariants(c: Context) -> dict[str, Expr]:
    """Return what makes the properties inductive."""
    has_left, is_current = partial(_has_left, c), partial(_is_current, c)
    has_done, may_go_alone = partial(_has_done, c), partial(_may_go_alone, c)

    def has_won(n: Expr) -> Expr:
        return has_done(n, "switched") | c.decided[n] | (has_done(n, "recovering") & c.found_off[n])

    def may_serve(n: Expr) -> Expr:
        return is_current(n) | (c.found_off[n] & ((c.takeover[n] == "alone") | c.step_done[n]))

    def is_forcing(n: Expr) -> Expr:
        is_in_rows = c.takeover[n].isin("forced", "confirmed", "closing")
        return is_in_rows | (c.lists_peer[n] == "half_removed")

    implications: dict[str, Callable[[Expr, Expr], Expr]] = {
        "OffForgets": lambda n, _: implies(
            c.takeover[n] == "off", ~(c.noted[n] | c.saw_confirmation[n] | c.used_store[n] | c.found_off[n])
        ),
        "WinnerExcludesPeer": lambda n, peer: implies(may_serve(n) & (has_won(n) | has_left(n)), ~may_serve(peer)),
        "LoserIsNotCurrent": lambda n, peer: implies((has_won(n) | has_left(n)) & may_go_alone(peer), has_left(peer)),
        "TwoStoresDiffer": lambda n, peer: implies(
            (has_left(n) | has_done(n, "switched")) & has_left(peer), c.superseded[n] | c.superseded[peer]
        ),
        "NewerHasLeft": lambda n, peer: implies(
            c.superseded[n], has_left(peer) & ~c.superseded[peer] & (c.lists_peer[n] != "learner")
        ),
        "LearnerIsEmpty": lambda n, peer: implies(
            c.lists_peer[peer] == "learner",
            ~has_left(n) & ~c.superseded[n] & ~c.takeover[n].isin("stopped", "recovering"),
        ),
        "WinnerIsUnreachable": lambda n, peer: implies(has_won(n), (c.member[n] != "serving") & ~c.used_store[peer]),
        "HoldLasts": lambda n, _: implies(
            has_done(n, "held", "switched", "recovering"), c.held[n] & (c.member[n] == "stopped")
        ),
        "ForceNeedsDecision": lambda n, _: implies(is_forcing(n), c.decided[n]),
        "PrivateIsAlone": lambda n, _: implies(c.member[n] == "private", _is_alone(c, n)),
        "ConfirmationEndsForce": lambda n, _: implies(
            has_done(n, "confirmed") | (c.takeover[n] == "closing"), c.lists_peer[n] == "removed"
        ),
        "OnlyUnlistedIsEmptied": lambda n, peer: implies(
            c.rejoin[n].isin("emptying", "adding"), (c.lists_peer[peer] == "removed") & ~c.superseded[peer]
        ),
        "AddedIsEmpty": lambda n, _: implies(c.rejoin[n] == "adding", ~has_left(n) & ~c.superseded[n]),
        "AnswersAreFresh": lambda n, _: (
            implies(c.saw_confirmation[n], c.takeover[n] == "watching")
            & implies(c.found_off[n], c.takeover[n].isin("alone", "recovering"))
        ),
        **_list_departure_implications(c),
        "CurrentHasMarked": lambda n, _: implies(
            (c.call == "confirmed") & may_go_alone(n) & ~c.superseded[n], c.entry[n] == "marked"
        ),
    }
    return {
        "OnlyPairRuns": c.every(lambda n: is_in_pair(n) | (c.takeover[n] == "off")),
        "CommittedIsStored": implies(c.call == "committed", _is_write_stored(c)),
        **{name: of_both(holds) for name, holds in implications.items()},
    }
