"""Classify mutants.

A mutant is *killed* if a run violates a safety property. It is *equivalent* if it behaves like the original tables. If
Z3 proves that the invariant still holds, safety does not depend on what was changed: then the mutant is *liveness* if
something that the tables can do is lost, and *defence in depth* if nothing is. Otherwise it is *needed by the proof*:
the proof fails, and no violation was found.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import NamedTuple, TypeAlias

from hacore.protocol.table import Table
from model_check.explore import Exploration, explore, prepare_engine
from model_check.explore.result import Engine, State
from model_check.language.ground import GroundModel
from model_check.models.configs import ModelConfig
from model_check.models.properties import SAFETY_PROPERTIES
from model_check.mutants.configs import DEEP_CONFIGS, PAIRED_CONFIGS, SMALL_CONFIGS, MutantConfig
from model_check.mutants.lost_behaviour import ObservedBehaviour
from model_check.mutants.operators import Mutant
from model_check.mutants.proofs import MutantProver, fires_same_rows
from model_check.mutants.schemata import MUTANT_FIELD, ORIGINAL, MutantDelta, MutantModels
from model_check.proof.invariants import INVARIANTS
from model_check.report.outcome import Step
from model_check.report.steps import steps_to

MAX_STATES = 2_500_000
"""Maximum number of states per run."""
MAX_DEEP_STATES = 16_000_000
"""Maximum number of states of all runs of one mutant in one deep configuration."""
MAX_ACTIONS = 800
"""Actions of mutants per model, at most."""
CONFIGS_BEFORE_PROOF = 4
"""Configurations to explore before proofs are tried for the remaining mutants."""
PROPERTIES = tuple(prop.name for prop in SAFETY_PROPERTIES)


class MutantStatus(StrEnum):
    KILLED = "killed"
    EQUIVALENT = "equivalent"
    LIVENESS = "liveness"
    DEFENCE = "defence in depth"
    NEEDED = "needed by the proof"


@dataclass(frozen=True)
class MutantResult:
    """The classification of a mutant."""

    mutant: Mutant
    status: MutantStatus
    property: str = ""
    """The violated property; for *needed by the proof*, the invariant that is not proved to be preserved."""
    config: str = ""
    """The configuration of the run, or the one in which something is lost."""
    reason: str = ""
    """Why it is equivalent, or what is lost."""
    steps: tuple[Step, ...] = ()
    """A shortest run; or if it breaks conjuncts of the invariant first, a shortest run from each such state to the
    next."""
    broken_first: str = ""
    """Conjuncts of the invariant that the run breaks before the property, in this order."""
    safe_by_subset: bool = False
    """Whether only a subset of the invariant holds, and suffices for the proof."""


class ExploredRun(NamedTuple):
    ground: GroundModel
    run: Exploration


class MutantExplorer:
    """Runs the original tables and several mutants in one configuration, from one compiled model."""

    def __init__(self, models: MutantModels, deltas: Sequence[MutantDelta], conjuncts: bool = False) -> None:
        self.config = models.config
        self.ground, self.changes = models.combine(deltas, INVARIANTS if conjuncts else ())
        self.engine: Engine = prepare_engine(self.ground)

    def run(
        self,
        mutant: str,
        wanted: Sequence[str] = PROPERTIES,
        *,
        start: State = (),
        deadlock: bool = False,
        max_states: int = MAX_STATES,
    ) -> Exploration:
        """Explore one mutant, from the configuration's initial state or from a packed state."""
        begin = start or self.ground.pack(self.ground.initial_state(**{MUTANT_FIELD: mutant}))
        return explore(
            self.ground,
            start=[begin],
            prepared_engine=self.engine,
            threads=1,
            limit=max_states,
            invariants=wanted,
            deadlock=deadlock,
        )


