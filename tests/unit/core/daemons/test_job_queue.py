"""Jobs run once per request, the longest waiting first, with a limit on workers, and no outcome is lost."""

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.daemons.gate import BRIEF_WAIT_S
from hacore.core.daemons.job_queue import JobQueue
from hacore.core.daemons.local_service import LocalServices, is_retried
from hacore.core.daemons.second_copies import PresenceChecks
from hacore.core.documents.lrm_status import JobWait, LrmStatus, RequestAnswer
from hacore.core.documents.manager_status import CrashLoop, ServiceRecord, Status
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings
from hacore.core.manager.remedies import collect_crash_loops
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import ExitNotice, Job, Outcome, Purpose, ServiceNews
from hacore.core.protocol.reasons import Cause
from hacore.core.protocol.service_results import PACKAGE_UPGRADE, Busy, Health, Problem
from tests.support.lrm_reports import add_report, list_reported, list_results
from tests.support.reasons import make_reason

MONITOR_S = 5.0
MAX_WORKERS = Settings().max_workers


class QueueHarness:
    """A job queue, and the documents that its LRM reads."""

    def __init__(self, **records: ServiceRecord) -> None:
        timing = Timing(monitor_s=MONITOR_S)
        self.services = LocalServices(timing)
        self.queue = JobQueue(self.services, timing)
        self.records = {f"proc:{name}": record for name, record in records.items()}
        self.published = LrmStatus("active")
        self.crash_loops: dict[str, CrashLoop] = {}
        self.version = self.restart_version = 0
        self.now_s = 100.0
        self.settings = Settings(light_types="")
        self.options: dict[str, Any] = {}

    @property
    def duties(self) -> NodeDuties:
        options = {"version": self.version, "restart_version": self.restart_version, **self.options}
        resources = {sid: Resource(record.node, **options) for sid, record in self.records.items()}
        status = Status(services=self.records, crash_loops=self.crash_loops)
        return NodeDuties("n1", status, resources, self.published, self.settings)

    def put_report(self, sid: str = "proc:a", request_id: str = "7", **fields: Any) -> None:
        """Let the LRM read that these fields are published."""
        self.published = add_report(self.published, sid, request_id, **fields)
        self.services.follow_status(self.duties)

    def next_sid(self) -> str:
        """The service whose job is next, "" if there is none."""
        self.queue.select_jobs(self.duties, self.now_s, self.now_s)
        return self.queue.ready_job.sid if self.queue.ready_job else ""

    @property
    def is_idle(self) -> bool:
        return not self.next_sid()

    @property
    def is_due(self) -> bool:
        """Whether the next job is that of proc:a."""
        return self.next_sid() == "proc:a"

    @property
    def running(self) -> Mapping[str, Job]:
        return self.services.running

    def wait(self, duration_s: float = MONITOR_S) -> None:
        self.now_s += duration_s

    def spawn(self, *, stop: bool = False) -> str:
        """Start the next worker, if there is one; returns its request_id."""
        self.next_sid()
        self.queue.select_stop(self.duties, self.now_s)
        job = self.queue.stops.next_job if stop else self.queue.ready_job
        return self.queue.start(job, self.duties, self.now_s).request_id if job else ""

    def select_upkeep(self, after_s: float) -> Job | None:
        self.wait(after_s)
        self.queue.select_upkeep(self.duties, self.now_s, self.now_s)
        return self.queue.upkeep_job

    def run_upkeep(self, after_s: float, code: str) -> Job:
        """Let the upkeep that is due after this time end with this outcome, and return its job."""
        job = self.select_upkeep(after_s)
        assert job
        self.queue.start(job, self.duties, self.now_s)
        self.end(code, job.sid)
        return job

    def wait_for_job(self) -> float:
        """Let whole seconds pass until a job is due, and return how many."""
        began_s = self.now_s
        while self.is_idle:
            self.wait(1)
        return self.now_s - began_s

    @property
    def job(self) -> Job:
        """The running job of proc:a."""
        return self.running["proc:a"]

    def request(self, state: str, request_id: str = "8", **fields: Any) -> None:
        self.records["proc:a"] = make_record(state, request_id, **fields)

    def receive(self, *outcomes: ServiceNews) -> None:
        self.queue.record_outcomes(outcomes, self.duties, self.now_s)

    def end(self, code: str = "success", sid: str = "proc:a", **fields: Any) -> None:
        self.receive(Outcome(self.running[sid].request_id, sid, code, **fields))

    def execute(self, code: str = "success", **fields: Any) -> None:
        self.spawn()
        self.end(code, **fields)

    def stop(self, code: str = "success") -> None:
        """Execute the stop for a shutdown."""
        self.spawn(stop=True)
        self.end(code)

    def has_stopped_all(self) -> bool:
        return self.queue.stops.has_stopped_all(self.duties)

    def make_status(self) -> LrmStatus:
        return LrmStatus("active", 0, self.services.make_reports(self.duties))

    def publish(self) -> dict[str, str]:
        new = self.make_status()
        self.services.mark_published(new)
        self.crash_loops = collect_crash_loops(self.duties.status, self.duties.resources, {"n1": new})
        self.published = new
        return list_results(new)

    def run(self, code: str = "success", **fields: Any) -> dict[str, str]:
        """Let the next job, which is that of proc:a, end with this outcome. Returns the results that are published."""
        assert self.is_due
        self.execute(code, **fields)
        return self.publish()


