"""The command lines with which the main process of 0.2.0 continues after its files have been replaced."""

from unittest.mock import Mock

import pytest

from hacore.node.runtime import programs


@pytest.mark.parametrize("daemon", ["watchdog", "crm", "lrm"])
def test_no_daemon_runs_below_it(
    daemon: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(programs, "OLD_PARENT_PAUSE_S", 0.0)
    assert programs.run_program(["-C", "absent", "daemon", daemon, "alpha", "--init", "1"])
    assert "docs/howto/upgrade-from-0.2.md" in capsys.readouterr().err


@pytest.mark.parametrize("options", [["--lock", "5"], ["--joined", "5", "/var/lib/hacore"]])
def test_it_becomes_this_version_with_its_lock(options: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.execv", execute := Mock())
    programs.run_program(["-C", "/etc/hacore", "node", "alpha", *options])
    assert execute.call_args.args[1][-7:] == ["-C", "/etc/hacore", "daemon", "node", "alpha", "--lock", "5"]
