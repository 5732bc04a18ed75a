"""Which units belong to a ``unit`` service, whether they work, and whether they have ended."""

import pytest
from msgspec.structs import replace

from hacore.core.evidence.observations import (
    FailedCommand,
    Leftover,
    MainProcess,
    PendingStart,
    TopProcess,
    Unit,
    UnitLinks,
    UnitMemory,
    Units,
    Unmonitored,
)
from hacore.core.evidence.units import (
    is_abandoned,
    link_sockets,
    list_activated_sockets,
    list_linked,
    list_own_parts,
    list_parts,
    list_unbound,
    record_lost_disk,
    record_lost_hold,
    record_stop_failure,
    record_stop_progress,
    record_stop_request,
    update_memory,
)
from hacore.core.evidence.verdicts import Judgement, judge

LINKS = {
    "db.service": UnitLinks(
        consists_of=("db@1.service", "shared.service"),
        required_by=("client.service", "helper.service", "network.target"),
        started_by=("client.service", "helper.service", "network.target", "db.socket", "db.timer"),
        pulls_in=("dbus.service", "helper.service", "network.target"),
    ),
    "db@1.service": UnitLinks(part_of=("db.service", "all.target"), started_by=("db@1.path",)),
    "shared.service": UnitLinks(part_of=("db.service", "other.service")),
    **dict.fromkeys(("helper.service", "db.socket", "db@1.path", "db.timer", "client.service"), UnitLinks()),
}
BACKUP = {
    "db.service": UnitLinks(started_by=("dump.service",)),
    "dump.service": UnitLinks(started_by=("dump.timer",)),
    "dump.timer": UnitLinks(started_by=("db.service",)),
}
WRAPPER_LINKS = UnitLinks(consists_of=("db@1.service",), pulls_in=("db@1.service",))
WRAPPER = Unit("db.service", "active", type="oneshot", links=WRAPPER_LINKS)
INSTANCE = Unit("db@1.service", "active", pids=frozenset({7, 8}), main_pid=7, is_main_alive=True)
INACTIVE = Unit("db@1.service", "inactive")
QUEUED, ACTIVATING = replace(INACTIVE, has_job=True), replace(INACTIVE, state="activating")
SCRIPT = Unit("it.service", "active", type="forking", remains_after_exit=True, invocation="1", has_stop_command=True)
FAILED_STOP = FailedCommand("ExecStop", "/bin/stop", "1", was_killed=False)


def find(*units: Unit) -> Judgement:
    return judge("unit:it", [Units(units)])


def find_state(*units: Unit) -> str:
    return find(*units).state


def with_processes(
    unit: Unit, *, leaders: tuple[int, ...] = (), forked: tuple[int, ...] = (), others: tuple[int, ...] = ()
) -> Unit:
    """Return the unit at its next probe, when it has only these processes, all without a parent in the unit.

    Each of ``forked`` is in a session whose leader has ended. The ``others`` are in the session of the start command.
    """
    sessions = {pid: pid for pid in leaders} | {pid: pid + 100 for pid in forked} | dict.fromkeys(others, 1)
    top = tuple(TopProcess(*item) for item in sessions.items())
    unit = replace(unit, memory=update_memory(unit), command_pids=frozenset({1}))
    return replace(unit, pids=frozenset(sessions), top_processes=top)


def find_next_state(unit: Unit, **processes: tuple[int, ...]) -> str:
    return find_state(with_processes(unit, **processes))


DAEMON = with_processes(SCRIPT, leaders=(7,))


def after_failed_stop(unit: Unit, command: FailedCommand = FAILED_STOP) -> Unit:
    memory = record_stop_request(unit)
    return replace(unit, state="failed", pids=frozenset(), memory=memory, failed_stop_commands=(command,))


def test_parts_exclude_clients_timers_and_units_that_are_only_wanted() -> None:
    own = ["db.service", "db.socket", "db@1.service", "helper.service", "db@1.path"]
    assert list_own_parts("db.service", LINKS) == own
    assert {*list_parts("db.service", LINKS)} == {*own, "shared.service", "db.timer"}