def make_record(state: str, request_id: str = "7", node: str = "n1", **fields: Any) -> ServiceRecord:
    return ServiceRecord(state, node, request_id, **fields)


def make_node(state: str = "started", **fields: Any) -> QueueHarness:
    """Return a node whose only service, proc:a, is in this state."""
    return QueueHarness(a=make_record(state, **fields))


def make_many(count: int, state: str = "started", **fields: Any) -> QueueHarness:
    return QueueHarness(**{f"s{number}": make_record(state, str(number), **fields) for number in range(count)})


@pytest.fixture
def node() -> QueueHarness:
    """A node that must start proc:a."""
    return make_node()


# ---------------------------------------------------------------------------------------------------- selection


def test_no_job_without_a_request() -> None:
    arriving = make_record("migrate", target="n1", node="n2")
    assert QueueHarness(a=make_record("started", node="n2"), b=arriving, c=make_record("freeze")).is_idle


def test_request_is_executed_once() -> None:
    node = make_node("request_stop")
    node.execute()
    assert node.is_idle, "although the outcome is not yet published"
    node.publish()
    node.wait(1000.0)
    assert node.is_idle
    node.request("request_stop")
    assert node.is_due


def test_request_executed_by_an_earlier_process_run_is_not_repeated() -> None:
    node = make_node("migrate", target="n2")
    node.put_report(result="success")
    assert node.is_idle


def test_service_has_one_worker_at_a_time(node: QueueHarness) -> None:
    node.spawn()
    node.request("request_stop")
    assert node.is_idle
    node.end()
    assert node.is_due


def test_blocked_job_gains_no_place_in_the_queue() -> None:
    node = QueueHarness(b=make_record("request_stop"))
    node.spawn()
    node.end("busy", "proc:b", busy=Busy(PACKAGE_UPGRADE))
    assert node.is_idle
    node.wait(1)
    node.records["proc:c"] = make_record("request_stop", "8")
    assert node.next_sid() == "proc:c"
    node.wait()
    assert node.next_sid() == "proc:c"
    assert [job.sid for job in node.queue.waiting] == ["proc:c", "proc:b"]


def test_checks_of_many_services_need_one_round() -> None:
    node = make_many(5 * MAX_WORKERS)
    for sid, record in node.records.items():
        node.put_report(sid, record.request_id, result="success")
    assert all(node.spawn() for _ in node.records)
    assert node.queue.find_routine_checks(node.duties) == node.records.keys()
    node.records["proc:s0"] = make_record("request_stop", "stop")
    node.put_report("proc:s1", "1", result="unknown")
    node.put_report("proc:s2", problem=Problem(make_reason("timed out"), 0.0))
    assert node.records.keys() - node.queue.find_routine_checks(node.duties) == {"proc:s0", "proc:s1", "proc:s2"}
    node.restart_version = 1
    assert not node.queue.find_routine_checks(node.duties)


