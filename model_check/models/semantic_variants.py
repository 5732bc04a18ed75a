"""Changed meanings of facts and actions, for weakened protocols whose weakness no table row expresses."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace

from hacore.core.protocol.tables import crm_table, lrm_table
from model_check.language.model import (
    BOOL,
    TRUE,
    Context,
    Duration,
    Expr,
    Field,
    Model,
    Timer,
    Update,
    has_passed,
    ite,
    now_plus,
    postpone,
)
from model_check.models.fields import Dimensions

PAUSE = Duration("pause_s", 2)
MANAGER_WATCHDOG = Duration("manager_watchdog_s", 2)
MANAGER_LOCK_TTL = Duration("manager_lock_ttl_s", 3)
WRITE_DELAY = Duration("write_delay_s", 1)


def add_effects(model: Model, effects: Mapping[str, Callable[..., None]]) -> None:
    """Add effects to the successful actions of these rows. They replace the actions' own updates of the same fields."""
    for position, action in enumerate(model.actions):
        if action.row in effects and not action.name.endswith("(refused)"):
            context = model.state()
            effects[action.row](context, **{param.args[0]: param for param in action.params})
            guards, updates = context.__dict__["guards"], context.__dict__["updates"]
            fields = {update.field for update in updates}
            kept = (update for update in action.updates if update.field not in fields)
            model.actions[position] = replace(action, guards=(*action.guards, *guards), updates=(*kept, *updates))


def forget_guards(model: Model, rows: Mapping[str, object], field: str) -> None:
    """Remove the guards that read a field from the successful actions of these rows."""
    for position, action in enumerate(model.actions):
        if action.row in rows and not action.name.endswith("(refused)"):
            model.actions[position] = replace(
                action, guards=tuple(guard for guard in action.guards if not mentions(guard, field))
            )


def drop_updates(model: Model, field: str, rows: Collection[str]) -> None:
    """Let the actions of these rows leave a field unchanged."""
    for position, action in enumerate(model.actions):
        if action.row in rows:
            kept = tuple(update for update in action.updates if update.field.name != field)
            model.actions[position] = replace(action, updates=kept)


def mentions(expr: Expr, field: str) -> bool:
    if expr.op == "get" and expr.args[0].name == field:
        return True
    return any(mentions(arg, field) for arg in expr.args if isinstance(arg, Expr))


def deadline_from_keepalive(model: Model, dims: Dimensions) -> None:
    """Count the watchdog's deadline from the keep-alive instead of the renewal before it."""

    def keep_alive(c: Context, n: Expr) -> None:
        c.reset_at[n] = postpone(now_plus(dims.watchdog), dims.reset)

    rows = {row.id: keep_alive for row in lrm_table.LRM.rows if lrm_table.KEEP_ALIVE in row.do}
    forget_guards(model, rows, "next_deadline")
    add_effects(model, rows)


def lose_renewals(model: Model, dims: Dimensions) -> None:
    """Let the store acknowledge a renewal that no other node receives, so that the lock expires as before.

    This happens once per node, and the active LRM's later renewals are refused.
    """
    model.fields["renewal_lost"] = Field("renewal_lost", BOOL, (dims.node,), False)
    row = "lrm.active.renew_lock"
    add_effects(model, {row: lambda c, n: c.when(~c.renewal_lost[n])})
    granted = next(action for action in model.actions if action.name == row)
    local = {"lrm", "store_answer", "lock_unchanged", "next_deadline"}
    updates = [update for update in granted.updates if update.field.name in local]
    updates.append(Update(model.fields["renewal_lost"], granted.params, (), TRUE))
    model.actions.append(replace(granted, name=f"{row} (lost)", updates=tuple(updates)))


def bound_pauses(model: Model, dims: Dimensions) -> None:
    """Bound the pause of an LRM between its lock and its watchdog by pause_s."""
    model.fields["arm_deadline"] = Field("arm_deadline", Timer(PAUSE.ticks), (dims.node,))

    def take_lock(c: Context, n: Expr) -> None:
        c.arm_deadline[n] = now_plus(PAUSE)

    def arm(c: Context, n: Expr) -> None:
        c.when(~has_passed(c.arm_deadline[n]))

    add_effects(model, {"lrm.wait.take_lock": take_lock, "lrm.wait.arm": arm})


def trust_agent_report(model: Model, dims: Dimensions) -> None:
    """Let a master rely on a fence agent's report of success, although the node may still be on."""
    model.actions = [action for action in model.actions if action.name != "world.node_is_verified_off"]

    def agent_reports_success(c: Context, m: Expr, n: Expr) -> None:
        c.when(c.power_off[m, n] == "requested")
        c.power_off[m, n] = "verified"

    model.add_action("world.agent_reports_success", agent_reports_success, {"m": dims.manager, "n": dims.node})


def take_lock_unmarked(model: Model, _: Dimensions) -> None:
    """Let a master take a node's lock without having marked the node."""
    forget_guards(
        model, {row.id: row for row in crm_table.CRM.rows if crm_table.CHOOSE_NODE_TO_FENCE in row.do}, "node_state"
    )


