"""The daemons of Proxmox VE HA: hacore's, with the facts and actions that hacore's own tables lack.

They start rounds by their timers only, not when documents change.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, ClassVar

from hacore.daemons.assignments import IDLE_STATES
from hacore.daemons.base import Evaluators, performs
from hacore.daemons.crm import Crm
from hacore.daemons.lrm import Lrm
from hacore.daemons.watchdog_mux import WatchdogMux
from hacore.documents.schema import members_of, status_summary_of
from hacore.lab.pve import names
from hacore.lab.pve.manager import PveRoundState
from hacore.lab.pve.tables import PVE_TABLES
from hacore.manager.round import Decision
from hacore.protocol.locks import ChangeTracker, heartbeat_key
from hacore.protocol.requests import Accepted, Reply, RequestGenerator, ServiceFacts, Sleep, Snapshot, ask
from hacore.protocol.tables.crm_table import WRITE_CHANGES
from hacore.protocol.tables.lrm_table import POLICY_MIGRATE
from hacore.protocol.tables.watchdog_table import ACCEPT


class RestartableTracker(ChangeTracker):
    """A tracker whose timers a new master can restart."""

    def restart_stale(self, keys: Iterable[str], within_s: float, now_s: float) -> None:
        """Restart the count of documents that have not changed within ``within_s``, as if they had changed just now.

        They still do not count as changed until a real change is seen.
        """
        for key in keys:
            if not self.has_changed_within(key, within_s, now_s):
                self._changed_keys.discard(key)
                self._last_changes[key] = (self._last_changes.get(key, (0, now_s))[0], now_s)


class PveCrm(Crm):
    """The CRM of Proxmox VE HA."""

    table = PVE_TABLES["crm"]
    wake_on = ()
    tracker: RestartableTracker
    written_round_s = -1.0
    """The beginning of the round in which this CRM last wrote changes."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.tracker = RestartableTracker()

    def run_round(self) -> RequestGenerator[Sleep | None]:
        self.outage_since_s = None  # an outage of the store counts as an absence of the other nodes
        return super().run_round()

    def _decide(self, snapshot: Snapshot, facts: Mapping[str, ServiceFacts]) -> Decision:
        return PveRoundState.from_snapshot(self.node, snapshot, self.observations, self.cache).decide(facts)

    @performs(WRITE_CHANGES)
    def _write(self) -> RequestGenerator[None]:
        yield from super()._write()
        if self.granted:
            self.written_round_s = self.round_start_s

    @performs(names.EMIT_EVENTS)
    def _emit_events(self) -> RequestGenerator[None]:
        if self.written_round_s < self.round_start_s:
            yield from self._emit(self.decision.events)

    @performs(names.RESTART_OFFLINE_TIMERS)
    def _restart_offline_timers(self) -> None:
        nodes = set(members_of(self.snapshot)) | set(status_summary_of(self.snapshot).nodes)
        self.tracker.restart_stale(map(heartbeat_key, nodes), self.timing.offline_s, self.now_s)


class PveLrm(Lrm):
    """The LRM of Proxmox VE HA."""

    table = PVE_TABLES["lrm"]
    wake_on = ()
    job_facts = Lrm.job_facts | {names.ANY_JOB_READY, names.STOP_UNTRIED}

    evaluators: ClassVar[Evaluators[Any]] = {
        **Lrm.evaluators,
        POLICY_MIGRATE: lambda lrm: lrm.duties.settings.shutdown_policy == "migrate",
        names.ANY_JOB_READY: lambda lrm: bool(lrm.jobs.waiting),
        names.STOP_UNTRIED: lambda lrm: lrm._stop_untried(),
        names.RECORDS_ACTIVE: lambda lrm: any(
            (record.state not in IDLE_STATES | {"error"} for _, record in lrm.duties.records)
        ),
        names.DISARM_WANTED: lambda lrm: lrm.duties.status.disarm is not None,
    }

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.jobs.stop_backoff.pause_s = lambda _: 0.0

    def _stop_untried(self) -> bool:
        return self.jobs.stop_job is not None and self.jobs.stop_job.sid not in self.jobs.stop_attempted

    @performs(names.CHOOSE_ANY_JOB)
    def _choose_any_job(self) -> None:
        self.jobs.chosen_job = self.jobs.waiting[0]


class PveMux(WatchdogMux):
    """Leaves no clients to the next process: if it is killed, the watchdog resets the node."""

    @performs(ACCEPT)
    def _accept(self) -> RequestGenerator[None]:
        yield from ask(Reply(self._client, Accepted()))


SIMULATOR_OPTIONS: Mapping[str, Any] = {
    "tables": PVE_TABLES,
    "crm": PveCrm,
    "lrm": PveLrm,
    "mux": PveMux,
    "stops_cold_moves": True,
    "finds_locks": False,
    "expires_locks": True,
    "resets_on_any_fault": True,
}
"""The options with which :class:`hacore.lab.sim.simulator.Simulator` runs this profile, with hacore's durations."""