@pytest.mark.parametrize(
    ("state", "settings", "memory", "count"),
    [
        ("started", Settings(), "", 32),
        ("started", Settings(), "0", 32),
        ("request_stop", Settings(), "", 32),
        ("started", Settings(max_light_workers=1), "", 1),
        ("started", Settings(light_types="unit, proc"), "", 32),
        ("started", Settings(light_types="unit,process"), "", 4),
        ("started", Settings(), "1G", 4),
        ("started", Settings(max_workers=2), "1G", 2),
        ("migrate", Settings(), "", 4),
    ],
)
def test_light_and_heavy_jobs_have_their_own_limits(state: str, settings: Settings, memory: str, count: int) -> None:
    node = make_many(40, state, target="n1")
    node.settings, node.options = settings, {"memory": memory}
    assert len(list(iter(node.spawn, ""))) == count


@pytest.mark.parametrize("stop", [False, True])
def test_light_jobs_and_guests_do_not_starve_each_other(stop: bool) -> None:
    node = make_many(40)
    node.records |= {f"vm:{number}": make_record("started", str(number)) for number in range(100, 110)}
    node.settings = Settings()
    while node.spawn(stop=stop):
        pass
    assert Counter(sid.partition(":")[0] for sid in node.running) == {"proc": 32, "vm": 4}


def choose_further_sids(node: QueueHarness) -> list[str]:
    node.next_sid()
    node.queue.choose_ready_job(node.duties)
    return [job.sid for job in node.queue.further_jobs]


def test_batch_fills_the_free_workers_of_each_pool() -> None:
    node = make_many(10)
    node.records |= {f"vm:{number}": make_record("started", str(number)) for number in range(100, 110)}
    node.settings = Settings(max_light_workers=3, max_workers=2)
    assert Counter(sid.partition(":")[0] for sid in choose_further_sids(node)) == {"proc": 2, "vm": 2}


@pytest.mark.parametrize(("moving", "further"), [("vm:1", []), ("vm:2", ["vm:3"]), ("vm:4", ["vm:2", "vm:3"])])
def test_live_move_is_spawned_alone_and_keeps_its_place(moving: str, further: list[str]) -> None:
    node = make_many(0)
    node.records |= {f"vm:{number}": make_record("started", str(number)) for number in range(1, 5)}
    node.records[moving] = make_record("migrate", "9", target="n1")
    node.settings = Settings(max_workers=3)
    assert choose_further_sids(node) == further


SELF_REPORTING = Outcome("7", "proc:a", "success", is_self_reporting=True)
NOTICE = ExitNotice("proc:a")


@pytest.mark.parametrize(
    ("outcomes", "options", "interval_s"),
    [
        ((SELF_REPORTING,), {}, Timing(monitor_s=MONITOR_S).search_s),
        ((Outcome("7", "proc:a", "success"),), {}, MONITOR_S),
        ((SELF_REPORTING, NOTICE), {}, MONITOR_S),
        ((NOTICE, SELF_REPORTING), {}, MONITOR_S),
        ((SELF_REPORTING,), {"health": {"command": "true"}}, MONITOR_S),
        ((SELF_REPORTING,), {"member_health": {"db": {"command": "true"}}}, MONITOR_S),
    ],
)
def test_service_is_probed_rarely_only_while_its_exit_would_be_noticed(
    node: QueueHarness, outcomes: tuple[ServiceNews, ...], options: dict[str, Any], interval_s: float
) -> None:
    node.run()
    node.receive(NOTICE, NOTICE)  # further ones cause no early check
    node.spawn()
    node.receive(*outcomes)
    node.options = options
    assert node.wait_for_job() == interval_s


