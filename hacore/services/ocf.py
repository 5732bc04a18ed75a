"""Services of type ``ocf``: any resource agent of the Open Cluster Framework (Debian: resource-agents).

An agent is a program that is called with an action and answers by its exit code; its settings are in the environment
(github.com/ClusterLabs/OCF-spec). For ``monitor``, 0 and 8 (promoted), and the degraded variants of both, 190 and 191,
mean that the service runs; 7 means that it does not. With 1 and 9 the service has failed: parts of it may run until it
is stopped. With any other code the state is unknown.

As under Pacemaker, ``monitor`` is a *probe* (interval 0) wherever the service is not expected to run. Some agents, such
as LVM-activate, report "not running" only then. Agents are less strict in a probe, so a service that was started or
found here gets recurring monitors until its stop has succeeded.

Many agents report "not running" or "stopped" also when they cannot find out: the configuration is gone, or no process
can be started. IPv6addr reports "running" if another node has the address. So the kernel has the last word. Agents run
in the service's control group, and "not running" counts only if no process is left there, and if the kernel has
released the service's disk or address. Otherwise the service has failed: it is stopped by its agent, then by force, and
counts as stopped once nothing is left. That includes the container or guest that its parameters name.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Annotated, Literal, TypeAlias

from msgspec import Meta, field

from hacore.core.documents.disk_names import is_unstable, list_unstable_names
from hacore.core.documents.hold_names import GuestName
from hacore.core.evidence.observations import (
    HeldResource,
    LinkDown,
    Observations,
    PendingStart,
    Report,
    Software,
)
from hacore.core.evidence.verdicts import NO, judge_end
from hacore.core.operations.driver import (
    Claiming,
    Config,
    Containment,
    DataSources,
    Details,
    Inspectable,
    Killable,
    NotInstalledError,
    NotProvisionedError,
    Packaged,
    ServiceError,
    Starters,
    StartRefusedError,
    Uses,
    as_service_error,
    find_stop_timeout_s,
    observe_error,
)
from hacore.core.protocol.round_requests import EmitEvent
from hacore.linux import process_search
from hacore.linux.process_search import command_line
from hacore.services import daemon_clients, engines, holds, known_agents
from hacore.services.agent_log import log_action
from hacore.services.disk.file_system import FileSystem
from hacore.services.disk_identity import FOREIGN_DISK, Disk, DiskUser, FileSystemDisk, make_pool_disk
from hacore.services.execution import wait_until
from hacore.services.execution.helper_process import HelperTimeoutError, ProcessResult, describe_timeout, run
from hacore.services.holds.address import AgentAddress, has_link
from hacore.services.holds.hold import Hold
from hacore.services.holds.lun import Lun
from hacore.services.holds.mount import NETWORK_FILESYSTEMS, MountHold
from hacore.services.holds.zfs_datasets import unlock_datasets
from hacore.services.holds.zfs_pool import ZfsPool
from hacore.services.known_agents import KnownAgent, find_agent, list_agent_uses, list_containers
from hacore.services.service_processes import ServiceProcesses
from hacore.services.settings import Flag, Seconds, SecretFile, TypeSettings, read_text
from hacore.services.stable_names import name_path, spell_for_agent
from hacore.services.unit import unit_hold

DEFAULT_OCF_ROOT = "/usr/lib/ocf"
"""Where the agents are, unless OCF_ROOT is set in the environment."""
MIN_STOP_TIMEOUT_S = 20.0
"""The least time that a request leaves an agent to stop a service: if it is killed meanwhile, it cannot stop the
service by force."""
LEFTOVER_S = 3.0
"""How long processes may outlive the service without counting as part of it, such as the ARP sender of IPaddr2."""
POLL_INTERVAL_S = 0.2
TERMINATE_S = 10.0
"""Time from SIGTERM to SIGKILL for processes that the agent has left behind."""
FORCING_VALUES = {"", "1", "true", "yes", "on", "safe"}
"""The values of ``force_unmount`` with which the agent Filesystem ends the users of its mount."""
AGENT_UMASK = 0o026
"""That of Pacemaker. With the daemons' own, other users could not enter the directories above a new mount point."""

