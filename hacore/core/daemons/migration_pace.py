"""When the master converts the store to the present format."""

from __future__ import annotations

from math import inf

from msgspec.structs import replace

from hacore.core.daemons.defects import Stopwatch
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import FORMAT_KEY
from hacore.core.documents.migrations import FORMAT
from hacore.core.documents.stored_format import StoredFormat, can_migrate, plan_migration_step
from hacore.core.manager.round import NO_DECISION, Decision
from hacore.core.manager.round_state import Event
from hacore.core.protocol import previous_release
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.store_requests import Snapshot


class MigrationPace:
    """Decides when the master takes the next step of a migration: see :mod:`hacore.core.documents.stored_format`."""

    def __init__(self, timing: Timing) -> None:
        self._possible = Stopwatch(timing)
        self._step_round_s = -inf
        """The last round that has taken a step. Each takes only one, so that the master keeps renewing its lock."""

    def observe(self, valid: Snapshot, now_s: float, *, is_master: bool) -> None:
        self._possible.observe(now_s, holds=is_master and can_migrate(valid))

    def is_step_due(self, round_start_s: float) -> bool:
        return self._possible.elapsed_s >= previous_release.MIGRATION_DELAY_S and self._step_round_s != round_start_s

    def choose_step(self, unchecked: Snapshot, round_start_s: float) -> Decision:
        self._step_round_s = round_start_s
        step = plan_migration_step(unchecked)
        is_last = step.writes.get(FORMAT_KEY) == dump(StoredFormat(FORMAT))
        events = (Event("store_migrated", {"format": FORMAT}),) if is_last else ()
        return replace(NO_DECISION, writes=step.writes, basis=step.checks, events=events, is_migration=True)
