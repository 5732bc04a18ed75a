"""The process that appends a trace to its file."""

import errno
from unittest.mock import Mock

import pytest

from hacore.node.trace import trace_file


def test_full_disk_is_logged_once(monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setattr("sys.argv", ["trace_file.py", "lrm.jsonl", "1000"])
    monkeypatch.setattr(trace_file, "RETRY_S", 0.0)
    monkeypatch.setattr(trace_file, "has_daemon_ended", lambda: False)
    full = OSError(errno.ENOSPC, "No space left on device")
    write = Mock(side_effect=[full, full, 1, full, 2])
    assert [trace_file.retry(write), trace_file.retry(write)] == [1, 2]
    (line,) = capfd.readouterr().err.splitlines()
    assert line.startswith("trace: cannot write lrm.jsonl: No space left on device")
