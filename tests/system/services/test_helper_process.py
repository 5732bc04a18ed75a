"""Helper programs: their output, exit codes and timeouts."""

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from hacore.core.operations.driver import ServiceError
from hacore.linux.priority import raise_priority
from hacore.linux.process_search import find_process
from hacore.services.execution import helper_process
from hacore.services.execution.helper_process import ProcessResult
from tests.support.needs import needs_priority
from tests.support.service_handle import fails
from tests.support.waiting import wait_until
from tests.system.services.zombies import find_zombies

SID = "ocf:it"


def sh(script: str, timeout_s: float = 20.0) -> ProcessResult:
    return helper_process.run(SID, ("sh", "-c", script), timeout_s)


def test_output_and_exit_code() -> None:
    assert sh("echo out; echo err >&2; exit 7") == ProcessResult(7, "out\n", "err\n")
    assert sh("kill -9 $$").code == -9
    assert sh("cat; echo $LANG", 5).code == 0, "there is nothing to read"
    assert sh("ps -o sid= -p $$").output.strip() != str(os.getsid(0))


@pytest.mark.parametrize(
    ("script", "why"),
    [
        ("exit 3", "exit code 3"),
        ("echo one; exit 1", "one (exit code 1)"),
        ("echo x; printf 'one\\n two \\n\\n' >&2; exit 1", "two (exit code 1)"),
    ],
)
def test_reason_is_one_line(script: str, why: str) -> None:
    assert sh(script).reason == why


def test_last_part_of_long_output_is_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(helper_process, "OUTPUT_CAP_BYTES", 100_000)
    answer = sh("seq 1000000; seq 1000000 >&2")
    assert len(answer.output) == len(answer.errors) == 100_000
    assert answer.output[-8:] == answer.errors[-8:] == "1000000\n"


@pytest.mark.thorough
def test_run_does_not_wait_for_a_daemon_left_behind() -> None:
    began_s = time.monotonic()
    answer = sh("sleep 1000 & echo $!")
    pid = int(answer.output)
    try:
        assert time.monotonic() - began_s < 10
        assert find_process(pid), "the daemon must not be killed"
    finally:
        os.kill(pid, signal.SIGKILL)


@pytest.mark.thorough
@pytest.mark.parametrize(
    "script",
    [
        "echo $$ > pids; exec sleep 1000",
        "trap '' TERM; sleep 1000 & echo $$ $! > pids; wait; wait; sleep 1000",
        "echo $$ > pids; exec >&- 2>&-; exec sleep 1000",
        "echo $$ > pids; while :; do echo y; done",
        "echo $$ > pids; kill -STOP $$",
    ],
)
def test_process_group_is_killed_at_the_deadline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(helper_process, "GRACE_S", 0.2)
    began_s = time.monotonic()
    with fails(r"^ocf:it: 'sh -c .*' timed out after 0.5 s$"):
        sh(script, 0.5)
    assert 0.5 <= time.monotonic() - began_s < 0.5 + 0.2 + helper_process.KILL_WAIT_S + 5
    pids = [*map(int, (tmp_path / "pids").read_text().split())]
    wait_until(lambda: not any(map(find_process, pids)), 5)


def test_helper_can_clean_up_at_the_deadline(tmp_path: Path) -> None:
    with fails("timed out after"):
        sh(f"trap 'touch {tmp_path}/tidy; exit' TERM; sleep 1000 & wait", 0.3)
    assert (tmp_path / "tidy").exists()


def test_no_zombie_is_left() -> None:
    before = find_zombies()
    sh("true")
    with pytest.raises(ServiceError):
        sh("sleep 1000", 0.1)
    assert find_zombies() <= before


@pytest.mark.parametrize("program", ["/etc/passwd", "no-such-program", "/"])
def test_program_that_cannot_be_run_is_reported(program: str) -> None:
    with fails(f"^ocf:it: cannot run {program}: [NP]"):
        helper_process.run(SID, (program,), 5)


def test_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", "/run/notify")
    monkeypatch.setenv("KEPT", "1")
    output = helper_process.run(SID, ("env",), 5, {"ADDED": "2"}).output.splitlines()
    assert {"KEPT=1", "ADDED=2"} <= set(output)
    assert not any(line.startswith("NOTIFY_SOCKET") for line in output)


@needs_priority
def test_helper_does_not_inherit_priority() -> None:
    with ThreadPoolExecutor(1, initializer=raise_priority) as urgent:
        assert urgent.submit(sh, "nice").result().output == "0\n"


def test_helper_is_not_exempt_from_the_oom_killer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    score = tmp_path / "oom_score_adj"
    monkeypatch.setattr(helper_process, "OOM_SCORE_PATH", score)
    score.write_text("-900\n")
    assert sh("cat /proc/self/oom_score_adj; tr '\\0' ' ' < /proc/$$/cmdline").output.startswith("0\nsh -c")
    score.write_text("300\n")
    monkeypatch.setattr(helper_process, "_CHOOM_COMMAND", ["no-such-program"])
    assert sh("true").code == 0