NOT_INSTALLED, NOT_RUNNING = 5, 7
RUNNING_CODES = {0, 8, 190, 191}
BROKEN_CODES = {1, 9}
INVALID_CODES = {4, NOT_INSTALLED, 6}
"""The answers to ``validate-all`` that prevent a start. Agents without that action answer 1, 2 or 3, and nginx answers
2 for valid configurations."""
HOST_CHECK_LEVEL = "10"
"""With this level, ``validate-all`` also checks the node (OCF 1.1). Without it, pgsql accepted a data directory of
another user, and then refused both its start and its stop."""
ERROR_MEANINGS = {
    2: "bad parameters",
    3: "not implemented",
    4: "not permitted",
    # The text names no program, because heartbeat:symlink also exits with 5 if its link has become a file.
    NOT_INSTALLED: "something that the agent needs is missing on this node",
    6: "bad configuration",
}
"""The meaning of exit codes that do not report the service's state."""

_ParameterName: TypeAlias = Annotated[str, Meta(pattern=r"\A\w[\w-]*\Z", description="of letters, digits, _ and -")]
_ParameterValue: TypeAlias = Annotated[str | bool | int | float | SecretFile, Meta(description="a string or a number")]


class OcfSettings(TypeSettings, frozen=True):
    """The settings of an ``ocf`` service."""

    agent: Annotated[
        str,
        Meta(pattern=r"\A(ocf:)?\w[\w.-]*:\w[\w.-]*\Z", description="PROVIDER:AGENT, such as heartbeat:IPaddr2"),
    ]
    parameters: Annotated[dict[_ParameterName, _ParameterValue], Meta(description="a map of names to values")] = field(
        default_factory=dict
    )
    instance: Annotated[str, Meta(pattern=r"\A[^\s/]+\Z", description="a name without spaces and slashes")] = ""
    """The name by which the agent identifies the service; by default that in its id."""
    start_timeout_s: Seconds = 60.0
    monitor_timeout_s: Seconds = 20.0
    check_level: Annotated[Literal[0, 10, 20, "0", "10", "20"], Meta(description="0, 10 or 20")] = 0
    """The agent gets it only if it is configured."""
    require_link: Annotated[str, Meta(description="the name of a network interface, such as eth0")] = ""
    validate: Flag = True


