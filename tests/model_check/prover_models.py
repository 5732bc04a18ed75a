"""Small models for the tests of the prover. Each takes the sizes of its domains, for the explorer."""

from __future__ import annotations

from model_check.language.expr import (
    BOOL,
    FALSE,
    TIMER_OFF,
    Count,
    Domain,
    Duration,
    Enum,
    Expr,
    Ref,
    Timer,
    has_passed,
    implies,
    is_no_later,
    now_plus,
    outlasts,
    postpone,
)
from model_check.language.model import Context, Field, Model, Premise


def owner_model(nodes: int = 2, *, aware: bool = True) -> Model:
    """Only the node with the key may own. ``aware``: a node takes the key only if no other has it."""
    node = Domain("Node", nodes, "k")
    model = Model("owners", [Field("key", Ref(node, none=True)), Field("owns", BOOL, (node,))])

    @model.action
    def take(c: Context, n: Expr) -> None:
        if aware:
            c.when(c.key == None)  # noqa: E711 - symbolic
        c.key = n

    @model.action
    def own(c: Context, n: Expr) -> None:
        c.when(c.key == n)
        c.owns[n] = True

    @model.action
    def give_back(c: Context, n: Expr) -> None:
        c.when(c.key == n)
        c.owns[n] = False
        c.key = None

    c = model.state()
    model.invariants["sole"] = c.every(lambda n, k: implies(c.owns[n] & c.owns[k], n == k))
    model.invariants["key_first"] = c.every(lambda n: implies(c.owns[n], c.key == n))
    return model


def move_model(nodes: int = 2, services: int = 1) -> Model:
    """Services that the current leader places and moves. A leader is identified by its epoch."""
    node, service = Domain("Node", nodes, "km"), Domain("Service", services)
    state = Enum("State", ("off", "on", "moving"))
    model = Model(
        "moves",
        [
            Field("state", state, (service,)),
            Field("at", Ref(node), (service,)),
            Field("goal", Ref(node, none=True), (service,)),
            Field("runs", BOOL, (node, service)),
            Field("epoch", Count(3), (), 1),
            Field("mandate", Count(3), (node,)),
        ],
    )

    @model.action
    def lead(c: Context, n: Expr) -> None:
        c.when(c.epoch < 3)  # so that the explorer reaches no counter's maximum
        c.mandate[n], c.epoch = c.epoch.next(), c.epoch.next()

    @model.action
    def place(c: Context, m: Expr, s: Expr, n: Expr) -> None:
        c.when(c.mandate[m] == c.epoch, c.state[s] == "off")
        c.at[s], c.state[s] = n, "on"

    @model.action
    def move(c: Context, m: Expr, s: Expr, n: Expr) -> None:
        c.when(c.mandate[m] == c.epoch, c.state[s] == "on")
        c.goal[s], c.state[s] = n, "moving"

    @model.action
    def moved(c: Context, s: Expr) -> None:
        c.when(c.state[s] == "moving", ~c.some(lambda n: c.runs[n, s]))
        c.at[s], c.goal[s], c.state[s] = c.goal[s], None, "on"

    @model.action
    def start(c: Context, n: Expr, s: Expr) -> None:
        c.when(c.state[s] == "on", c.at[s] == n)
        c.runs[n, s] = True

    @model.action
    def crash(c: Context, n: Expr) -> None:
        c.runs[n, :] = False

    c = model.state()

    def alone(n: Expr, k: Expr, s: Expr) -> Expr:
        return implies(c.runs[n, s] & c.runs[k, s], n == k)

    model.invariants["sole"] = c.every(alone)
    model.invariants["runs_at"] = c.every(lambda n, s: implies(c.runs[n, s], c.at[s] == n))
    model.invariants["off_idle"] = c.every(lambda s: implies(c.state[s] == "off", ~c.some(lambda n: c.runs[n, s])))
    model.invariants["going"] = c.every(lambda s: implies(c.state[s] == "moving", c.goal[s] != None))  # noqa: E711
    model.invariants["mandates"] = c.every(lambda n: ~(c.epoch < c.mandate[n]))
    model.invariants["one_leads"] = c.every(
        lambda n, k: (n == k) | (c.mandate[n] != c.epoch) | (c.mandate[k] != c.epoch)
    )
    return model


def guarded_model(nodes: int = 2, *, longer: bool = True, stops: bool = True, bounded: bool = True) -> Model:
    """A node works while it has the lock, and renews that before it feeds its watchdog.

    ``longer``: the lock outlives two watchdog timeouts. ``stops``: a node that closes its watchdog stops working.
    ``bounded``: time does not pass beyond a watchdog's deadline, because the watchdog resets the node.
    """
    node, lock, watchdog = Domain("Node", nodes, "k"), Duration("LOCK", 4 if longer else 2), Duration("WATCHDOG", 2)
    model = Model(
        "guarded",
        [
            Field("works", BOOL, (node,)),
            Field("renewed", BOOL, (node,)),
            Field("reset_at", Timer(2), (node,)),
            Field("owner", Ref(node, none=True)),
            Field("until", Timer(4)),
        ],
    )
    if longer:
        model.premises.append(Premise((lock,), (watchdog, watchdog)))

    @model.action
    def take(c: Context, n: Expr) -> None:
        c.when((c.owner == None) | has_passed(c.until), ~c.works[n])  # noqa: E711 - symbolic
        c.owner, c.until = n, now_plus(lock)
        c.works[n], c.renewed[n], c.reset_at[n] = True, False, now_plus(watchdog)

    @model.action
    def renew(c: Context, n: Expr) -> None:
        c.when(c.works[n], c.owner == n)
        c.until, c.renewed[n] = now_plus(lock), True

    @model.action
    def feed(c: Context, n: Expr) -> None:
        c.when(c.works[n], c.renewed[n])
        c.reset_at[n], c.renewed[n] = now_plus(watchdog), False

    @model.action
    def stop(c: Context, n: Expr) -> None:
        c.when(c.works[n])
        c.works[n] = FALSE if stops else c.works[n]
        c.renewed[n], c.reset_at[n] = False, TIMER_OFF

    def tick(c: Context) -> None:
        if bounded:
            c.when(c.every(lambda n: implies(c.works[n], outlasts(c.reset_at[n]))))

    model.add_action("tick", tick, passes_time=True)
    c = model.state()
    model.invariants["alone"] = c.every(lambda n, k: implies(c.works[n] & c.works[k], n == k))
    model.invariants["held"] = c.every(
        lambda n: implies(c.works[n], (c.owner == n) & is_no_later(c.reset_at[n], c.until))
    )
    model.invariants["watched"] = c.every(lambda n: implies(c.works[n], ~has_passed(c.reset_at[n])))
    model.invariants["soon"] = c.every(lambda n: implies(c.works[n], is_no_later(c.reset_at[n], now_plus(watchdog))))
    model.invariants["renewed"] = c.every(
        lambda n: implies(c.works[n] & c.renewed[n], is_no_later(postpone(c.reset_at[n], watchdog), c.until))
    )
    return model
