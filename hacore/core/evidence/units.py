"""What the states of systemd's units show about a ``unit`` service.

The service is the named unit with its *parts*. These are *tied* to it:

- the units that are ``PartOf=`` it, such as the instances behind an empty wrapper;
- its helpers: service units that it pulls in, and that require it or are bound to it. With a dependency in only one
  direction, a unit is a client, or may serve others;
- the sockets and paths that activate it;
- if it is a timer, its *job*: the unit that it activates;
- and the units that are tied to these.

The other parts are the units that its start activates, and that can start it again. Debian's ``pg_dump@.timer`` starts
with PostgreSQL but does not stop with it, and its job wants the server. So it started a second server after a move.

It has ended when all of them are down. It works while the named unit and the tied service units that it pulls in are
active, and have their main processes. ``ActiveState`` alone does not show that: a unit with ``RemainAfterExit=yes``
stays active without a process, and one without ``MainPID`` while any child lives. So each node keeps a
:class:`UnitMemory` of the main processes that it has seen.

A timer works while it is active, whether its job is idle, runs or has failed: a restart or a move might repeat the job.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable, Mapping, Sequence

from msgspec.structs import replace

from hacore.core.evidence.observations import (
    Evidence,
    Leftover,
    MainProcess,
    PendingStart,
    Report,
    Unit,
    UnitLinks,
    UnitMemory,
    Units,
    Unmonitored,
    abbreviate,
)
from hacore.core.protocol.reasons import Cause, Reason

STOPPED_STATES = frozenset({"inactive", "failed"})
MACHINE_TARGET = re.compile(
    r"(sysinit|basic|multi-user|network(-online|-pre)?|(local|remote)-fs|nss(-user)?-lookup|time-(sync|set))\.target"
)
SLOW_STOP_S = 3.0
"""A stop command that has waited this long for its daemon may give up with an error, as those of init scripts do."""

# ----------------------------------------------------------------------------------------------------------- parts


def list_linked(name: str, links: Mapping[str, UnitLinks]) -> list[str]:
    """Return the units whose links decide what the parts are. The result is complete if ``links`` has them all."""
    return _add_starters(_list_tied(name, links), links)


def list_activated_sockets(name: str, links: Mapping[str, UnitLinks]) -> list[str]:
    """Return the sockets that the unit and its tied units pull in."""
    tied = (links[part] for part in _list_tied(name, links) if part in links)
    return [unit for part in tied for unit in part.pulls_in if unit.endswith(".socket")]


def link_sockets(instances: Mapping[str, str], links: Mapping[str, UnitLinks]) -> dict[str, UnitLinks]:
    """Return the links in which sockets with ``Accept=yes`` start whatever their instances pull in.

    ``instances`` has one instance per socket. systemd shows these links only while a connection lasts.
    """
    # Such a socket once stayed active on the old node after a move, where a connection could start a second copy.
    linked = dict(links)
    for socket, instance in instances.items():
        for name in links.keys() & links.get(instance, UnitLinks()).pulls_in:
            linked[name] = replace(linked[name], started_by=(*linked[name].started_by, socket))
    return linked


def list_parts(name: str, links: Mapping[str, UnitLinks]) -> list[str]:
    """Return the units that a stop must end: the unit, its own parts, and two kinds of other units.

    - A tied unit may also be part of another service unit, and run for that one. systemd stops it with either.
    - A timer, socket or path that an operator has started would start the service again, too. It ends with the units
      through which it would do so.
    """
    own = list_own_parts(name, links)
    starters = _add_starters(own, links)
    triggered = _add_started(filter(is_trigger, starters), starters, links)
    return [*dict.fromkeys((*_list_tied(name, links), *own, *filter(_is_stoppable, triggered)))]


def list_own_parts(name: str, links: Mapping[str, UnitLinks]) -> list[str]:
    """Return the unit, and the parts that run only for it."""
    tied = _list_tied(name, links)

    def is_own(part: str) -> bool:
        return part in links[name].jobs or all(owner in tied for owner in links[part].part_of if is_service(owner))

    own = follow([name], lambda part: filter(is_own, _list_direct_parts(links[part])))
    return _add_started(own, [*filter(_is_stoppable, _add_starters(own, links))], links)


def _list_tied(name: str, links: Mapping[str, UnitLinks]) -> list[str]:
    return follow([name], lambda part: _list_direct_parts(links.get(part, UnitLinks())))


def _list_direct_parts(links: UnitLinks) -> list[str]:
    # Debian's postgresql.service and postfix.service only wrap their instances. A stop that did not wait for these
    # could leave the server running on two nodes after a move.
    helpers = [name for name in links.required_by if name in links.pulls_in and is_service(name)]
    return [*links.consists_of, *helpers, *filter(is_listener, links.started_by), *links.jobs]


def _add_starters(names: Iterable[str], links: Mapping[str, UnitLinks]) -> list[str]:
    """Return these units, and those that can start them, also through others.

    The search ends at the units of the machine, on which any job may depend. These include a daemon that the boot
    starts and the unit needs: enabling a unit with ``WantedBy=docker.service`` must not make Docker its part.
    """

    def can_follow(name: str) -> bool:
        return not name.endswith((".device", ".mount")) and not MACHINE_TARGET.match(name)

    def list_next(name: str) -> list[str]:
        own = links.get(name, UnitLinks())
        shared = [other for other in own.pulls_in if _is_daemon_of_machine(other, links)]
        return [starter for starter in own.started_by if can_follow(starter) and starter not in shared]

    return follow(names, list_next)


def _is_daemon_of_machine(name: str, links: Mapping[str, UnitLinks]) -> bool:
    return is_service(name) and any(map(MACHINE_TARGET.match, links.get(name, UnitLinks()).started_by))


def _add_started(names: Iterable[str], candidates: Sequence[str], links: Mapping[str, UnitLinks]) -> list[str]:
    """Return these units, and the candidates that they start, also through other candidates."""
    return follow(names, lambda name: (other for other in candidates if name in links[other].started_by))


def _is_stoppable(name: str) -> bool:
    """Whether a starter may become a part. The stop of a target would stop all units that are ``PartOf=`` it."""
    return is_service(name) or is_trigger(name)


def follow(first: Iterable[str], list_next: Callable[[str], Iterable[str]]) -> list[str]:
    """Return the names in ``first`` and all that can be reached from them, the nearest first."""
    found = [*first]
    for name in found:
        found += sorted({*list_next(name)}.difference(found))
    return found


def is_service(name: str) -> bool:
    return name.endswith(".service")


def is_timer(name: str) -> bool:
    return name.endswith(".timer")


def is_listener(name: str) -> bool:
    return name.endswith((".socket", ".path"))


def is_trigger(name: str) -> bool:
    return is_timer(name) or is_listener(name)


def _list_bound(units: Sequence[Unit]) -> set[str]:
    """Return the service units that systemd stops with one of these units."""
    return {name for unit in units for name in (*unit.links.consists_of, *unit.links.required_by) if is_service(name)}


# -------------------------------------------------------------------------------------------------- main processes


def update_memory(unit: Unit) -> UnitMemory:
    """Return the unit's memory, with its pending start or the main processes that it has now."""
    memory = get_memory(unit)
    if is_starting(unit):
        return replace(memory, starting_since_s=memory.starting_since_s or unit.read_s)
    if unit.state != "active" or unit.has_job:
        return replace(memory, starting_since_s=0)
    main_pids = memory.main_pids or _guess_main_pids(unit)
    if unit.main_pid:
        main_pids = (unit.main_pid,)
    elif unit.reload_pid not in {0, memory.reload_pid}:
        main_pids = _replace_reloaded(unit, main_pids)
    had_processes = memory.had_processes or bool(unit.pids)
    current = UnitMemory(unit.invocation, main_pids, unit.reload_pid, had_processes)
    return replace(current, has_lost_hold=memory.has_lost_hold, has_lost_disk=memory.has_lost_disk)


