"""Replay the counterexamples of the cluster's model, of safety and of liveness."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace

from msgspec import structs

from hacore.core.documents.lrm_status import lrm_of
from hacore.core.protocol import properties
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.properties import PropertyDeclaration
from hacore.core.protocol.table import Table
from hacore_lab.sim.interlock_bypass import without_interlock
from model_check.models.configs import ModelConfig
from tests.replay.directed_cluster import DirectedCluster
from tests.replay.harm_checker import is_observed
from tests.replay.model_steps import ModelStep
from tests.replay.replayed_cluster import SILENCE_S, TICK_S
from tests.replay.replays import Replay, RunHistory
from tests.replay.schedule_search import Liberty, Schedule, derive_schedule
from tests.replay.stepped_simulator import TURN_S, EndlessDecisionError

LIBERTIES = (
    Liberty.NONE,
    Liberty.PROMPT_WORKERS,
    Liberty.PROMPT_WORKERS | Liberty.PROMPT_MASTER,
    Liberty.PROMPT_WORKERS | Liberty.LATE_MASTER | Liberty.LATE_TICKS,
    Liberty.ONLY_EVENTS,
)


def _is_thawed(cluster: DirectedCluster) -> bool:
    return all(cluster.service_state(sid) != "freeze" for sid in cluster.sids)


def _is_updated(cluster: DirectedCluster) -> bool:
    return not any(lrm.signals for node in cluster.sim.nodes.values() if (lrm := node.daemons.get("lrm")))


def _runs_elsewhere(cluster: DirectedCluster) -> bool:
    return all({*cluster.find_nodes(sid)} - {cluster.hosts[0]} for sid in cluster.sids)


def _is_stop_followed(cluster: DirectedCluster) -> bool:
    """Whether no service is still frozen whose stop its LRM has reported."""
    answers = lrm_of(cluster.snapshot, cluster.hosts[0])
    frozen = [record for record in cluster.records.values() if record["state"] == "freeze"]
    return not any(answers.get_answer(record["request_id"]).result for record in frozen)


_GOALS: Mapping[PropertyDeclaration, Callable[[DirectedCluster], bool]] = {
    properties.FROZEN_IS_THAWED: _is_thawed,
    properties.ARMED_IS_THAWED: _is_thawed,
    properties.UPDATE_COMPLETES: _is_updated,
    properties.DISARM_COMPLETES: lambda cluster: cluster.status.get("disarm", {}).get("state") == "disarmed",
    properties.FAILED_IS_RECOVERED: _runs_elsewhere,
    properties.DEFECTIVE_IS_RECOVERED: _runs_elsewhere,
    properties.STOPPED_IS_RECOVERED: _is_stop_followed,
    properties.STARTABLE_RUNS: lambda cluster: cluster.is_running(*cluster.sids),
    properties.ERROR_ENDS_WITH_NODE: lambda cluster: "error" not in map(cluster.service_state, cluster.sids),
    properties.MASTER_EMERGES: lambda cluster: bool(cluster.status.get("master")),
}
"""By liveness property: what the simulated cluster must reach."""


def _simulate(
    schedule: Schedule, tables: Mapping[str, Table], finish: Callable[[DirectedCluster], None], *, has_interlock: bool
) -> RunHistory:
    with nullcontext() if has_interlock else without_interlock():
        cluster = DirectedCluster(schedule.config, tables, has_interlock=has_interlock)
        try:
            schedule.follow(cluster)
            cluster.sim.log("replay", "the counterexample has ended")
            cluster.release_workers()
            cluster.sim.run(TURN_S)
            finish(cluster)
        except EndlessDecisionError as problem:
            cluster.checker.fail(properties.ROUNDS_END, str(problem))
    return cluster.sim.get_history()


@dataclass
class ClusterReplay(Replay):
    schedule: Schedule
    violates: str

    def _run(self, tables: Mapping[str, Table], *, is_wrong: bool) -> RunHistory:
        schedule = self.schedule if is_wrong else self._with_safe_timing()
        return _simulate(schedule, tables, self._continue_freely, has_interlock=False)

    def _with_safe_timing(self) -> Schedule:
        config = self.schedule.config
        return replace(self.schedule, config=replace(config, lock=max(config.lock, config.watchdog + config.reset)))

    def run_whole_hacore(self) -> RunHistory:
        """Run hacore's protocol with the interlock, as on a node."""
        return _simulate(self._with_safe_timing(), TABLES, self._continue_freely, has_interlock=True)

    def run_into_failover(self, *, has_interlock: bool) -> RunHistory:
        """Run the wrong protocol, and then isolate the service, so that it is started on another node."""
        return _simulate(self.schedule, self.wrong_tables, _isolate_service, has_interlock=has_interlock)

    def _continue_freely(self, cluster: DirectedCluster) -> None:
        """Let all daemons run, without a new fault. That stands for the cycle of a counterexample to liveness, too."""
        sim = cluster.sim
        cluster.release_all()
        for declaration, is_reached in _GOALS.items():
            if declaration.name == self.violates:
                for name in cluster.hosts:
                    sim.enable_daemon(name, "lrm")
                limit_s = 4 * sim.timing.lock_ttl_s
                if not sim.run(limit_s, lambda is_reached=is_reached: is_reached(cluster)):
                    cluster.checker.fail(declaration, f"nothing has come of {limit_s:g} s without a pause")
                return
        awaits_reset = self.violates == properties.NO_NEEDLESS_RESET.name
        sim.run(
            sim.timing.lock_ttl_s if awaits_reset else SILENCE_S,
            lambda: is_observed(self.violates, cluster.checker.harms),
        )


def _isolate_service(cluster: DirectedCluster) -> None:
    sim = cluster.sim
    sid = cluster.sids[0]
    isolated = {
        name for name, node in sim.nodes.items() if sid in node.running or cluster.checker.has_writes(node, sid)
    }
    others = [name for name in sim.nodes if name not in isolated]
    cluster.allow_nodes(others)
    if cluster.service_state(sid) == "stopped":
        cluster.configure(sid, structs.replace(cluster.resources[sid], node=others[0], state="started"))
    for name in isolated:
        sim.cut(name)
    sim.free = {f"{name}/{kind}" for name in others for kind in ("lrm", "crm")}
    sim.release_waiting()
    sim.run(sim.timing.lock_ttl_s + TICK_S, lambda: not isolated.issuperset(cluster.find_nodes(sid)))


def list_cluster_replays(
    config: ModelConfig, tables: Mapping[str, Table], violates: str, steps: Sequence[ModelStep]
) -> Iterator[ClusterReplay]:
    """Yield the replays of a counterexample, the most faithful one first."""
    for liberty in LIBERTIES:
        try:
            with without_interlock():
                schedule = derive_schedule(config, tables, steps, liberty)
        except EndlessDecisionError:
            continue
        yield ClusterReplay(tables, steps, schedule, violates)