@pytest.mark.parametrize("forget", [JobQueue.forget_chosen, JobQueue.record_kill])
def test_service_whose_worker_is_forgotten_is_not_self_reporting(
    node: QueueHarness, forget: Callable[[JobQueue], None]
) -> None:
    node.spawn()
    forget(node.queue)
    assert not node.services["proc:a"].is_self_reporting


def test_light_services_get_more_presence_checks_at_a_time() -> None:
    jobs = [Job(f"{kind}{n}", f"{kind}:{n}", "new", {}) for kind in ("proc", "vm") for n in range(200)]
    due = PresenceChecks(MONITOR_S).select(jobs, (), NodeDuties.of_started("n1", ()), 0.0)
    assert Counter(job.sid.partition(":")[0] for job in due) == {"proc": 128, "vm": 4}


def test_batch_of_starts_keeps_the_limit_and_the_pauses() -> None:
    node = QueueHarness(**{f"s{number}": make_record("started", str(number)) for number in range(100, 260)})
    node.records["proc:s102"] = make_record("started", "102", failed_cycles=3)
    node.settings = Settings(max_light_workers=10)
    node.spawn()
    node.next_sid()
    node.queue.choose_ready_job(node.duties)
    assert [int(job.request_id) for job in node.queue.further_jobs] == [*range(103, 111)]


def test_repeated_presence_checks_do_not_starve_first_ones() -> None:
    checks, jobs = PresenceChecks(MONITOR_S), [Job(str(number), f"proc:s{number}", "new", {}) for number in range(12)]
    for now_s in (0.0, 10.0, 20.0):
        due = checks.select(jobs, (), QueueHarness().duties, now_s)
        assert len(due) == MAX_WORKERS
        checks.record([Outcome(job.request_id, job.sid, "absent") for job in due], now_s)
    assert len(checks.answers) == len(jobs)


def test_number_of_workers_is_limited() -> None:
    node = make_many(MAX_WORKERS + 2)
    assert [node.spawn() for _ in range(MAX_WORKERS + 1)] == [*map(str, range(MAX_WORKERS)), ""]
    assert node.spawn(stop=True) == ""
    node.end("success", "proc:s2")
    assert node.next_sid() == f"proc:s{MAX_WORKERS}"


def test_longest_waiting_job_is_first() -> None:
    node = QueueHarness(b=make_record("started", "1"))
    node.next_sid()
    node.wait(1.0)
    node.request("started", "2")
    assert node.next_sid() == "proc:b"
    node.records["proc:b"] = make_record("started", "3")
    node.wait(1.0)
    assert node.is_due


def test_equal_waiting_times_are_ordered_by_name() -> None:
    assert QueueHarness(b=make_record("started", "1"), a=make_record("started", "2")).is_due


@pytest.mark.parametrize(("state", "job"), [("started", "watch"), ("stopped", "stopped")])
def test_executed_requests_are_checked_periodically(state: str, job: str) -> None:
    node = make_node(state)
    node.run()
    node.wait(MONITOR_S - 0.1)
    assert node.is_idle
    node.wait(0.1)
    assert node.is_due
    node.spawn()
    assert node.job.state == job


def test_only_failed_checks_are_published(node: QueueHarness) -> None:
    node.run()
    node.wait()
    node.execute()
    assert node.services.unpublished_results == {}
    node.wait()
    assert node.run("down") == {"7": "down"}
    node.wait()
    assert node.is_idle


def test_failed_start_is_retried_before_it_is_published(node: QueueHarness) -> None:
    node.options = {"max_restart": 2}
    left = []
    for _ in range(2):
        node.spawn()
        left.append(node.job.retries_left)
        node.end("retry")
        assert node.services.unpublished_results == {}
        assert node.spawn() == "", "not in the round in which it has failed"
        node.wait_for_job()
    node.spawn()
    left.append(node.job.retries_left)
    node.end("failed")
    assert left == [2, 1, 0]
    assert node.publish() == {"7": "failed"}
    node.request("started")
    node.spawn()
    assert node.job.retries_left == 2