def get_memory(unit: Unit) -> UnitMemory:
    """Return what applies to the current start. A forking unit that has had a daemon must have one each time."""
    if unit.invocation in {"", unit.memory.invocation}:
        return unit.memory
    return UnitMemory(unit.invocation, had_processes=unit.memory.had_processes and unit.type == "forking")


def _guess_main_pids(unit: Unit) -> tuple[int, ...]:
    """Return the daemons of a unit without ``MainPID``; if it has none, its only process without a parent in it.

    A daemon has left the session of the command that started it, and is the oldest process of its new session. It
    need not lead that session, because many daemons fork once more. The other processes may be background jobs or
    workers, which are meant to end.
    """
    # While only the leaders of sessions counted, an init script with two such daemons lost one of them unnoticed.
    oldest = {
        process.session: process.pid
        for process in reversed(unit.top_processes)
        if process.session not in unit.command_pids
    }
    daemons = sorted(pid for session, pid in oldest.items() if session == pid or session not in unit.pids)
    return tuple(daemons or (process.pid for process in unit.top_processes if len(unit.top_processes) == 1))


def _replace_reloaded(unit: Unit, old: tuple[int, ...]) -> tuple[int, ...]:
    """Return the main processes after a reload, which may have replaced some of them."""
    new = tuple(pid for pid in _guess_main_pids(unit) if pid > unit.reload_pid and pid not in old)
    kept = tuple(pid for pid in old if pid in unit.pids)
    if kept == old:  # any of them may be finishing its work for a successor
        return new or old
    return kept + new if len(kept + new) >= len(old) else old


