"""Explore and prove the models other than the cluster's: those of single tables, and of the store on pmxcfs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from hacore.core.protocol.table import Table
from model_check.cache import ResultCache
from model_check.checks.proof import summarise_proof
from model_check.checks.safety import explore_model
from model_check.language.expr import Expr
from model_check.language.model import Context, Model
from model_check.models import (
    chosen_fencing,
    job_gate,
    multiplexer,
    outlets,
    pair_turns,
    parts,
    pmxcfs,
    pmxcfs_processes,
    power_on,
    replica,
    second_copy,
    single_job,
    takeover,
)
from model_check.proof.induction import Prover
from model_check.proof.invariants.new_states import view_as_own_states
from model_check.report.outcome import Check, Figure, Verdict


@dataclass(frozen=True)
class SeparateModel:
    """A model, given all tables, and the texts of its checks."""

    name: str
    build: Callable[[Mapping[str, Table]], Model]
    claim: str
    explored_size: dict[str, Figure]
    list_auxiliary_invariants: Callable[[Context], dict[str, Expr]] = lambda _: {}
    proved_size: str = ""
    """For how large a model the proof holds; "" if the model is only explored."""
    list_possibilities: Callable[[Context], dict[str, Expr]] = lambda _: {}
    """What must happen in some run, by its sentence. Otherwise a table that does nothing would pass."""

    def explore(self, tables: Mapping[str, Table], results: ResultCache | None = None) -> Check:
        """Check the properties in every state."""
        check = Check("explore", self.name, f"{self.claim}.", figures=self.explored_size)
        model = self.build(tables)
        check = explore_model(check, model, tables, None, results, reaches=self.list_possibilities(model.state()))
        if check.verdict is not Verdict.PASSED:
            return check
        missing = (f"never happens: {sentence}" for sentence, is_reached in check.reached.items() if not is_reached)
        return check.judge(Verdict.LIVENESS, "\n".join(missing))

    def prove(self, tables: Mapping[str, Table]) -> Check:
        """Prove the properties by induction."""
        model = self.build(tables)
        auxiliary = self.list_auxiliary_invariants(view_as_own_states(model, tables))
        return summarise_proof(
            Prover(model, model.invariants | auxiliary).prove(),
            self.name,
            f"{self.claim}: for {self.proved_size}.",
            {"conjuncts": len(auxiliary), "properties": len(model.invariants)},
        )


WATCHDOG_MODEL = SeparateModel(
    "watchdog",
    multiplexer.build_multiplexer_model,
    "The watchdog multiplexer: clients open, move, close, vanish; it is killed, or paused between reading the clock "
    "and acting on it. Everything that the other configurations assume of it holds",
    {
        "clients": multiplexer.SMALL_CONFIG.clients,
        "ticks": ", ".join(
            f"{name} {getattr(multiplexer.SMALL_CONFIG, name)}"
            for name in ("watchdog_s", "hardware_s", "long_hardware_s", "reset_s")
        ),
    },
    list_possibilities=multiplexer.list_possibilities,
)
GATE_MODEL = SeparateModel(
    "gate",
    lambda tables: job_gate.build_gate_model(tables["gate"]),
    "A service has one job at a time, and each kind of start waits for the same obstacles",
    {},
    list_possibilities=job_gate.list_possibilities,
)
PART_MODEL = SeparateModel(
    "parts",
    lambda tables: parts.build_part_model(tables["part"]),
    "A service has ended only if all its parts have, despite actions that fail, and monitors that err",
    {"parts": parts.PART.size},
)
COPY_MODEL = SeparateModel(
    "second copy",
    lambda tables: second_copy.build_copy_model(tables["copy"]),
    "A second copy is stopped, but not a service that belongs on the node, or is being assigned to it",
    {},
)
REPLICA_MODEL = SeparateModel(
    "replica",
    lambda tables: replica.build_replica_model(tables["replica"]),
    "An outdated copy is never promoted, despite stale views, late transactions, lost answers and crashes",
    {"runs": replica.RUN.size},
    replica.auxiliary_invariants,
    "two replicas, and any number of simultaneous starts, claims and checks",
)
TAKEOVER_MODEL = SeparateModel(
    "takeover",
    lambda tables: takeover.build_takeover_model(tables["takeover"]),
    "A pair has one store and loses no confirmed write, despite power failures, pauses, crashes and half-done steps",
    {"nodes": replica.NODE.size},
    takeover.auxiliary_invariants,
    "any number of takeovers and returns",
    takeover.list_possibilities,
)
OUTLET_MODEL = SeparateModel(
    "outlets",
    lambda _: outlets.build_outlet_model(),
    "A verified power-off has ended the machine, although a power-on arrives late and other nodes switch it off, too",
    {"outlets": outlets.OUTLET.size},
)
POWER_MODEL = SeparateModel(
    "power",
    lambda tables: power_on.build_power_model(tables["power"]),
    "A machine is switched on only after hacore's own power cut, and never against an operator or a known risk",
    {},
    list_possibilities=power_on.list_possibilities,
)
FENCING_MODEL = SeparateModel(
    "chosen fencing",
    lambda tables: chosen_fencing.build_fencing_model(tables["service"], tables["node"]),
    "A node that is not lost is fenced only for a failed stop, on request, and if the store keeps its quorum",
    {"nodes": 3},
)
TURN_MODEL = SeparateModel(
    "turns",
    lambda tables: pair_turns.build_turn_model(tables["takeover"]),
    "A machine of a pair switches off only a peer that has failed, and both never do so at once",
    {"nodes": replica.NODE.size},
    list_possibilities=pair_turns.list_possibilities,
)
WORKER_MODEL = SeparateModel(
    "worker",
    lambda tables: single_job.build_job_model(tables["worker"]),
    "A worker keeps to its job, respects locks and local data, and stops what a failure has left of a service",
    {},
)
PREMISE_MODELS = (POWER_MODEL, FENCING_MODEL, TURN_MODEL, WORKER_MODEL, PART_MODEL, GATE_MODEL, COPY_MODEL)
"""They show that rows uphold assumptions of the proof. So each run that proves the tables explores them, too."""
TABLE_MODELS = (*PREMISE_MODELS, WATCHDOG_MODEL, REPLICA_MODEL, TAKEOVER_MODEL, OUTLET_MODEL)

_PMXCFS_SIZE: dict[str, Figure] = {"clients": pmxcfs.CLIENT.size, "writes": pmxcfs.HEAD.size - 1}
PMXCFS_MODEL = SeparateModel(
    "pmxcfs",
    lambda _: pmxcfs.build_pmxcfs_model(),
    "Clients of pmxcfs see a linearizable store, although the last writes of a minority are lost or return late",
    {"nodes": pmxcfs.NODE.size, **_PMXCFS_SIZE},
    pmxcfs.auxiliary_invariants,
    "any number of nodes, clients and writes, and dense time",
)
RESTARTS_MODEL = SeparateModel(
    "pmxcfs restarts",
    lambda _: pmxcfs_processes.build_process_model(),
    "Clients of pmxcfs see one history, although its three processes stop, write alone and start in any order",
    _PMXCFS_SIZE,
)