def test_pause_grows_with_each_failed_start(node: QueueHarness) -> None:
    node.options = {"max_restart": 9}
    pauses = []
    for _ in range(9):
        node.wait_for_job()
        node.execute("retry")
        pauses.append(node.wait_for_job())
    assert pauses == [1, 2, 4, 8, 16, 32, 60, 60, 60]


def test_start_pauses_after_failed_cycles_only_since_its_last_failure_on_this_node() -> None:
    node = make_node("started", failed_cycles=2)
    assert node.wait_for_job() == 0
    node.spawn()
    assert node.job.retries_left == 0
    node.end("failed")
    node.wait(1)
    node.request("started", failed_cycles=3)
    assert node.wait_for_job() == 3
    node.run(started=True)
    node.wait()
    assert node.is_due, "checks do not pause"


def test_stop_does_not_pause() -> None:
    assert make_node("request_stop", failed_cycles=9).is_due


# --------------------------------------------------------------------------------------- crashes and failed checks


def crash(node: QueueHarness, request_id: str, run_s: float = MONITOR_S) -> str:
    """Start the service, and let it exit. Returns the outcome that a worker would have."""
    node.request("started", request_id)
    node.wait_for_job()
    node.run()
    node.wait(run_s)
    node.run()
    node.wait()
    node.spawn()
    code = "failed" if node.job.crash_looping else "down"
    node.end(code)
    node.publish()
    return code


def test_repeated_exits_count_as_a_failure(node: QueueHarness) -> None:
    assert [crash(node, str(number)) for number in range(10, 17)] == [*("down", "down", "failed") * 2, "down"]
    assert list_reported(node.published, "exits") == {"proc:a": 7}


def test_exits_before_a_stable_run_do_not_count(node: QueueHarness) -> None:
    for number in range(10, 15):
        assert crash(node, str(number), Timing().crash_window_s) == "down"


def test_requested_restart_is_no_exit() -> None:
    node = start_version(1)
    node.version = node.restart_version = 2
    node.run("down")
    assert list_reported(node.published, "exits") == {}


def test_service_with_an_unknown_state_is_monitored_until_its_state_is_known(node: QueueHarness) -> None:
    for before, code in (("success", "unknown"), ("unknown", "unknown"), ("unknown", "success"), ("success", "down")):
        node.put_report(result=before)
        node.wait()
        assert node.run(code) == {"7": code}


def test_problem_is_published_until_it_is_over(node: QueueHarness) -> None:
    node.execute("retry", problem=Problem(make_reason("no space left"), 5.0))
    assert node.services.has_news
    node.publish()
    assert node.published.problems == {"proc:a": Problem(make_reason("no space left"), 5.0, tries=1)}
    node.wait_for_job()
    node.run(started=True)
    assert node.published.problems == {}


def test_failed_starts_of_an_old_request_do_not_count_for_a_new_one(node: QueueHarness) -> None:
    node.execute("retry")
    node.request("started")
    node.spawn()
    assert node.job.retries_left == 1


# ------------------------------------------------------------------------------------------------------- outcomes


def test_only_outcomes_of_current_requests_are_published() -> None:
    node = QueueHarness(a=make_record("started", "7"), b=make_record("started", "3", node="n2"))
    node.put_report("proc:b", "3", result="success")
    node.put_report("proc:a", "2", result="failed")
    assert node.run("failed") == {"3": "success", "7": "failed"}


def test_outcome_is_kept_until_it_is_published(node: QueueHarness) -> None:
    node.execute("failed")
    assert list_results(node.make_status()) == list_results(node.make_status()) == {"7": "failed"}


# ------------------------------------------------------------------------------------------------------- restarts


def start_version(version: int) -> QueueHarness:
    """Return a node whose service was started with this version of its configuration."""
    node = make_node()
    node.version = version
    node.run(started=True)
    return node


def test_version_of_a_start_is_published() -> None:
    assert list_reported(start_version(3).published, "version") == {"proc:a": 3}
    assert list_reported(start_version(0).published, "version") == {}


