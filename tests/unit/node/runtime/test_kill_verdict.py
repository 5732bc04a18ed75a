"""When a kill replaces a reset, with a scripted driver. tests/system/runtime has cases with real processes."""

import os
import threading
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.evidence.observations import Observations, PendingWrites, Processes, Report, Unknown
from hacore.core.operations.driver import Config, Containment, Killable, NotInstalledError, Part, ServiceError
from hacore.core.operations.part_stop import PartStop
from hacore.core.operations.service import Service, is_kill_complete
from hacore.core.protocol.job_requests import EndOrphans, FindResetReasons, Job, KillServices
from hacore.core.protocol.reasons import Reason
from hacore.core.protocol.worker_requests import Migrate, Start
from hacore.linux.clock import now_s
from hacore.node.runtime import service_killer
from hacore.node.runtime.service_killer import ServiceKiller
from hacore.services.execution import OperationThread, enter_stop
from hacore.services.footprint import LocalSideEffects

NEW, OLD = {"name": "new"}, {"name": "old"}
JOB = Job("kill", "proc:a", "request_stop", NEW, is_safe_to_kill=True)
OTHER = replace(JOB, sid="proc:b", config={"name": "other"}, shared_storage=False)
GROUP = replace(JOB, sid="group:g", config={"members": ["disk", "server"]})
MISSING, RUNS = NotInstalledError("not installed"), [Processes("7 (sleep)")]
STOPPED, MOUNTED = [Report("stopped")], Containment(False, "a mount")


def resolve(answer: Any) -> Any:
    """Raise, call or return a scripted answer."""
    if isinstance(answer, Exception):
        raise answer
    return answer() if callable(answer) else answer


@Killable.register
class FakeNode:
    """The workers, the machine and the only driver of a node. Answers are scripted by the name in a configuration."""

    stop_timeout_s = 1.0
    runs_commands = False
    read_clock_s = staticmethod(now_s)
    enter_stop = staticmethod(enter_stop)

    def __init__(self, home: Path) -> None:
        self.home, self.node = home, "n1"
        self.side_effects = LocalSideEffects(home)
        self.records: dict[str, Any] = {}
        self.ended_parts: list[str] = []
        self.started = SimpleNamespace(
            read=lambda sid: resolve(self.records.get(sid)),
            remove=lambda sid: self.records.pop(sid, None),
            is_part_started=lambda part: part.sid not in self.ended_parts,
            remove_part=lambda part: self.ended_parts.append(part.sid),
        )
        self.unfinished: dict[str, Start | Migrate] = {}
        self.findings: dict[str, Any] = {}
        self.remains: dict[str, Any] = {}
        self.machine: dict[str, Any] = {"storage": [], "writes": "", "commands": [], "orphans": True, "upgraded": ""}
        self.can_continue_elsewhere = False
        self.threads: list[Any] = []
        self.log: list[str] = []
        self.problems: list[str] = []

    def start_lrm(self) -> None:
        workers: Any = self
        self.killer = ServiceKiller(workers)

    def find_reasons(self, *jobs: Job, within_s: float = 60, known: tuple[str, ...] = ()) -> str:
        return "; ".join(self.killer.find_reset_reasons(FindResetReasons(jobs, now_s() + within_s, known)))

    def kill_all(self, *jobs: Job, within_s: float = 60) -> bool:
        return self.killer.kill(KillServices(jobs, now_s() + within_s))

    def cancel(self) -> list[Any]:
        self.log.append("cancel")
        return self.threads

    def set_mount_permission(self, *_: object, **__: bool) -> None:
        """Do nothing, because this node has no mount units."""

    def make_public(self, reason: Reason) -> Reason:
        return reason

    def report_problem(self, _: str, problem: Exception) -> None:
        self.problems.append(str(problem))

    def observe_storage(self, _: str, *, is_urgent: bool) -> Observations:
        assert is_urgent
        return [PendingWrites(self.machine["writes"])]

    def list_parts(self, sid: str, config: Config) -> list[Part]:
        return [Part(name, {"name": name}) for name in config.get("members", ())] or [Part(sid, config)]

    def get_driver(self, _: str) -> "FakeNode":
        return self

    def check_containment(self, _: str, config: Config) -> Any:
        self.log.append(f"examine {config['name']}")
        return resolve(self.findings.get(config["name"], Containment(True, "")))

    def observe(self, _: str, config: Config) -> Any:
        return resolve(self.remains.get(config["name"], STOPPED))

    observe_unstarted = observe

    def kill(self, sid: str, config: Config) -> Any:
        self.log.append(f"kill {config['name']}")
        return self.observe(sid, config)


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeNode:
    node = FakeNode(tmp_path)
    for name, fake in {
        "LocalHost": lambda *_: node,
        "SeenStorage": lambda _: SimpleNamespace(update=lambda: resolve(node.machine["storage"])),
        "Orphans": lambda _: SimpleNamespace(end=lambda: resolve(node.machine["orphans"])),
        "find_commands": lambda _: resolve(node.machine["commands"]),
    }.items():
        monkeypatch.setattr(service_killer, name, fake)
    monkeypatch.setattr(
        "hacore.core.operations.service.is_upgrading", lambda _, job: job.sid == node.machine["upgraded"]
    )
    node.start_lrm()
    return node


