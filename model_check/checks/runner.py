"""Run the checks of ``hacore protocol check``. Each result is yielded as soon as it is there, or from the cache."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import cached_property, partial
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from pathlib import Path
from typing import NamedTuple

from hacore.core.protocol.catalog import TABLES, declared_names
from hacore.core.protocol.table import Table
from model_check.background import background_pool, collect_garbage_rarely
from model_check.cache import ResultCache, digest, digest_program
from model_check.checks import interlock
from model_check.checks.known_checks import (
    KnownChecks,
    WatchedVariant,
    digest_table,
    digest_without_rows,
    has_only_tables,
)
from model_check.checks.known_explorations import GroundSummary
from model_check.checks.known_rows import StepMarker, explore_changed_rows
from model_check.checks.liveness import check_liveness, digest_liveness_model, mark_fair_steps
from model_check.checks.proof import check_proof, search_violation
from model_check.checks.pve_deviations import check_deviation
from model_check.checks.reachability import check_reachability
from model_check.checks.requests import check_requests
from model_check.checks.rounds import check_rounds
from model_check.checks.safeguards import check_safeguards
from model_check.checks.safety import build_checked_model, explore_config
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
from model_check.checks.unchecked_rows import find_unchecked_rows
from model_check.explore.result import Progress
from model_check.language.ground import GroundModel
from model_check.language.model import Model
from model_check.models import liveness, rolling_upgrade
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
from model_check.models.hold_use import EXPLORED_HOLDS, build_hold_model
from model_check.models.interlock import build_interlock_model
from model_check.models.interlock import config as interlock_configs
from model_check.models.liveness import LivenessProperty
from model_check.mutants.configs import SMALL_CONFIGS
from model_check.proof.formula_digest import digest_steps
from model_check.proof.induction import Prover
from model_check.proof.known_proofs import KnownProofs, digest_obligations, has_known_proofs
from model_check.proof.lint import lint
from model_check.proof.theorem import make_prover
from model_check.pve.deviations import DEVIATIONS, ProvedHarmless
from model_check.report.outcome import Check, Verdict, measure
from model_check.tla.tlc import TlcError, find_jar
from model_check.variant import Variant, as_variant, has_own_steps

PROOF = "prove", "invariants"
MAX_VARIANT_STATES = 50_000_000
"""The most states of a variant's own configuration, which take about 4 GB. Each node multiplies their number."""
TLC_GROUPS = frozenset({"tlc", "refine", "spec"})
NO_RESULTS = ResultCache(is_enabled=False)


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
        return self._loaded

    @cached_property
    def _loaded(self) -> Mapping[str, Table]:
        return load_tables(self.path) if self.path else TABLES

    def __reduce__(self) -> tuple[object, ...]:
        return TableSource, (self.path,)


