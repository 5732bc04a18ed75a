"""A small protocol with locks, watchdogs and a master, for tests: no service ever runs on two nodes.

Each node has a lock that expires, and a watchdog that resets the node unless it is fed. The master takes the expired
lock of a node, and moves its services to other nodes. Writes of a deposed master have no effect. A node may restart
without moving its services, which are frozen in the meantime.

Every step has one effect outside its process, and only the watchdog limits the time between two steps.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

from model_check.language.model import (
    BOOL,
    TIMER_OFF,
    Context,
    Count,
    Domain,
    Duration,
    Enum,
    Expr,
    Field,
    Model,
    Premise,
    Ref,
    Timer,
    all_of,
    any_of,
    every,
    has_passed,
    implies,
    is_no_later,
    now_plus,
    outlasts,
    postpone,
)
from model_check.proof.induction import Prover

NODE, SERVICE, CRM = Domain("Node", 2), Domain("Service", 1), Domain("Crm", 2)
PHASE = Enum("Phase", ("down", "off", "idle", "armed", "renewed", "active", "lost", "releasing"))
HOLDER = Enum("Holder", ("free", "lrm", "crm"))
STATE = Enum("State", ("started", "stopping", "stopped", "freeze", "fence", "recovery"))
MODE = Enum("Mode", ("active", "restart"))
STATE_BY_PLAN = {
    "mark": "fence",
    "fenced": "recovery",
    "recover": "started",
    "freeze": "freeze",
    "unfreeze": "started",
    "stop": "stopping",
    "stopped": "stopped",
    "move": "started",
}
"""The plans of a master, and the state that each one writes."""
LIFETIME, WATCHDOG, MASTER = Duration("LIFETIME", 4), Duration("WATCHDOG", 2), Duration("MASTER", 2)
MOVABLE = ("started", "stopping", "stopped")

FIELDS = (
    Field("phase", PHASE, (NODE,), "down"),
    Field("armed", BOOL, (NODE,)),
    Field("reset_at", Timer(2), (NODE,)),
    Field("runs", BOOL, (NODE, SERVICE)),
    Field("worker", BOOL, (NODE, SERVICE)),
    # the store
    Field("holder", HOLDER, (NODE,), "free"),
    Field("until", Timer(4), (NODE,)),
    Field("at", Ref(NODE), (SERVICE,)),
    Field("state", STATE, (SERVICE,), "stopped"),
    Field("number", Count(3), (SERVICE,), 1),
    Field("frozen_by", Count(3), (SERVICE,)),
    Field("done", Count(3), (SERVICE,)),
    Field("mode", MODE, (NODE,), "active"),
    Field("restarts", Count(3), (NODE,)),
    Field("epoch", Count(3), (), 1),
    Field("led", BOOL),
    Field("lease", Timer(2)),
    # what a node remembers of it
    Field("viewed", BOOL, (NODE,)),
    Field("mine", BOOL, (NODE, SERVICE)),
    Field("seen", STATE, (NODE, SERVICE), "stopped"),
    Field("seen_number", Count(3), (NODE, SERVICE)),
    Field("seen_by", Count(3), (NODE, SERVICE)),
    Field("halted", BOOL, (NODE, SERVICE)),
    # and a master
    Field("mandate", Count(3), (CRM,)),
    Field("plan", Enum("Plan", ("none", *STATE_BY_PLAN)), (CRM,), "none"),
    Field("about", Ref(SERVICE), (CRM,)),
    Field("goal", Ref(NODE, none=True), (CRM,), None),
    Field("frozen", Count(3), (CRM,)),
    Field("evidence", BOOL, (CRM, SERVICE)),
)


def model(*, premise: bool = True, early: bool = False) -> Model:
    """``premise``: a lock outlives two watchdogs. ``early``: a node publishes active before it has its lock."""
    made = Model("locks", FIELDS)
    if premise:
        made.premises.append(Premise((LIFETIME,), (WATCHDOG, WATCHDOG)))
    add_nodes(made, early)
    add_masters(made)
    add_environment(made)
    made.invariants.update(invariants(made.state()))
    return made


def prover() -> Prover:
    return Prover(model())


# ----------------------------------------------------------------------------------------------------------- predicates


def at_most(one: Expr, other: Expr) -> Expr:
    return ~(other < one)


def shielded(c: Context, n: Expr) -> Expr:
    return any_of(c.phase[n] == phase for phase in ("renewed", "active", "lost"))


def movable(c: Context, s: Expr) -> Expr:
    return any_of(c.state[s] == state for state in MOVABLE)


def start_requested(c: Context, n: Expr, s: Expr) -> Expr:
    return all_of((c.mine[n, s], c.seen[n, s] == "started"))


def in_use(c: Context, n: Expr, s: Expr) -> Expr:
    return any_of((c.runs[n, s], c.worker[n, s], start_requested(c, n, s)))


def may_stay(c: Context, n: Expr, s: Expr) -> Expr:
    """Whether the node may leave the service running without a watchdog: its current restart is acknowledged."""
    acknowledged = c.frozen_by[s] == c.restarts[n]
    return all_of((c.state[s] == "freeze", acknowledged, c.mode[n] == "restart", c.at[s] == n))


def restart_requested(c: Context, number: Expr, n: Expr) -> Expr:
    """Whether the node has requested this restart and, if it is the latest, still requests it."""
    return at_most(number, c.restarts[n]) & implies(number == c.restarts[n], c.mode[n] == "restart")


def is_master(c: Context, m: Expr) -> Expr:
    """Whether the writes of this master take effect."""
    return all_of([c.mandate[m] == c.epoch])


def arm(c: Context, n: Expr) -> None:
    c.armed[n] = True
    c.reset_at[n] = now_plus(WATCHDOG)


def disarm(c: Context, n: Expr) -> None:
    c.armed[n] = False
    c.reset_at[n] = TIMER_OFF


def take_lock(c: Context, n: Expr, owner: str) -> None:
    c.holder[n] = owner
    c.until[n] = now_plus(LIFETIME)


def forget(c: Context, n: Expr) -> None:
    c.viewed[n] = False
    c.mine[n, :] = False
    c.halted[n, :] = False


# -------------------------------------------------------------------------------------------------------------- nodes

Step: TypeAlias = Callable[..., None]


def do_nothing(c: Context, n: Expr) -> None:
    pass


def acquire(c: Context, n: Expr) -> None:
    c.when(c.holder[n].isin("free", "lrm") | has_passed(c.until[n]))
    take_lock(c, n, "lrm")
    forget(c, n)


def renew(c: Context, n: Expr) -> None:
    c.when(c.holder[n] == "lrm")
    take_lock(c, n, "lrm")


def view(c: Context, n: Expr) -> None:
    c.viewed[n] = True
    c.mine[n, :] = lambda s: c.at[s] == n
    c.seen[n, :] = lambda s: c.state[s]
    c.seen_number[n, :] = lambda s: c.number[s]
    c.seen_by[n, :] = lambda s: c.frozen_by[s]
    c.halted[n, :] = False


def fork_start(c: Context, n: Expr, s: Expr) -> None:
    c.when(start_requested(c, n, s), ~c.worker[n, s])
    c.worker[n, s] = True


def stop(c: Context, n: Expr, s: Expr) -> None:
    c.when(c.mine[n, s], c.seen[n, s] == "stopping", ~c.worker[n, s])
    c.runs[n, s] = False
    c.halted[n, s] = True


def report(c: Context, n: Expr, s: Expr) -> None:
    c.when(c.halted[n, s])
    c.done[s] = c.seen_number[n, s]
    c.halted[n, s] = False


def ask_restart(c: Context, n: Expr) -> None:
    c.when(c.mode[n] == "active")
    c.mode[n] = "restart"


def come_back(c: Context, n: Expr) -> None:
    c.when(c.mode[n] == "restart")
    c.mode[n] = "active"
    c.restarts[n] = c.restarts[n].next()


def close(c: Context, n: Expr) -> None:
    def may_be_left(s: Expr) -> Expr:
        frozen = (c.seen[n, s] == "freeze") & (c.seen_by[n, s] == c.restarts[n])
        return all_of((~c.mine[n, s] | (c.seen[n, s] == "stopped") | frozen, ~c.worker[n, s]))

    c.when(c.viewed[n], every(SERVICE, may_be_left))
    disarm(c, n)
    forget(c, n)


def release(c: Context, n: Expr) -> None:
    c.when(c.holder[n] == "lrm")
    c.holder[n] = "free"
    c.until[n] = TIMER_OFF


def add_nodes(model: Model, early: bool) -> None:
    def row(name: str, phases: str, target: str, body: Step, *more: Domain) -> None:
        def step(c: Context, n: Expr, **others: Expr) -> None:
            c.when(any_of(c.phase[n] == phase for phase in phases.split()))
            body(c, n, **others)
            if target:
                c.phase[n] = target

        model.add_action(
            name, step, {"n": NODE} | {domain.name[0].lower(): domain for domain in more}, row=f"lrm.{name}"
        )

    row("boot", "off", "idle", do_nothing)
    row("arm", "idle", "armed", arm)
    row("take", "armed", "renewed", acquire)
    row("disarm", "armed", "idle", disarm)
    row("keepalive", "renewed", "active", arm)
    row("renew", "active lost", "renewed", renew)
    row("lose", "active", "lost", do_nothing)
    row("view", "active", "", view)
    row("fork_start", "active", "", fork_start, SERVICE)
    row("stop", "active", "", stop, SERVICE)
    row("report", "active", "", report, SERVICE)
    row("ask_restart", "active", "", ask_restart)
    row("come_back", "idle active" if early else "active", "", come_back)
    row("close", "active", "releasing", close)
    row("release", "releasing", "off", release)
    row("exit", "releasing", "off", do_nothing)


# ------------------------------------------------------------------------------------------------ masters, environment


def add_masters(model: Model) -> None:
    @model.action(m=CRM)
    def lead(c: Context, m: Expr) -> None:
        c.when(~c.led | has_passed(c.lease))
        c.led = True
        c.lease = now_plus(MASTER)
        c.mandate[m] = c.epoch.next()
        c.epoch = c.epoch.next()
        c.plan[m] = "none"
        c.evidence[m, :] = False

    @model.action(m=CRM)
    def lead_on(c: Context, m: Expr) -> None:
        c.when(is_master(c, m))
        c.lease = now_plus(MASTER)

    @model.action(m=CRM, n=NODE)
    def fence(c: Context, m: Expr, n: Expr) -> None:
        c.when(c.plan[m] == "none", (c.holder[n] == "free") | has_passed(c.until[n]))
        take_lock(c, n, "crm")
        c.evidence[m, :] = lambda s: c.evidence[m, s] | ((c.at[s] == n) & (c.state[s] == "fence"))

    for name in STATE_BY_PLAN:
        _add_plan_and_write(model, name)


def _add_plan_and_write(model: Model, name: str) -> None:
    def plan(c: Context, m: Expr, s: Expr, n: Expr) -> None:
        c.when(c.plan[m] == "none", _plan_guards(c, m, s)[name])
        c.plan[m] = name
        c.about[m] = s
        if name in ("recover", "move"):
            c.goal[m] = n
        if name == "freeze":
            c.frozen[m] = c.restarts[c.at[s]]

    def write(c: Context, m: Expr) -> None:
        s = c.about[m]
        c.when(c.plan[m] == name, is_master(c, m))
        c.plan[m] = "none"
        c.state[s] = STATE_BY_PLAN[name]
        c.number[s] = c.number[s].next()
        if name in ("recover", "move"):
            c.at[s] = c.goal[m]
        if name == "fenced":
            c.evidence[m, s] = False
        if name == "freeze":
            c.frozen_by[s] = c.frozen[m]

    model.add_action(f"plan_{name}", plan, {"m": CRM, "s": SERVICE, "n": NODE}, row=f"crm.plan.{name}")
    model.add_action(f"write_{name}", write, {"m": CRM}, row=f"crm.write.{name}")


def _plan_guards(c: Context, m: Expr, s: Expr) -> dict[str, Expr]:
    at = c.at[s]
    return {
        "mark": movable(c, s),
        "fenced": c.evidence[m, s],
        "recover": c.state[s] == "recovery",
        "freeze": movable(c, s) & (c.mode[at] == "restart"),
        "unfreeze": all_of((c.state[s] == "freeze", c.mode[at] == "active", c.frozen_by[s] < c.restarts[at])),
        "stop": c.state[s] == "started",
        "stopped": (c.state[s] == "stopping") & (c.done[s] == c.number[s]),
        "move": c.state[s] == "stopped",
    }


def add_environment(model: Model) -> None:
    @model.action(n=NODE)
    def crash(c: Context, n: Expr) -> None:
        c.phase[n] = "down"
        disarm(c, n)
        forget(c, n)
        c.runs[n, :] = False
        c.worker[n, :] = False

    @model.action(n=NODE)
    def power_on(c: Context, n: Expr) -> None:
        c.when(c.phase[n] == "down")
        c.phase[n] = "off"

    @model.action(n=NODE, s=SERVICE)
    def worker_done(c: Context, n: Expr, s: Expr) -> None:
        c.when(c.worker[n, s])
        c.worker[n, s] = False
        c.runs[n, s] = True

    def tick(c: Context) -> None:
        c.when(every(NODE, lambda n: implies(c.armed[n], outlasts(c.reset_at[n]))))

    model.add_action("tick", tick, {}, passes_time=True)


# --------------------------------------------------------------------------------------------------------- invariants


def invariants(c: Context) -> dict[str, Expr]:
    """Return the property to prove, ``sole_runner``, and the invariants that make it inductive."""
    found = {name: every(NODE, holds) for name, holds in _node_invariants(c).items()}
    for name, of in _service_invariants(c).items():
        found[name] = every(NODE, lambda n, of=of: every(SERVICE, lambda s: of(n, s)))  # type: ignore[misc]
    found["frozen_by"] = every(
        SERVICE, lambda s: implies(c.state[s] == "freeze", restart_requested(c, c.frozen_by[s], c.at[s]))
    )
    found["mandates"] = every(CRM, lambda m: at_most(c.mandate[m], c.epoch))
    found["one_leads"] = every(CRM, lambda m: every(CRM, lambda k: implies(is_master(c, m) & is_master(c, k), m == k)))
    found["evidence"] = every(
        CRM,
        lambda m: every(
            NODE,
            lambda n: every(
                SERVICE,
                lambda s: implies(is_master(c, m) & c.evidence[m, s], (c.state[s] == "fence") & ~in_use(c, n, s)),
            ),
        ),
    )
    for name, holds in _plan_invariants(c).items():
        planned = _planned(c, name)
        found[f"plan_{name}"] = every(CRM, lambda m, holds=holds, planned=planned: implies(planned(m), holds(m)))  # type: ignore[misc]
    return found


def _node_invariants(c: Context) -> dict[str, Callable[[Expr], Expr]]:
    return {
        "armed_phases": lambda n: implies(shielded(c, n) | (c.phase[n] == "armed"), c.armed[n]),
        "deadline_soon": lambda n: implies(
            c.armed[n], ~has_passed(c.reset_at[n]) & is_no_later(c.reset_at[n], now_plus(WATCHDOG))
        ),
        "shield": lambda n: implies(shielded(c, n), (c.holder[n] == "lrm") & is_no_later(c.reset_at[n], c.until[n])),
        "renewed": lambda n: implies(
            c.phase[n] == "renewed", is_no_later(postpone(c.reset_at[n], WATCHDOG), c.until[n])
        ),
    }


def _service_invariants(c: Context) -> dict[str, Callable[[Expr, Expr], Expr]]:
    return {
        "sole_runner": lambda n, s: every(NODE, lambda k: implies(c.runs[n, s] & c.runs[k, s], n == k)),
        "run_assigned": lambda n, s: implies(c.runs[n, s], c.at[s] == n),
        "worker_assigned": lambda n, s: implies(c.worker[n, s], (c.at[s] == n) & shielded(c, n)),
        "request_assigned": lambda n, s: implies(start_requested(c, n, s), c.at[s] == n),
        "view_shielded": lambda n, s: implies(c.mine[n, s], shielded(c, n) & c.viewed[n]),
        "run_protected": lambda n, s: implies(c.runs[n, s], shielded(c, n) | may_stay(c, n, s)),
        "idle_states": lambda n, s: implies(c.state[s].isin("stopped", "recovery"), ~in_use(c, n, s)),
        "stop_done": lambda n, s: implies((c.state[s] == "stopping") & (c.done[s] == c.number[s]), ~in_use(c, n, s)),
        "halted_idle": lambda n, s: implies(
            c.halted[n, s], c.mine[n, s] & (c.seen[n, s] == "stopping") & ~c.runs[n, s] & ~c.worker[n, s]
        ),
        "numbers": lambda n, s: (
            at_most(c.done[s], c.number[s]) & implies(c.mine[n, s], at_most(c.seen_number[n, s], c.number[s]))
        ),
        "view_current": lambda n, s: implies(
            c.mine[n, s] & (c.seen_number[n, s] == c.number[s]), (c.seen[n, s] == c.state[s]) & (c.at[s] == n)
        ),
        "view_covers": lambda n, s: implies(c.viewed[n] & (c.runs[n, s] | c.worker[n, s]), c.mine[n, s]),
        "seen_stopped": lambda n, s: implies(
            c.mine[n, s] & (c.seen[n, s] == "stopped"), ~c.runs[n, s] & ~c.worker[n, s]
        ),
        "seen_frozen": lambda n, s: implies(
            c.mine[n, s] & (c.seen[n, s] == "freeze"),
            at_most(c.seen_by[n, s], c.restarts[n]) & implies(c.seen_by[n, s] == c.restarts[n], may_stay(c, n, s)),
        ),
    }


def _planned(c: Context, name: str) -> Callable[[Expr], Expr]:
    return lambda m: is_master(c, m) & (c.plan[m] == name)


def _plan_invariants(c: Context) -> dict[str, Callable[[Expr], Expr]]:
    """Return what stays true from the decision of each plan to its write."""

    return {
        "mark": lambda m: movable(c, c.about[m]),
        "fenced": lambda m: c.evidence[m, c.about[m]] & (c.state[c.about[m]] == "fence"),
        "recover": lambda m: (c.state[c.about[m]] == "recovery") & (c.goal[m] != None),  # noqa: E711 - symbolic
        "freeze": lambda m: movable(c, c.about[m]) & restart_requested(c, c.frozen[m], c.at[c.about[m]]),
        "unfreeze": lambda m: (
            (c.state[c.about[m]] == "freeze") & (c.frozen_by[c.about[m]] < c.restarts[c.at[c.about[m]]])
        ),
        "stop": lambda m: c.state[c.about[m]] == "started",
        "stopped": lambda m: (c.state[c.about[m]] == "stopping") & every(NODE, lambda n: ~in_use(c, n, c.about[m])),
        "move": lambda m: (c.state[c.about[m]] == "stopped") & (c.goal[m] != None),  # noqa: E711 - symbolic
    }
