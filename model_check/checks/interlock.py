"""The checks of the interlock: its configurations, what they must reach, its proof, and its refinement of the core."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from model_check.cache import ResultCache
from model_check.checks.proof import summarise_proof
from model_check.checks.safety import explore_model
from model_check.checks.tla_spec import convert_trace
from model_check.language.expr import Expr
from model_check.language.ground import GroundModel
from model_check.language.model import Model
from model_check.models.hold_use import (
    EXPLORED_HOLDS,
    PROVED_HOLDS,
    HoldConfig,
    build_hold_model,
    list_hold_goals,
    list_hold_invariants,
)
from model_check.models.interlock import INTERLOCK_TABLES, build_interlock_model
from model_check.models.interlock.config import PROOF_CONFIG, InterlockConfig
from model_check.models.interlock.invariants import list_auxiliary_invariants, list_goals
from model_check.proof.induction import Prover, end_when_refuted
from model_check.proof.invariants.new_states import view_as_own_states
from model_check.proof.known_proofs import KnownProofs, digest_obligations
from model_check.report.outcome import Check, Verdict
from model_check.tla.module_writer import module_text
from model_check.tla.tlc import TlcError, TlcVerdict, run_tlc

HOLDS_TITLE = "interlock holds"
UNPROVED_ROWS = frozenset({"owner.guarded.overrule", "owner.frozen.overrule"})
"""These fire only until the records count. Until then, safety rests on the proof of the CRM and the LRM alone."""


def explore_interlock(config: InterlockConfig, tables: Mapping[str, Table], results: ResultCache | None) -> Check:
    """Check the properties in every state of a configuration, and note which of its goals it reaches."""
    model = build_interlock_model(config, tables)
    goals = list_goals(model.state())
    check = Check("explore", config.title, config.sentence, figures={"nodes": config.nodes})
    return explore_model(check, model, tables, None, results, reaches={name: goals[name] for name in config.reaches})


def explore_holds(tables: Mapping[str, Table], results: ResultCache | None) -> Check:
    """Do the same for the model of the hold table."""
    model = build_hold_model(EXPLORED_HOLDS, tables)
    sentence = "Two services want one hold, while owner records change, processes end, and writes take effect late."
    check = Check("explore", HOLDS_TITLE, sentence, figures={"nodes": EXPLORED_HOLDS.nodes})
    return explore_model(check, model, tables, None, results, reaches=list_hold_goals(model.state()))


def check_interlock_reachability(explorations: Sequence[Check], tables: Mapping[str, Table]) -> Check:
    """Check that the explorations have reached their goals, and have fired each row that the proof covers."""
    fired = {row for check in explorations for row, count in check.fired.items() if count}
    check = Check("reachability", "interlock", "Each goal is reached, and each row fires that the proof covers.")
    check.figures.update(rows=len(fired), events=sum(sum(done.reached.values()) for done in explorations))
    if unfinished := [done.name for done in explorations if done.verdict is not Verdict.PASSED]:
        return check.judge(Verdict.BROKEN, f"not known, because these did not finish: {', '.join(unfinished)}")
    return check.judge(Verdict.LIVENESS, "\n".join(_find_unreached(explorations, tables, fired)))


def _find_unreached(explorations: Sequence[Check], tables: Mapping[str, Table], fired: set[str]) -> Iterator[str]:
    for check in explorations:
        yield from (f"never in {check.name}: {goal}" for goal, is_reached in check.reached.items() if not is_reached)
    for name in INTERLOCK_TABLES:
        yield from (f"{row} never fires" for row in tables[name].by_id if row not in fired | UNPROVED_ROWS)


def make_interlock_prover(
    prefixes: Sequence[str] = (),
    timeout_s: float = 60,
    tables: Mapping[str, Table] = TABLES,
    config: InterlockConfig = PROOF_CONFIG,
) -> Prover:
    """Return a prover for the interlock. ``prefixes`` restricts it to actions whose names begin with one of them."""
    model = build_interlock_model(config, tables)
    view = model.state(view_as_own_states(model, tables).aliases)
    return _make_prover(model, list_auxiliary_invariants(view), prefixes, timeout_s)


def make_hold_prover(
    prefixes: Sequence[str] = (),
    timeout_s: float = 60,
    tables: Mapping[str, Table] = TABLES,
    config: HoldConfig = PROVED_HOLDS,
) -> Prover:
    """Return such a prover for the model of the hold table."""
    model = build_hold_model(config, tables)
    return _make_prover(model, list_hold_invariants(model.state()), prefixes, timeout_s)


def _make_prover(model: Model, auxiliary: Mapping[str, Expr], prefixes: Sequence[str], timeout_s: float) -> Prover:
    invariants = {**model.invariants, **auxiliary}
    if prefixes:
        model.actions = [action for action in model.actions if action.name.startswith(tuple(prefixes))]
    # The cluster's model has invariants with the same names.
    return Prover(model, {f"{model.name}.{name}": formula for name, formula in invariants.items()}, timeout_s)


def prove_interlock(tables: Mapping[str, Table], results: ResultCache) -> Check:
    """Prove the properties by induction, up to the first obligation that is refuted."""
    sentence = (
        "The interlock is safe, whatever it is asked: for any number of nodes, peers and late writes, and dense time."
    )
    return _prove(make_interlock_prover(tables=tables), results, "interlock", sentence)


def prove_holds(tables: Mapping[str, Table], results: ResultCache) -> Check:
    """Do the same for the model of the hold table."""
    sentence = "A hold has one user, whatever workers ask: for any number of nodes, services and late writes."
    return _prove(make_hold_prover(tables=tables), results, HOLDS_TITLE, sentence)


def _prove(prover: Prover, results: ResultCache, name: str, sentence: str) -> Check:
    proved = KnownProofs(prover, results)
    properties = len(prover.model.invariants)
    check = summarise_proof(
        proved.complete(end_when_refuted(proved.prove_missing())),
        name,
        sentence,
        {"conjuncts": len(prover.invariants) - properties, "properties": properties},
    )
    return replace(check, model_digest=digest_obligations(prover))


def check_interlock_refinement(config: InterlockConfig, tables: Callable[[], Mapping[str, Table]]) -> Check:
    """Check with TLC that a configuration implements spec/Core.tla, as spec/InterlockRefines.tla defines that."""
    check = Check("refine", config.title, f"The interlock takes only steps of spec/Core.tla. {config.sentence}")
    model = build_interlock_model(config, tables())
    settings = (
        f"CONSTANTS W = {model.watchdog_s.ticks} R = {model.reset_s.ticks} L = {model.lock_ttl_s.ticks}\n"
        "SPECIFICATION MappedSpec\nPROPERTIES RefinesInit RefinesNext\n"
    )
    try:
        result = run_tlc("InterlockRefines", settings, {"Model": module_text(GroundModel(model))}, short_run=False)
    except TlcError as error:
        return check.judge(Verdict.BROKEN, str(error))
    check.figures.update({"distinct states": result.distinct, "steps": result.generated - 1})
    if result.verdict is TlcVerdict.OK:
        return check
    problem = "the specification does not allow the last step of this run; that alone does not make the step unsafe"
    return check.judge(Verdict.NOT_PROVED, problem, convert_trace(result))