class Job(NamedTuple):
    """One check that has not run yet. ``name`` and ``config`` distinguish it within its group."""

    group: str
    name: str
    run: Callable[[], Check]
    config: ModelConfig | None = None
    identify: Callable[[Variant], str] | None = None
    """If the check has a model: returns its ``model_digest`` for any tables, without checking them."""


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
        self._loaded = WatchedVariant(as_variant(tables()))
        has_hash = not old or has_only_tables(as_variant(old()))
        self._known = KnownChecks(self._loaded, results if has_hash else NO_RESULTS)
        self._inputs = digest(digest_without_rows(), old and [*map(digest_table, old().values())])
        # These three are by the key of a job.
        self._started: dict[str, Callable[[], Check]] = {}
        """How to get the result of a job that runs in the background."""
        self._done: dict[str, Check] = {}
        self._read: dict[str, set[str]] = defaultdict(set)
        """The tables on which a job depends."""

    def list_jobs(self) -> list[Job]:
        """Return all jobs, in the order of their results."""
        return list(self._list_upgrade_jobs(self.old) if self.old else self._list_jobs())

    def run(self, jobs: Sequence[Job]) -> Generator[Check, None, None]:
        """Yield the result of each job, until the generator is closed."""
        collect_garbage_rarely()
        with ExitStack() as stack:
            stack.callback(self._started.clear)
            # This process explores. Meanwhile others run TLC, and the proof if none of it is known.
            with_tlc = [job for job in jobs if job.group in TLC_GROUPS and not self._known.load(self._get_key(job))]
            if with_tlc:
                pool = stack.enter_context(background_pool(2))
                self._started |= {self._get_key(job): pool.submit(measure, job.run).result for job in with_tlc}
            for job in jobs:
                if (job.group, job.name) == PROOF and not has_known_proofs(PROOF_CONFIG.name, self.results):
                    stack.enter_context(self._prove_in_background(self._get_key(job)))
            yield from map(self._finish, jobs)

    def list_unchecked_rows(self, jobs: Sequence[Job]) -> list[str]:
        """Return the changed rows that change no model of these jobs, and no obligation. The jobs must have passed."""
        checks = {job: self._finish(job) for job in jobs if job.identify}
        # A proof has all events, so most changes show there.
        in_turn = sorted(checks, key=lambda job: job.group != "prove")

        def has_same_models(table: Table) -> bool:
            other = WatchedVariant(self._loaded, table)
            reading = (job for job in in_turn if table.name in self._read[self._get_key(job)])
            return all(self._identify(job, other) == checks[job].model_digest for job in reading)

        fired = {row for check in checks.values() for row, count in check.fired.items() if count}
        return find_unchecked_rows(self._loaded, fired, has_same_models) if checks and not self.old else []

    def _identify(self, job: Job, variant: Variant) -> str:
        """Return the hash of the job's model for other tables."""
        assert job.identify
        known = KnownChecks(variant, self.results).load(self._get_key(job))
        return known.model_digest if known else job.identify(variant)

    def _get_key(self, job: Job) -> str:
        """Return a hash of the job's inputs, other than the tables that are checked."""
        return digest(self._inputs, job.group, job.name, job.config, job.group in TLC_GROUPS and self._tlc_digest)

    @cached_property
    def _tlc_digest(self) -> str:
        try:
            return digest_program([find_jar()])
        except TlcError:  # then the checks that need TLC do not pass
            return ""

    def _finish(self, job: Job) -> Check:
        key = self._get_key(job)
        with self._loaded.watch(self._read[key]):
            if key not in self._done:
                self._done[key] = self._known.load(key) or self._run(job, key)
        return self._done[key]

    def _run(self, job: Job, key: str) -> Check:
        self.on_progress(f"{job.group}: {job.name}")
        check = self._started.pop(key)() if key in self._started else measure(job.run)
        if (job.group, job.name) == PROOF and check.verdict is Verdict.NOT_PROVED:
            check = search_violation(check, self._loaded, SMALL_CONFIGS, self.on_progress)
        if job.identify and not check.model_digest and check.verdict is Verdict.PASSED:
            check = replace(check, model_digest=job.identify(self._loaded))
        if not self._read[key]:  # the job may have loaded the tables itself, as other processes do
            self._read[key].update(TABLES)
        self._known.store(key, self._read[key], check)
        return check

    def _prove(self) -> Check:
        return self._prepare_proof()()

    def _prepare_proof(self) -> Callable[..., Check]:
        """Build the obligations, and return the function that proves the missing ones."""
        prover = make_prover(tables=lambda: self._loaded)
        proved, model_digest = KnownProofs(prover, self.results), digest_obligations(prover)

        def prove(abort: Connection | None = None) -> Check:
            return replace(check_proof(self.tables, abort=abort, proved=proved), model_digest=model_digest)

        return prove

    @contextmanager
    def _prove_in_background(self, key: str) -> Iterator[None]:
        """Start the whole proof, and abort it at the end of the context. Its thread only waits for other processes."""
        with self._loaded.watch(self._read[key]):
            prove = self._prepare_proof()
        abort, running = Pipe(duplex=False)
        with abort, ThreadPoolExecutor(1) as thread, running:
            self._started[key] = thread.submit(measure, partial(prove, abort)).result
            yield

    def _list_jobs(self) -> Iterator[Job]:
        level, loaded, is_own = self.level, self._loaded, not self.tables.path
        configs = {Level.QUICK: QUICK_CONFIGS, Level.DEFAULT: DEFAULT_CONFIGS, Level.LONG: LONG_CONFIGS}[level]
        configs = (*configs, *loaded.configs)
        explorations = self._list_explorations(configs)
        yield Job("lint", "tables", partial(lint_tables, loaded, self.results))
        yield Job("prove", "safeguards", partial(check_safeguards, loaded))
        yield Job("prove", "rounds", partial(check_rounds, loaded))
        yield from explorations

        def check_explorations() -> Check:
            done = [*map(self._finish, explorations)]
            return check_reachability(configs, done, loaded, must_fire_new_rows=level is not Level.QUICK)

        yield Job("reachability", level, check_explorations)
        yield from map(self._explore_separate, TABLE_MODELS)
        yield from self._list_interlock_jobs()
        properties = liveness.QUICK_PROPERTIES if level is Level.QUICK else liveness.DEFAULT_PROPERTIES
        yield from map(self._make_liveness_job, properties)
        yield Job(*PROOF, self._prove, identify=_digest_cluster_proof)
        if level is not Level.QUICK:
            yield from (self._prove_separate(model) for model in TABLE_MODELS if model.proved_size)
            yield from self._list_own_jobs() if is_own else self._list_tlc_comparisons()

    def _list_interlock_jobs(self) -> Iterator[Job]:
        def make_job(group: str, name: str, check: Callable[..., Check], identify: Callable[[Variant], str]) -> Job:
            return Job(group, name, partial(check, self._loaded, self.results), identify=identify)

        explorations = []
        for config in interlock_configs.SMALL_CONFIGS:
            identify = partial(_digest_explored, partial(build_interlock_model, config))
            explorations.append(
                make_job("explore", config.title, partial(interlock.explore_interlock, config), identify)
            )
        holds = interlock.HOLDS_TITLE
        identify = partial(_digest_explored, partial(build_hold_model, EXPLORED_HOLDS))
        explorations.append(make_job("explore", holds, interlock.explore_holds, identify))

        def check_explorations() -> Check:
            return interlock.check_interlock_reachability([*map(self._finish, explorations)], self._loaded)

        yield Job("prove", "requests", partial(check_requests, self._loaded))
        yield from explorations
        yield Job("reachability", "interlock", check_explorations)
        for name, prove, make in (
            ("interlock", interlock.prove_interlock, interlock.make_interlock_prover),
            (holds, interlock.prove_holds, interlock.make_hold_prover),
        ):
            yield make_job("prove", name, prove, partial(_digest_proved, make))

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
        if has_own_steps(self._loaded):
            return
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
        explore = partial(model.explore, self._loaded, self.results)
        return Job("explore", model.name, explore, identify=partial(_digest_explored, model.build))

    def _prove_separate(self, model: SeparateModel) -> Job:
        prove = partial(model.prove, self._loaded)
        return Job("prove", model.name, prove, identify=lambda tables: digest_steps(model.build(tables)))

    def _make_liveness_job(self, prop: LivenessProperty) -> Job:
        run = partial(check_liveness, prop, self._loaded, self.results)
        job = Job("liveness", prop.name, run, identify=partial(digest_liveness_model, prop))
        return self._key_by_rows(job, prop.config, partial(mark_fair_steps, prop))

    def _key_by_rows(self, job: Job, config: ModelConfig, mark_steps: StepMarker = lambda *_: {}) -> Job:
        """Return the exploration of a configuration as a job that first builds only the steps of changed rows."""
        if self.old or not has_only_tables(self._loaded):
            return job
        about = self._get_key(job)
        return job._replace(
            run=partial(explore_changed_rows, job.run, self.results, about, config, self._loaded, mark_steps=mark_steps)
        )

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
            identify = partial(_digest_explored, partial(build_checked_model, config))
            return self._key_by_rows(Job("upgrade" if old else "explore", config.name, run, config, identify), config)

        return [*map(make_job, configs)]


def _digest_explored(build: Callable[[Variant], Model], tables: Variant) -> str:
    return GroundSummary.of(GroundModel(build(tables))).key


def _digest_proved(make: Callable[..., Prover], tables: Variant) -> str:
    return digest_obligations(make(tables=tables))


def _digest_cluster_proof(tables: Variant) -> str:
    return digest_obligations(make_prover(tables=lambda: tables))


def lint_tables(tables: Mapping[str, Table], results: ResultCache = NO_RESULTS) -> Check:
    """Check the rows of each state together, with a solver, unless the same guards have passed before."""
    key = digest("lint", results.checker_digest)
    clean = results.load(key, set[str]) or set()
    is_own = [*map(digest_table, tables.values())] == [*map(digest_table, TABLES.values())]
    findings = lint(tables.values(), declared_names() if is_own else (), clean)
    results.store(key, clean)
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
