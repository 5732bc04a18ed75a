"""What a worker leaves behind if it is cancelled for a kill."""

from pathlib import Path

import pytest

from hacore.core.protocol.job_requests import Job
from hacore.node.runtime.workers import Workers
from hacore.node.trace.recorder import Trace
from tests.support.permits import make_spawn


def test_worker_that_is_cancelled_during_a_probe_leaves_no_task_that_never_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    workers = Workers("n1", tmp_path, Trace(tmp_path / "trace", "n1", "lrm"))
    monkeypatch.setattr(workers, "observe_packages", lambda _: workers.cancel() and None)
    workers.spawn(make_spawn(Job("1", "proc:a", "watch", {"command": ["true"]})))
    for thread in workers._threads:
        thread.join()
    workers.trace.close()
    assert (workers.supervision.services, workers.peek_outcomes()) == ({}, ())
