"""The inductive invariant: why a service never runs on two nodes.

Each invariant is one sentence of the argument in docs/protocol.md. Z3 proves that all of them together hold initially
and are preserved by every action, for any number of nodes, services and masters and for dense time
(:mod:`model_check.proof.induction`). The explorer checks the same formulas in every state that it visits.
"""

from model_check.proof.invariants.leases import LEASE_INVARIANTS
from model_check.proof.invariants.node import NODE_INVARIANTS
from model_check.proof.invariants.plans import PLAN_INVARIANTS
from model_check.proof.invariants.records import RECORD_INVARIANTS

INVARIANTS = (*NODE_INVARIANTS, *RECORD_INVARIANTS, *PLAN_INVARIANTS, *LEASE_INVARIANTS)
