"""What the multiplexer's process does with its hardware, on a scripted clock."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from hacore.core.protocol.durations import Timing
from hacore.linux.error_log import ErrorLog
from hacore.node.config.machine import WatchdogDevice
from hacore.node.runtime import multiplexer_host


def test_feeding_that_ends_after_a_deadline_shortens_the_timeout(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    device = Mock()
    record = Mock(watchdog=device, deadlines={1: 1.0}, connections={1: None})
    monkeypatch.setattr(multiplexer_host, "now_s", lambda: 2.0 if device.method_calls else 0.0)
    monkeypatch.setattr(multiplexer_host, "protect_process", list)
    monkeypatch.setattr(multiplexer_host, "signal", Mock())
    monkeypatch.setattr(multiplexer_host, "_await_reset", await_reset := Mock())
    monkeypatch.setattr(ErrorLog, "write_line", ErrorLog.write_line)  # the host replaces it
    multiplexer_host._serve_clients(tmp_path, "alpha", Timing(), WatchdogDevice(), record)
    assert [name for name, *_ in device.method_calls] == ["set_timeout", "shorten_timeout"]
    await_reset.assert_called_once()
