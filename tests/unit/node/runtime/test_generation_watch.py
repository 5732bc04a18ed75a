"""How a recovery chooses a generation, and to which machines it is then sent."""

import threading
from collections import defaultdict
from typing import Any, cast
from unittest.mock import Mock

import pytest

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, SECRET_KEY, listener_key
from hacore.core.documents.generation import (
    GENERATION_FILE,
    GENERATION_KEY,
    Generation,
    choose_generation,
    raise_generation,
)
from hacore.core.documents.node_list import Listener
from hacore.core.membership import generation_guards, generations
from hacore.core.membership.etcd_member import DATA_DIRECTORY
from hacore.core.membership.machine_requests import (
    HasPath,
    ReadFile,
    ResetMachine,
    Systemctl,
    WriteFile,
)
from hacore.core.protocol.heartbeats import SWITCHED_OFF, heartbeat_key
from hacore.core.protocol.requests import JSON, Handlers, RequestGenerator, run_requests
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.linux.peer_socket import PeerKeys
from hacore.node.config.machine import SYSTEM_DIRECTORY
from hacore.node.runtime import generation_watch
from hacore.node.runtime.generation_watch import GenerationWatch, list_lost_machines
from hacore.node.runtime.lease_messages import PeerDirectory
from tests.support.waiting import wait_for_threads

SECRET, DOCKER = "1" * 64, "172.17.0.1"
LISTENERS = {"a": Listener(["10.0.0.1", DOCKER], 9651), "b": Listener(["10.0.0.2", DOCKER], 9651)}
CLUSTER: dict[str, JSON] = {
    MEMBERS: ["a", "b"],
    SECRET_KEY: {"secret": SECRET},
    heartbeat_key("a"): {},
    heartbeat_key("b"): {SWITCHED_OFF: True},
    **{listener_key(node): dump(listener) for node, listener in LISTENERS.items()},
}
ONLY_B = {"b": Listener(["10.0.0.2"], 9651)}


def make_snapshot(changes: dict[str, JSON]) -> Snapshot:
    return Snapshot({key: Document(value, 1) for key, value in (CLUSTER | changes).items() if value is not None}, 1)


RECOVERED = {GENERATION_KEY: dump(raise_generation(make_snapshot({}), "a", 5))}


def test_generation_grows_whatever_the_clock_shows() -> None:
    first = choose_generation(0, 1_800_000_000.0)
    assert first < choose_generation(0, 1_800_000_000.5)
    assert first < choose_generation(first, 0.0) < choose_generation(first, 7.25)
    assert raise_generation(make_snapshot(RECOVERED), "a", 2).number == 6


@pytest.mark.parametrize("changes", [{}, {MEMBERS: ["a"], listener_key("b"): None, heartbeat_key("b"): None}])
def test_lost_machine_gets_notices_even_after_its_removal(changes: dict[str, JSON]) -> None:
    assert list_lost_machines(make_snapshot(RECOVERED | changes)) == [PeerDirectory(PeerKeys.derive(SECRET), ONLY_B)]


@pytest.mark.parametrize("changes", [{}, RECOVERED | {heartbeat_key("b"): {}}, {GENERATION_KEY: "damaged"}])
def test_no_notice_is_sent_without_a_lost_machine(changes: dict[str, JSON]) -> None:
    assert list_lost_machines(make_snapshot(changes)) == []


def test_restored_cluster_uses_the_keys_of_the_old_one() -> None:
    old = PeerDirectory(PeerKeys.derive("2" * 64), LISTENERS).for_successor()
    restored = {GENERATION_KEY: dump(Generation(5, old_clusters=[dump(old)]))}
    assert list_lost_machines(make_snapshot(restored)) == [PeerDirectory(old.keys, ONLY_B)]


