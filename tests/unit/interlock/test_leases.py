"""The parts of a lease: the agreements of its peers, the watchdog's deadline, and the final kill."""

import pytest
from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.protocol.job_requests import EndOrphans, FindResetReasons, KillServices
from hacore.core.protocol.lease_requests import AskPeers, LeaseMessage
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.store_requests import ABSENT, Transact
from hacore.core.protocol.watchdog_requests import (
    NO_ANSWER,
    NO_DEADLINE,
    Accepted,
    CloseWatchdog,
    KeepAlive,
    OpenWatchdog,
    Refused,
    ResumeWatchdog,
)
from hacore.interlock.deadline import WatchdogDeadline
from hacore.interlock.extension import LeaseExtension
from hacore.interlock.kill import FinalKill, KillOrder
from hacore.interlock.lease import Lease
from hacore.interlock.locks import Lock, agent_lock_key
from tests.unit.core.daemons.scripted_host import TIMEOUT, TIMING, ScriptedHost

# ------------------------------------------------------------------------------------------------------- extensions


def is_extended(extension: LeaseExtension, agreeing: str, now_s: float = 100) -> bool:
    number = extension.make_request(now_s).number
    extension.record([LeaseMessage(node, number) for node in agreeing])
    return extension.is_agreed


def test_extension_needs_all_peers_and_counts_from_the_first_request() -> None:
    extension = LeaseExtension(0)
    extension.rely_on("abc")
    assert not extension.is_agreed
    assert not is_extended(extension, "ad", 100)
    assert extension.make_request(101) == AskPeers(("b", "c"), 1)
    assert is_extended(extension, "bc", 102)
    assert extension.asked_s == 100


def test_agreement_to_an_earlier_request_does_not_count() -> None:
    extension = LeaseExtension(0)
    extension.rely_on("a")
    assert is_extended(extension, "a")
    extension.rely_on("a")
    extension.record([LeaseMessage("a", 1)])
    assert extension.make_request(101) == AskPeers(("a",), 2)
    extension.record([LeaseMessage("a", 1)])
    assert not extension.is_agreed


def test_unconfirmed_lock_adds_peers_but_does_not_make_them_known() -> None:
    extension = LeaseExtension(0)
    extension.include("ab", 0)
    assert not is_extended(extension, "ab")
    extension.rely_on("ab")
    extension.include("ac", 0)
    assert extension.missing == ("a", "b", "c")


@pytest.mark.parametrize(("confirmed_s", "unconfirmed_s"), [(50, 0), (0, 50), (50, 90), (90, 50)])
def test_shortest_grace_period_limits_extensions_on_the_worst_clocks(confirmed_s: float, unconfirmed_s: float) -> None:
    extension = LeaseExtension(drift=0.25)
    extension.rely_on("a", confirmed_s, sent_s=100)
    extension.include("a", unconfirmed_s)
    assert is_extended(extension, "a", 130)
    extension.close_request()
    assert not is_extended(extension, "a", 130.1)


def test_lease_relies_on_what_its_lock_says() -> None:
    host, lease = ScriptedHost(), Lease("a", TIMING)
    assert (lease.lock, lease.sent_s, lease.is_extended, lease.is_renewed) == (ABSENT, 0, False, False)
    lock = Lock("a", peers=("a",), grace_s=180)
    assert host.serve(lease.write(lock, {}, {}))
    assert (host.get_lock(agent_lock_key("a")), lease.sent_s, lease.is_renewed) == (lock, 100, True)
    lease.record_renewal()
    assert is_extended(lease.extension, "a", 279)
    lease.extension.close_request()
    assert not is_extended(lease.extension, "a", 280)
    host.answers[Transact] = TIMEOUT
    assert not host.serve(lease.write(Lock("a", peers=(*"abc",)), {}, {}))
    assert (lease.extension.needed, lease.is_renewed) == ({*"abc"}, False)