def _is_alive(unit: Unit, pid: int) -> bool:
    return unit.is_main_alive if pid == unit.main_pid else pid in unit.pids


def _has_main_process(unit: Unit) -> bool:
    return any(_is_alive(unit, pid) for pid in get_memory(unit).main_pids)


def has_lost_main_process(unit: Unit) -> bool:
    """Whether a main process has ended, or all processes of a unit without a known one."""
    memory = update_memory(unit)
    if memory.main_pids:
        return not all(_is_alive(unit, pid) for pid in memory.main_pids)
    return memory.had_processes and not unit.pids


# ----------------------------------------------------------------------------------------------------------- stops


def is_down(unit: Unit) -> bool:
    """Whether the unit is stopped, has no job, and has no processes. ``KillMode=process`` may leave some."""
    return unit.state in STOPPED_STATES and not unit.has_job and not unit.pids


def is_starting(unit: Unit) -> bool:
    """Whether the unit's start is in progress or queued. A unit that reloads has completed its start."""
    return unit.state == "activating" or unit.is_restarting or (unit.has_job and unit.state in STOPPED_STATES)


def may_hide_restart(unit: Unit) -> bool:
    """Whether the unit would look like this if a restart had begun, or had ended, during its reading."""
    if unit.state == "deactivating":
        return unit.has_job and not unit.is_restarting
    return unit.state == "active" and not unit.has_job and has_lost_main_process(unit)


def list_unbound(units: Sequence[Unit]) -> list[str]:
    """Return the parts that are not down, and that systemd would not stop with the named unit."""
    bound = _list_bound(units)
    return [unit.name for unit in units[1:] if is_service(unit.name) and unit.name not in bound and not is_down(unit)]


def lacks_stop_request(unit: Unit) -> bool:
    """Whether the unit is up, and nothing is about to stop it; for example because it was started during the stop."""
    return unit.state not in {*STOPPED_STATES, "deactivating"} and not unit.has_job


def list_halted(units: Sequence[Unit]) -> list[Unit]:
    """Return the needed units that are being stopped on request, or are inactive; none if any of them has failed."""
    needed = list_needed(units) if units else []
    if any(unit.state == "failed" for unit in needed):
        return []
    return [unit for unit in needed if (unit.state, unit.has_job) in {("deactivating", True), ("inactive", False)}]


