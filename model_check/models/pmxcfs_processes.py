"""The store on pmxcfs while its processes stop and start, and corosync keeps its quorum.

Each node has one process and one database. The running processes form a group, and apply every write, however few
they are. When a process starts, the database with the highest version replaces the others. Other programs write, too.

Clients follow rules 5 and 6 of :mod:`hacore.proxmox.pmxcfs`, with pauses of any length between the steps:

1. Check that the group is a majority, and that the database records a majority of its processes.
2. Read the head, or rename it.
3. Answer if the group has not changed.

Barriers always pass here; :mod:`model_check.models.pmxcfs` has them, and partitions. Left out are a process that joins
and leaves within one call, and reused pids. The last two members of :class:`ProcessWeakness` are assumed not to occur.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import StrEnum

from hacore.core.protocol.properties import FRESH_ANSWERS, ONE_HISTORY
from model_check.language.expr import Count, Domain, Expr, Ref, implies, ite
from model_check.language.model import Context, Model, choice, flag, variable
from model_check.models.pmxcfs import CLIENT, HEAD, REVISION

NODE = Domain("Node", 3, "mpl")
VERSION = Count(3)

FIELDS = (
    flag("running", "The node's pmxcfs runs.", NODE, initial=True),
    variable("stored_head", Ref(HEAD), "The head in the node's database.", NODE),
    variable("version", VERSION, "The number of changes in the node's database.", NODE),
    flag("records", "The first node's database records the second node's current process.", NODE, NODE, initial=True),
    variable("revision", REVISION, "The number of renames that led to this head; 0 if it is unused.", HEAD),
    flag("was_answered", "A call has returned this head.", HEAD),
    flag("was_undone", "A database has replaced one with a newer head since the last recovery."),
    flag("was_stale", "A call has returned an older revision than a call that ended before it."),
    choice("phase", ("idle", "access", "check"), "The client's next step.", CLIENT),
    flag("group_changed", "A process has started or stopped during the client's call.", CLIENT),
    variable("candidate", Ref(HEAD), "The head that the client has read or written.", CLIENT),
    flag("is_outdated", "A later revision had been returned before that access.", CLIENT),
    variable("confirmed", Ref(HEAD), "The head of the client's last answer.", CLIENT),
)


class ProcessWeakness(StrEnum):
    """A missing precaution of the clients, or a violated assumption. Each one breaks a property."""

    QUORUM_ONLY = "a call counts whenever corosync has quorum"
    NO_SECOND_CHECK = "the group is checked only before the access"
    NO_RECOVERY = "any majority of processes counts at once"
    NO_WITNESS = "the client that has confirmed an undone head does not restore it during the recovery"
    HANGING_MEMBER = "a member of the group ends without having stored what it received"


def _is_majority(c: Context, holds: Callable[[Expr], Expr]) -> Expr:
    return c.some(lambda n, m: (n != m) & holds(n) & holds(m))


def _is_trusted(c: Context, n: Expr) -> Expr:
    return _is_majority(c, lambda m: c.records[n, m])


def _lacks(c: Context, head: Expr, other: Expr) -> Expr:
    """Whether ``head`` cannot include ``other``, by their revisions."""
    return (head != other) & ~(c.revision[head] > c.revision[other])


def _write(c: Context, n: Expr, head: Expr) -> None:
    """Apply a write of node ``n`` to the databases of all running processes."""
    c.when(c.running[n], c.version[n] < VERSION.max_value)
    c.stored_head[:] = lambda m: ite(c.running[m], head, c.stored_head[m])
    c.version[:] = lambda m: ite(c.running[m], c.version[n].next(), c.version[m])


def build_process_model(weakness: ProcessWeakness | None = None) -> Model:
    """Build the model, with its properties as invariants."""
    model = Model("pmxcfs_processes", FIELDS)
    _add_processes(model, weakness)
    _add_calls(model, weakness)
    _add_recovery(model, weakness)
    c = model.state()

    def is_fork(h: Expr, g: Expr) -> Expr:
        return c.was_answered[h] & c.was_answered[g] & (h != g) & (c.revision[h] == c.revision[g])

    model.invariants = {
        FRESH_ANSWERS.name: ~c.was_stale,
        ONE_HISTORY.name: ~c.some(is_fork),
    }
    return model


def _add_processes(model: Model, weakness: ProcessWeakness | None) -> None:
    @model.action
    def stop(c: Context, n: Expr) -> None:
        c.when(c.running[n])
        c.running[n] = c.records[:, n] = False
        c.group_changed[:] = lambda k: c.phase[k] != "idle"
        if weakness is ProcessWeakness.HANGING_MEMBER:
            c.stored_head[n] = c.version[n] = 0

    @model.action
    def start(c: Context, n: Expr, leader: Expr) -> None:
        def is_member(m: Expr) -> Expr:
            return (m == n) | c.running[m]

        c.when(~c.running[n], is_member(leader))
        c.when(~c.some(lambda m: is_member(m) & (c.version[m] > c.version[leader])))
        head = c.stored_head[leader]
        c.running[n] = True
        c.stored_head[:] = lambda m: ite(is_member(m), head, c.stored_head[m])
        c.version[:] = lambda m: ite(is_member(m), c.version[leader], c.version[m])
        c.records[:, :] = lambda m, p: ite(is_member(m), c.records[leader, p], c.records[m, p])
        c.was_undone = c.was_undone | c.some(lambda m: is_member(m) & _lacks(c, head, c.stored_head[m]))
        c.group_changed[:] = lambda k: c.phase[k] != "idle"

    @model.action
    def write_other_file(c: Context, n: Expr) -> None:
        _write(c, n, c.stored_head[n])


def _add_calls(model: Model, weakness: ProcessWeakness | None) -> None:
    @model.action
    def begin_call(c: Context, k: Expr, n: Expr) -> None:
        c.when(c.phase[k] == "idle", c.running[n])
        if weakness is not ProcessWeakness.QUORUM_ONLY:
            c.when(_is_majority(c, lambda m: c.running[m]))
        if weakness not in {ProcessWeakness.QUORUM_ONLY, ProcessWeakness.NO_RECOVERY}:
            c.when(_is_trusted(c, n))
        c.phase[k] = "access"

    def access(c: Context, k: Expr, n: Expr, head: Expr) -> None:
        c.when(c.phase[k] == "access", c.running[n])
        c.phase[k] = "check"
        c.candidate[k] = head
        c.is_outdated[k] = c.some(lambda h: c.was_answered[h] & (c.revision[h] > c.revision[c.stored_head[n]]))

    @model.action
    def read(c: Context, k: Expr, n: Expr) -> None:
        access(c, k, n, c.stored_head[n])

    @model.action
    def rename(c: Context, k: Expr, n: Expr, h: Expr) -> None:
        c.when(c.stored_head[n] == c.confirmed[k], h != 0, c.revision[h] == 0)
        c.revision[h] = c.revision[c.confirmed[k]].next()
        _write(c, n, h)
        access(c, k, n, h)

    @model.action
    def end_call(c: Context, k: Expr) -> None:
        c.phase[k] = "idle"
        c.group_changed[k] = c.is_outdated[k] = False
        c.candidate[k] = 0

    @model.action
    def answer(c: Context, k: Expr) -> None:
        c.when(c.phase[k] == "check")
        if weakness not in {ProcessWeakness.QUORUM_ONLY, ProcessWeakness.NO_SECOND_CHECK}:
            c.when(~c.group_changed[k])
        c.confirmed[k] = c.candidate[k]
        c.was_answered[c.candidate[k]] = c.candidate[k] != 0
        c.was_stale = c.is_outdated[k]
        end_call(c, k)


def _add_recovery(model: Model, weakness: ProcessWeakness | None) -> None:
    @model.action
    def restore(c: Context, k: Expr, n: Expr) -> None:
        c.when(_is_majority(c, lambda m: c.running[m]), ~_is_trusted(c, n), _lacks(c, c.stored_head[n], c.confirmed[k]))
        _write(c, n, c.confirmed[k])

    @model.action
    def record_members(c: Context, n: Expr) -> None:
        """End the recovery, if there is one. Clients are needed for it only if pmxcfs has undone a head."""
        c.when(c.running[n], _is_majority(c, lambda m: c.running[m]))
        if weakness is not ProcessWeakness.NO_WITNESS:
            is_restored = c.every(lambda k: ~_lacks(c, c.stored_head[n], c.confirmed[k]))
            c.when(implies(c.was_undone & ~_is_trusted(c, n), is_restored))
        c.records[:, :] = lambda m, p: ite(c.running[m], c.running[p], c.records[m, p])
        c.was_undone = False
