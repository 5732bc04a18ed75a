"""Services of type ``ocf``: any resource agent of the Open Cluster Framework (Debian: resource-agents).

An agent is a program that is called with an action and answers by its exit code; its settings are in the environment
(github.com/ClusterLabs/OCF-spec). For ``monitor``, 0 and 8 (promoted), and the degraded variants of both, 190 and 191,
mean that the service runs; 7 means that it does not. With 1 and 9 the service has failed: parts of it may run until it
is stopped. With any other code the state is unknown. Agents are less strict about "not running" in a probe (interval
0), so they are called as for a recurring monitor.

Many agents report "not running" or "stopped" also when they cannot find out: the configuration is gone, or no process
can be started. IPv6addr reports "running" if another node has the address. So the kernel has the last word. Agents run
in the service's control group, and "not running" counts only if no process is left there, and if the kernel has
released the service's disk or address. Otherwise the service has failed: it is stopped by its agent, then by force, and
counts as stopped once nothing is left. That includes the container or guest that its parameters name.
"""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Callable, Mapping
from hashlib import sha256
from ipaddress import ip_address
from pathlib import Path
from posixpath import normpath
from typing import Annotated, ClassVar, Literal, TypeAlias

from msgspec import Meta, field

from hacore.core.evidence.observations import (
    Evidence,
    HeldResource,
    Observations,
    PendingStart,
    Report,
    Software,
    Unknown,
)
from hacore.core.evidence.verdicts import NO, judge_end
from hacore.core.operations.driver import (
    Config,
    Containment,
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
)
from hacore.linux import process_search
from hacore.services import engines, footprint, held_resources
from hacore.services.agent_log import log_action
from hacore.services.execution import wait_until
from hacore.services.execution.helper_process import HelperTimeoutError, ProcessResult, run
from hacore.services.service_processes import ServiceProcesses, service_file
from hacore.services.settings import Flag, Seconds, SecretFile, TypeSettings, read_text

_DISK_TAG = re.compile(r"(?:--)?(-L|-U|(?:part)?(?:label|uuid)(?=[= ]))[= ]*[\"']?(.+?)[\"']?", re.IGNORECASE)
_MAPPED_VOLUME = re.compile(r"/dev/mapper/((?:[^-]|--)+)-((?:[^-]|--)+)")
"""The device mapper joins volume group and volume with a hyphen, and doubles the hyphens in their names."""


def _name_address(text: str) -> str:
    try:
        return str(ip_address(re.split("[/%]", text)[0]))
    except ValueError:
        return text.lower()


def _name_path(text: str) -> str:
    return normpath(re.sub("^/+", "/", text))


def _name_disk(text: str) -> str:
    if tag := _DISK_TAG.fullmatch(text):
        kind = {"-L": "label", "-U": "uuid"}.get(tag[1], tag[1].lower())
        text = f"/dev/disk/by-{kind}/{tag[2]}"
    path = _name_path(text)
    if volume := _MAPPED_VOLUME.fullmatch(path):
        return f"/dev/{volume[1]}/{volume[2]}".replace("--", "-")
    return path.lower() if re.match("/dev/disk/by-(part)?uuid/", path) else path


def _name_volume_group(text: str) -> str:
    return f"the volume group {_name_path(text).removeprefix('/dev/')}"


_PARAMETERS_OF_ANY_AGENT: Mapping[str, Callable[[str], str]] = {
    "vgname": _name_volume_group,
    "volgrpname": _name_volume_group,
    "drbd_resource": "the DRBD resource {}".format,
}
_PARAMETERS: Mapping[str, Mapping[str, Callable[[str], str]]] = {
    "Filesystem": {"device": _name_disk},
    "IPaddr": {"ip": _name_address},
    "IPaddr2": {"ip": _name_address},
    "IPv6addr": {"ipv6addr": _name_address},
    "Raid1": {"raiddev": "the array {}".format},
    "VirtualDomain": {"config": _name_path},
    "Xen": {"xmfile": _name_path},
    "ZFS": {"pool": "the pool {}".format},
    "crypt": {"encrypted_dev": _name_disk},
    "docker": {"name": "the container {}".format},
    "docker-compose": {"dirpath": _name_path},
    "iSCSILogicalUnit": {"path": _name_disk},
    "iSCSITarget": {"iqn": str.lower},
    "lxc": {"container": "the LXC container {}".format},
    "mariadb": {"datadir": _name_path},
    "mdraid": {"md_dev": "the array {}".format},
    "mysql": {"datadir": _name_path},
    "nfsserver": {"nfs_shared_infodir": _name_path},
    "nvmet-namespace": {"backing_path": _name_disk},
    "nvmet-subsystem": {"nqn": str},
    "oracle": {"sid": "the Oracle instance {}".format},
    "pgsql": {"pgdata": _name_path},
    "podman": {"name": "the container {}".format},
}
"""By agent, of any provider, because operators copy agents to change them: how to spell each exclusive parameter."""
_DEFAULTS = {"datadir": "/var/lib/mysql", "pgdata": "/var/lib/pgsql/data"}