def has_ended_stop_command(unit: Unit) -> bool:
    """Whether the stop is past ``ExecStop=``, so that a kill of the unit's processes no longer skips that command."""
    return unit.sub_state.endswith("-sigterm") or unit.state in STOPPED_STATES


def record_stop_request(unit: Unit) -> UnitMemory:
    """Return the memory of a unit whose stop begins now."""
    memory = update_memory(unit)
    has_worked = unit.state in {"active", "reloading"} and not has_lost_main_process(unit)
    return replace(memory, is_stopping=memory.is_stopping or has_worked)


def record_lost_hold(unit: Unit) -> UnitMemory:
    """Return the memory of a unit whose container, guest, mount or address has ended by itself."""
    return replace(update_memory(unit), has_lost_hold=True)


def record_lost_disk(unit: Unit) -> UnitMemory:
    """Return the memory of a unit that is about to be stopped, after a disk of its service has failed."""
    memory = update_memory(unit)
    # The disk may have gone during an earlier stop, whose command has failed for that reason.
    stop_failure = memory.stop_failure if _is_command_only_evidence(unit) else ""
    return replace(memory, has_lost_disk=True, stop_failure=stop_failure)


def record_stop_progress(unit: Unit) -> UnitMemory:
    """Return the memory of a unit that is being stopped."""
    memory = get_memory(unit)
    is_waiting = unit.type == "forking" and unit.sub_state == "stop" and unit.state_age_s >= SLOW_STOP_S
    return replace(memory, was_slow=True) if is_waiting and _has_main_process(unit) else memory


def record_stop_failure(unit: Unit) -> UnitMemory:
    """Return the memory of a unit whose stop has ended."""
    return replace(get_memory(unit), stop_failure=explain_failed_stop(unit), starting_since_s=0)


def is_abandoned(unit: Unit) -> bool:
    """Whether nothing will end the unit's remaining processes.

    The stop command of an init script may return as soon as it has sent SIGTERM, so its daemon gets time to exit.
    """
    is_exiting = unit.has_stop_command and get_memory(unit).is_stopping and _has_main_process(unit)
    return unit.state in STOPPED_STATES and not is_exiting


def outlives_processes(unit: Unit) -> bool:
    """Whether the unit can be active without a process."""
    return unit.type == "oneshot" or unit.remains_after_exit


def _is_command_only_evidence(unit: Unit) -> bool:
    """Whether only the success of its stop command can show that the unit has ended."""
    return outlives_processes(unit) and not get_memory(unit).had_processes


def explain_failed_stop(unit: Unit) -> str:
    """Return which stop command has failed, and what to do; "" if none has, or if the operator has reset the unit.

    For a unit that consists of processes, the kernel decides in three cases: after a crash, when commands such as
    ``kill $MAINPID`` must fail; after the loss of its disk, without which pg_ctlcluster finds no server; and after a
    timeout, whether that of hacore, of systemd or of the command.
    After the loss of a declared hold, the end of all declared holds decides.
    """
    memory = get_memory(unit)
    if unit.state != "failed" or memory.has_lost_hold:
        return ""
    is_only_evidence = _is_command_only_evidence(unit)
    for command in unit.failed_stop_commands:
        has_timed_out = command.was_killed or (memory.was_slow and command.setting == "ExecStop")
        if is_only_evidence or (memory.is_stopping and not (has_timed_out or memory.has_lost_disk)):
            failure = f"{command.setting}={command.program} has failed with status {command.status}"
            reset = f"systemctl reset-failed {shlex.quote(unit.name)}"
            return f"{failure}; end what it should have ended, then run `{reset}`"
    return memory.stop_failure


# -------------------------------------------------------------------------------------------------------- verdicts