class OcfDriver(Claiming, DiskUser, Inspectable, Killable, Packaged):
    """Manages the ``ocf`` services of one node. Agents identify a service by its instance name and its parameters."""

    usage = (
        "ocf:NAME        a resource of an OCF agent (Debian: resource-agents)",
        "  agent=PROVIDER:AGENT, parameters.NAME; start_timeout, monitor_timeout,",
        "  check_level, instance, require_link=INTERFACE, validate",
    )
    settings = (OcfSettings,)
    is_identified_by_config = True
    stop_timeout_s = 60.0
    can_continue_elsewhere = False  # no agent that may pass its start on to a daemon counts as contained
    runs_commands = True
    logs_own_output = False  # its log lists the agent's actions, and each error has the output of its own

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        """Raise :class:`ServiceError` for a malformed configuration."""
        OcfSettings.parse(sid, config)

    @staticmethod
    def describe_uses(sid: str, config: Config) -> Uses:
        """Return the address, disk or directory that the agent's parameters name."""
        parameters = {name: _spell(value) for name, value in OcfSettings.get(sid, config, "parameters").items()}
        agent = agent_id(sid, config)
        instance = _instance_name(sid, config)
        exclusive = list_agent_uses(agent, instance, parameters)
        if f"ocf:{instance}" != sid:  # a service with that id or that instance would share the agent's state files
            exclusive.append(f"ocf:{instance}")
        # Two services may mount one share on the same directory, and the agent cannot tell which of them has.
        row = find_agent(agent)
        if row.hold:
            hold = row.hold(parameters).name
            joint_holds = row.joint_holds(parameters) if row.joint_holds else []
            return Uses(exclusive, [sid, *exclusive, hold], [hold], joint_holds)
        return Uses(exclusive, holds=list_containers(agent, instance, parameters))

    @staticmethod
    def list_disks(sid: str, config: Config) -> list[Disk]:
        """Return the file system, pool or LUN that the agent manages, and each other device with an unstable name."""
        configured = OcfSettings.get(sid, config, "parameters")
        parameters = {name: _spell(value) for name, value in configured.items() if not isinstance(value, dict)}
        row = find_agent(agent_id(sid, config))
        hold = row.hold(parameters) if row.hold else None
        disks: list[Disk] = []
        if isinstance(hold, ZfsPool):
            disks.append(make_pool_disk(f"zfs:{hold.pool}"))
        elif isinstance(hold, MountHold) and hold.is_disk and _is_for_one_node(parameters):
            directory = name_path(parameters.get("directory", ""))
            disks.append(FileSystemDisk(parameters["device"], hold, directory))
        elif isinstance(hold, Lun) and not is_unstable(path := parameters.get("path", "")):
            disks.append(Disk(path, hold))
        identified = {disk.name for disk in disks}
        unstable = list_unstable_names(sid, config)
        return disks + [Disk(found.name, None) for found in unstable if found.name not in identified]

    def check_containment(self, sid: str, config: Config) -> Containment:
        """See :meth:`Killable.check_containment`."""
        agent = agent_id(sid, config)
        starts = find_agent(agent).starts
        if starts == "its hold":
            return Containment(True, f"the kernel shows whether the resource of {agent} is released")
        if starts == "anything":
            return Containment(False, f"hacore has no kernel check for what {agent} starts")
        return daemon_clients.check_clients(ServiceProcesses(self.home, sid).find_pids())

    def check_prerequisites(self, sid: str, config: Config) -> None:
        """Check that the agent is installed, and that this node sees its storage or its interface.

        ``validate-all`` is not run, because it may need the service's disk, or change the node.
        """
        resource = _Resource(self, sid, config)
        if not resource.program.exists():
            raise NotProvisionedError(f"{resource.program} does not exist", sid, advice="install the agent")
        hold = resource.row.hold(resource.list_plain_parameters()) if resource.row.hold else None
        if isinstance(hold, AgentAddress):
            hold.check_prerequisites(sid, self.home, config.get("require_link", ""))
            return

        def check_presence() -> None:
            if hold:
                hold.check_prerequisites(sid, self.home)

        with as_service_error(sid):
            self.check_disks(sid, config, check_presence)

    def check_boot_starters(self, sid: str, config: Config) -> Starters:
        resource = _Resource(self, sid, config)
        return known_agents.check_boot_starters(sid, resource.agent, resource.list_plain_parameters())

    def read_data_sources(self, sid: str, config: Config) -> DataSources:
        return DataSources(list_pids=ServiceProcesses(self.home, sid).find_pids)

    def read_details(self, sid: str, config: Config) -> Details:
        return ServiceProcesses(self.home, sid).details

    def observe_software(self, sid: str, config: Config) -> Software:
        """Return the agent, the program with the agent's name, and the files that its parameters name."""
        agent = locate_agent(sid, config)
        values = map(str, OcfSettings.get(sid, config, "parameters").values())
        return Software((str(agent), agent.name, *(value for value in values if value.startswith("/"))))

    def check_starters(self, sid: str, config: Config) -> Starters:
        """Search the container, Compose file or guest that the parameters name."""
        resource = _Resource(self, sid, config)
        workloads, parameters = resource.list_workloads(), resource.list_plain_parameters()
        searches = [holds.check_starters(workloads)]
        if resource.program.name == "docker-compose":
            file = parameters.get("ymlfile", "docker-compose.yml")
            searches.append(engines.check_compose_file(parameters.get("dirpath", "/"), file))
        if make_hold := resource.row.hold:
            workloads.append(make_hold(parameters).name)
        return Starters.join([*searches, Starters((), managed=tuple(workloads))])

    def observe(self, sid: str, config: Config) -> Observations:
        """Return the answer of the action ``monitor``, and unless the service runs, all that the kernel shows."""
        return _Resource(self, sid, config).observe(is_probe=False)

    def observe_unstarted(self, sid: str, config: Config) -> Observations:
        """Return the same for a probe."""
        if self.has_foreign_disk(sid, config):
            return FOREIGN_DISK
        return _Resource(self, sid, config).observe(is_probe=True)

    def glance(self, sid: str, config: Config) -> Observations:
        """Return the answer of a probe, without the searches for remains, which scan all processes."""
        resource = _Resource(self, sid, config)
        report = resource.monitor(is_probe=True)
        if report.state != "running":
            return [report]
        return FOREIGN_DISK if self.has_foreign_disk(sid, config) else [report, *resource.observe_pinged_address()]

    def start(self, sid: str, config: Config) -> None:
        """Run the agent's actions ``validate-all`` and ``start``, which returns when the service is up."""
        resource = _Resource(self, sid, config)
        if resource.is_being_started():
            return
        timeout_s = OcfSettings.get_timeout_s(config, "start_timeout_s")
        try:
            with as_service_error(sid):
                resource.require_startable(timeout_s)
                for disk in self.list_disks(sid, config):
                    self.guard.check_start(sid, disk)
                resource.processes.create_mark()
                resource.start_marker.touch()
        except ServiceError as problem:
            raise StartRefusedError(problem.reason) from problem
        try:
            failure = resource.try_action("start", timeout_s)
        finally:
            resource.start_marker.unlink(missing_ok=True)
        if failure:  # no refusal, whatever its exit code: the action may have done half of its work
            raise ServiceError(failure.reason)
        if isinstance(pool := resource.make_hold(), ZfsPool):
            unlock_datasets(sid, pool.pool, timeout_s)
        for report in resource.observe_fault():
            raise ServiceError(report.text, sid, advice=report.advice)
        for disk in self.list_disks(sid, config):
            self.guard.record_use(sid, disk)
        if resource.row.starts != "its hold":
            daemon_clients.settle(resource.processes.cgroup.pids, 0)

    def claim(self, sid: str, config: Config, released_by: Collection[str]) -> None:
        """Leave the stop of the agent's units at a shutdown to hacore."""
        # After= in hacore's own unit would not do: the agent's `systemctl stop` would then wait for the end of hacore.
        try:
            unit_hold.hold(sid, _Resource(self, sid, config).row.units)
        except (ServiceError, OSError) as problem:  # the service runs as well without it
            self.emit(EmitEvent("operation_failed", {"sid": sid, "problem": observe_error(sid, problem).text}))

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        """Run the agent's action ``stop``, and end by force what it leaves behind. Without the agent the service cannot
        be stopped."""
        if self.has_foreign_disk(sid, config):
            return FOREIGN_DISK
        resource = _Resource(self, sid, config)
        stop_s = max(timeout_s, min(MIN_STOP_TIMEOUT_S, find_stop_timeout_s(self, config)))
        with suppress(ServiceError):  # that matters only at a shutdown, and must not prevent a stop
            unit_hold.release(sid, resource.row.units)
        failure = resource.try_action("stop", stop_s)
        if resource.processes.wait_for_end(LEFTOVER_S) is not None:
            if (survivors := resource.processes.terminate(TERMINATE_S)).found:
                return [survivors]
            failure = resource.try_action("stop", stop_s)  # removes what the processes needed, such as mounts
        hold = resource.make_hold()
        if isinstance(hold, MountHold) and hold.is_disk and resource.unmount_lost_disk():
            failure = None
        if failure:
            # The error of the agent Filesystem names no process.
            cause = isinstance(hold, MountHold) and hold.explain_failed_unmount()
            raise ServiceError(cause, sid) if cause else failure
        # Other mounts need no help: the agent has killed and unmounted what can be, and the rest belongs to others.
        if isinstance(hold, AgentAddress):
            hold.release(sid)
        wait_until(lambda: not holds.find_held(resource.list_workloads()), LEFTOVER_S, POLL_INTERVAL_S)
        return [Report("stopped", f"{resource.name} reports that it is stopped"), *resource.observe_remains(LEFTOVER_S)]

    def kill(self, sid: str, config: Config) -> Observations:
        """Kill the service's processes, then run the agent's ``stop`` for addresses, mounts and the like."""
        if (survivors := ServiceProcesses(self.home, sid).kill()).found:
            return [survivors]
        return [*self.stop(sid, config, find_stop_timeout_s(self, config)), *self.observe_unstarted(sid, config)]


