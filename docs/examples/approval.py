"""A variant with a new state: an operator approves each recovery, after the fencing. Check it with:

hacore protocol check --quick --quiet --tables docs/examples/approval.py
"""

from hacore.core.protocol.notation import local_action, read_fact, state_row
from hacore.core.protocol.table import ALWAYS, State
from hacore.core.protocol.tables.service_table import SERVICE
from model_check.variant import Invariant, ModelConfig, Variant, implies, runs_managed

APPROVED = read_fact("APPROVED", "An operator has approved the recovery.")
PAGE = local_action("PAGE", "Ask an operator for the approval.")
APPROVAL = State("approval", "Has ended on its node, and waits for an operator.")

rows = {
    "service.fence.wait": (
        SERVICE.by_id["service.fence.wait"],
        state_row("service.approval.approved", APPROVED, "recovery"),
        state_row("service.approval.wait", ALWAYS, "approval", PAGE),
    )
}
for row in SERVICE.rows:
    if row.target == "recovery" and row.state != "recovery":
        rows[row.id] = SERVICE.copy_row(row.id, target="approval")

DOWN_WHILE_WAITING = Invariant(
    "DownWhileWaiting",
    "A service that waits for an approval runs nowhere.",
    lambda c, n, s: implies(c.state[s] == "approval", ~runs_managed(c, n, s)),
)
THREE_NODES = ModelConfig(
    "one of three",
    "One of three nodes is lost, and its service is recovered on another.",
    "suspect crash",
    nodes=3,
    faulty_nodes=1,
    services_running=True,
    reaches=("recovery",),
)
VARIANT = Variant(
    SERVICE.replace_rows(rows, APPROVAL),
    invariants=[DOWN_WHILE_WAITING],
    configs=[THREE_NODES],
)
