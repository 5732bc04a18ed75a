"""``hacore create``: a cluster in the store that DIR/hacore.toml names."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from hacore.cli import main
from hacore.config.directory import read_members, read_settings
from hacore.config.machine import CONFIG_NAME


def run_hacore(directory: Path, *words: str) -> Result:
    return CliRunner().invoke(main, ["-C", str(directory), *words])


def test_existing_cluster_is_not_changed(tmp_path: Path) -> None:
    made = run_hacore(tmp_path / "c", "create", "--node", "alpha", "--node", "beta", "--set", "round_s=0.5")
    assert (made.exit_code, made.stdout) == (0, "cluster nodes: alpha, beta\n")
    again = run_hacore(tmp_path / "c", "create", "--node", "gamma")
    assert again.exit_code == 1
    assert again.stderr == "hacore: the store already has a cluster, with the nodes alpha, beta\n"
    assert read_members(tmp_path / "c") == ["alpha", "beta"]
    assert read_settings(tmp_path / "c").timing == {"round_s": 0.5}


def test_setting_overrides_the_preset_in_any_order(tmp_path: Path) -> None:
    run_hacore(tmp_path, "create", "--node", "alpha", "--set", "pause_s=5", "--preset", "switch-reboot")
    assert read_settings(tmp_path).timing == {"outage_s": 60, "pause_s": 5}
    assert "outage of 60 s, and a pause of their node of 5 s" in run_hacore(tmp_path, "timing").stdout


@pytest.mark.parametrize(
    ("words", "code", "error"),
    [
        ([], 2, "--node"),
        (["--node", "alpha", "--node", "alpha"], 1, "twice: alpha"),
        (["--node", "al pha"], 1, "al pha"),
        (["--node", "alpha", "--set", "lock_ttl_s=1"], 1, "unsafe"),
        (["--node", "alpha", "--set", "lock_ttl=1"], 1, "unknown timing setting"),
    ],
)
def test_refused_cluster_creates_nothing(tmp_path: Path, words: list[str], code: int, error: str) -> None:
    answer = run_hacore(tmp_path / "c", "create", *words)
    assert answer.exit_code == code
    assert error in answer.stderr
    assert not (tmp_path / "c").exists()


def test_unprotected_etcd_is_refused_unless_accepted(tmp_path: Path) -> None:
    config = '[store]\nengine = "etcd"\nendpoints = ["http://127.0.0.1:9"]\n'
    for accepted, error in (("", "without TLS"), ('"plain-http"', "without a user")):
        (tmp_path / CONFIG_NAME).write_text(f"accepted_risks = [{accepted}]\n{config}")
        refused = run_hacore(tmp_path, "create", "--node", "alpha")
        assert refused.exit_code == 1
        assert error in refused.stderr
        assert "accepted_risks" in refused.stderr