class _Resource:
    """A service and its agent. Settings are read only when needed, so that a mistake in one prevents no stop by force.

    Properties and methods raise OSError and :class:`ServiceError`.
    """

    def __init__(self, driver: OcfDriver, sid: str, config: Config) -> None:
        self.sid, self.config, self._node = sid, config, driver.node
        self.name = config.get("agent")
        """The agent as the operator has written it."""
        self.processes = ServiceProcesses(driver.home, sid)
        self.start_marker = self.processes.file(".starting")

    @property
    def program(self) -> Path:
        return locate_agent(self.sid, self.config)

    @property
    def agent(self) -> str:
        return agent_id(self.sid, self.config)

    @property
    def row(self) -> KnownAgent:
        """What hacore knows of the agent."""
        return find_agent(self.agent)

    def make_hold(self) -> Hold | None:
        """Return the address or the storage that the agent manages, if that is known."""
        return self.row.hold(self.read_parameters()) if self.row.hold else None

    def list_plain_parameters(self) -> dict[str, str]:
        """Return the parameters that are not in secret files."""
        parameters = OcfSettings.get(self.sid, self.config, "parameters")
        return {name: str(value) for name, value in parameters.items() if not isinstance(value, dict)}

    def read_parameters(self) -> dict[str, str]:
        """Return the parameters as the agent gets them, with the secrets that are in files on this node."""
        parameters = {
            name: read_text(self.sid, value) if isinstance(value, dict) else _spell(value)
            for name, value in OcfSettings.get(self.sid, self.config, "parameters").items()
        }
        if self.program.name == "Filesystem" and "device" in parameters:
            parameters["device"] = spell_for_agent(parameters["device"])
        return parameters

    def list_workloads(self) -> list[str]:
        """Return the container, Compose project or guest that the parameters name, of an agent of any provider."""
        name, parameters = self.program.name, self.list_plain_parameters()
        if name != "VirtualDomain":
            return list_containers(self.agent, _instance_name(self.sid, self.config), parameters)
        guest = engines.read_guest_name(Path(parameters.get("config", "")))
        return [str(GuestName(guest))] if guest else []

    # ------------------------------------------------------------------------------------------------------ observing

    def observe(self, *, is_probe: bool) -> Observations:
        if self.is_being_started():
            return [PendingStart()]
        if lack := self.explain_missing_agent():
            return [Report("missing", lack), self.processes.observe()]
        report = self.monitor(is_probe=is_probe)
        if report.state == "running":
            link = self.observe_link()
            faults = self.observe_fault()
            observations = [report, *self.observe_pinged_address(), *link, *faults]
            if link and not faults:
                observations.append(LinkDown())
            if judge_end(observations).answer is NO:
                return observations
        try:
            return [report, *self.observe_remains(LEFTOVER_S if report.state == "stopped" else 0.0)]
        except (ServiceError, OSError) as problem:  # a failure that the agent has reported still counts
            return [report, observe_error(self.sid, problem)]

    def explain_missing_agent(self) -> str:
        return "" if self.program.exists() else f"cannot run {self.program}: No such file or directory"

    def is_being_started(self) -> bool:
        # An agent that forks leaves a daemon with the command line of its start.
        if not self.start_marker.exists():
            return False
        command = [str(self.program), "start"]
        # What a finished start has left in the background has the same command line, but not its own session.
        starters = (it for it in process_search.list_session_leaders() if command_line(it)[-2:] == command)
        return bool(self.processes.select_marked(filter(process_search.is_from_trusted_user, starters)))

    def monitor(self, *, is_probe: bool) -> Report:
        timeout_s = OcfSettings.get_timeout_s(self.config, "monitor_timeout_s")
        try:
            result = self.run_action("monitor", timeout_s, is_probe=is_probe)
        except HelperTimeoutError as problem:
            if self.row.monitor == "asks an engine":
                raise
            return Report("silent", problem.reason.text)
        if result.code in RUNNING_CODES:
            return Report("running", f"{self.name} reports that it runs")
        if result.code == NOT_RUNNING:
            return Report("stopped", f"{self.name} reports that it is not running")
        if result.code in BROKEN_CODES:
            return Report("failed", f"the service has failed: {result.reason}", output=result.last_lines)
        text = f"{self.name} cannot determine whether it runs: {_failure_reason(result)}"
        return Report("missing" if result.code == NOT_INSTALLED else "error", text, output=result.last_lines)

    def observe_remains(self, within_s: float) -> Observations:
        """Return what the kernel has of the service. Its processes get up to ``within_s`` to end."""
        if (remaining := self.processes.observe(within_s)).found:
            return [remaining]
        self.processes.forget()
        # The agents of containers report "not running" while their engine is down.
        return [remaining, *self._observe_held(), *holds.find_held(self.list_workloads()).values()]

    def observe_pinged_address(self) -> Observations:
        return self._observe_held() if self.row.monitor == "pings" else []

    def _observe_held(self) -> Observations:
        """Return the address or the storage, if hacore has a kernel check for the agent."""
        if not (hold := self.make_hold()):
            return []
        is_exact = self.row.monitor == "pings" and bool(hold.name)
        return [HeldResource(hold.observe(self.sid), is_exact)]

    def observe_fault(self) -> list[Report]:
        """Return a failure that the agent misses. ZFS reports a pool as running whose datasets are unmounted."""
        hold = self.make_hold()
        fault = hold.find_fault(self.sid, self.processes.home) if hold else ""
        return [Report("failed", fault)] if fault else []

    def observe_link(self) -> list[Report]:
        """Return a failure if the service needs a network link that is down. IPaddr2 does not notice."""
        interface = self.config.get("require_link")
        if interface and not has_link(self.sid, self.read_parameters(), interface):
            return [Report("failed", f"{interface} has no link", f"see `ip link show {shlex.quote(interface)}`")]
        return []

    # -------------------------------------------------------------------------------------------------------- actions

    def require_startable(self, timeout_s: float) -> None:
        """Raise :class:`ServiceError` if the link or the agent is missing, or if ``validate-all`` objects."""
        for report in self.observe_link():
            raise ServiceError(report.text, self.sid, advice=report.advice)
        if lack := self.explain_missing_agent():
            raise NotInstalledError(lack, self.sid)
        self.read_parameters()  # a file with a secret may be missing on this node
        if OcfSettings.get(self.sid, self.config, "validate"):
            result = self.run_action("validate-all", timeout_s)
            if result.code in INVALID_CODES:
                raise self.make_error(f"validate-all of {self.name} failed", result)

    def try_action(self, action: str, timeout_s: float) -> ServiceError | None:
        """Run ``start`` or ``stop``; return why it has failed, or None."""
        try:
            with as_service_error(self.sid):
                if action == "stop" and (hold := self.make_hold()):
                    hold.require_releasable(self.sid)
                result = self.run_action(action, timeout_s)
        except ServiceError as problem:
            return problem
        return self.make_error(f"{self.name} failed to {action} it", result) if result.code else None

    def unmount_lost_disk(self) -> bool:
        """Unmount the disk of the agent Filesystem if that has failed, and is still mounted. Returns whether it was."""
        # Without the device, the agent takes the mount for that of another disk, and reports a successful stop.
        parameters = self.read_parameters()
        layer = FileSystem(self.sid, self.processes.home, parameters["device"], parameters.get("directory", "/"))
        if not layer.is_lost():
            return False
        if parameters.get("force_unmount", "").lower() in FORCING_VALUES:
            layer.stop(TERMINATE_S)
        else:
            layer.release(TERMINATE_S)
        return True

    def make_error(self, text: str, result: ProcessResult) -> ServiceError:
        """Return the error of an action; a :class:`NotInstalledError` if the agent lacks something."""
        error = NotInstalledError if result.code == NOT_INSTALLED else ServiceError
        return error(f"{text}: {_failure_reason(result)}", self.sid, output=result.last_lines)

    def run_action(self, action: str, timeout_s: float, *, is_probe: bool = False) -> ProcessResult:
        sid, processes, is_start = self.sid, self.processes, action == "start"
        if lack := self.explain_missing_agent():
            raise NotInstalledError(lack, sid)
        variables = make_agent_environment(sid, self.config, self.read_parameters(), self._node)
        variables |= processes.read_mark()
        variables["OCF_RESKEY_CRM_meta_timeout"] = f"{timeout_s * 1000:.0f}"
        if action == "monitor":
            variables["OCF_RESKEY_CRM_meta_interval"] = "0" if is_probe else "10000"
            # A deep check may write to the disk of a second copy, and would hide that copy if it failed.
            if "check_level" in self.config and not is_probe:
                variables["OCF_CHECK_LEVEL"] = str(self.config["check_level"])
        elif action == "validate-all":
            variables["OCF_CHECK_LEVEL"] = HOST_CHECK_LEVEL
        cgroup = processes.create_cgroup() if is_start else processes.cgroup.entrance
        log = partial(log_action, processes.log, str(self.name), action)
        # An engine would complete the call of a killed agent, perhaps after the stop has found nothing.
        is_abortable = action == "validate-all" or (is_start and not self.list_workloads())
        command = (str(self.program), action)
        try:
            result = run(
                sid,
                command,
                timeout_s,
                variables,
                cgroup,
                leaves_daemons=is_start,
                is_abortable=is_abortable,
                umask=AGENT_UMASK,
            )
        except HelperTimeoutError as problem:
            log(describe_timeout(timeout_s), problem)
            raise
        if action != "monitor" or not _is_routine_monitor(result):
            log(f"exit code {result.code}", result)
        return result


