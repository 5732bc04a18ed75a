"""The command lines with which the main process of 0.2.0 continues after its files have been replaced."""

import pytest

from hacore.node.runtime import programs


@pytest.mark.parametrize("daemon", ["watchdog", "crm", "lrm"])
def test_no_daemon_runs_below_it(
    daemon: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(programs, "OLD_PARENT_PAUSE_S", 0.0)
    assert programs.run_program(["-C", "absent", "daemon", daemon, "alpha", "--init", "1"])
    assert "0.3.0" in capsys.readouterr().err


@pytest.mark.parametrize("options", [["--lock", "5"], ["--joined", "5", "/var/lib/hacore"]])
def test_its_reload_is_refused(options: list[str]) -> None:
    with pytest.raises(SystemExit, match=r"0\.3\.0"):
        programs.run_program(["-C", "/etc/hacore", "node", "alpha", *options])
