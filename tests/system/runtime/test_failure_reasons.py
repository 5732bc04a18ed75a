"""What leaves a worker about a failed service: its last output, and none of its secrets."""

import os
import threading
from pathlib import Path
from unittest.mock import Mock

import pytest

from hacore.core.operations.driver import Details, Inspectable, Part
from hacore.core.protocol.reasons import MAX_REASON_LENGTH, Cause
from hacore.node.runtime import workers
from hacore.services import known_secrets
from hacore.services.last_output import read_last_output
from hacore.services.proc import LOG_END_BYTES, read_log_end
from tests.support.waiting import wait_until
from tests.system.runtime.worker_node import WorkerNode

SECRET = "made\\up/CANARY"


@pytest.fixture(autouse=True)
def secret_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    monkeypatch.setattr(workers, "OUTPUT_WAIT_S", 60.0)
    monkeypatch.setattr(known_secrets, "_spellings", {})
    (tmp_path / "secret").write_text(SECRET)
    return {"file": str(tmp_path / "secret")}


def read_output(node: WorkerNode) -> str:
    """Return the output in the last outcome, after checking that nothing shows the secret."""
    assert "CANARY" not in repr((node.outcome, node.events))
    assert node.outcome.problem
    return node.outcome.problem.reason.output


@pytest.mark.parametrize("is_in_file", [True, False])
def test_failed_start_shows_output_without_secret(node: WorkerNode, secret_file: object, is_in_file: bool) -> None:
    command = 'seq 5; printf "no route to app:%s@db" "$PASSWORD"; exit 1'
    node.config = {"command": command, "environment": {"PASSWORD": secret_file if is_in_file else SECRET}}
    wait_until(lambda: node.run("started").problem)
    assert read_output(node) == "4\n5\nno route to app:***@db"


def test_crash_after_a_restart_of_the_lrm_shows_output_without_secret(node: WorkerNode, secret_file: object) -> None:
    command = f'until test -e {node.home}/crash; do sleep 0.1; done; printf "lost %s" "$DSN"'
    node.config = {"command": command, "environment": {"DSN": secret_file}}
    assert node.run("started").code == "success"
    node.restart_lrm()
    known_secrets._spellings.clear()
    node.write("crash")
    problem = wait_until(lambda: node.run("watch", is_start_withheld=True).problem)
    assert problem.reason.code is Cause.FAILED
    assert read_output(node) == "lost ***"


def test_restart_of_a_first_crash_does_not_wait_for_output(node: WorkerNode, monkeypatch: pytest.MonkeyPatch) -> None:
    is_answered = threading.Event()

    def read_slowly(*_: object) -> str:
        is_answered.wait(10.0)
        return "late"

    monkeypatch.setattr(workers, "read_last_output", read_slowly)
    node.config = {"command": f"until test -e {node.home}/crash; do sleep 0.1; done"}
    assert node.run("started").code == "success"
    node.write("crash")
    wait_until(lambda: node.run("watch").code == "down")
    is_answered.set()
    assert read_output(node) == ""


def test_failed_agent_shows_output_without_secret(node: WorkerNode, secret_file: object) -> None:
    agent = 'case $1 in monitor) exit 7;; start) echo not valid; printf "%s" "$OCF_RESKEY_word"; exit 1;; esac'
    node.manage("ocf:it", {"agent": "test:it", "parameters": {"word": secret_file}}, agent).run("started")
    assert read_output(node) == "not valid\n***"


def test_secret_is_removed_before_the_output_is_cut(node: WorkerNode, secret_file: object) -> None:
    rest = "x" * (MAX_REASON_LENGTH - len("CANARY"))
    node.config = {"command": f'printf "%s{rest}" "$DSN"; exit 1', "environment": {"DSN": secret_file}}
    wait_until(lambda: node.run("started").problem)
    assert read_output(node) == f"***{rest}"


def test_line_that_is_read_only_in_part_is_left_out(tmp_path: Path) -> None:
    (tmp_path / "log").write_text("x" * LOG_END_BYTES + "\nlast\n")
    assert read_log_end(tmp_path / "log") == "last"


@pytest.mark.parametrize(("source", "match"), [("db.service", "_SYSTEMD_UNIT=db.service"), ("TAG=db", "TAG=db")])
def test_output_is_read_from_the_journal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str, match: str
) -> None:
    (tmp_path / "journalctl").write_text('#!/bin/sh\necho "$@"\n')
    (tmp_path / "journalctl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    driver = Mock(Inspectable, read_details=Mock(return_value=Details(source)))
    assert read_last_output(driver, Part("unit:db", {})).split()[-1] == match