def test_timer_that_the_start_activates_is_a_part_with_its_job() -> None:
    parts = ["db.service", "dump.timer", "dump.service"]
    assert list_own_parts("db.service", BACKUP) == list_parts("db.service", BACKUP) == parts
    assert list_own_parts("db.service", BACKUP | {"db.service": UnitLinks()}) == ["db.service"]


@pytest.mark.parametrize(
    ("between", "stopped"),
    [
        ("app.service", {"app.service", "dump.service", "dump.timer"}),
        ("app.target", {"dump.service", "dump.timer"}),
        ("network-online.target", set()),
        ("var.mount", set()),
        ("dev-sda.device", set()),
    ],
)
def test_stop_ends_other_triggers_unless_they_only_need_the_machine(between: str, stopped: set[str]) -> None:
    links = BACKUP | {"db.service": UnitLinks(started_by=(between,)), between: BACKUP["db.service"]}
    links["dump.timer"] = UnitLinks()
    assert list_own_parts("db.service", links) == ["db.service"]
    assert {*list_parts("db.service", links)} == {"db.service", *stopped}


def test_service_that_starts_with_the_unit_and_wants_it_is_a_part() -> None:
    links = BACKUP | {"dump.service": UnitLinks(started_by=("db.service",))}
    assert list_parts("db.service", links) == ["db.service", "dump.service"]


@pytest.mark.parametrize(("started_by", "is_part"), [((), True), (("multi-user.target",), False)])
def test_daemon_that_starts_the_unit_and_that_the_unit_needs_is_no_part_if_the_boot_starts_it(
    started_by: tuple[str, ...], is_part: bool
) -> None:
    links = {
        "db.service": UnitLinks(started_by=("docker.service",), pulls_in=("docker.service",)),
        "docker.service": UnitLinks(started_by=("db.service", *started_by)),
    }
    assert ("docker.service" in list_parts("db.service", links)) == is_part


def test_instances_of_one_target_are_no_parts_of_each_other() -> None:
    """Each of Ceph's daemons wants the target for which it is enabled."""
    names = ("mon@a.service", "mon@b.service")
    links = dict.fromkeys(names, UnitLinks(started_by=("mon.target",))) | {"mon.target": UnitLinks(started_by=names)}
    assert list_parts("mon@a.service", links) == ["mon@a.service"]


def test_starters_of_a_shared_part_are_left_alone() -> None:
    shared = replace(LINKS["shared.service"], started_by=("dump.service",))
    assert "dump.timer" not in list_parts("db.service", BACKUP | LINKS | {"shared.service": shared})


def test_unit_that_only_wants_the_service_is_not_needed_and_gets_its_own_stop() -> None:
    wrapper = replace(WRAPPER, links=replace(WRAPPER_LINKS, pulls_in=("db@1.service", "archiver.service")))
    archiver = Unit("archiver.service", "activating", "auto-restart")
    units = (wrapper, INSTANCE, archiver, Unit("dump.timer", "active"), Unit("dump.service", "failed"))
    assert find_state(*units) == "running"
    assert PendingStart() not in find(*units).observations
    assert list_unbound(units) == ["archiver.service"]


@pytest.mark.parametrize(
    ("instance", "state"),
    [
        (INSTANCE, "running"),
        (replace(INSTANCE, is_main_alive=False), "broken"),
        (replace(INSTANCE, has_just_restarted=True), "broken"),
        (replace(INSTANCE, state="deactivating"), "broken"),
        (replace(INACTIVE, state="activating", sub_state="auto-restart"), "broken"),
        (replace(INACTIVE, state="failed"), "broken"),
        (INACTIVE, "broken"),
        (QUEUED, "running"),
        (replace(INACTIVE, was_skipped=True), "running"),
        (replace(INACTIVE, type="oneshot"), "running"),
    ],
)
def test_wrapper_works_only_with_its_instance(instance: Unit, state: str) -> None:
    assert find_state(WRAPPER, instance) == state


def test_part_that_the_unit_does_not_start_may_fail() -> None:
    assert find_state(WRAPPER, INSTANCE, Unit("db@2.service", "failed")) == "running"