def ignore_missing_agreements(model: Model, _: Dimensions) -> None:
    """Let an LRM move its deadline although a peer has not agreed."""
    forget_guards(model, {"lrm.lost.extend": None}, "agreed")


def ignore_peer_list(model: Model, _: Dimensions) -> None:
    """Let a master take a lock that has expired on its own clock, whether or not the lock lists it."""

    def fence(c: Context, m: Expr, n: Expr) -> None:
        c.when((c.lock[n] == "free") | has_passed(c.count_end[n, m]))

    rows = {"crm.master.fence": fence}
    forget_guards(model, rows, "listed")
    add_effects(model, rows)


def forget_unanswered_peers(model: Model, _: Dimensions) -> None:
    """Let an LRM ask only the peers of its last confirmed lock."""

    def renew(c: Context, n: Expr) -> None:
        c.needed[n, :] = lambda m: c.needed[n, m]

    add_effects(model, {"lrm.active.renew_lock": renew})


def count_old_agreements(model: Model, dims: Dimensions) -> None:
    """Let an LRM count its deadline from the last repetition of its request, which the peers may not have received."""

    def ask(c: Context, n: Expr) -> None:
        c.asked_deadline[n] = now_plus(dims.watchdog)

    add_effects(model, {"lrm.lost.ask_peers": ask})


def ignore_grace_period(model: Model, _: Dimensions) -> None:
    """Let an LRM extend its lease beyond the grace period of its lock."""
    drop_updates(model, "limited", lrm_table.LRM.by_id)


def report_without_power_off(model: Model, _: Dimensions) -> None:
    """Let a takeover report the expiry of a lock, although its node may be on."""
    model.actions = [
        replace(action, guards=()) if action.name == "world.takeover_reports_expiry" else action
        for action in model.actions
    ]


def close_for_any_client(model: Model, _: Dimensions) -> None:
    """Let a close that has timed out remove the deadline of a later connection."""
    drop_updates(model, "late_close", {row.id for row in lrm_table.LRM.rows if lrm_table.CLOSE_WATCHDOG not in row.do})


def keep_rest_of_batch(model: Model, dims: Dimensions) -> None:
    """Let an LRM forget only the job whose worker it could not start, and spawn the rest with its next choice."""

    def spawn_fails(c: Context, n: Expr, s: Expr) -> None:
        c.when(c.lrm[n] == "active.spawning", c.job_pending[n, s])
        c.lrm[n] = "active.working"
        c.job_pending[n, s] = False
        c.job_kind[n, s] = "start"
        c.job_current[n, s] = False

    def keep_if_pending(update: Update) -> Update:
        if update.field.name not in {"job_pending", "job_kind"}:
            return update
        c = model.state()
        return replace(update, value=ite(c.job_pending[update.index], c.read(update.field, update.index), update.value))

    for position, action in enumerate(model.actions):
        if action.row == "lrm.active.job":
            model.actions[position] = replace(action, updates=tuple(map(keep_if_pending, action.updates)))
    model.add_action("world.spawn_fails", spawn_fails, {"n": dims.node, "s": dims.service})


def add_master_watchdog(model: Model, dims: Dimensions) -> None:
    """Replace the token by timing: the manager lock expires, the master has a watchdog, and its writes may be late."""
    model.fields["manager_lock_expiry"] = Field("manager_lock_expiry", Timer(MANAGER_LOCK_TTL.ticks))
    model.fields["manager_reset_at"] = Field("manager_reset_at", Timer(MANAGER_WATCHDOG.ticks), (dims.manager,))
    model.fields["write_deadline"] = Field(
        "write_deadline", Timer(MANAGER_WATCHDOG.ticks + WRITE_DELAY.ticks), (dims.manager,)
    )

    def arm(c: Context, m: Expr, **_: Expr) -> None:
        c.manager_reset_at[m] = now_plus(MANAGER_WATCHDOG)
        c.write_deadline[m] = postpone(now_plus(MANAGER_WATCHDOG), WRITE_DELAY)

    def campaign(c: Context, **_: Expr) -> None:
        c.when(c.manager_lock_owner.is_none() | has_passed(c.manager_lock_expiry))
        c.manager_lock_expiry = now_plus(MANAGER_LOCK_TTL)

    def renew(c: Context, **_: Expr) -> None:
        c.manager_lock_expiry = now_plus(MANAGER_LOCK_TTL)

    def check_watchdog(c: Context, m: Expr, **_: Expr) -> None:
        c.when(~has_passed(c.manager_reset_at[m]))

    def write(c: Context, m: Expr) -> None:
        c.when(~has_passed(c.write_deadline[m]))

    add_effects(
        model,
        {
            row.id: check_watchdog
            for row in crm_table.CRM.rows
            if row.state.startswith("master") and row.id != "crm.master.write"
        },
    )
    add_effects(model, {"crm.wait.elected": check_watchdog, "crm.standby.elected": check_watchdog})
    add_effects(model, {"crm.wait.elected": arm, "crm.standby.elected": arm, "crm.master.confirmed": arm})
    add_effects(model, {"crm.wait.eligible": arm, "crm.standby.eligible": arm, "crm.master.write": write})
    add_effects(model, {"crm.wait.campaign": campaign, "crm.standby.campaign": campaign, "crm.master.renew": renew})