def test_version_is_that_of_the_job_not_of_a_later_change(node: QueueHarness) -> None:
    node.spawn()
    node.version = 1
    node.end("success", started=True)
    node.publish()
    assert list_reported(node.published, "version") == {}


def test_service_that_was_found_running_keeps_its_version() -> None:
    node = start_version(3)
    node.version = 4
    node.request("started")
    node.run()
    assert list_reported(node.published, "version") == {"proc:a": 3}


def test_new_service_is_taken_on_with_the_current_version() -> None:
    node = make_node("new")
    node.version = node.restart_version = 2
    node.run()
    assert list_reported(node.published, "version") == {"proc:a": 2}


def test_version_of_a_service_that_has_left_is_dropped() -> None:
    node = start_version(3)
    node.request("started", node="n2")
    node.publish()
    assert list_reported(node.published, "version") == {}


def test_requested_restart_is_carried_out_at_once_and_once() -> None:
    node = start_version(1)
    node.version = 2
    assert node.is_idle, "a change alone waits"
    node.restart_version = 2
    assert node.is_due
    node.spawn()
    assert (node.job.state, node.job.restart) == ("watch", True)
    node.end("down")
    node.publish()
    assert node.is_idle, "the master must request the start"
    node.request("started")
    node.execute(started=True)
    assert node.is_idle, "although the new version is not yet published"
    node.publish()
    assert node.is_idle


@pytest.mark.parametrize("state", ["freeze", "error", "stopped", "request_stop", "migrate"])
def test_only_started_services_are_restarted(state: str) -> None:
    node = start_version(1)
    node.version = node.restart_version = 2
    node.request(state, "7", target="n2")
    assert node.is_idle
    node.wait()
    assert not (node.spawn() and node.job.restart)


# ---------------------------------------------------------------------------------------------- before a shutdown


def test_everything_here_is_stopped_once_before_a_shutdown() -> None:
    node = QueueHarness(
        a=make_record("started", "1"), b=make_record("freeze", "2"), c=make_record("started", "3", node="n2")
    )
    assert not node.has_stopped_all()
    assert [node.spawn(stop=True) for _ in range(3)] == ["shutdown proc:a", "shutdown proc:b", ""]
    node.end()
    assert not node.has_stopped_all()
    node.end("success", "proc:b")
    assert node.has_stopped_all()
    assert node.services.unpublished_results == {}
    assert node.spawn(stop=True) == ""


def test_failed_stop_is_retried(node: QueueHarness) -> None:
    node.stop("stuck")
    assert not node.has_stopped_all()
    assert node.spawn(stop=True) == ""
    node.wait(1)
    assert node.spawn(stop=True) == "shutdown proc:a"


def test_service_is_not_started_after_its_stop_for_a_shutdown(node: QueueHarness) -> None:
    node.stop()
    assert node.spawn() == ""


def test_service_must_be_stopped_again_after_another_job() -> None:
    node = make_node("new")
    node.stop()
    node.execute()
    assert not node.has_stopped_all()


def test_node_without_services_is_stopped() -> None:
    node = QueueHarness(c=make_record("started", node="n2"))
    assert node.has_stopped_all()


# --------------------------------------------------------------------------------------------- any sequence of events

changes = st.tuples(
    st.sampled_from(["spawn", "spawn", "stop", "end", "end", "publish", "ask", "later"]),
    st.sampled_from(["a", "b", "c"]),
    st.sampled_from(["success", "failed", "retry", "stuck", "down", "wrong_node"]),
    st.sampled_from(["started", "request_stop", "stopped", "migrate", "freeze", "error"]),
)