def list_agent_uses(agent: str, instance: str, parameters: Mapping[str, str]) -> list[str]:
    """Return what an instance of the agent PROVIDER:AGENT uses exclusively.

    If no parameter is known to name that, all of them together do. Without parameters, the instance's name does.
    """
    name = agent.partition(":")[2]
    given = {key: value.strip() for key, value in parameters.items() if value.strip()}
    if name == "Filesystem" and _can_mount_twice(given):
        return []
    values = {"name": instance, **_DEFAULTS, **given}
    exclusive = {**_PARAMETERS_OF_ANY_AGENT, **_PARAMETERS.get(name, {})}
    uses = [spell(values[key]) for key, spell in exclusive.items() if key in values]
    if uses and "lvname" in given:  # distinguishes the parts of a group that activate one volume each
        uses.append(f"{given['lvname']} in {uses[0]}")
    if uses or not given:
        return uses
    digest = sha256(repr(sorted(given.items())).encode()).hexdigest()[:16]  # they may contain passwords
    return [f"{agent} with the same parameters ({digest})"]


def _can_mount_twice(parameters: Mapping[str, str]) -> bool:
    """Whether Filesystem mounts neither a disk nor an image, but a file server, a directory or memory."""
    device = parameters.get("device", "")
    is_bind = not {"bind", "rbind"}.isdisjoint(parameters.get("options", "").split(","))
    is_share = device.startswith("//") and not _name_path(device).startswith("/dev/")
    return is_bind or is_share or not _name_disk(device).startswith("/")


DEFAULT_OCF_ROOT = "/usr/lib/ocf"
"""Where the agents are, unless OCF_ROOT is set in the environment."""
MONITOR_TIMEOUT_S = 20.0
MIN_STOP_TIMEOUT_S = 20.0
"""The least time that a request leaves an agent to stop a service: if it is killed meanwhile, it cannot stop the
service by force."""
LEFTOVER_S = 3.0
"""How long processes may outlive the service without counting as part of it, such as the ARP sender of IPaddr2."""
POLL_INTERVAL_S = 0.2
TERMINATE_S = 10.0
"""Time from SIGTERM to SIGKILL for processes that the agent has left behind."""

SUCCESS, BAD_PARAMETERS, NOT_IMPLEMENTED, NOT_INSTALLED, NOT_RUNNING, PROMOTED = 0, 2, 3, 5, 7, 8
RUNNING_CODES = {SUCCESS, PROMOTED, 190, 191}
BROKEN_CODES = {1, 9}
INVALID_CODES = {4, NOT_INSTALLED, 6}
"""The answers to ``validate-all`` that prevent a start. Agents without that action answer 1, 2 or 3, and nginx answers
2 for valid configurations."""
ERROR_MEANINGS = {
    BAD_PARAMETERS: "bad parameters",
    NOT_IMPLEMENTED: "not implemented",
    4: "not permitted",
    # The text names no program, because heartbeat:symlink also exits with 5 if its link has become a file.
    NOT_INSTALLED: "something that the agent needs is missing on this node",
    6: "bad configuration",
}
"""The meaning of exit codes that do not report the service's state."""

PROCESS_AGENTS = {
    f"heartbeat:{name}" for name in ("Delay", "Dummy", "anything", "apache", "mysql", "nginx", "pgsql", "redis")
}
"""The agents that are known to start nothing but processes. Any other may leave something in the kernel or
elsewhere."""
ENGINE_AGENTS = {f"heartbeat:{name}" for name in ("docker", "docker-compose", "podman", "VirtualDomain")}
"""The agents whose monitor hangs with their engine, while the service may run well."""