def _is_routine_monitor(result: ProcessResult) -> bool:
    """Whether a monitor reports that the service runs, or reports without any output that it does not."""
    return result.code in RUNNING_CODES or (result.code == NOT_RUNNING and not (result.output or result.errors))


def _is_for_one_node(parameters: Mapping[str, str]) -> bool:
    """Whether the agent Filesystem makes no bind mount, and mounts nothing that many nodes may share."""
    is_bind = not {"bind", "rbind"}.isdisjoint(parameters.get("options", "").split(","))
    return not is_bind and parameters.get("fstype") not in NETWORK_FILESYSTEMS


def _root() -> str:
    return os.environ.get("OCF_ROOT", DEFAULT_OCF_ROOT)


def _instance_name(sid: str, config: Config) -> str:
    """Return the service's name for agents. They would take anything after a colon for the number of a clone."""
    configured: str = OcfSettings.get(sid, config, "instance")
    return configured or sid.partition(":")[2]


def agent_id(sid: str, config: Config) -> str:
    """Return PROVIDER:AGENT."""
    agent = locate_agent(sid, config)
    return f"{agent.parent.name}:{agent.name}"


def _failure_reason(result: ProcessResult) -> str:
    return f"{ERROR_MEANINGS[result.code]}: {result.reason}" if result.code in ERROR_MEANINGS else result.reason


def locate_agent(sid: str, config: Config) -> Path:
    """Return the path of the agent's program, which may not exist."""
    *_, provider, name = OcfSettings.get(sid, config, "agent").split(":")
    return Path(_root(), "resource.d", provider, name)


def _spell(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def make_agent_environment(sid: str, config: Config, parameters: Mapping[str, str], node: str) -> dict[str, str]:
    """Return the environment variables that the OCF standard defines for agents."""
    # HA_RSCTMP stays unset, as under Pacemaker. Agents then find the state files of a service that it has started.
    agent = locate_agent(sid, config)
    return {
        "OCF_ROOT": _root(),
        "OCF_RA_VERSION_MAJOR": "1",
        "OCF_RA_VERSION_MINOR": "1",
        "OCF_RESOURCE_INSTANCE": _instance_name(sid, config),
        "OCF_RESOURCE_TYPE": agent.name,
        "OCF_RESOURCE_PROVIDER": agent.parent.name,
        "OCF_RESKEY_CRM_meta_on_node": node,
        "LC_ALL": "C.UTF-8",
        **{f"OCF_RESKEY_{name}": value for name, value in parameters.items()},
    }