class FilesAndUnits:
    """Answers the steps' requests for files, and records their calls of systemctl and their resets."""

    def __init__(self) -> None:
        self.files, self.events = dict[str, str](), list[str]()
        self.resumed: threading.Event | None = None
        """While the disk is stalled: the event for which its writes wait."""

    def run(self, steps: RequestGenerator[object], handlers: Handlers | None = None) -> object:
        return run_requests(steps, defaultdict(lambda: self._answer, handlers or {}))

    def _answer(self, request: object) -> object:
        match request:
            case ReadFile(path):
                return self.files.get(path, "")
            case HasPath(path):
                return path in self.files
            case WriteFile(path, text):
                if self.resumed:
                    assert threading.current_thread() is not threading.main_thread(), "no further notice is answered"
                    self.resumed.wait()
                self.files[path] = text
            case Systemctl(words):
                self.events.append(words[0])
            case ResetMachine():
                self.events.append("reboot")
        return True


@pytest.fixture
def machine(monkeypatch: pytest.MonkeyPatch) -> FilesAndUnits:
    machine = FilesAndUnits()
    monkeypatch.setattr(generation_watch, "run_steps", lambda _, steps, **options: machine.run(steps, **options))
    return machine


def make_watch() -> GenerationWatch:
    return GenerationWatch(SYSTEM_DIRECTORY, "a", cast("Any", None), lambda _: [])


def send_notices(machine: FilesAndUnits, watch: GenerationWatch, *numbers: int) -> None:
    for number in numbers:
        watch.receive_notice(number, lambda: machine.events.append("answer"))
        wait_for_threads("outdated")


def test_old_node_with_a_stalled_disk_answers_until_it_is_reset(
    machine: FilesAndUnits, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine.resumed = threading.Event()
    monkeypatch.setattr(generation_guards, "RECORD_TIMEOUT_S", 0.0)
    send_notices(machine, make_watch(), 6, 6)
    assert (machine.files, machine.events) == ({}, ["answer", "reboot"] * 2)
    machine.resumed.set()
    wait_for_threads("generation")


def test_node_that_was_recovered_while_it_ran_ignores_an_older_notice(machine: FilesAndUnits) -> None:
    watch = make_watch()
    machine.files[GENERATION_FILE] = "7"
    send_notices(machine, watch, 6)
    assert (machine.files, machine.events) == ({GENERATION_FILE: "7"}, ["answer"])


@pytest.mark.parametrize(("own", "waits", "events"), [("4", True, ["reboot"]), ("5", False, []), ("6", True, [])])
def test_reloaded_node_enters_no_store_of_another_generation(
    machine: FilesAndUnits, monkeypatch: pytest.MonkeyPatch, own: str, waits: bool, events: list[str]
) -> None:
    machine.files = {GENERATION_FILE: own, f"{DATA_DIRECTORY}/member/wal": ""}
    monkeypatch.setattr(generation_watch, "read_documents", lambda *_: make_snapshot(RECOVERED))
    explain_wait = generation_watch.choose_guard(SYSTEM_DIRECTORY, "a", is_reload=True)
    assert ("outdated" in explain_wait(), machine.events) == (waits, events)


def test_node_whose_reset_has_failed_answers_the_next_notice_and_tries_again(machine: FilesAndUnits) -> None:
    machine.files[GENERATION_FILE] = "5"
    send_notices(machine, make_watch(), 4, 5, 6, 6)
    assert (machine.files, machine.events) == ({GENERATION_FILE: "6\n"}, ["answer", "reboot"] * 2)


@pytest.mark.usefixtures("machine")
def test_bug_in_the_sending_of_notices_is_logged_and_reported(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(generation_watch, "send_notices", Mock(side_effect=KeyError("a bug")))
    watch = make_watch()
    watch.observe(make_snapshot(RECOVERED))
    wait_for_threads("notices")
    assert "KeyError('a bug')" in capsys.readouterr().err
    assert [task.failure for task in watch.safety_tasks.values() if task.failure] == ["KeyError"]


def test_failed_reset_is_logged(
    machine: FilesAndUnits, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(generations, "reset_machine", Mock(side_effect=PermissionError))
    send_notices(machine, make_watch(), 6, 6)
    assert capsys.readouterr().err.count("PermissionError") == 1