class MutationRunner:
    """Classifies many mutants together. ``config_names``: restricts the configurations."""

    def __init__(self, tables: Mapping[str, Table], config_names: Collection[str] = ()) -> None:
        self.tables, self.proofs = tables, MutantProver(tables)
        self.small = [entry for entry in SMALL_CONFIGS if not config_names or entry.config.name in config_names]
        self.paired = [entry for entry in PAIRED_CONFIGS if not config_names or entry.config.name in config_names]
        self.deep = [entry for entry in DEEP_CONFIGS if not config_names or entry.config.name in config_names]
        self._models: dict[str, MutantModels] = {}
        self._observed: dict[str, ObservedBehaviour] = {}

    def models(self, config: ModelConfig) -> MutantModels:
        return self._models.setdefault(config.name, MutantModels(config, self.tables))

    # --------------------------------------------------------------------------------------------------- classification

    def run(
        self, mutants: Sequence[Mutant], on_progress: Callable[[str], None] = lambda _: None
    ) -> Iterator[MutantResult]:
        """Classify mutants, yielding each result as soon as it is known."""
        pending: list[PendingMutant] = []
        for mutant in mutants:
            difference = self.proofs.delta(mutant)
            if difference:
                pending.append(PendingMutant(mutant, difference))
            else:
                yield MutantResult(mutant, MutantStatus.EQUIVALENT, reason=self.explain_equivalence(mutant))
        for number, config in enumerate(self.small):
            on_progress(f"{config.config.name}: {sum(not case.done for case in pending)} of {len(mutants)} mutants")
            yield from self._explore(config, pending)
            if number == CONFIGS_BEFORE_PROOF:
                yield from self._prove(pending)
        yield from self._prove(pending)
        for config in self.paired:
            yield from self._explore(config, [case for case in pending if not case.is_safe])
        yield from self._prove_subsets(pending)
        yield from (case.finish_harmless() for case in pending if case.is_safe and not case.done)
        for config in self.deep:
            on_progress(f"{config.config.name}: {sum(not case.done for case in pending)} of {len(mutants)} mutants")
            yield from self._explore_guided(config, pending)
        for case in pending:
            if not case.done:
                assert case.unproved
                yield case.finish(
                    MutantResult(case.mutant, MutantStatus.NEEDED, case.unproved, case.lost_in, case.lost_behaviour)
                )

    def explain_equivalence(self, mutant: Mutant) -> str:
        if fires_same_rows(self.tables[mutant.table.name], mutant):
            return "in every case the same row fires (Z3)"
        return "the model has the same steps"

    def _prove(self, cases: Sequence[PendingMutant]) -> Iterator[MutantResult]:
        due = [case for case in cases if case.needs_proof]
        for case, broken in zip(due, self.proofs.find_unproved(case.delta for case in due), strict=True):
            case.unproved = broken
            if case.lost_behaviour and case.is_safe:
                yield case.finish_harmless()

    def _prove_subsets(self, cases: Sequence[PendingMutant]) -> Iterator[MutantResult]:
        """Finish mutants that a subset of the invariant proves safe."""
        due = [case for case in cases if not case.done and not case.is_safe]
        results = self.proofs.check_subsets(case.delta for case in due) if due else ()
        for case, is_safe in zip(due, results, strict=True):
            if is_safe:
                case.unproved, case.safe_by_subset = "", True
                yield case.finish_harmless()

    def _explore(self, config: MutantConfig, cases: Sequence[PendingMutant]) -> Iterator[MutantResult]:
        due = [case for case in cases if not (config.large and case.is_safe and case.row_fired)]
        for explorer, alike in self._explorers(config, due):
            name = alike[0][0]
            run, original = explorer.run(name, deadlock=True), self._original_behaviour(explorer)
            observed = ObservedBehaviour.of(explorer.ground, run)
            if run.violated is None and run.deadlocked is not None:
                run = explorer.run(name)
            if run.violated is not None:
                steps = join_runs(ExploredRun(explorer.ground, run))
                yield from (
                    case.finish(killed(case.mutant, explorer.config, run.violated[0], steps)) for _, case in alike
                )
                continue
            for _, case in alike:
                case.row_fired |= case.mutant.row in original.fired | observed.fired
                if run.complete and not case.lost_behaviour:
                    case.lost_behaviour = next(original.find_losses(observed, case.mutant.row), "")
                    case.lost_in = explorer.config.name if case.lost_behaviour else ""
                if case.lost_behaviour and case.is_safe:
                    yield case.finish_harmless()

    def _original_behaviour(self, explorer: MutantExplorer) -> ObservedBehaviour:
        """Return the behaviour of the original tables. All configurations but the deep ones are explored completely."""
        if explorer.config.name not in self._observed:
            self._observed[explorer.config.name] = ObservedBehaviour.of(
                explorer.ground, explorer.run(ORIGINAL, deadlock=True)
            )
        return self._observed[explorer.config.name]

    def _explore_guided(self, config: MutantConfig, cases: Sequence[PendingMutant]) -> Iterator[MutantResult]:
        for explorer, alike in self._explorers(config, cases, conjuncts=True):
            for name, case in alike:
                if found := guided_search(explorer, name):
                    *without, broken = (part.run.violated[0] for part in found if part.run.violated)
                    yield case.finish(
                        killed(case.mutant, explorer.config, broken, join_runs(*found), ", ".join(without))
                    )

    def _explorers(
        self, config: MutantConfig, cases: Iterable[PendingMutant], conjuncts: bool = False
    ) -> Iterator[tuple[MutantExplorer, EquivalentMutants]]:
        """Group the mutants that differ from the tables in a configuration by behaviour, with an explorer for each
        group."""
        models = self.models(config.config)
        due = (case for case in cases if not case.done and case.mutant.table.name in config.tables)
        differing = [(case, delta) for case in due if (delta := models.delta(case.mutant))]
        for part in split_batches(differing):
            explorer = MutantExplorer(models, [delta for _, delta in part], conjuncts)
            groups: dict[frozenset[int], EquivalentMutants] = {}
            for number, (case, _) in enumerate(part):
                if changes := explorer.changes[str(number)]:
                    groups.setdefault(changes, []).append((str(number), case))
            yield from ((explorer, alike) for alike in groups.values())


