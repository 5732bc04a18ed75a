"""Run the checks of ``hacore protocol check``. Each result is yielded as soon as it is there, or from the cache."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial
from multiprocessing import Pipe
from pathlib import Path
from typing import NamedTuple

from hacore.core.protocol.catalog import TABLES, declared_names, export
from hacore.core.protocol.table import Table
from model_check.background import background_pool, collect_garbage_rarely
from model_check.cache import INPUT_DIRS, ResultCache, digest, digest_program
from model_check.checks import interlock
from model_check.checks.liveness import (
    check_liveness,
)
from model_check.checks.proof import check_proof, search_violation
from model_check.checks.pve_deviations import check_deviation
from model_check.checks.reachability import check_reachability
from model_check.checks.rounds import check_rounds
from model_check.checks.safeguards import check_safeguards
from model_check.checks.safety import explore_config
from model_check.checks.table_loader import load_tables
from model_check.checks.table_models import (
    PMXCFS_MODEL,
    PREMISE_MODELS,
    RESTARTS_MODEL,
    TABLE_MODELS,
    WATCHDOG_MODEL,
    SeparateModel,
)
from model_check.checks.tla_spec import check_refinement, check_spec, check_state_count, spec_configs
from model_check.explore.result import Progress
from model_check.models import declare_cluster, liveness, rolling_upgrade
from model_check.models.configs import (
    BENCHMARK_CONFIG,
    DEFAULT_CONFIGS,
    LONG_CONFIGS,
    LONG_REFINEMENT_CONFIGS,
    PROOF_CONFIG,
    QUICK_CONFIGS,
    REFINEMENT_CONFIGS,
    TLC_CONFIGS,
    ModelConfig,
)
from model_check.models.interlock import config as interlock_configs
from model_check.models.properties import list_formulas
from model_check.mutants.configs import SMALL_CONFIGS
from model_check.proof.formula_digest import digest_formulas
from model_check.proof.known_proofs import KnownProofs
from model_check.proof.lint import lint
from model_check.proof.theorem import make_prover
from model_check.pve.deviations import DEVIATIONS, ProvedHarmless
from model_check.report.outcome import Check, Verdict, measure
from model_check.tla.tlc import TlcError, find_jar
from model_check.variant import Variant, as_variant, list_new_rows

PROOF = "prove", "invariants"
MAX_VARIANT_STATES = 50_000_000
"""The most states of a variant's own configuration, which take about 4 GB. Each node multiplies their number."""
TLC_GROUPS = frozenset({"tlc", "refine", "spec"})


class Level(StrEnum):
    """How much to check; each level includes the one before."""

    QUICK = "quick"
    DEFAULT = "default"
    LONG = "long"


@dataclass(frozen=True)
class TableSource:
    """Loads tables from a file, or hacore's own. Can be pickled, so worker processes load them themselves."""

    path: Path | None = None

    def __call__(self) -> Mapping[str, Table]:
        return load_tables(self.path) if self.path else TABLES


class Job(NamedTuple):
    """One check that has not run yet. ``name`` and ``config`` distinguish it within its group."""

    group: str
    name: str
    run: Callable[[], Check]
    config: ModelConfig | None = None