def interpret(observation: Units) -> list[Evidence]:
    """Return what the units show, in the terms that all types of services have."""
    units = observation.units
    needed = list_needed(units)
    starting = [*filter(is_starting, needed)]
    found: list[Evidence] = [Leftover(text) for text in map(explain_failed_stop, units) if text]
    failures = [text for text in map(_explain_failure, needed) if text]
    failures += _explain_overdue(starting, observation.start_timeout_s)
    found += [MainProcess(is_alive=False, text=text) for text in failures]
    if not (remaining := [unit for unit in units if not is_down(unit)]):
        return [*found, Report("stopped")]
    is_crash = failures and units[0].state in {"active", "activating"}  # what remains matters only after a stop
    found.append(Report("running", "" if is_crash else "; ".join(map(_describe, remaining))))
    if starting:
        return found if failures else [*found, PendingStart()]
    if not any(unit.pids or unit.main_pid or is_timer(unit.name) for unit in needed):
        return [*found, Unmonitored()]
    main_pids = [pid for unit in needed for pid in update_memory(unit).main_pids if _is_alive(unit, pid)]
    return [*found, *(MainProcess(is_alive=True, pid=pid) for pid in main_pids)]


def _explain_overdue(starting: Iterable[Unit], timeout_s: float) -> list[str]:
    """Return the starts that have taken too long. systemd limits neither a queued start nor that of PostgreSQL."""
    overdue = (unit for unit in starting if unit.read_s - update_memory(unit).starting_since_s >= timeout_s)
    return [f"{unit.name} is still starting after start_timeout, {timeout_s:g} s" for unit in overdue]


def explain_failed_start(sid: str, units: Sequence[Unit]) -> Reason | None:
    """Return why the units do not work right after their start; None if they do, or are still starting."""
    for unit in list_needed(units):
        if not (failure := _explain_failure(unit)):
            continue
        if unit.state == "failed":
            failure = f"{unit.name} exited right after its start ({unit.result})"
        elif unit.state == "inactive":  # systemd unloads such a unit, and with it the reason
            failure = f"{unit.name} has exited without an error, or a condition or a dependency has prevented its start"
        return Reason(Cause.FAILED, sid, failure, advice=f"see `journalctl -u {shlex.quote(unit.name)}`")
    return None


def list_needed(units: Sequence[Unit]) -> list[Unit]:
    """Return the named unit, and the tied service units that its start should have left running."""
    if is_timer(units[0].name):
        return [units[0]]
    by_name = {unit.name: unit for unit in units}
    bound = by_name.keys() & _list_bound(units)
    names = follow([units[0].name], lambda name: bound.intersection(by_name[name].links.pulls_in))
    parts = [by_name[name] for name in names[1:]]
    return [units[0], *(part for part in parts if not _may_be_inactive(part) and not _is_finished_script(part))]


def _is_finished_script(part: Unit) -> bool:
    """Whether systemd has seen its command succeed, and keeps it active as it does for a oneshot unit."""
    return part.type in {"simple", "exec"} and part.sub_state == "exited" and not part.pids


def _may_be_inactive(part: Unit) -> bool:
    return part.state == "inactive" and not part.has_job and (part.was_skipped or part.type == "oneshot")


def _explain_failure(unit: Unit) -> str:
    """Return why a unit that should be running does not work; "" if it does, or is about to."""
    is_settled = not unit.has_job
    failures = {
        "has ended, and systemd is about to restart it": unit.sub_state.startswith("auto-restart"),
        "is stopping": unit.state == "deactivating" and not unit.is_restarting,
        "has ended, and systemd has restarted it": unit.has_just_restarted and unit.state not in STOPPED_STATES,
        f"has failed ({unit.result})": is_settled and unit.state == "failed",
        "is not active": is_settled and unit.state == "inactive",
        "has lost its main process": is_settled and unit.state == "active" and has_lost_main_process(unit),
    }
    return next((f"{unit.name} {text}" for text, applies in failures.items() if applies), "")


def _describe(unit: Unit) -> str:
    if unit.pids:
        return f"{unit.name} has processes: {abbreviate(sorted(unit.pids))}"
    return f"{unit.name} has a job" if unit.state in STOPPED_STATES else f"{unit.name} is still {unit.state}"