@pytest.mark.parametrize(
    "part",
    [
        INSTANCE,
        replace(INSTANCE, state="deactivating"),
        QUEUED,
        replace(INACTIVE, pids=frozenset({8})),
        replace(INACTIVE, state="a-new-state"),
        Unit("db.socket", "active"),
    ],
)
def test_service_has_not_ended_before_all_its_parts(part: Unit) -> None:
    wrapper = replace(WRAPPER, state="inactive")
    assert find_state(wrapper, INACTIVE) == "stopped"
    assert (find_state(wrapper, part), find(wrapper, part).is_present) == ("broken", True)


def test_main_processes_and_pending_starts_are_passed_on() -> None:
    assert MainProcess(is_alive=True, pid=7) in find(WRAPPER, INSTANCE).observations
    assert PendingStart() in find(WRAPPER, ACTIVATING).observations


@pytest.mark.parametrize("state", ["reloading", "active"])
def test_reload_or_queued_stop_is_no_pending_start(state: str) -> None:
    found = find(replace(INSTANCE, state=state, has_job=True))
    assert (found.state, PendingStart() in found.observations) == ("running", False)


@pytest.mark.parametrize("unit", [ACTIVATING, QUEUED])
@pytest.mark.parametrize(("read_s", "state"), [(159, "running"), (160, "broken")])
def test_start_is_pending_until_its_timeout(unit: Unit, read_s: float, state: str) -> None:
    unit = replace(unit, memory=update_memory(replace(unit, read_s=100)), read_s=read_s)
    found = judge("unit:it", [Units([unit], start_timeout_s=60)])
    assert (found.state, PendingStart() in found.observations) == (state, state == "running")
    assert not record_stop_failure(unit).starting_since_s


def test_pending_start_does_not_hide_a_failed_stop() -> None:
    found = find(ACTIVATING, after_failed_stop(SCRIPT))
    assert "systemctl reset-failed it.service" in found.ended.reason


def test_only_a_unit_that_never_had_a_process_is_not_monitored() -> None:
    assert (find_state(SCRIPT), Unmonitored() in find(SCRIPT).observations) == ("running", True)
    assert Unmonitored() not in find(WRAPPER, INSTANCE).observations
    assert find_next_state(with_processes(SCRIPT, others=(7, 8))) == "broken"


@pytest.mark.parametrize("daemon", [DAEMON, with_processes(SCRIPT, others=(7,))])
def test_children_do_not_replace_their_daemon(daemon: Unit) -> None:
    assert MainProcess(is_alive=True, pid=7) in find(daemon).observations
    orphans = with_processes(daemon, leaders=(8,))
    assert str(find(orphans).explain()) == "unit:it: it.service has lost its main process"
    assert find_next_state(orphans, leaders=(8,)) == "broken"


def test_each_daemon_is_needed_but_no_background_job() -> None:
    unit = with_processes(SCRIPT, leaders=(7, 8), others=(9,))
    assert find_next_state(unit, leaders=(7, 8)) == "running"
    assert find_next_state(unit, leaders=(7,), others=(9,)) == "broken"


@pytest.mark.parametrize("survivor", [7, 8])
def test_daemons_that_fork_twice_are_needed(survivor: int) -> None:
    unit = with_processes(SCRIPT, forked=(7, 8), others=(9,))
    assert find_next_state(unit, forked=(7, 8)) == "running"
    assert find_next_state(unit, forked=(survivor,), others=(9,)) == "broken"


def test_orphans_in_the_session_of_a_daemon_or_its_worker_are_not_needed() -> None:
    top = (TopProcess(7, session=6), TopProcess(8, session=6), TopProcess(10, session=9))
    assert update_memory(replace(SCRIPT, pids=frozenset({7, 8, 9, 10}), top_processes=top)).main_pids == (7,)


@pytest.mark.parametrize(
    ("after", "needed"), [((7, 20), (7, 20)), ((7, 8, 12), (7, 8)), ((20, 21), (20, 21)), ((20,), (7, 8))]
)
def test_reload_keeps_the_number_of_daemons(after: tuple[int, ...], needed: tuple[int, ...]) -> None:
    reloaded = replace(with_processes(with_processes(SCRIPT, forked=(7, 8)), forked=after), reload_pid=19)
    assert update_memory(reloaded).main_pids == needed