class CheckRun:
    """The checks of a level. With ``old``, those of clusters in which some daemons run the old tables.

    ``on_progress`` receives progress messages.
    """

    def __init__(
        self,
        level: Level,
        tables: TableSource,
        old: TableSource | None,
        results: ResultCache,
        on_progress: Callable[[str], None] = lambda _: None,
    ) -> None:
        self.level, self.tables, self.old, self.results, self.on_progress = level, tables, old, results, on_progress
        self._loaded = as_variant(tables())
        additions = _digest_additions(self._loaded)
        self._inputs = digest_inputs(self._loaded, old() if old else {}), additions, tables.path is None
        self._started: dict[str, Callable[[], Check]] = {}
        """By key: how to get the result of a job that has run, or runs in the background."""

    def list_jobs(self) -> list[Job]:
        """Return all jobs, in the order of their results."""
        return list(self._list_upgrade_jobs(self.old) if self.old else self._list_jobs())

    def run(self, jobs: Sequence[Job]) -> Generator[Check, None, None]:
        """Yield the result of each job, until the generator is closed."""
        collect_garbage_rarely()
        abort, running = Pipe(duplex=False)
        with abort, ThreadPoolExecutor(1) as prover, running, background_pool(2) as pool:
            # This process explores on one processor. Meanwhile others prove, and run TLC.
            for job in jobs:
                if (job.group, job.name) == PROOF and not self._load(job):
                    proved = KnownProofs(make_prover(tables=self.tables), self.results)
                    prove = partial(measure, partial(check_proof, self.tables, abort=abort, proved=proved))
                    # A small proof runs in this process, where only one thread may build formulas.
                    self._started[self._get_key(job)] = prove if proved.are_few_missing else prover.submit(prove).result
                elif job.group in TLC_GROUPS and not self._load(job):
                    self._started[self._get_key(job)] = pool.submit(measure, job.run).result
            yield from map(self._finish, jobs)

    def _get_key(self, job: Job) -> str:
        return digest(self._inputs, job.group, job.name, job.config)

    def _load(self, job: Job) -> Check | None:
        # The key lacks the functions of meanings. For these, only the results of single models and proofs are cached.
        return None if self._loaded.meanings else self.results.load(self._get_key(job), Check)

    def _finish(self, job: Job) -> Check:
        key = self._get_key(job)
        if key not in self._started and (known := self._load(job)):
            return replace(known, is_cached=True)
        self.on_progress(f"{job.group}: {job.name}")
        check = self._started[key]() if key in self._started else measure(job.run)
        if (job.group, job.name) == PROOF and check.verdict is Verdict.NOT_PROVED:
            check = search_violation(check, self._loaded, SMALL_CONFIGS, self.on_progress)
        self._started[key] = lambda: check
        if check.verdict is Verdict.PASSED and not self._loaded.meanings:
            self.results.store(key, check)
        return check

    def _list_jobs(self) -> Iterator[Job]:
        level, loaded, is_own = self.level, self._loaded, not self.tables.path
        configs = {Level.QUICK: QUICK_CONFIGS, Level.DEFAULT: DEFAULT_CONFIGS, Level.LONG: LONG_CONFIGS}[level]
        configs = (*configs, *loaded.configs)
        explorations = self._list_explorations(configs)
        yield Job("lint", "tables", partial(lint_tables, loaded))
        yield Job("prove", "safeguards", partial(check_safeguards, loaded))
        yield Job("prove", "rounds", partial(check_rounds, loaded))
        yield from explorations

        def check_explorations() -> Check:
            done = [*map(self._finish, explorations)]
            return check_reachability(configs, done, loaded, must_fire_new_rows=level is not Level.QUICK)

        yield Job("reachability", level, check_explorations)
        yield from map(self._explore_separate, TABLE_MODELS)
        yield from self._list_interlock_jobs()
        for prop in liveness.QUICK_PROPERTIES if level is Level.QUICK else liveness.DEFAULT_PROPERTIES:
            yield Job("liveness", prop.name, partial(check_liveness, prop, loaded, self.results))
        yield Job(*PROOF, partial(check_proof, self.tables))
        if level is not Level.QUICK:
            yield from (Job("prove", it.name, partial(it.prove, loaded)) for it in TABLE_MODELS if it.proved_size)
            yield from self._list_own_jobs() if is_own else self._list_tlc_comparisons()

    def _list_interlock_jobs(self) -> Iterator[Job]:
        explorations = [
            Job("explore", config.title, partial(interlock.explore_interlock, config, self._loaded, self.results))
            for config in interlock_configs.SMALL_CONFIGS
        ]
        holds = interlock.HOLDS_TITLE
        explorations.append(Job("explore", holds, partial(interlock.explore_holds, self._loaded, self.results)))

        def check_explorations() -> Check:
            return interlock.check_interlock_reachability([*map(self._finish, explorations)], self._loaded)

        yield from explorations
        yield Job("reachability", "interlock", check_explorations)
        yield Job("prove", "interlock", partial(interlock.prove_interlock, self._loaded, self.results))
        yield Job("prove", holds, partial(interlock.prove_holds, self._loaded, self.results))

    def _list_own_jobs(self) -> Iterator[Job]:
        """Yield the slower jobs, most of which apply only to hacore's own tables."""
        is_long = self.level is Level.LONG
        yield from map(self._explore_separate, (PMXCFS_MODEL, RESTARTS_MODEL))
        yield Job("prove", "pmxcfs", partial(PMXCFS_MODEL.prove, TABLES))
        for deviation in DEVIATIONS:
            if is_long or not isinstance(deviation, ProvedHarmless):
                yield Job("pve", deviation.name, partial(check_deviation, deviation.name))
        yield from self._list_tlc_comparisons()
        for spec_config in spec_configs(slow=is_long):
            yield Job("spec", spec_config.name, partial(check_spec, spec_config))

    def _list_tlc_comparisons(self) -> Iterator[Job]:
        # The refinement of the failover already compares the numbers of states for two nodes.
        with_one_node = [config for config in TLC_CONFIGS if config.nodes == 1]
        counted = [*TLC_CONFIGS, BENCHMARK_CONFIG] if self.level is Level.LONG else with_one_node
        for config in counted:
            yield Job("tlc", config.name, partial(check_state_count, config, self.tables), config)
        if list_new_rows(self._loaded) or self._loaded.meanings:
            return  # the specification describes hacore's steps, so it cannot judge others
        for config in LONG_REFINEMENT_CONFIGS if self.level is Level.LONG else REFINEMENT_CONFIGS:
            yield Job("refine", config.name, partial(check_refinement, config, self.tables), config)
        is_long = self.level is Level.LONG
        for small in interlock_configs.SMALL_CONFIGS if is_long else interlock_configs.DEFAULT_REFINEMENTS:
            yield Job("refine", small.title, partial(interlock.check_interlock_refinement, small, self.tables))

    def _list_upgrade_jobs(self, old: TableSource) -> Iterator[Job]:
        configs = {
            Level.QUICK: rolling_upgrade.QUICK_UPGRADES,
            Level.DEFAULT: rolling_upgrade.DEFAULT_UPGRADES,
            Level.LONG: rolling_upgrade.LONG_UPGRADES,
        }[self.level]

        def report(_: object, count: int) -> None:
            self.on_progress(f"proving: {count:,} obligations")

        yield Job("upgrade", "rows", partial(compare_tables, old(), self._loaded))
        yield Job("upgrade", "safeguards", lambda: replace(check_safeguards(self._loaded), group="upgrade"))
        yield Job("upgrade", "rounds", lambda: replace(check_rounds(self._loaded), group="upgrade"))
        yield from map(self._explore_separate, PREMISE_MODELS)
        yield from self._list_explorations(configs, old())
        for name, tables in (("watchdog old", old()), ("watchdog new", self._loaded)):
            yield Job("explore", name, partial(replace(WATCHDOG_MODEL, name=name).explore, tables, self.results))
        yield Job("upgrade", "interlock", partial(self._prove_old, interlock.prove_interlock, old))
        yield Job("upgrade", interlock.HOLDS_TITLE, partial(self._prove_old, interlock.prove_holds, old))
        yield Job("upgrade", "invariants", partial(check_proof, self.tables, report, old))

    def _prove_old(self, prove: Callable[[Mapping[str, Table], ResultCache], Check], old: TableSource) -> Check:
        """Prove that the old interlock keeps the invariant of the new one, so that any mixture of them does."""
        return replace(prove(old(), self.results), group="upgrade")

    def _explore_separate(self, model: SeparateModel) -> Job:
        return Job("explore", model.name, partial(model.explore, self._loaded, self.results))

    def _list_explorations(self, configs: Iterable[ModelConfig], old: Mapping[str, Table] | None = None) -> list[Job]:
        def report(name: str, progress: Progress) -> None:
            self.on_progress(
                f"exploring {name}: {progress.states:,} states, {progress.states_per_s:,.0f} per second, "
                f"depth {progress.depth}, {progress.queue:,} queued"
            )

        def make_job(config: ModelConfig) -> Job:
            run = partial(
                explore_config, config, self._loaded, old, self.results, progress=partial(report, config.name)
            )
            if config in self._loaded.configs:
                run = partial(run, limit=MAX_VARIANT_STATES)
            return Job("upgrade" if old else "explore", config.name, run, config)

        return [*map(make_job, configs)]