@given(st.lists(changes, max_size=40))
def test_request_is_executed_until_it_has_an_outcome(steps: list[tuple[str, str, str, str]]) -> None:
    node = QueueHarness(a=make_record("started", "1"), b=make_record("request_stop", "2"))
    request_id, done = 2, dict[str, str]()
    for what, name, code, state in steps:
        sid = f"proc:{name}"
        if what in {"spawn", "stop"}:
            before = {*node.running}
            spawned = node.spawn(stop=what == "stop")
            new = {*node.running} - before
            assert len(new) == bool(spawned)
            for job in (node.running[each] for each in new):
                assert job.request_id not in done or job.state == "stopped" or done[job.request_id] == "success"
                assert (job.state == "watch") == (job.request_id in done and job.state not in {"stopped", "started"})
                assert job.state != "freeze"
        elif what == "end" and sid in node.running:
            job = node.running[sid]
            node.end(code, sid)
            if job.purpose is not Purpose.SHUTDOWN and code != "retry":
                done[job.request_id] = code
        elif what == "publish":
            published = node.publish()
            assert {each: done[each] for each in published} == published
        elif what == "ask":
            request_id += 1
            node.records[sid] = make_record(state, str(request_id))
        else:
            node.wait()
        assert sum(job.state not in {"watch", "stopped"} for job in node.running.values()) <= MAX_WORKERS
    named = {record.request_id for record in node.records.values()}
    running = {job.request_id for job in node.running.values()}
    assert {each for each in done if each in named - running} <= {*list_results(node.make_status())}


@pytest.mark.parametrize(
    ("state", "code", "next_state"),
    [("started", "failed", "relocate"), ("request_stop", "stuck", "error"), ("relocate", "stuck", "started")],
)
def test_problem_outlasts_the_request_that_follows_from_it(state: str, code: str, next_state: str) -> None:
    node, problem = make_node(state), Problem(make_reason("disk is locked"), 1.0)
    node.run(code, problem=problem)
    node.request(next_state)
    node.run()
    assert node.published.problems == {"proc:a": problem}


def test_problem_does_not_return_with_a_service_that_has_run_elsewhere() -> None:
    node = QueueHarness(a=ServiceRecord("started", "n2", "2", running=True))
    node.put_report(problem=Problem(make_reason("disk is locked"), 1.0))
    node.receive()
    assert not node.services.has_news
    node.request("started")
    assert node.make_status().problems == {}


@pytest.mark.parametrize(
    ("is_self_reporting", "notices", "interval_s"),
    [(False, (), MONITOR_S), (True, (), Timing().search_s), (True, (NOTICE,), 0.0)],
)
def test_evidence_expires_when_the_next_check_is_overdue(
    node: QueueHarness, is_self_reporting: bool, notices: tuple[ServiceNews, ...], interval_s: float
) -> None:
    node.spawn()
    assert node.services.list_unconfirmed(node.duties, node.now_s) == []
    node.end("success", is_self_reporting=is_self_reporting)
    node.publish()
    node.receive(*notices)
    expiry_s = node.now_s + interval_s + Timing().overdue_s
    assert [node.services.list_unconfirmed(node.duties, expiry_s + late_s) for late_s in (-0.1, 0.1)] == [[], ["7"]]


def test_result_of_an_earlier_lrm_is_no_evidence(node: QueueHarness) -> None:
    node.put_report(result="success")
    assert node.services.list_unconfirmed(node.duties, node.now_s) == ["7"]


def test_check_without_a_worker_is_due_again_at_once(node: QueueHarness) -> None:
    node.put_report(result="success")
    node.spawn()
    node.queue.forget_chosen()
    assert node.is_due


def test_upkeep_pauses_in_a_crash_loop(node: QueueHarness) -> None:
    node.run()
    node.crash_loops["proc:a"] = CrashLoop(9)
    assert node.run_upkeep(1000, "held").is_start_withheld
    assert node.run_upkeep(Timing().max_start_pause_s - 2, "held").is_start_withheld
    assert node.select_upkeep(1) is None
    assert not node.run_upkeep(1, "success").is_start_withheld
    assert list_reported(node.make_status(), "exits") == {"proc:a": 1}


@pytest.mark.parametrize(
    ("state", "codes"),
    [
        ("started", {"retry", "busy", "held"}),
        ("migrate", {"retry", "busy", "held", "unknown"}),
        ("new", {"retry", "busy", "held", "unknown"}),
    ],
)
def test_only_inconclusive_outcomes_are_retried(state: str, codes: set[str]) -> None:
    assert {
        code for code in ("success", "failed", "retry", "busy", "held", "unknown") if is_retried(state, code)
    } == codes