def test_reload_may_replace_the_daemon() -> None:
    reloaded = replace(with_processes(DAEMON, leaders=(7, 20)), reload_pid=19)
    assert find_next_state(reloaded, leaders=(20,)) == "running"
    assert find_next_state(reloaded, leaders=(7,)) == "broken"


@pytest.mark.parametrize(("kind", "state"), [("forking", "broken"), ("oneshot", "running")])
def test_script_that_had_a_daemon_must_have_one_after_its_next_start(kind: str, state: str) -> None:
    crashed = with_processes(with_processes(replace(SCRIPT, type=kind), leaders=(7,)))
    assert find_state(replace(crashed, invocation="2")) == state


def test_failed_stop_command_counts_unless_the_daemon_had_crashed_or_was_killed() -> None:
    killed = replace(FAILED_STOP, was_killed=True)
    assert find_state(after_failed_stop(DAEMON)) == "broken"
    assert find_state(after_failed_stop(with_processes(DAEMON))) == "stopped"
    assert find_state(after_failed_stop(DAEMON, killed)) == "stopped"
    assert find_state(after_failed_stop(SCRIPT, killed)) == "broken"


def test_kernel_decides_about_a_daemon_whose_stop_command_has_failed_without_its_disk() -> None:
    assert find_state(after_failed_stop(replace(DAEMON, memory=record_lost_disk(DAEMON)))) == "stopped"
    assert find_state(after_failed_stop(replace(SCRIPT, memory=record_lost_disk(SCRIPT)))) == "broken"


@pytest.mark.parametrize(("unit", "state"), [(DAEMON, "stopped"), (SCRIPT, "broken")])
def test_loss_of_the_disk_also_explains_a_stop_command_that_has_failed_before(unit: Unit, state: str) -> None:
    failed = after_failed_stop(unit)
    failed = replace(failed, memory=record_stop_failure(failed))
    assert find_state(failed) == "broken"
    assert find_state(replace(failed, memory=record_lost_disk(failed))) == state


def test_failed_stop_command_does_not_count_after_the_loss_of_a_hold() -> None:
    assert find_state(after_failed_stop(SCRIPT)) == "broken"
    assert find_state(after_failed_stop(replace(SCRIPT, memory=record_lost_hold(SCRIPT)))) == "stopped"


@pytest.mark.parametrize(
    ("kind", "waited_s", "setting", "state"),
    [
        ("forking", 5, "ExecStop", "stopped"),
        ("forking", 1, "ExecStop", "broken"),
        ("forking", 5, "ExecStopPost", "broken"),
        ("oneshot", 5, "ExecStop", "broken"),
    ],
)
def test_stop_command_may_give_up_on_a_slow_daemon(kind: str, waited_s: float, setting: str, state: str) -> None:
    unit = with_processes(replace(SCRIPT, type=kind), leaders=(7,))
    unit = replace(unit, state="deactivating", sub_state="stop", state_age_s=waited_s, memory=record_stop_request(unit))
    unit = replace(unit, memory=record_stop_progress(unit))
    assert find_state(after_failed_stop(unit, replace(FAILED_STOP, setting=setting))) == state


def test_failed_stop_lasts_until_the_unit_is_reset() -> None:
    failed = after_failed_stop(SCRIPT)
    reloaded = replace(failed, memory=record_stop_failure(failed), failed_stop_commands=())
    assert "systemctl reset-failed it.service" in str(find(reloaded).explain())
    assert not find(reloaded).is_present
    assert find_state(replace(reloaded, state="inactive")) == "stopped"


def test_daemon_that_was_told_to_stop_may_finish() -> None:
    exiting = replace(DAEMON, state="inactive", memory=record_stop_request(DAEMON))
    assert not is_abandoned(exiting)
    assert is_abandoned(replace(exiting, pids=frozenset({8})))
    assert is_abandoned(replace(exiting, has_stop_command=False))


def test_background_job_does_not_replace_a_daemon_that_has_outlived_its_reload() -> None:
    reloaded = replace(with_processes(DAEMON, leaders=(7,), others=(9,)), reload_pid=19)
    assert find_next_state(reloaded, leaders=(7,)) == "running"
    assert find_next_state(reloaded, others=(9,)) == "broken"