# ---------------------------------------------------------------------------------------------- reasons for a reset


def test_services_are_examined_at_the_same_time(node: FakeNode) -> None:
    both = threading.Barrier(2)
    node.findings["new"] = lambda: Containment(True, str(both.wait(10)))
    assert node.find_reasons(replace(JOB, sid="ocf:a"), replace(JOB, sid="ocf:b")) == ""


def test_workers_are_cancelled_before_declared_services_are_examined(node: FakeNode) -> None:
    assert node.find_reasons() == ""
    assert node.find_reasons(JOB, replace(OTHER, is_safe_to_kill=False)) == "proc:b is not declared safe to kill"
    assert node.log == ["cancel", "examine new"]


@pytest.mark.parametrize("name", ["old", "new"])
@pytest.mark.parametrize(
    ("finding", "reason"),
    [
        (MOUNTED, "is not contained: a mount"),
        (Containment(False, ""), "is not contained: its driver gives no reason"),
        (MISSING, "may not be contained: its check failed: not installed"),
        (KeyError(1), "may not be contained: its check failed: KeyError(1)"),
    ],
)
def test_finding_or_error_in_either_configuration_is_a_veto(
    node: FakeNode, name: str, finding: object, reason: str
) -> None:
    node.records[JOB.sid], node.findings[name] = OLD, finding
    assert node.find_reasons(JOB) == f"proc:a {reason}"


def test_only_missing_software_excuses_a_service_that_was_not_started(node: FakeNode) -> None:
    for problem in (MISSING, ServiceError("failed")):
        node.findings["new"] = node.remains["new"] = problem
        assert node.kill_all(JOB) == (not node.find_reasons(JOB)) == (problem is MISSING)


def test_each_part_of_a_group_can_veto(node: FakeNode) -> None:
    assert not node.find_reasons(GROUP)
    node.findings["server"] = MOUNTED
    assert node.find_reasons(GROUP) == "group:g is not contained: server: a mount"


def test_declared_side_effect_is_a_veto_unless_the_driver_has_found_one(node: FakeNode) -> None:
    job = replace(JOB, holds=("container:web",))
    assert "is not contained: it holds container:web" in node.find_reasons(job)
    node.findings["new"] = MOUNTED
    assert Service(cast("Any", node), job.sid, NEW, job.holds).check_containment().reason == "a mount"