def digest_inputs(*versions: Mapping[str, Table]) -> str:
    """Return a hash of everything on which checks of these tables depend: the tables, the programs, and TLC."""
    paths = list(INPUT_DIRS)
    with suppress(TlcError):  # then the checks that need TLC do not pass
        paths.append(find_jar())
    return digest(digest_program(paths), [[export(table) for table in tables.values()] for tables in versions])


def _digest_additions(variant: Variant) -> str:
    """Return a hash of what a variant adds to its tables."""
    model = declare_cluster(replace(PROOF_CONFIG, fault_episodes=True), variant)
    formulas = list_formulas(model, (*variant.invariants, *variant.replaces.values()))
    names = list(formulas), list(variant.replaces)
    return digest(names, digest_formulas(tuple(formulas.values())), variant.irrelevant, variant.configs)


def lint_tables(tables: Mapping[str, Table]) -> Check:
    """Check the rows of each state together, with a solver."""
    findings = lint(tables.values(), declared_names() if tables == TABLES else ())
    check = Check("lint", "tables", "No row is shadowed, no state unreachable, no fact redundant.")
    check.figures.update(rows=sum(len(table.rows) for table in tables.values()), tables=len(tables))
    return check.judge(Verdict.BROKEN, "\n".join(findings))


def compare_tables(old: Mapping[str, Table], new: Mapping[str, Table]) -> Check:
    """List the rows that were added, changed or removed in the new version."""
    before, after = ({row.id: row for table in tables.values() for row in table.rows} for tables in (old, new))
    differing = sorted(row for row in before | after if before.get(row) != after.get(row))
    added, removed = len(after.keys() - before), len(before.keys() - after)
    return Check(
        "upgrade",
        "rows",
        f"What differs between the versions: {', '.join(differing) or 'nothing'}",
        figures={"new rows": added, "changed rows": len(differing) - added - removed, "removed rows": removed},
    )