_ParameterName: TypeAlias = Annotated[str, Meta(pattern=r"\A\w[\w-]*\Z", description="of letters, digits, _ and -")]
_ParameterValue: TypeAlias = Annotated[str | bool | int | float | SecretFile, Meta(description="a string or a number")]
_Parameters: TypeAlias = Annotated[dict[_ParameterName, _ParameterValue], Meta(description="a map of names to values")]


class OcfSettings(TypeSettings, frozen=True):
    """The settings of an ``ocf`` service."""

    agent: Annotated[
        str,
        Meta(pattern=r"\A(ocf:)?\w[\w.-]*:\w[\w.-]*\Z", description="PROVIDER:AGENT, such as heartbeat:IPaddr2"),
    ]
    parameters: _Parameters = field(default_factory=dict)
    start_timeout_s: Seconds = 60.0
    monitor_timeout_s: Seconds = MONITOR_TIMEOUT_S
    check_level: Annotated[Literal[0, 10, 20, "0", "10", "20"], Meta(description="0, 10 or 20")] = 0
    """The agent gets it only if it is configured."""
    require_link: Annotated[str, Meta(description="the name of a network interface, such as eth0")] = ""
    validate: Flag = True


class OcfDriver(Inspectable, Killable, Packaged):
    """Manages the ``ocf`` services of one node. Agents identify a service by its name, without ``ocf:``, and
    parameters."""

    usage = (
        "ocf:NAME        a resource of an OCF agent (Debian: resource-agents)",
        "  agent=PROVIDER:AGENT, parameters.NAME; start_timeout, monitor_timeout,",
        "  check_level, require_link=INTERFACE, validate",
    )
    settings = (OcfSettings,)
    is_identified_by_config = True
    stop_timeout_s: ClassVar[float] = 60.0
    can_continue_elsewhere = False  # no agent that may pass its start on to a daemon counts as contained
    runs_commands = True

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        """Raise :class:`ServiceError` for a malformed configuration."""
        OcfSettings.parse(sid, config)

    @staticmethod
    def describe_uses(sid: str, config: Config) -> Uses:
        """Return the address, disk or directory that the agent's parameters name."""
        parameters = {name: _spell(value) for name, value in _check_parameters(sid, config).items()}
        agent = agent_id(sid, config)
        exclusive = list_agent_uses(agent, _instance_name(sid), parameters)
        # Two services may mount one share on the same directory, and the agent cannot tell which of them has.
        check = held_resources.CHECKS.get(agent)
        return Uses(exclusive, [sid, *exclusive, check.name_hold(parameters)] if check else ())

    def check_containment(self, sid: str, config: Config) -> Containment:
        """See :meth:`Killable.check_containment`."""
        agent = agent_id(sid, config)
        if agent in held_resources.CHECKS:
            return Containment(True, f"the kernel shows whether the resource of {agent} is released")
        if agent not in PROCESS_AGENTS:
            return Containment(False, f"hacore has no kernel check for what {agent} starts")
        with as_service_error(sid):
            return footprint.check_clients(ServiceProcesses(self.home, sid).find_pids())

    def check_prerequisites(self, sid: str, config: Config) -> None:
        """Check that the agent is installed. ``validate-all`` is not run, because it may need the service's disk."""
        if not (agent := locate_agent(sid, config)).exists():
            raise NotProvisionedError(f"{sid}: {agent} does not exist; install the agent")

    def read_details(self, sid: str, config: Config) -> Details:
        return Details(service_file(self.home, sid, ".log"), ServiceProcesses(self.home, sid).cgroup.path)

    def observe_software(self, sid: str, config: Config) -> Software:
        """Return the agent, the program with the agent's name, and the files that its parameters name."""
        agent = locate_agent(sid, config)
        values = map(str, _check_parameters(sid, config).values())
        return Software((str(agent), agent.name, *(value for value in values if value.startswith("/"))))

    def check_starters(self, sid: str, config: Config) -> Starters:
        """Search the container, Compose file or guest that the parameters name."""
        agent, parameters = agent_id(sid, config), _list_plain_parameters(sid, config)
        with as_service_error(sid):
            workloads = _list_workloads(sid, config)
            searches = [engines.check_starters(workloads)] if workloads else []
        if agent.endswith(":docker-compose"):
            file = parameters.get("ymlfile", "docker-compose.yml")
            searches.append(engines.check_compose_file(parameters.get("dirpath", "/"), file))
        if check := held_resources.CHECKS.get(agent):
            workloads.append(check.name_hold(parameters))
        return Starters.join([*searches, Starters((), managed=tuple(workloads))])

    def observe(self, sid: str, config: Config) -> Observations:
        """Return the answer of the action ``monitor``, and unless the service runs, all that the kernel shows."""
        if self._is_being_started(sid, config):
            return [PendingStart()]
        processes = ServiceProcesses(self.home, sid)
        if not (agent := locate_agent(sid, config)).exists():
            return [Report("missing", f"cannot run {agent}: {os.strerror(errno.ENOENT)}"), processes.observe()]
        report = self._monitor(sid, config)
        if report.state == "running":
            observations: Observations = [report, *_observe_pinged_address(sid, config), *_observe_link(sid, config)]
            if judge_end(observations).answer is NO:
                return observations
        within_s = LEFTOVER_S if report.state == "stopped" else 0.0
        try:
            return [report, *self._observe_remains(sid, config, within_s)]
        except (ServiceError, OSError) as problem:  # a failure that the agent has reported still counts
            return [report, Unknown(str(problem).removeprefix(f"{sid}: "))]

    def glance(self, sid: str, config: Config) -> Observations:
        """Return the answer of ``monitor``, without the searches for remains, which scan all processes."""
        report = self._monitor(sid, config)
        return [report, *_observe_pinged_address(sid, config)] if report.state == "running" else [report]

    def _monitor(self, sid: str, config: Config) -> Report:
        agent, timeout_s = _agent_name(config), OcfSettings.get_timeout_s(config, "monitor_timeout_s")
        try:
            result = self._run_agent(sid, config, "monitor", timeout_s)
        except HelperTimeoutError as problem:
            if agent_id(sid, config) in ENGINE_AGENTS:
                raise
            return Report("silent", str(problem).removeprefix(f"{sid}: "))
        if result.code in RUNNING_CODES:
            return Report("running", f"{agent} reports that it runs")
        if result.code == NOT_RUNNING:
            return Report("stopped", f"{agent} reports that it is not running")
        if result.code in BROKEN_CODES:
            return Report("failed", f"the service has failed: {result.reason}")
        text = f"{agent} cannot determine whether it runs: {_failure_reason(result)}"
        return Report("missing" if result.code == NOT_INSTALLED else "error", text)

    def start(self, sid: str, config: Config) -> None:
        """Run the agent's actions ``validate-all`` and ``start``, which returns when the service is up."""
        if self._is_being_started(sid, config):
            return
        for report in _observe_link(sid, config):
            raise ServiceError(f"{sid}: {report.text}")
        timeout_s = OcfSettings.get_timeout_s(config, "start_timeout_s")
        if OcfSettings.get(sid, config, "validate"):
            self._validate(sid, config)
        processes = ServiceProcesses(self.home, sid)
        with as_service_error(sid):
            processes.create_mark()
            processes.file(".starting").touch()
            try:
                self._run_action(sid, config, "start", timeout_s)
            finally:
                processes.file(".starting").unlink(missing_ok=True)
            if agent_id(sid, config) not in held_resources.CHECKS:
                footprint.settle(processes.cgroup.pids, 0)

    def _validate(self, sid: str, config: Config) -> None:
        """Run ``validate-all``. Raises :class:`ServiceError` if its answer prevents a start."""
        result = self._run_agent(sid, config, "validate-all", OcfSettings.get_timeout_s(config, "start_timeout_s"))
        if result.code in INVALID_CODES:
            error = NotInstalledError if result.code == NOT_INSTALLED else StartRefusedError
            raise error(f"{sid}: validate-all of {_agent_name(config)} failed: {_failure_reason(result)}")

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        """Run the agent's action ``stop``, and end by force what it leaves behind. Without the agent the service cannot
        be stopped."""
        stop_s = max(timeout_s, min(MIN_STOP_TIMEOUT_S, find_stop_timeout_s(self, config)))
        processes = ServiceProcesses(self.home, sid)
        with as_service_error(sid):
            failure = self._try_to_stop(sid, config, stop_s)
            if processes.wait_for_end(LEFTOVER_S) is not None:
                if (survivors := processes.terminate(TERMINATE_S)).found:
                    return [survivors]
                failure = self._try_to_stop(sid, config, stop_s)  # removes what the processes needed, such as mounts
            check = held_resources.CHECKS.get(agent_id(sid, config))
            if failure:
                is_mount = isinstance(check, held_resources.MountCheck)  # its agent's error names no process
                cause = is_mount and held_resources.explain_failed_unmount(_parameters(sid, config))
                raise ServiceError(f"{sid}: {cause}") if cause else failure
            if check:
                check.release(sid, _parameters(sid, config))
            report = Report("stopped", f"{_agent_name(config)} reports that it is stopped")
            wait_until(lambda: not footprint.find_held(_list_workloads(sid, config)), LEFTOVER_S, POLL_INTERVAL_S)
            return [report, *self._observe_remains(sid, config, LEFTOVER_S)]

    def kill(self, sid: str, config: Config) -> Observations:
        """Kill the service's processes, then run the agent's ``stop`` for addresses, mounts and the like."""
        if (survivors := ServiceProcesses(self.home, sid).kill()).found:
            return [survivors]
        return [*self.stop(sid, config, find_stop_timeout_s(self, config)), *self.observe(sid, config)]

    def _is_being_started(self, sid: str, config: Config) -> bool:
        with as_service_error(sid):
            # An agent that forks leaves a daemon with the command line of its start.
            if not ServiceProcesses(self.home, sid).file(".starting").exists():
                return False
            command = [str(locate_agent(sid, config)), "start"]
            starters = [
                process
                for process in process_search.processes_newest_first()
                # What a finished start has left in the background has the same command line, but not its own session.
                if process.session == process.pid
                and process_search.is_from_trusted_user(process)
                and process_search.command_line(process)[-2:] == command
            ]
            return bool(ServiceProcesses(self.home, sid).select_marked(starters))

    def _observe_remains(self, sid: str, config: Config, within_s: float) -> list[Evidence]:
        """Return what the kernel has of the service. Its processes get up to ``within_s`` to end."""
        processes = ServiceProcesses(self.home, sid)
        if (remaining := processes.observe(within_s)).found:
            return [remaining]
        processes.forget()
        # The agents of containers report "not running" while their engine is down.
        return [remaining, *_observe_resource(sid, config), *footprint.find_held(_list_workloads(sid, config)).values()]

    def _try_to_stop(self, sid: str, config: Config, timeout_s: float) -> ServiceError | None:
        """Run the agent's action ``stop``; return why it failed, or None."""
        try:
            self._run_action(sid, config, "stop", timeout_s)
        except ServiceError as problem:
            return problem
        return None

    def _run_action(self, sid: str, config: Config, action: str, timeout_s: float) -> None:
        result = self._run_agent(sid, config, action, timeout_s)
        if result.code != SUCCESS:
            error = NotInstalledError if result.code == NOT_INSTALLED else ServiceError
            raise error(f"{sid}: {_agent_name(config)} failed to {action} it: {_failure_reason(result)}")

    def _run_agent(self, sid: str, config: Config, action: str, timeout_s: float) -> ProcessResult:
        agent, processes = locate_agent(sid, config), ServiceProcesses(self.home, sid)
        if not agent.exists():
            raise NotInstalledError(f"{sid}: cannot run {agent}: {os.strerror(errno.ENOENT)}")
        variables = make_agent_environment(sid, agent, _parameters(sid, config), self.node)
        variables["OCF_RESKEY_CRM_meta_timeout"] = f"{timeout_s * 1000:.0f}"
        if action == "monitor":
            variables["OCF_RESKEY_CRM_meta_interval"] = "10000"
            if "check_level" in config:
                variables["OCF_CHECK_LEVEL"] = str(config["check_level"])
        with as_service_error(sid):
            variables |= processes.create_mark() if action == "start" else processes.read_mark()
            cgroup = processes.create_cgroup() if action == "start" else processes.cgroup.entrance
        log = service_file(self.home, sid, ".log")
        try:
            result = run(sid, (str(agent), action), timeout_s, variables, cgroup, leaves_daemons=action == "start")
        except HelperTimeoutError as problem:
            log_action(log, _agent_name(config), action, f"timed out after {timeout_s:g} s", problem)
            raise
        if action != "monitor" or not _is_routine_monitor(result):
            log_action(log, _agent_name(config), action, f"exit code {result.code}", result)
        return result