def test_type_that_cannot_be_killed_is_a_veto_and_is_stopped_at_once(node: Any) -> None:
    driver = SimpleNamespace(stop=Mock(return_value=STOPPED), runs_commands=True)
    node.get_driver = lambda _: driver
    assert node.find_reasons(JOB) == "proc:a is not contained: hacore cannot kill services of its type"
    assert node.kill_all(JOB)
    driver.stop.assert_called_once_with(JOB.sid, NEW, 0)
    node.unfinished[JOB.sid] = Start(JOB.sid, NEW)
    assert not node.kill_all(JOB)
    assert "interrupted start" in node.problems[0]


def test_examination_that_hangs_is_a_veto(node: FakeNode) -> None:
    may_end = threading.Event()
    node.findings["new"] = may_end.wait
    assert "took too long" in node.find_reasons(JOB, within_s=0)
    may_end.set()


@pytest.mark.parametrize(
    ("storage", "text"),
    [(["sdb"], "sdb"), (["sdb", "sdc"], "sdb and 1 more"), (OSError("gone"), "storage that cannot be examined (gone)")],
)
def test_storage_is_a_veto_for_services_that_may_write_to_it(node: FakeNode, storage: object, text: str) -> None:
    node.machine["storage"] = storage
    assert node.find_reasons(JOB, OTHER) == f"proc:a may have pending writes to {text}"