def test_failed_upkeep_is_repeated_after_growing_pauses(node: QueueHarness) -> None:
    node.run()
    node.run_upkeep(MONITOR_S, "retry")
    for pause_s in (1, 2, 4):
        assert node.select_upkeep(pause_s - 0.5) is None
        assert not node.run_upkeep(0.5, "retry").is_start_withheld


def test_pause_after_a_crash_under_an_earlier_lrm_begins_with_the_upkeep(node: QueueHarness) -> None:
    node.run()
    node.crash_loops["proc:a"] = CrashLoop(5, is_down=True)
    assert node.run_upkeep(1000, "held").is_start_withheld
    assert not node.run_upkeep(8, "success").is_start_withheld


def test_most_overdue_upkeep_is_first() -> None:
    node = QueueHarness(a=make_record("started", "1"), b=make_record("started", "2"))
    for sid in node.records:
        node.spawn()
        node.end("success", sid)
    assert [node.run_upkeep(MONITOR_S, "success").sid for _ in range(2)] == ["proc:a", "proc:b"]


def test_withheld_repair_is_no_failed_start(node: QueueHarness) -> None:
    node.run()
    node.wait()
    assert node.run("held") == {"7": "success"}
    assert node.is_due


@pytest.mark.parametrize(("code", "busy"), [("stuck", None), ("busy", Busy(PACKAGE_UPGRADE))])
def test_stop_that_cannot_end_delays_the_shutdown(node: QueueHarness, code: str, busy: Busy | None) -> None:
    node.options = {"fence_if_stuck": True}
    node.spawn(stop=True)
    node.end(code, busy=busy)
    assert node.queue.stops.is_delaying(node.duties, ())


def test_kill_withdraws_what_a_job_has_found(node: QueueHarness) -> None:
    node.put_report(result="success")
    node.execute(holder="n2", health={"": Health("healthy")})
    node.services["proc:a"].report.change(cleared=["8"])
    node.queue.record_kill()
    assert not node.services.has_news
    assert node.make_status() == node.published


def test_kill_leaves_a_crash_loop_and_a_wait(node: QueueHarness) -> None:
    loop = CrashLoop(crashes=2)
    wait = JobWait(make_reason("it has crashed"), 4.0)
    node.execute()
    node.services["proc:a"].report.record_crash_loop(loop, node.duties)
    node.services["proc:a"].report.record_wait(wait, node.duties)
    node.queue.record_kill()
    assert node.make_status().answers == {"7": RequestAnswer(crash_loop=loop, wait=wait)}


def test_interrupted_round_leaves_no_batch_for_the_next_spawn() -> None:
    node = make_many(10, "stopped")
    node.next_sid()
    node.queue.choose_ready_job(node.duties)
    assert len(node.queue.further_jobs) == 9
    node.queue.forget_chosen()
    assert node.queue.further_jobs == []


@pytest.mark.parametrize(("owner", "words"), [("n2", "has not released"), ("", "has not confirmed")])
def test_start_waits_for_the_owner_record_and_reports_why(node: QueueHarness, owner: str, words: str) -> None:
    node.queue.other_owners = {"proc:a": owner}
    assert node.is_idle
    assert "gate.due.not_owned" in [decision.row for decision in node.queue.gate.take_decisions()]
    node.wait(BRIEF_WAIT_S)
    assert node.is_idle
    wait = node.make_status().answers["7"].wait
    assert wait
    assert (wait.reason.code, wait.reason.subject, words in wait.reason.text) == (Cause.AWAITS_OWNER, owner, True)
    node.queue.other_owners = {}
    assert node.is_due


@pytest.mark.parametrize("state", ["new", "request_stop"])
def test_job_that_starts_nothing_needs_no_owner_record(state: str) -> None:
    node = make_node(state)
    node.queue.other_owners = {"proc:a": "n2"}
    assert node.is_due
