"""The state of the interlock's model, and the changes that several of its steps share."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from hacore.core.protocol.table import Table
from model_check.language.expr import FALSE, TIMER_OFF, Domain, Duration, Expr, Ref, Timer, ite
from model_check.language.model import Context, Field, Model, Premise, choice, flag, variable
from model_check.models.interlock.config import Event, InterlockConfig, Weakness

CALLS = ("none", "nothing_inherited", "inherited", "fed", "killed", "closing")


class Record(NamedTuple):
    """A version of the owner record: the stored one, the draft, or that of a write which may still take effect."""

    state: Expr
    home: Expr
    target: Expr
    is_new: Expr
    """Whether its stamp differs from the stored one."""

    @property
    def has_node(self) -> Expr:
        return self.state.isin("guarded", "frozen")

    def is_guarded_on(self, n: Expr) -> Expr:
        return (self.state == "guarded") & (self.home == n)


class Interlock(Context):
    """The state of the model, with its configuration."""

    model: InterlockModel

    def has(self, event: Event, n: Expr | None = None) -> Expr | bool:
        """Return whether the event may happen to this node, or else to the cluster."""
        config = self.model.config
        if n is None:
            return event in config.events
        return ite(n == 0, event in config.events, event in config.other_events)

    def lacks_rule(self, weakness: Weakness) -> bool:
        return self.model.config.weakness is weakness

    @property
    def stored(self) -> Record:
        return Record(self.owner, self.home, self.target, FALSE)

    @property
    def drafted(self) -> Record:
        return Record(self.draft, self.draft_home, self.draft_target, self.draft_is_new)

    def get_sent(self, w: Expr) -> Record:
        return Record(self.sent[w], self.sent_home[w], self.sent_target[w], self.sent_is_new[w])


class InterlockModel(Model):
    """The fields and durations of a configuration."""

    def __init__(self, config: InterlockConfig, tables: Mapping[str, Table]) -> None:
        node = Domain("Node", config.nodes, "k")
        fields = (*_list_store(tables, node), *_list_nodes(tables, node), *_list_leases(config, tables, node))
        super().__init__("interlock", fields)
        self.config = config
        self.watchdog_s = Duration("watchdog_s", config.watchdog)
        self.reset_s = Duration("reset_s", config.reset)
        self.lock_ttl_s = Duration("lock_ttl_s", config.watchdog + config.reset)
        self.premises.append(Premise((self.lock_ttl_s,), (self.watchdog_s, self.reset_s)))

    def state(self, aliases: Mapping[str, Mapping[str, str]] = {}) -> Interlock:
        return Interlock(self, aliases)


def _list_store(tables: Mapping[str, Table], node: Domain) -> Iterator[Field]:
    write = Domain("Write", 1)
    states = tables["owner"].by_state
    state = choice("owner", states, "The state of the stored record.")
    some_node, any_node = Ref(node), Ref(node, none=True)
    yield from (
        flag("managed", "The service is configured, and not left to operators.", initial=True),
        variable("configured", some_node, "The node that the configuration names."),
        state,
        variable("home", some_node, "The node of the stored record."),
        variable("target", any_node, "The target of the stored record."),
        flag("delivered", "A live move has brought the service to that target."),
        flag("owner_off", "The record's node was off since the record came to it, and has not renewed its lock."),
        choice("stage", ("idle", "stepping", "decided"), "How far an interlock is with its draft of the record."),
        variable("writer", any_node, "The node of that interlock. None: it is a master's."),
        variable("draft", state.type, "The state of the draft."),
        variable("draft_home", some_node, "The node of the draft."),
        variable("draft_target", any_node, "The target of the draft."),
        flag("draft_is_new", "The draft has a new stamp."),
        flag("draft_evidence", "The draft rests on the lock of this node.", node),
        choice("draft_allows", ("nothing", "start", "move"), "What the draft allows once it is confirmed."),
        variable("sender", any_node, "The node whose unanswered write may still take effect.", write),
        variable("sent", state.type, "The state of the record in that write.", write),
        variable("sent_home", some_node, "The node of the record in that write.", write),
        variable("sent_target", any_node, "The target of the record in that write.", write),
        flag("sent_is_new", "The record in that write has a new stamp.", write),
        flag("sent_evidence", "That write rests on the lock of this node.", write, node),
    )


def _list_nodes(tables: Mapping[str, Table], node: Domain) -> Iterator[Field]:
    any_node = Ref(node, none=True)
    yield from (
        flag("running", "The service runs on the node.", node),
        flag("unflushed", "An ended instance has left writes, which a flush would find.", node),
        flag("stray_writes", "A kill has left writes that only a reset ends, so a reset is needed.", node),
        flag("permit", "A worker may start the service.", node),
        flag("orphan", "A command of an earlier process may start the service.", node),
        variable("moving", any_node, "The target of a move that has a permit, and may still succeed.", node),
        choice("lease", tables["lease"].by_state, "The state of the lease table.", node),
        choice("call", CALLS, "An answer that has not taken its step yet, or a close that is under way.", node),
        choice("view", ("unread", "uncertain", "current"), "What the process has learnt of the records.", node),
        flag("may_start", "The interlock gives permits to start the service.", node),
        variable("may_move", any_node, "The interlock gives permits to move the service to this node.", node),
        flag("at_risk", "The interlock counts the service as at risk.", node),
        flag("ended", "The interlock has verified the end of the service, for the stored stamp.", node),
    )


def _list_leases(config: InterlockConfig, tables: Mapping[str, Table], node: Domain) -> Iterator[Field]:
    peer = Domain("Peer", config.peers)
    deadline, end = Timer(config.watchdog), Timer(config.watchdog + config.reset)
    yield from (
        flag("watchdog_open", "The node's watchdog is armed.", node),
        variable("ends_at", end, "When the watchdog has ended the node.", node),
        choice("lock_state", tables["lock"].by_state, "The state of the node's lock.", node),
        flag("lists", "The lock lists the peer.", node, peer),
        variable("expires_at", end, "When the lock expires on the clock of the peer.", node, peer),
        flag("was_off", "The node was off since the last write of its lock.", node),
        flag("late_hold", "An unanswered renewal may still take effect.", node),
        flag("late_release", "A release may still take effect.", node),
        flag("renewed", "The process has a confirmed lock.", node),
        variable("due", deadline, "The deadline that the confirmed lock allows.", node),
        flag("is_peer", "A lock that is written now lists the peer.", peer, initial=True),
        flag("needs", "The confirmed lock, or a later write of it, lists the peer.", node, peer),
        variable("asked_due", deadline, "The deadline that the open request to the peers would allow.", node),
        flag("has_agreed", "The peer has agreed to the open request.", node, peer),
    )


def has_predecessor_ended(c: Context, n: Expr) -> Expr:
    return ~c.orphan[n] & ~c.stray_writes[n]


def is_present(c: Context, n: Expr) -> Expr:
    """Return whether the service runs on the node, may still start there, or has pending writes there."""
    return c.running[n] | c.permit[n] | c.orphan[n] | c.unflushed[n] | c.stray_writes[n]


def is_in_use(c: Context, n: Expr) -> Expr:
    """Return whether the service is present on the node, or a move from there may still succeed."""
    return is_present(c, n) | ~c.moving[n].is_none()


def drop_writes(c: Context, fails: Callable[[Expr], Expr]) -> None:
    """Forget those unanswered writes of the records whose conditions no longer hold."""
    for name, unused in {"sender": None, "sent": "absent", "sent_home": 0, "sent_target": None}.items():
        c.write(name, [slice(None)], lambda w, name=name, unused=unused: ite(fails(w), unused, c.read(name, [w])))
    c.sent_is_new[:] = lambda w: c.sent_is_new[w] & ~fails(w)
    c.sent_evidence[:, :] = lambda w, n: c.sent_evidence[w, n] & ~fails(w)


def close_request(c: Context, n: Expr) -> None:
    c.asked_due[n] = TIMER_OFF
    c.has_agreed[n, :] = False


def forget_lock(c: Context, n: Expr) -> None:
    c.renewed[n] = False
    c.due[n] = TIMER_OFF
    close_request(c, n)


def allow_nothing(c: Context, n: Expr) -> None:
    c.may_start[n] = False
    c.may_move[n] = None


def close_watchdog(c: Context, n: Expr) -> None:
    c.watchdog_open[n] = False
    c.ends_at[n] = TIMER_OFF