def test_storage_is_searched_regularly_and_when_the_duties_change(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    search = Mock()
    monkeypatch.setattr(service_killer, "BackgroundTask", lambda *_: search)
    node.start_lrm()
    first, second = (NodeDuties.of_started("n1", [job.sid]) for job in (JOB, OTHER))
    for duties in (first, first, second):
        node.killer.record_storage(duties)
    assert [call.args for call in search.start_if_due.mock_calls] == [(0,), (service_killer.STORAGE_INTERVAL_S,), (0,)]


def test_unfinished_start_is_undeclared_unless_it_has_a_job(node: FakeNode) -> None:
    node.unfinished = {job.sid: Start(job.sid, job.config) for job in (JOB, OTHER)}
    assert node.find_reasons(JOB) == "proc:b is not declared safe to kill"
    assert node.kill_all()
    assert {"kill new", "kill other"} <= {*node.log}


@pytest.mark.parametrize("restart", ["boot", "main process"])
def test_reason_outlasts_the_lrm_but_not_the_node(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch, restart: str
) -> None:
    assert node.find_reasons(known=("marked", "invalid")) == "marked; invalid"
    assert node.kill_all(JOB)
    node.start_lrm()
    assert node.find_reasons(JOB, known=("more",)) == "marked; invalid; more"
    if restart == "boot":
        monkeypatch.setattr(service_killer, "boot_id", lambda: "another")
    else:
        monkeypatch.setattr(os, "getppid", lambda: 0)
    node.start_lrm()
    assert node.find_reasons() == ""


def test_reason_that_is_not_valid_text_is_kept(node: FakeNode) -> None:
    node.find_reasons(known=(os.fsdecode(b"/srv/\xff"),))
    with (node.home / "reset-reasons").open("ab") as file:
        file.write(b"\xff")
    node.start_lrm()
    assert node.find_reasons().startswith("/srv/")


def test_full_disk_prevents_the_kill_only_if_there_is_a_reason_to_save(node: FakeNode) -> None:
    (node.home / "reset-reasons").mkdir()
    for known in ((), ("marked",)):
        node.find_reasons(known=known)
        assert node.kill_all(JOB) == (not known)
    assert (node.log.count("kill new"), node.find_reasons()) == (1, "marked")


# ------------------------------------------------------------------------------------------------------------- kill


@pytest.mark.parametrize(
    ("name", "remains", "has_ended"),
    [
        *(("old", RUNS, False), ("old", [], False), ("old", MISSING, False), ("old", KeyError(), False)),
        *(("new", RUNS, False), ("new", [Unknown("no answer")], False), ("new", MISSING, True)),
    ],
)
def test_kill_must_end_both_configurations(node: FakeNode, name: str, remains: object, has_ended: bool) -> None:
    assert node.kill_all(JOB, OTHER)
    node.records[JOB.sid], node.remains[name] = OLD, remains
    assert node.kill_all(JOB, OTHER) == (not node.records) == (not node.problems) == has_ended


def test_service_with_an_unreadable_record_is_killed_but_not_verified(node: FakeNode) -> None:
    node.records[JOB.sid] = ServiceError("unreadable")
    assert not node.kill_all(JOB)
    assert (node.log, node.problems) == (["cancel", "kill new"], ["unreadable"])


@pytest.mark.parametrize(
    ("doubt", "value"),
    [("writes", "to sdb"), ("upgraded", JOB.sid), ("commands", [SimpleNamespace(pid=7)]), ("commands", OSError())],
)
def test_kill_does_not_count_while_anything_may_still_act(node: FakeNode, doubt: str, value: object) -> None:
    node.machine[doubt] = value
    assert not node.kill_all(OTHER, JOB)
    assert bool(node.problems) == (doubt == "writes")
    assert node.kill_all(OTHER) == (doubt != "commands")
    upgrade = "proc:a is not contained: a package upgrade may start it again"
    assert node.find_reasons(JOB) == (upgrade if doubt == "upgraded" else "")


@pytest.mark.parametrize(
    ("request_", "word"), [(Start(GROUP.sid, GROUP.config), "start"), (Migrate(GROUP.sid, NEW, "n2"), "migration")]
)
def test_interrupted_request_may_continue_elsewhere(node: FakeNode, request_: Start | Migrate, word: str) -> None:
    node.can_continue_elsewhere = True
    assert node.kill_all(GROUP)
    node.unfinished[GROUP.sid] = request_
    assert not node.kill_all(GROUP)
    assert f"interrupted {word}" in node.problems[0]
    node.can_continue_elsewhere = False
    assert node.kill_all() == (word == "start")


def test_interrupted_start_of_a_service_that_is_not_contained_may_continue_elsewhere(node: FakeNode) -> None:
    node.unfinished[JOB.sid], node.findings["new"] = Start(JOB.sid, NEW), Containment(False, "an engine")
    assert not node.kill_all(JOB)


@pytest.mark.parametrize(
    ("ended", "remains", "killed"),
    [
        ([], {}, ["server", "disk"]),
        (["server"], {}, ["disk"]),
        (["disk"], {"disk": RUNS}, ["server", "disk"]),
        ([], {"server": MISSING}, ["server"]),
    ],
)
def test_parts_that_may_run_are_killed_in_reverse_order(
    node: FakeNode, ended: list[str], remains: dict[str, Any], killed: list[str]
) -> None:
    node.ended_parts, node.remains = [*ended], remains
    assert node.kill_all(GROUP) == (not remains)
    assert node.log[1:] == [f"kill {name}" for name in killed]
    assert ("server" in node.ended_parts) == ("server" not in remains)


@pytest.mark.parametrize(
    ("sid", "is_slow", "steps"),
    [
        (JOB.sid, False, ["wait", "kill new", "end"]),
        (JOB.sid, True, ["wait", "kill new", "end", "kill new", "end"]),
        (OTHER.sid, True, ["kill new", "end"]),
    ],
)
def test_only_a_kill_after_the_end_of_the_worker_counts(
    node: FakeNode, sid: str, is_slow: bool, steps: list[str]
) -> None:
    def wait(until_s: float | None) -> bool:
        node.log.append("wait" if until_s else "end")
        assert until_s is None or until_s >= begin_s + service_killer.WORKER_WAIT_S
        return not (until_s and is_slow)

    begin_s = now_s()
    node.threads = [SimpleNamespace(sid=sid, wait=wait)]
    assert node.kill_all(JOB)
    assert (node.log, node.ended_parts) == (["cancel", *steps], [])


@pytest.mark.parametrize("jobs", [(JOB,), (JOB, OTHER)])
def test_attempt_in_progress_is_continued_and_counts_only_for_its_services(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch, jobs: tuple[Job, ...]
) -> None:
    attempt = Mock()
    with monkeypatch.context() as patch:
        patch.setattr(service_killer, "Task", attempt)
        assert not node.kill_all(JOB)
    attempt.return_value.wait = lambda _: attempt.call_args.args[1]()
    assert node.kill_all(*jobs) == (OTHER not in jobs)


@pytest.mark.parametrize("answer", [True, False, OSError()])
def test_orphans_have_ended_only_if_that_is_verified(node: FakeNode, answer: object) -> None:
    node.machine["orphans"] = answer
    assert node.killer.end_orphans(EndOrphans()) == (answer is True)


@pytest.mark.parametrize("job", [JOB, GROUP])
def test_kill_of_a_started_service_waits_for_no_probe(node: FakeNode, job: Job) -> None:
    node.ended_parts = [JOB.sid]  # only the parts of groups have such records
    answer = node.remains["new"] = node.remains["disk"] = Mock(return_value=STOPPED)
    assert node.kill_all(job)
    assert (answer.call_count, node.log[-1].split()[0]) == (1, "kill")


def test_stop_is_verified_like_a_kill(node: Any) -> None:
    node.stop = lambda *_: RUNS
    with pytest.raises(ServiceError, match="its processes run"):
        Service(node, JOB.sid, NEW).stop_part(Part(JOB.sid, NEW))


@pytest.mark.parametrize(("requested_s", "timeout_s"), [(None, FakeNode.stop_timeout_s), (7, 7)])
def test_stop_has_the_requested_timeout_or_that_of_its_type(
    node: Any, requested_s: float | None, timeout_s: float
) -> None:
    node.stop = Mock(return_value=STOPPED)
    service = Service(node, JOB.sid, NEW)
    service.stop_part(service.parts[0], PartStop(service.share_stop_timeout_s(requested_s)[JOB.sid]))
    node.stop.assert_called_once_with(JOB.sid, NEW, timeout_s)


@pytest.mark.parametrize("is_killed", [False, True])
def test_service_that_has_ended_manages_no_side_effect(node: Any, is_killed: bool) -> None:
    node.stop = lambda *_: STOPPED
    service, part = Service(node, JOB.sid, NEW), Part(JOB.sid, NEW)
    service.footprints.record_start(part, ("mount:/srv",), is_watched=False)
    if is_killed:
        service.kill()
    else:
        service.stop_part(part)
    assert node.side_effects.read(part).managed == ()


def test_kill_is_complete_only_for_all_services(node: Any) -> None:
    assert not is_kill_complete(node, [JOB, OTHER], [JOB.sid], [Processes("")])


def test_stopped_guest_that_runs_is_a_lasting_reason(node: FakeNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service_killer, "explain_outside_starts", lambda _, stopped: [job.sid for job in stopped])
    assert node.killer.find_reset_reasons(FindResetReasons((), now_s() + 60, stopped=(JOB,))) == (JOB.sid,)
    node.start_lrm()
    assert node.find_reasons() == JOB.sid


def test_search_for_shared_storage_is_a_safety_task(node: FakeNode) -> None:
    assert list(node.killer.safety_tasks) == ["search for shared storage"]


def test_kill_waits_for_a_thread_that_begins_late(node: FakeNode, monkeypatch: pytest.MonkeyPatch) -> None:
    class LateThread(OperationThread):
        def start(self) -> None:
            """Leave the start to the first wait."""

        def wait(self, until_s: float | None) -> bool:
            super().start()
            return super().wait(until_s)

    monkeypatch.setattr(service_killer, "OperationThread", LateThread)
    assert node.kill_all(JOB)
