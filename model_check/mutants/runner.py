"""Search for runs that kill mutants, that is, in which they violate a safety property.

A mutant without such a run *survives*. That proves nothing: it may be safe, or need a larger configuration.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from hacore.core.protocol.catalog import TABLES
from model_check.explore import explore
from model_check.explore.result import Exploration
from model_check.language.ground import State
from model_check.models.properties import SAFETY_PROPERTIES
from model_check.mutants.configs import MutantConfig
from model_check.mutants.operators import Mutant
from model_check.mutants.schemata import MUTANT_FIELD, MutantModels
from model_check.proof.invariants import INVARIANTS
from model_check.report.outcome import Step
from model_check.report.steps import format_steps

MAX_STATES = 2_500_000
"""Maximum number of states per run."""
MAX_DEEP_STATES = 16_000_000
"""Maximum number of states of all runs of one mutant in one deep configuration."""
PROPERTIES = tuple(prop.name for prop in SAFETY_PROPERTIES)
ProgressCallback = Callable[[str], None]


@dataclass(frozen=True)
class MutantResult:
    """Whether a mutant is killed, and by which run."""

    mutant: str
    is_killed: bool
    reason: str
    steps: tuple[Step, ...] = ()
    """A shortest run, except in a deep configuration."""

    def __str__(self) -> str:
        return f"{self.mutant}\n  {self.reason}"


class Kill(NamedTuple):
    """A run that violates a property."""

    property: str
    config: str
    steps: tuple[Step, ...]

    def to_result(self, mutant: str) -> MutantResult:
        reason = f"killed: {self.property} is broken ({len(self.steps)} steps in '{self.config}')"
        return MutantResult(mutant, is_killed=True, reason=reason, steps=self.steps)


def try_mutants(
    mutants: Sequence[Mutant], configs: Iterable[MutantConfig], on_progress: ProgressCallback = lambda _: None
) -> Iterator[MutantResult]:
    """Explore one configuration after another, until each mutant is killed. The survivors come last."""
    alive = {mutant.name: mutant for mutant in mutants}
    for config in configs:
        on_progress(f"{config.model.name}: {len(alive)} of {len(mutants)} mutants")
        explorer = MutantExplorer(config, [mutant for mutant in alive.values() if mutant.table.name in config.tables])
        for name in list(alive):
            if kill := explorer.find_kill(name, PROPERTIES):
                del alive[name]
                yield kill.to_result(name)
    for name in alive:
        yield MutantResult(name, is_killed=False, reason="survived: no run was found that violates a safety property")


class MutantExplorer:
    """Explores several mutants in one configuration, with one ground model."""

    def __init__(self, config: MutantConfig, mutants: Sequence[Mutant]) -> None:
        self._config = config
        models = MutantModels(config.model, TABLES)
        deltas = {mutant.name: delta for mutant in mutants if any(delta := models.delta(mutant))}
        self._numbers = {name: str(number) for number, name in enumerate(deltas)}
        """The value of the mutant field, for each mutant that differs from the tables in this configuration."""
        if deltas:
            self._ground = models.combine(list(deltas.values()), INVARIANTS if config.is_deep else ())

    def find_kill(self, mutant: str, properties: Sequence[str]) -> Kill | None:
        """Return a run of the mutant that violates one of the properties, if one is found."""
        if mutant not in self._numbers:
            return None
        start = self._ground.pack(self._ground.initial_state(**{MUTANT_FIELD: self._numbers[mutant]}))
        if self._config.is_deep:
            return self._search_guided(start, properties)
        run = self._explore(start, properties, MAX_STATES)
        return self._join([run]) if run.violated else None

    def _explore(self, start: State, wanted: Sequence[str], max_states: int) -> Exploration:
        return explore(self._ground, start=[start], threads=1, limit=max_states, invariants=wanted)

    def _search_guided(self, initial: State, properties: Sequence[str]) -> Kill | None:
        """Search for a violation via states in which conjuncts of the invariant fail.

        From a nearest state in which some conjunct fails, the search continues to a nearest one in which another fails,
        and so on. Conjuncts that lead nowhere are skipped the next time.
        """
        left = [*properties, *(prop.name for prop in INVARIANTS if prop.name in self._ground.invariants)]
        start, found, states = initial, list[Exploration](), 0
        while states < MAX_DEEP_STATES:
            run = self._explore(start, left, MAX_DEEP_STATES - states)
            states += run.distinct
            if run.violated is None:
                if not found:
                    break
                start, found = initial, []
                continue
            name, state = run.violated
            if name in properties:
                return self._join([*found, run])
            if run.depth > 1:
                found.append(run)
                start = state
            left.remove(name)
        return None

    def _join(self, runs: Sequence[Exploration]) -> Kill:
        """Join partial runs, each of which begins with the violation that ends the previous one."""
        violations = [(run, *run.violated) for run in runs if run.violated]
        steps = (step for run, _, state in violations for step in run.shortest_run(state))
        _, violated, _ = violations[-1]
        return Kill(violated, self._config.model.name, format_steps(self._ground, steps))