@pytest.mark.parametrize(("sub_state", "state"), [("exited", "running"), ("running", "broken")])
def test_helper_whose_script_has_succeeded_has_not_lost_its_main_process(sub_state: str, state: str) -> None:
    named = replace(INSTANCE, links=UnitLinks(required_by=("helper.service",), pulls_in=("helper.service",)))
    helper = Unit("helper.service", "active", sub_state, remains_after_exit=True, memory=UnitMemory(main_pids=(9,)))
    assert find_state(named, helper) == state


def test_stopped_unit_does_not_hide_other_observations() -> None:
    assert judge("unit:it", [Leftover("a container"), Units([INACTIVE])]).state == "broken"


def test_parts_are_listed_before_their_links_are_known() -> None:
    assert list_linked("a", {"a": UnitLinks(consists_of=("b",), started_by=("c",))}) == ["a", "b", "c"]


@pytest.mark.parametrize(
    ("kind", "before", "state"),
    [("oneshot", "activating", "broken"), ("simple", "activating", "stopped"), ("simple", "reloading", "broken")],
)
def test_failed_stop_counts_if_the_unit_has_worked_or_needs_no_process(kind: str, before: str, state: str) -> None:
    assert find_state(after_failed_stop(Unit("it.service", before, type=kind))) == state


def test_only_a_stop_command_that_waits_for_its_daemon_is_slow() -> None:
    unit = replace(with_processes(DAEMON, leaders=(7,)), sub_state="stop", state_age_s=3)
    units = (unit, replace(unit, sub_state="stop-post"), with_processes(unit))
    assert [record_stop_progress(it).was_slow for it in units] == [True, False, False]


def test_remains_are_named_unless_the_unit_has_crashed() -> None:
    crashed = replace(INSTANCE, state="activating", sub_state="auto-restart")
    units = (INSTANCE, replace(INSTANCE, state="inactive"), crashed)
    assert ["7, 8" in find(unit).ended.reason for unit in units] == [True, True, False]


@pytest.mark.parametrize("is_alive", [False, True])
def test_main_process_outside_the_control_group_is_monitored(is_alive: bool) -> None:
    unit = replace(INSTANCE, pids=frozenset(), is_main_alive=is_alive)
    assert (MainProcess(is_alive=True, pid=7) in find(unit).observations) == is_alive


def test_job_belongs_to_its_timer_although_it_is_part_of_another_unit() -> None:
    links = {**LINKS, "it.timer": UnitLinks(jobs=("shared.service",))}
    assert list_own_parts("it.timer", links) == ["it.timer", "shared.service"]


@pytest.mark.parametrize(
    ("job", "without_timer"),
    [
        (INACTIVE, "stopped"),
        (replace(INACTIVE, state="failed"), "stopped"),
        (QUEUED, "broken"),
        (replace(INSTANCE, state="activating", has_job=True), "broken"),
        (INSTANCE, "broken"),
    ],
)
def test_job_counts_only_for_the_end_of_a_timer(job: Unit, without_timer: str) -> None:
    timer = Unit("it.timer", "active", links=UnitLinks(pulls_in=(job.name,), jobs=(job.name,)))
    found = find(timer, job)
    assert found.state == "running"
    assert not any(isinstance(it, PendingStart | Unmonitored | MainProcess) for it in found.observations)
    assert find_state(replace(timer, state="inactive"), job) == without_timer


def test_socket_is_a_part_if_its_instances_pull_the_unit_in() -> None:
    links = {
        "db.service": UnitLinks(pulls_in=("check.socket", "log.socket", "dbus.service")),
        "check@1.service": UnitLinks(pulls_in=("db.service", "sysinit.target")),
        **dict.fromkeys(("check.socket", "log.socket", "log@1.service"), UnitLinks()),
    }
    assert list_activated_sockets("db.service", links) == ["check.socket", "log.socket"]
    linked = link_sockets({"check.socket": "check@1.service", "log.socket": "log@1.service"}, links)
    assert list_parts("db.service", linked) == ["db.service", "check.socket"]
