"""A cluster for tests of operators' commands: a real store, and a master and LRMs without processes."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cache
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest
from click.testing import CliRunner, Result
from msgspec.structs import replace

from hacore.admin.cli import main
from hacore.admin.cli.plan_commands import ConfigurationChange
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, RESOURCES, SETTINGS, STATUS, lrm_key
from hacore.core.documents.lrm_status import NO_ANSWER, NO_SERVICE_REPORT, LrmStatus, ServiceReport
from hacore.core.documents.manager_status import Status, status_of
from hacore.core.documents.migrations import FORMAT
from hacore.core.documents.node_reports import PREREQUISITES_REPORT, PRESENCE_REPORT, checked_entry
from hacore.core.documents.progress import LastRound, progress_key
from hacore.core.manager.round_state import NodeObservations
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Committed, Snapshot
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock, agent_lock_key
from hacore_lab.local.sqlite import SqliteStore
from tests.support.cluster_operator import Operator
from tests.support.json_answers import decode_answer
from tests.unit.core.manager.cluster_state import decide

NODES = ["node1", "node2", "node3"]
ONLINE = dict.fromkeys(NODES, "online")
ROUNDS_PER_RENEWAL = 50


def resource(node: str, state: str = "started", **more: Any) -> dict[str, Any]:
    return {"node": node, "state": state, "config": {"command": "exec sleep 1000"}, **more}


def make_record(state: str, node: str = "node1", request_id: str = "1", **more: Any) -> dict[str, Any]:
    return {"state": state, "node": node, "request_id": request_id, **more}


def make_stored_rule(kind: str, *sids: str, **fields: Any) -> dict[str, Any]:
    return {"type": kind, "resources": [*sids], **fields}


def make_success(request_id: str = "1", **fields: Any) -> dict[str, JSON]:
    """Return a ``ServiceReport`` that answers the request with success, and has these further fields."""
    return {"answers": {request_id: {"result": "success"}}, **fields}


def make_report(node: str, services: Mapping[str, JSON], **fields: Any) -> dict[str, JSON]:
    """Return the documents of an LRM that holds its lock, and has these reports by service."""
    status = {"mode": "active", "services": dict(services), **fields}
    return {lrm_key(node): status, agent_lock_key(node): Lock(node, 1).to_document()}


def make_check_report(resources: JSON) -> dict[str, JSON]:
    """Return the report of a node that has checked these stored services, and lacks nothing."""
    if not isinstance(resources, dict):
        return {}
    valid = {sid: entry for sid, entry in resources.items() if isinstance(entry, dict)}
    return {checked_entry(sid): str(entry.get("version", 0)) for sid, entry in valid.items()}


def run_hacore(directory: Path, line: str, *words: str, **options: Any) -> Result:
    """Run ``hacore -C DIRECTORY LINE WORDS...`` in this process. ``options`` are those of ``CliRunner.invoke``."""
    return CliRunner().invoke(main, ["-C", str(directory), *shlex.split(line), *words], **options)


def make_operator(directory: Path) -> Operator:
    """Return an operator who runs ``hacore -C DIRECTORY`` in this process."""

    def run(arguments: Sequence[str]) -> subprocess.CompletedProcess[str]:
        result = run_hacore(directory, "", *arguments, catch_exceptions=False)
        return subprocess.CompletedProcess(arguments, result.exit_code, result.stdout, result.stderr)

    return Operator(run)


def run_without_cluster(exit_code: int, *words: object) -> str:
    """Return the output of a command, which must end with this exit code. With --json, that is only stdout."""
    result = CliRunner().invoke(main, [*map(str, words)])
    assert result.exit_code == exit_code, result.output
    return result.stdout if "--json" in words else result.output


def pretend_local_cluster(monkeypatch: pytest.MonkeyPatch, **machines: JSON) -> None:
    """Let the emulated hardware answer, as that of a running local cluster does."""
    monkeypatch.setattr("hacore.admin.api.node_queries.call_cluster", lambda *_, **__: {"nodes": machines})


def _answer_requests(
    status: Status, node: str, answers: Mapping[str, str], reports: Mapping[str, ServiceReport]
) -> dict[str, ServiceReport]:
    """Return the reports with a result for each request to the node, and without answers to other requests."""
    answered = {sid: replace(report, answers={}) for sid, report in reports.items()}
    for sid, record in status.services.items():
        if record.node == node:
            report = reports.get(sid, NO_SERVICE_REPORT)
            answer = report.answers.get(record.request_id, NO_ANSWER)
            answer = replace(answer, result=answers.get(record.state, "success"))
            answered[sid] = replace(report, answers={record.request_id: answer})
    return answered


@cache
def _make_empty_store() -> bytes:
    """Return the file of a new store. Tests copy it, because creating one waits for the disk several times."""
    with TemporaryDirectory() as directory:
        SqliteStore.create(path := Path(directory, "store.db"))
        return path.read_bytes()


class FakeCluster:
    """A cluster's directory, its documents, and ``hacore -C DIR`` in this process."""

    def __init__(self, directory: Path, nodes: Sequence[str] = NODES) -> None:
        self.directory = directory
        self.nodes = [*nodes]
        self.operator = make_operator(directory)
        (directory / "store.db").touch(0o600, exist_ok=False)
        (directory / "store.db").write_bytes(_make_empty_store())
        self.store = SqliteStore(directory / "store.db", 10.0)
        self.write(**{MEMBERS: self.nodes, SETTINGS: {}})

    def write(self, **documents: JSON) -> None:
        assert isinstance(self.store.transact({}, documents), Committed)

    def put(self, key: str, value: JSON) -> None:
        self.write(**{key: value})

    def update(self, key: str, **fields: JSON) -> None:
        """Replace some fields of a document."""
        self.put(key, self.value(key) | fields)

    def update_report(self, node: str, sid: str, **fields: JSON) -> None:
        """Replace some fields of the ``ServiceReport`` in the status of the node's LRM."""
        services = self.value(lrm_key(node))["services"]
        self.update(lrm_key(node), services={**services, sid: services[sid] | fields})

    def configure(self, *sids: str) -> None:
        """Replace all services: the first is on node1, the second on node2, the third on node3."""
        self.put(RESOURCES, dict(zip(sids, map(resource, NODES), strict=False)))

    def mark_updated(self, number: int = FORMAT) -> None:
        """Let the daemons of all nodes report this stored format, so that commands accept new settings."""
        for node in self.nodes:
            for daemon in ("crm", "lrm"):
                self.put(progress_key(node, daemon), dump(LastRound(0.0, format=number)))

    def put_record(self, sid: str, record: JSON, **status: JSON) -> None:
        """Replace the master's status by one with this record, and these further fields."""
        self.put(STATUS, {"services": {sid: record}, **status})

    @property
    def resources(self) -> Any:
        return self.value(RESOURCES)

    @property
    def records(self) -> Any:
        return self.value(STATUS)["services"]

    @contextmanager
    def assert_unchanged(self) -> Iterator[None]:
        before = self.snapshot()
        yield
        assert self.snapshot() == before

    def snapshot(self) -> Snapshot:
        answer = self.store.read(("",))
        assert isinstance(answer, Snapshot)
        return answer

    def value(self, key: str) -> Any:
        return self.snapshot()[key].value

    def queued_commands(self) -> list[str]:
        return [command["text"] for command in (self.value("commands") or {"queue": []})["queue"]]

    def run(self, *words: str) -> Result:
        """Run a command. It waits for its outcome only with --timeout, because most tests have no master.

        The first argument is split as by a shell, so it can be the whole command line. The others are single words.
        """
        words = (*shlex.split(words[0]), *words[1:])
        defaults: dict[str, Any] = {"no_wait": True}
        for word in reversed(words[:2]):
            defaults = {"no_wait": True, word: defaults}
        return CliRunner().invoke(main, ["-C", str(self.directory), *words], default_map=defaults)

    def write_file(self, text: str) -> str:
        """Write a cluster file, and return its path."""
        (path := self.directory / "cluster.toml").write_text(text)
        return str(path)

    def run_expecting(self, exit_code: int, *words: str) -> Result:
        result = self.run(*words)
        assert result.exit_code == exit_code, result.output
        return result

    def run_ok(self, *words: str) -> str:
        """Run a command that must succeed, and return what it prints."""
        return self.run_expecting(0, *words).stdout

    def apply(self, text: str, options: str = "") -> ConfigurationChange:
        """Apply a file with this text, which must succeed, and return the answer."""
        return self.change(f"apply {options}", self.write_file(text))

    def change(self, *words: str) -> ConfigurationChange:
        """Run a command that changes the configuration, which must succeed, and return its answer."""
        return decode_answer(self.run(*words, "--json"), ConfigurationChange)

    def apply_refused(self, text: str, options: str = "") -> str:
        return self.run_refused(f"apply {options}", self.write_file(text))

    def read_json(self, *words: str) -> Any:
        """Return the answer of a command, whatever its exit code."""
        return json.loads(self.run(*words, "--json").stdout)

    def list_warnings(self, code: str) -> dict[str, str]:
        """Return the texts of the status's warnings with this code, by subject."""
        return {it["subject"]: it["text"] for it in self.run_json("status")["warnings"] if it["code"] == code}

    def run_flat(self, *words: str) -> str:
        """Run a command, and return all that it prints as one line, without the alignment of tables."""
        return " ".join(self.run(*words).output.split())

    def run_json(self, *words: str) -> Any:
        return json.loads(self.run_ok(*words, "--json"))

    def run_refused(self, *words: str) -> str:
        """Run a command that must fail with one line and change nothing, and return that line."""
        with self.assert_unchanged():
            result = self.run_expecting(1, *words)
        assert result.stdout == ""
        assert re.match(r"hacore: |\S+\.toml:\d+: ", result.stderr)
        assert result.stderr.count("\n") == 1
        return result.stderr.partition(": ")[2].strip()

    def run_usage_error(self, *words: str) -> str:
        """Run a command that must end with a usage error and change nothing, and return that error."""
        with self.assert_unchanged():
            return self.run_expecting(2, *words).stderr

    def run_round(
        self,
        answers: Mapping[str, str] = {},
        online: Collection[str] = NODES,
        reports: Mapping[str, ServiceReport] = {},
    ) -> None:
        """Run one round of a master on the first node, and of every online LRM.

        ``answers`` maps the state of a service to the LRM's result for it; other requests succeed.
        ``reports`` has all else that each LRM reports, by service.
        """
        seen = self.snapshot()
        decision = decide(self.nodes[0], seen, NodeObservations(online=frozenset(online)))
        status = status_of(seen)
        writes = dict(decision.writes)
        for node in online:
            mode = "maintenance" if node in status.maintenance else "disarm" if status.disarm else "active"
            lrm = LrmStatus(mode, 1 if mode == "disarm" else 0, _answer_requests(status, node, answers, reports))
            report = dump(lrm)
            if seen[lrm_key(node)].value != report:
                writes[lrm_key(node)] = report
            owner = node if lrm.answers and mode != "disarm" else ""
            if Lock.from_document(seen[agent_lock_key(node)]).owner != owner:
                writes[agent_lock_key(node)] = Lock(owner, 1).to_document()
            new = {
                record.request_id: "absent"
                for record in status.services.values()
                if record.state == "new" and record.node != node
            }
            if new and seen[PRESENCE_REPORT.key(node)].value != new:
                writes[PRESENCE_REPORT.key(node)] = new
            published = seen[PREREQUISITES_REPORT.key(node)].value or {}
            checked = published | make_check_report(seen[RESOURCES].value)
            if checked != published:
                writes[PREREQUISITES_REPORT.key(node)] = checked
        if writes:
            self.store.transact(decision.basis, writes)

    def settle(self, online: Collection[str] = NODES, rounds: int = 5) -> None:
        """Run enough rounds for the services to reach their requested states."""
        for _ in range(rounds):
            self.run_round({}, online)

    def put_manager_lock(self, *fields: Any) -> None:
        self.put(MANAGER_LOCK_KEY, Lock(*fields).to_document())

    def _renew(self) -> None:
        self.put(MANAGER_LOCK_KEY, Lock.from_document(self.snapshot()[MANAGER_LOCK_KEY]).renew().to_document())

    @contextmanager
    def renew_manager_lock(self) -> Iterator[None]:
        """Renew the manager lock again and again until the context ends, as an active master does."""
        stopped = threading.Event()

        def work() -> None:
            while not stopped.wait(0.05):
                self._renew()

        thread = threading.Thread(target=work)
        thread.start()
        try:
            yield
        finally:
            stopped.set()
            thread.join()

    @contextmanager
    def run_master(
        self,
        answers: Mapping[str, str] = {},
        online: Collection[str] = NODES,
        reports: Mapping[str, ServiceReport] = {},
    ) -> Iterator[None]:
        """Settle the services; until the context ends, run a round whenever a command or the API waits."""
        self.put_manager_lock(self.nodes[0], 1, 0, 1.0)
        self.settle(online)
        rounds = count(1)

        def work() -> None:
            self.run_round(answers, online, reports)
            if next(rounds) % ROUNDS_PER_RENEWAL == 0:
                self._renew()

        with self.replace_sleep(work):
            yield

    @contextmanager
    def replace_sleep(self, act: Callable[[], object]) -> Iterator[None]:
        """Call ``act`` instead of sleeping, whenever a command or the API waits. Timeouts pass in virtual time."""
        slept_s: list[float] = []

        def sleep(duration_s: float) -> None:
            slept_s.append(duration_s)
            act()

        with patch.multiple(
            "hacore.admin.api.control",
            time=SimpleNamespace(sleep=sleep),
            now_s=lambda: sum(slept_s),
            thread_time=lambda: 0.0,
        ):
            yield


__all__ = ["MEMBERS", "NODES", "RESOURCES", "SETTINGS", "STATUS", "FakeCluster", "resource"]