def test_unconfirmed_lock_without_peers_ends_all_extensions() -> None:
    extension = LeaseExtension(0)
    extension.rely_on("ab")
    extension.include((), 0)
    assert not is_extended(extension, "ab")


# --------------------------------------------------------------------------------------------------------- deadline


def is_resume_due(deadline: WatchdogDeadline) -> bool:
    deadline.begin_round()
    return deadline.is_resume_due


def test_new_lrm_has_no_deadline_but_may_have_inherited_one() -> None:
    deadline = WatchdogDeadline(TIMING)
    assert (deadline.at_s, deadline.was_accepted, deadline.is_resume_due) == (0, False, False)
    assert deadline.can_open() is None
    assert is_resume_due(deadline)


def test_only_an_accepted_deadline_counts() -> None:
    host, deadline = ScriptedHost(), WatchdogDeadline(TIMING)
    host.serve(deadline.open(100))
    assert host.asked == [OpenWatchdog(120)]
    host.serve(deadline.move(103))
    assert (host.asked, deadline.was_accepted) == ([KeepAlive(123)], True)
    host.answers[KeepAlive] = NO_ANSWER
    host.serve(deadline.move(106))
    assert (deadline.was_accepted, deadline.at_s, deadline.kill_at_s) == (False, 123, 119)


@pytest.mark.parametrize("kind", [OpenWatchdog, CloseWatchdog])
def test_request_without_an_answer_may_leave_a_deadline(kind: type) -> None:
    host, deadline = ScriptedHost(), WatchdogDeadline(TIMING)
    for answer in (Accepted(), NO_ANSWER):
        host.answers[kind] = answer
        host.serve(deadline.open(100) if kind is OpenWatchdog else deadline.close())
        assert (deadline.was_accepted, is_resume_due(deadline)) == (answer != NO_ANSWER, answer == NO_ANSWER)


@pytest.mark.parametrize(("answer", "at_s"), [(Accepted(107), 107), (NO_DEADLINE, 0), (NO_ANSWER, 0)])
def test_resume_is_repeated_until_it_has_a_clear_answer(answer: Accepted | Refused, at_s: float) -> None:
    host, deadline = ScriptedHost(), WatchdogDeadline(TIMING)
    host.answers[ResumeWatchdog] = answer
    host.serve(deadline.resume())
    assert (deadline.at_s, is_resume_due(deadline)) == (at_s, answer == NO_ANSWER)
    assert deadline.was_accepted == ("lrm_resumed" in host.list_events()) == (at_s > 0)


@pytest.mark.parametrize("first", [NO_DEADLINE, NO_ANSWER])
def test_lrm_that_resumes_its_own_deadline_reports_no_crash(first: Refused) -> None:
    host, deadline = ScriptedHost(), WatchdogDeadline(TIMING)
    host.answers[ResumeWatchdog] = first
    host.serve(deadline.resume())
    host.answers[OpenWatchdog] = NO_ANSWER if first == NO_DEADLINE else Accepted()
    host.serve(deadline.open(100))
    host.answers[ResumeWatchdog] = Accepted(120)
    host.serve(deadline.resume())
    assert (deadline.at_s, host.list_events()) == (120, [])


def test_crash_is_reported_also_if_the_first_resume_has_no_answer() -> None:
    host, deadline = ScriptedHost(), WatchdogDeadline(TIMING)
    for answer, events in ((NO_ANSWER, []), (Accepted(107), ["lrm_resumed"])):
        host.answers[ResumeWatchdog] = answer
        host.serve(deadline.resume())
        assert host.list_events() == events


@pytest.mark.parametrize(
    ("refusals_s", "can_open"), [((), True), ((100, 129), None), ((100, 115, 130), False), ((100, 130), None)]
)
def test_watchdog_is_defective_after_refusals_for_a_whole_lease(
    refusals_s: tuple[float, ...], can_open: bool | None
) -> None:
    host, deadline = ScriptedHost(), WatchdogDeadline(TIMING)
    host.serve(deadline.open(90))
    host.answers[OpenWatchdog] = NO_ANSWER
    for now_s in refusals_s:
        host.serve(deadline.open(now_s))
    assert deadline.can_open() is can_open
    ScriptedHost().serve(deadline.open(140))
    assert deadline.can_open()