def _is_routine_monitor(result: ProcessResult) -> bool:
    """Whether a monitor reports that the service runs, or reports without any output that it does not."""
    return result.code in RUNNING_CODES or (result.code == NOT_RUNNING and not (result.output or result.errors))


def _observe_resource(sid: str, config: Config) -> list[HeldResource]:
    """Return the address or the mount, if hacore has a kernel check for the agent."""
    if not (check := held_resources.CHECKS.get(agent_id(sid, config))):
        return []
    parameters = _parameters(sid, config)
    is_exact = agent_id(sid, config) in held_resources.PINGING_AGENTS and bool(check.name_hold(parameters))
    return [HeldResource(check.find_holder(sid, parameters), is_exact)]


def _observe_pinged_address(sid: str, config: Config) -> list[HeldResource]:
    return _observe_resource(sid, config) if agent_id(sid, config) in held_resources.PINGING_AGENTS else []


def _list_workloads(sid: str, config: Config) -> list[str]:
    """Return the container, Compose project or guest that the parameters name, of an agent of any provider."""
    name, parameters = agent_id(sid, config).partition(":")[2], _list_plain_parameters(sid, config)
    if name in engines.ENGINES:
        container = parameters.get("container") or parameters.get("name") or _instance_name(sid)
        return [f"container:{container}"]
    if name == "docker-compose":
        return [f"container:{Path(parameters.get('dirpath', '')).name.lower()}"]
    guest = engines.read_guest_name(Path(parameters.get("config", ""))) if name == "VirtualDomain" else ""
    return [f"guest:{guest}"] if guest else []