EquivalentMutants: TypeAlias = list[tuple[str, "PendingMutant"]]
"""Mutants with the same behaviour, so that one run decides all, each with its value of the mutant field."""


@dataclass
class PendingMutant:
    """A mutant that is not yet classified."""

    mutant: Mutant
    delta: MutantDelta
    unproved: str | None = None
    """An invariant that is not proved to be preserved; "" if safe, None if no proof was tried."""
    row_fired: bool = False
    """Whether the changed row fires in some configuration."""
    safe_by_subset: bool = False
    """Whether a subset of the invariant proves it safe."""
    lost_behaviour: str = ""
    lost_in: str = ""
    done: bool = field(default=False)

    @property
    def is_safe(self) -> bool:
        return self.unproved == ""

    @property
    def needs_proof(self) -> bool:
        return not self.done and self.unproved is None

    def finish_harmless(self) -> MutantResult:
        status = MutantStatus.LIVENESS if self.lost_behaviour else MutantStatus.DEFENCE
        return self.finish(
            MutantResult(
                self.mutant, status, config=self.lost_in, reason=self.lost_behaviour, safe_by_subset=self.safe_by_subset
            )
        )

    def finish(self, result: MutantResult) -> MutantResult:
        self.done = True
        return result


def split_batches(
    mutants: Sequence[tuple[PendingMutant, MutantDelta]],
) -> Iterator[list[tuple[PendingMutant, MutantDelta]]]:
    """Split mutants into batches whose new actions compile within seconds."""
    part: list[tuple[PendingMutant, MutantDelta]] = []
    actions = 0
    for mutant in mutants:
        part.append(mutant)
        actions += len(mutant[1].new)
        if actions > MAX_ACTIONS:
            yield part
            part, actions = [], 0
    if part:
        yield part


def killed(
    mutant: Mutant, config: ModelConfig, property_name: str, steps: tuple[Step, ...], broken_first: str = ""
) -> MutantResult:
    return MutantResult(mutant, MutantStatus.KILLED, property_name, config.name, steps=steps, broken_first=broken_first)


def guided_search(explorer: MutantExplorer, mutant: str) -> list[ExploredRun]:
    """Search for a violation via states in which conjuncts of the invariant fail.

    From a nearest state in which some conjunct fails, the search continues to a nearest one in which another fails, and
    so on. Conjuncts that lead nowhere are skipped the next time.
    """
    start: State = ()
    left = [*PROPERTIES, *(prop.name for prop in INVARIANTS if prop.name in explorer.ground.invariants)]
    found, states = list[ExploredRun](), 0
    while states < MAX_DEEP_STATES:
        run = explorer.run(mutant, left, start=start, max_states=MAX_DEEP_STATES - states)
        states += run.distinct
        if run.violated is None:
            if not start:
                break
            found, start = [], ()
            continue
        name, state = run.violated
        if run.depth > 1 or name in PROPERTIES:
            found.append(ExploredRun(explorer.ground, run))
            start = explorer.ground.pack(state)
        if name in PROPERTIES:
            return found
        left.remove(name)
    return []


def join_runs(*found: ExploredRun) -> tuple[Step, ...]:
    """Join partial runs, each of which begins where the previous one ends."""
    steps: list[Step] = []
    for ground, run in found:
        assert run.violated is not None
        before = len(steps)
        steps += (replace(step, number=step.number + before) for step in steps_to(ground, run, run.violated[1]))
    return tuple(steps)