# ------------------------------------------------------------------------------------------------------------- kill

DUTIES = NodeDuties.of_started("a", ["proc:x"])
ORDER = KillOrder(DUTIES.kill_jobs(), (), (), 120, ("b",), is_verifiable=True, is_shutting_down=False)


@pytest.mark.parametrize(
    ("findings", "is_killed", "event"),
    [
        ([(), ()], True, "services_killed"),
        ([()], False, "kill_failed"),
        ([("storage",)], True, "reset_needed"),
        ([(), ("storage",)], True, "reset_needed"),
    ],
)
def test_reasons_for_a_reset_are_sought_before_and_after_the_kill(
    findings: list[tuple[str, ...]], is_killed: bool, event: str
) -> None:
    host, kill, remaining = ScriptedHost(), FinalKill(), iter(findings)
    host.answers |= {FindResetReasons: lambda _: next(remaining), KillServices: is_killed}
    host.serve(kill.kill_services(ORDER))
    assert host.asked[0] == FindResetReasons(DUTIES.kill_jobs(), 120)
    assert host.list_asked(KillServices) == [KillServices(DUTIES.kill_jobs(), 120)]
    assert (kill.is_nothing_left, kill.reset_reasons, host.list_events()) == (is_killed, findings[-1], [event])
    assert host.list_asked(EmitEvent)[0].fields["missing_peers"] == ["b"]


def test_marked_node_is_reset() -> None:
    host, duties = ScriptedHost(), NodeDuties.of_started("a", ["proc:x"])
    duties.status.nodes["a"] = "fence"
    host.answers[FindResetReasons] = lambda request: request.known
    host.serve(FinalKill().kill_services(replace(ORDER, known_reasons=duties.list_reset_reasons(), is_marked=True)))
    fields = {"services": ["proc:x"], "marked": True, "missing_peers": [], "failed_stops": False}
    fields["reasons"] = [*duties.list_reset_reasons()]
    assert host.list_asked(EmitEvent) == [EmitEvent("reset_needed", fields)]


def test_end_of_orphans_does_not_count_for_a_kill_that_cannot_be_verified() -> None:
    host, kill = ScriptedHost(), FinalKill()
    results = [kill.is_nothing_left]
    for action in (kill.end_orphans(), kill.kill_services(replace(ORDER, is_verifiable=False))):
        host.serve(action)
        results.append(kill.is_nothing_left)
    assert results == [False, True, False]


def test_new_lrm_inherits_the_reasons_for_a_reset() -> None:
    host, kill = ScriptedHost(), FinalKill()
    host.answers |= {FindResetReasons: ("storage",), EndOrphans: False}
    host.serve(kill.end_orphans())
    assert (kill.reset_reasons, kill.is_nothing_left) == (("storage",), False)


@pytest.mark.parametrize(
    ("is_shutting_down", "stopped", "is_killed", "events"),
    [
        (True, ["proc:x"], True, []),
        (False, ["proc:x"], True, ["services_killed"]),
        (True, [], True, ["services_killed"]),
        (True, ["proc:x"], False, ["kill_failed"]),
    ],
)
def test_kill_is_reported_unless_a_shutdown_has_stopped_everything(
    is_shutting_down: bool, stopped: list[str], is_killed: bool, events: list[str]
) -> None:
    host = ScriptedHost()
    host.answers[KillServices] = is_killed
    jobs = DUTIES.kill_jobs(stopped)
    host.serve(FinalKill().kill_services(replace(ORDER, is_shutting_down=is_shutting_down, jobs=jobs)))
    assert host.list_events() == events