def _observe_link(sid: str, config: Config) -> list[Report]:
    """Return a failure if the service needs a network link that is down. IPaddr2 does not notice."""
    interface = config.get("require_link")
    if interface and not held_resources.has_link(sid, _parameters(sid, config), interface):
        return [Report("failed", f"{interface} has no link; see `ip link show {interface}`")]
    return []


def _root() -> str:
    return os.environ.get("OCF_ROOT", DEFAULT_OCF_ROOT)


def _instance_name(sid: str) -> str:
    """Return the service's name for agents. They would take anything after a colon for the number of a clone."""
    return sid.partition(":")[2]


def _agent_name(config: Config) -> str:
    return str(config.get("agent"))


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


def _check_parameters(sid: str, config: Config) -> _Parameters:
    """Return the parameters as they are configured. Raises :class:`ServiceError` if they are malformed."""
    parameters: _Parameters = OcfSettings.get(sid, config, "parameters")
    return parameters


def _list_plain_parameters(sid: str, config: Config) -> dict[str, str]:
    """Return the parameters that are not in secret files."""
    return {name: str(value) for name, value in _check_parameters(sid, config).items() if not isinstance(value, dict)}


def _parameters(sid: str, config: Config) -> dict[str, str]:
    """Return the parameters as the agent gets them, with the secrets that are in files on this node."""
    return {
        name: read_text(sid, value) if isinstance(value, dict) else _spell(value)
        for name, value in _check_parameters(sid, config).items()
    }


def _spell(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def make_agent_environment(sid: str, agent: Path, parameters: Mapping[str, str], node: str) -> dict[str, str]:
    """Return the environment variables that the OCF standard defines for agents."""
    return {
        "OCF_ROOT": _root(),
        "OCF_RA_VERSION_MAJOR": "1",
        "OCF_RA_VERSION_MINOR": "1",
        "OCF_RESOURCE_INSTANCE": _instance_name(sid),
        "OCF_RESOURCE_TYPE": agent.name,
        "OCF_RESOURCE_PROVIDER": agent.parent.name,
        "OCF_RESKEY_CRM_meta_on_node": node,
        "LC_ALL": "C.UTF-8",
        **{f"OCF_RESKEY_{name}": value for name, value in parameters.items()},
    }
