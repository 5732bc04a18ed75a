"""Power fencing with fence agents: switch a node off, then verify that it is off; and switch it on again.

An agent is a program that reads ``name=value`` lines from its standard input, one of them the action (its manual page,
and ``fence_NAME -o metadata``, list the others). It exits with 0 if the action has succeeded. The action ``status``
exits with 0 if the power is on and with 2 if it is off, and prints ``Status: OFF`` then. Both are required here,
because programs also exit with 2 when they did not understand their arguments.

An agent must cut the power of the whole node with ``off``, and read that power with ``status``. Only then does "off"
prove that nothing runs on the node any more. The agent's metadata shows whether it offers these actions;
:data:`REFUSED_AGENTS` lists agents that offer them, but report something else than the node's power. Agent and
parameters are checked before every use of a device, because the settings may be old, or written by hand.

A node's devices are arranged in *levels*. The devices of a level are used together, as for a node with two power
supplies: all are switched off first, then the status of each is queried. The levels are tried in order until every
device of one level reports off; the levels share the remaining time in proportion to their agents' timeouts.

``off`` also succeeds for an outlet that was off before, and not every agent mentions that. So a device whose "off" is
not explicit must report on first: only the change from on to off shows that it has cut any power.

A power-on may overlap with a newer power-off. So both the power-on and those queries go through the outlets of a level
one at a time, in the same order: see :mod:`hacore.core.protocol.tables.power_table`.

:mod:`hacore.core.evidence.reset` decides whether the answers show that the node is off.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from hashlib import sha256
from pathlib import Path
from typing import Any
from xml.etree import ElementTree
from xml.etree.ElementTree import ParseError

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.secret_detector import is_secret
from hacore.core.documents.secret_masks import MASK, mask_secrets
from hacore.core.errors import HacoreError
from hacore.core.evidence.reset import (
    BMC_AGENTS,
    Device,
    DeviceSettings,
    Levels,
    PowerFinding,
    explain_doubtful_switch,
    explain_remaining_power,
    find_power_off_limit_s,
    is_explicit,
)
from hacore.linux.clock import now_s
from hacore.linux.file_access import SecretFileError, read_secret
from hacore.linux.tasks import map_in_parallel
from hacore.services import known_secrets
from hacore.spelling import find_closest, suggest_closest

MISSING_ACTIONS = {
    "off": "cannot switch a node off",
    "status": "cannot report whether a node is off",
    "reboot": "blocks the storage, network or scheduler of a node, but leaves the node running",
}
"""Why an agent without an action is refused. In ClusterLabs' fence-agents, the agents that declare that they switch no
power (``fabric_fencing`` in lib/fencing.py.py) have no ``reboot``."""

UNFENCING_ATTRIBUTES = ("automatic", "on_target")
"""With one of these, the fenced node is expected to run the action ``on`` itself, so ``off`` has left it running."""

REFUSED_AGENTS = {
    "fence_ack_manual": "only records an operator's confirmation, as `hacore node fence NODE --already-off` does",
    # https://github.com/ClusterLabs/fence-agents/blob/main/agents/aws_vpc_net/fence_aws_vpc_net.py
    "fence_aws_vpc_net": "reports an instance off once its security groups are changed, although it still runs",
    "fence_crosslink": "reports a node off that does not answer a ping; it may have lost only its network",
    "fence_dummy": "switches nothing: it writes to a file, for tests",
    "fence_evacuate": "reports the state of OpenStack's compute service, not the power",
    # https://www.ibm.com/docs/en/systems-hardware/zsystems/Z16M-A01?topic=object-data-model
    "fence_ibmz": "reports a partition off when the HMC has lost contact with the machine",
    # https://github.com/ClusterLabs/pacemaker/blob/Pacemaker-2.1.5/daemons/fenced/fence_legacy.in
    "fence_legacy": "reports the state of the fencing device, not the power of the node",
    "fence_lpar": "reports a partition off that runs in the state Error or Migrating",
    "fence_sbd": "reports a node off once it has written a message to the disk, even if no sbd on the node reads it",
    "fence_skalar": "reports a virtual machine off when its host is offline",
}
"""Agents whose "off" does not mean that the node has no power, although they offer all actions, each with the reason.

Source, unless another is named: https://github.com/ClusterLabs/fence-agents/blob/v4.12.1/agents"""

REFUSED_PARAMETERS = {
    "missing_as_off": "a machine that the device cannot find would count as off",
    "network_fencing": "the node would lose its network, but keep running",
    "port_as_ip": "it replaces the address in 'ip'; set 'ip' only",
    **dict.fromkeys(("help", "usage", "version"), "the agent would print a text instead of switching"),
}
"""Parameters that change what "off" means or which machine it refers to, each with the consequence."""

CHECKED_BY_AGENT = frozenset({"action", "ip", "plug", "username"})
"""Required parameters whose need depends on others; the agent's action ``validate-all`` knows when."""
MAY_BE_EMPTY = frozenset({"password"})
TRUE_VALUES, FALSE_VALUES = frozenset({"1", "yes", "on", "true"}), frozenset({"0", "no", "off", "false"})


class AgentParameter(Struct, frozen=True):
    """A parameter as the agent describes it. ``name`` is its current name if it was looked up by a deprecated one."""

    name: str
    type: str
    default: str
    choices: tuple[str, ...]
    is_required: bool

    def explain_bad_value(self, value: str) -> str:
        """Return what the value must be, or an empty string if it is valid."""
        if not value and self.name not in MAY_BE_EMPTY:
            return "has no value"
        if self.type == "boolean" and value.lower() not in TRUE_VALUES | FALSE_VALUES:
            return "must be 1 or 0"
        if self.type in {"integer", "second"} and not value.removeprefix("-").isdecimal():
            return "must be a whole number"
        if self.type == "select" and value.upper() not in {choice.upper() for choice in self.choices}:
            return f"must be one of: {', '.join(self.choices)}"
        return ""


class AgentMetadata(Struct, frozen=True):
    """What a fence agent offers: its actions, and its parameters by current and by deprecated name."""

    actions: frozenset[str]
    parameters: Mapping[str, AgentParameter]
    has_unfencing: bool = False
    """Whether its action ``on`` has one of :data:`UNFENCING_ATTRIBUTES`."""


def parse_metadata(text: str) -> AgentMetadata:
    """Parse the output of an agent's action ``metadata``. Raises :class:`xml.etree.ElementTree.ParseError`."""
    root = ElementTree.fromstring(text)  # noqa: S314 - printed by a program that root runs
    described = {element.get("name", ""): element for element in root.iterfind("parameters/parameter")}
    current_names = {element.get("obsoletes", ""): name for name, element in described.items()}
    on_actions = root.iterfind("actions/action[@name='on']")
    unfencing = [action.get(name) or "0" for action in on_actions for name in UNFENCING_ATTRIBUTES]
    return AgentMetadata(
        frozenset(element.get("name", "") for element in root.iterfind("actions/action")),
        {name: _parse_parameter(current_names.get(name, name), element) for name, element in described.items()},
        any(value.lower() not in FALSE_VALUES for value in unfencing),
    )


def _parse_parameter(name: str, element: ElementTree.Element) -> AgentParameter:
    content = element.find("content")
    if content is None:
        return AgentParameter(name, "string", "", (), is_required=False)
    return AgentParameter(
        name,
        content.get("type", "string"),
        content.get("default", ""),
        tuple(option.get("value", "") for option in content.iterfind("option")),
        element.get("required") == "1",
    )


def find_parameter_errors(metadata: AgentMetadata, values: Mapping[str, str | None]) -> Iterator[str]:
    """Yield what is wrong with a device's parameters. The value None stands for a secret that is not known here.

    Agents ignore parameters that they do not know and use the default instead, which may be another machine's address.
    """
    given = dict[str, str]()
    for name, value in values.items():
        parameter = metadata.parameters.get(name)
        if parameter is None:
            yield f"there is no parameter '{name}'{_suggest_name(metadata, name)}"
            continue
        if parameter.name in given:
            yield f"'{given[parameter.name]}' and '{name}' are the same parameter"
        given[parameter.name] = name
        if parameter.name in REFUSED_PARAMETERS:
            yield f"'{name}' cannot be used: {REFUSED_PARAMETERS[parameter.name]}"
        elif value is not None and (problem := parameter.explain_bad_value(value)):
            yield f"'{name}' {problem}"
        elif parameter.name == "plug" and "port_as_ip" in metadata.parameters and (value or "").isdecimal():
            yield f"'{name}' is not the network port of the device; that is 'ipport'"
    required = (known.name for known in metadata.parameters.values() if known.is_required and not known.default)
    for name in dict.fromkeys(required):
        if name not in given.keys() | CHECKED_BY_AGENT:
            yield f"'{name}' is missing"


def _suggest_name(metadata: AgentMetadata, name: str) -> str:
    current = {parameter.name for parameter in metadata.parameters.values()} - REFUSED_PARAMETERS.keys() - {"action"}
    similar = find_closest(name, current)
    return f"; did you mean '{similar[0]}'?" if similar else ""


def drop_false_booleans(metadata: AgentMetadata, values: Mapping[str, str]) -> dict[str, str]:
    """Return the values without booleans that are false by default anyway.

    Many agents only test whether such a parameter was given, so that 0 would switch it on.
    """

    # With port_as_ip=0, fence_ipmilan 4.12.1 addressed another server: findings/fence-agents-take-0-for-yes.sh.
    def is_needed(parameter: AgentParameter, value: str) -> bool:
        is_false = parameter.type == "boolean" and value.lower() in FALSE_VALUES
        return not is_false or parameter.default.lower() in TRUE_VALUES

    return {name: value for name, value in values.items() if is_needed(metadata.parameters[name], value)}


AGENT_PATH = "/usr/sbin:/sbin"
"""Where fence agents are searched for, in addition to the PATH."""
STATUS_ON, STATUS_OFF = 0, 2
ALREADY_OFF = "already off"
"""Part of the output of ``off`` if there was nothing to switch off. Only the explicit agents are sure to print it."""
VIRSH_REASON_QUERY = " --reason | sed -E 's/^shut off .(shutdown|destroyed|crashed).$/idle/'"
"""Appended to the name of a guest, this makes fence_virsh report *on* exactly if the guest has ended.

The agent types ``virsh domstate NAME`` into a shell on the host, and reports on for a few answers, such as "idle". All
others are "off" to it: "command not found", a guest that sleeps or is still shutting down, and the "shut off" of one
that was saved or has migrated. Its verbose output would show the answer, but also writes the password to the syslog."""
ORPHAN_KILL_DELAY_S = 1.0
"""How long after its deadline ``timeout`` kills an agent whose starter was killed and cannot do it."""

_LOG_PREFIX = re.compile(r"(\d{4}-\d\d-\d\d [\d:,]+ )?(ERROR|WARNING): ?(root:)?")
_USAGE_HINT = "Please use '-h' for usage"

_metadata_cache: dict[tuple[Path, int, int], AgentMetadata] = {}
"""By an agent's path, time of change and size. Saves one run of the agent per power-off."""


class PowerError(HacoreError):
    """The power could not be verified to be off. The message is one line, for operators."""


class RefusedAgentError(PowerError):
    """The agent's "off" does not prove that a node has no power."""

    def __init__(self, agent: str, reason: str) -> None:
        super().__init__(f"{agent} cannot be used: it {reason}; `hacore node device` lists those that can")
        self.reason = reason


class PartlyOnError(PowerError):
    """One outlet of a device reports on, and another one fails. So the node has power, but cannot be switched off."""


class Outlet(Struct, frozen=True):
    """One power outlet, or one machine, that an agent switches."""

    agent: str
    parameters: Mapping[str, str]
    secrets: Sequence[str] = ()
    """The values that no error may repeat."""


def power_off(levels: Levels, until_s: float, were_on: Sequence[DeviceSettings] = ()) -> PowerFinding:
    """Switch a node off. Returns once all devices of one level have reported off, after they were switched off.

    ``were_on``: the devices that reported on when the node was last alive.

    Raises :class:`PowerError`, with the reason for each level, no later than ``until_s``. The power may be off or on
    then.
    """
    reasons = []
    for index, devices in enumerate(levels):
        share = find_power_off_limit_s([devices]) / find_power_off_limit_s(levels[index:])
        try:
            was_off = _switch_off(devices, now_s() + share * (until_s - now_s()), were_on)
        except PowerError as problem:
            reasons.append(f"level {index + 1}: {problem}")
        else:
            agents = " and ".join(device["agent"] for device in devices)
            if was_off:
                return PowerFinding(f"{agents} (level {index + 1}) found it off", 0)
            return PowerFinding(f"{agents} (level {index + 1}) switched it off", index + 1)
    raise PowerError("; ".join(reasons))


def _switch_off(devices: Sequence[DeviceSettings], until_s: float, were_on: Sequence[DeviceSettings]) -> bool:
    """Switch one level off, and return whether it was off already. Raises :class:`PowerError`."""
    # No outlet is switched unless all can count. Otherwise the next attempt would find one off, and fail for that.
    found = map_in_parallel(lambda device: _prepare_power_off(device, until_s), devices)
    described = [
        (Device(device["agent"], is_explicit(device) and device in were_on), outlets)
        for device, outlets in zip(devices, found, strict=True)
    ]
    were_off = map_in_parallel(lambda pair: _cut_power(*pair, until_s), described)
    if doubt := explain_remaining_power([_read_state(outlets, until_s) for outlets in found]):
        raise PowerError(doubt)
    return all(were_off)


def _prepare_power_off(device: DeviceSettings, until_s: float) -> list[Outlet]:
    """Return the device's outlets. Raises :class:`PowerError` unless its "off" is explicit, or each one reports on."""
    outlets = _find_outlets(device, until_s)
    if not is_explicit(device):
        for outlet in outlets:
            was_off = _run_status(outlet, until_s) == "off"
            if doubt := explain_doubtful_switch(Device(outlet.agent, is_off_credible=False), was_off=was_off):
                raise PowerError(doubt)
    return outlets


def power_on(devices: Sequence[DeviceSettings], until_s: float) -> None:
    """Switch on the outlets of one level, each after the previous one has reported on. Raises :class:`PowerError`."""
    outlets = [outlet for device in devices for outlet in _find_outlets(device, until_s)]
    for outlet in outlets:
        run_action(outlet, "on", until_s)
        if _run_status(outlet, until_s) != "on":
            raise PowerError(f"{outlet.agent} has switched on, but the status is off")


def query_status(device: DeviceSettings, until_s: float) -> str:
    """Return the power state that the device reports, ``on`` or ``off``.

    Raises :class:`PowerError` if any outlet fails; that is a :class:`PartlyOnError` if another one reports on.
    """
    states, problems = [], []
    for outlet in _find_outlets(device, until_s):
        try:
            states.append(_read_outlet_state(outlet, until_s))
        except PowerError as problem:
            problems.append(problem)
    if problems and "on" in states:
        raise PartlyOnError(str(problems[0]))
    if problems:
        raise problems[0]
    return "off" if set(states) == {"off"} else "on"


def read_metadata(agent: str, until_s: float) -> AgentMetadata:
    """Return the agent's metadata. Raises :class:`RefusedAgentError` if hacore cannot rely on the agent."""
    program = _find_program(agent)
    for name in (agent, program.resolve().name):
        if name in REFUSED_AGENTS:
            raise RefusedAgentError(agent, REFUSED_AGENTS[name])
    stat = program.stat()
    key = (program, stat.st_ctime_ns, stat.st_size)
    if key not in _metadata_cache:
        _metadata_cache[key] = _query_metadata(agent, until_s)
    return _metadata_cache[key]


def _query_metadata(agent: str, until_s: float) -> AgentMetadata:
    output = _run_agent(Outlet(agent, {}), "metadata", until_s).stdout
    try:
        metadata = parse_metadata(output)
    except ParseError:
        raise RefusedAgentError(agent, "does not describe itself in the format of fence agents") from None
    for action, reason in MISSING_ACTIONS.items():
        if action not in metadata.actions:
            raise RefusedAgentError(agent, reason)
    if metadata.has_unfencing:
        raise RefusedAgentError(agent, MISSING_ACTIONS["reboot"])
    return metadata


def require_valid_parameters(agent: str, metadata: AgentMetadata, values: Mapping[str, str | None]) -> None:
    if errors := list(find_parameter_errors(metadata, values)):
        raise PowerError(f"{agent}: {'; '.join(errors)} (see {agent} -o metadata)")


def _find_outlets(device: DeviceSettings, until_s: float) -> list[Outlet]:
    """Return what the device switches, one outlet per plug. Raises :class:`PowerError` if hacore cannot use it.

    Agents accept a list of plugs, but some, such as fence_apc_snmp, switch only the first one and then report off. The
    outlets of a device are used one after the other, because many devices allow only one login at a time.
    """
    agent = device["agent"]
    metadata = read_metadata(agent, until_s)
    values = {name: _read_value(value) for name, value in device.get("parameters", {}).items()}
    require_valid_parameters(agent, metadata, values)
    parameters = drop_false_booleans(metadata, values)
    if agent in BMC_AGENTS and "power_wait" in metadata.parameters:
        parameters.setdefault("power_wait", "0")  # the agent polls the machine's power anyway, so it need not sleep
    given = device.get("parameters", {}).items()
    secrets = [values[name] for name, value in given if isinstance(value, Mapping) or is_secret(name, value)]
    plug_name = next((name for name in parameters if metadata.parameters[name].name == "plug"), None)
    if plug_name is None or "plug_separator" not in metadata.parameters:
        return [Outlet(agent, parameters, secrets)]
    # With plug=1,2, fence_apc_snmp 4.12.1 switched outlet 1 twice, and reported both off:
    # findings/fence-apc-snmp-switches-only-the-first-plug.sh.
    plugs = parameters[plug_name].split(parameters.get("plug_separator", ","))
    return [Outlet(agent, {**parameters, plug_name: plug}, secrets) for plug in plugs if plug.strip()]


def _cut_power(device: Device, outlets: Sequence[Outlet], until_s: float) -> bool:
    """Switch a device's outlets off, and return whether they were off already.

    Raises :class:`PowerError` at the first answer that does not count.
    """
    was_off = False
    for outlet in outlets:
        was_off = ALREADY_OFF in run_action(outlet, "off", until_s).lower()
        if doubt := explain_doubtful_switch(device, was_off=was_off):
            raise PowerError(doubt)
    return was_off


def _read_state(outlets: Sequence[Outlet], until_s: float) -> str:
    """Return ``off`` if all outlets of a device are off, otherwise ``on``."""
    return "off" if {_read_outlet_state(outlet, until_s) for outlet in outlets} == {"off"} else "on"


def _read_outlet_state(outlet: Outlet, until_s: float) -> str:
    state = _run_status(outlet, until_s)
    # fence_virsh reported a guest off because its host had no virsh in the PATH:
    # findings/fence-virsh-reports-off-if-virsh-cannot-run.sh.
    if state == "off" and outlet.agent == "fence_virsh":
        _require_ended_guest(outlet, until_s)
    return state


def _require_ended_guest(outlet: Outlet, until_s: float) -> None:
    """Raise :class:`PowerError` unless libvirt states that the guest has ended. See :data:`VIRSH_REASON_QUERY`."""
    name = "port" if "port" in outlet.parameters else "plug"
    guest = outlet.parameters.get(name, "")
    query = replace(outlet, parameters={**outlet.parameters, name: guest + VIRSH_REASON_QUERY})
    if _run_status(query, until_s) != "on":
        raise PowerError(
            f"fence_virsh reports off, but libvirt does not state that {guest} was shut down, destroyed or has "
            f"crashed; run `virsh domstate {shlex.quote(guest)} --reason` on its host"
        )


def _run_status(outlet: Outlet, until_s: float) -> str:
    result = _run_agent(outlet, "status", until_s)
    words = {line.strip().lower() for line in result.stdout.splitlines()}
    for state, expected in (("on", STATUS_ON), ("off", STATUS_OFF)):
        if result.returncode == expected and f"status: {state}" in words:
            return state
    raise PowerError(_failure_message(outlet, "status", result))


def run_action(outlet: Outlet, action: str, until_s: float) -> str:
    """Return the agent's output. Raises :class:`PowerError` if the action failed."""
    result = _run_agent(outlet, action, until_s)
    if result.returncode != 0:
        raise PowerError(_failure_message(outlet, action, result))
    return result.stdout


def _failure_message(outlet: Outlet, action: str, result: subprocess.CompletedProcess[str]) -> str:
    """Return what failed, with the line of the agent's output that explains it; often that is not the last one."""
    lines = [line.strip() for line in (result.stdout + "\n" + result.stderr).splitlines()]
    lines = [line for line in lines if line and not line.endswith(_USAGE_HINT)]
    errors = [line for mark in ("Failed:", "ERROR:") for line in lines if mark in line]
    text = f"{outlet.agent} {action} exited with {result.returncode}"
    if not lines:
        return text
    reason = errors[0] if errors else lines[-1]
    secrets = [os.fsencode(secret.strip()).decode(errors="replace") for secret in outlet.secrets]
    for secret in secrets:
        known_secrets.remember_variable("password", secret)
    reason = known_secrets.mask(reason)
    for secret in filter(None, secrets):  # known_secrets ignores short ones
        reason = reason.replace(secret, MASK)
    return f"{text}: {_LOG_PREFIX.sub('', reason, count=1)}"


def _search_path() -> str:
    return f"{os.environ.get('PATH', '')}:{AGENT_PATH}"


def list_installed_agents() -> list[str]:
    found = {path.name for directory in _search_path().split(":") for path in Path(directory).glob("fence_*")}
    return sorted(name for name in found if shutil.which(name, path=_search_path()))


def _find_program(agent: str) -> Path:
    program = shutil.which(agent, path=_search_path())
    if program is None:
        fix = suggest_closest(agent, list_installed_agents(), "install the package fence-agents on this node")
        raise PowerError(f"{agent} is not installed; {fix}")
    return Path(program)


def _run_agent(outlet: Outlet, action: str, until_s: float) -> subprocess.CompletedProcess[str]:
    """Return the agent's exit code and output. No process of the agent is left afterwards."""
    program = _find_program(outlet.agent)
    left_s = until_s - now_s()
    if left_s <= 0:
        raise PowerError(f"no time left to run {outlet.agent} {action}")
    command = ["timeout", "--signal=KILL", f"{left_s + ORPHAN_KILL_DELAY_S:.3f}", str(program)]
    lines = "".join(f"{name}={value}\n" for name, value in {**outlet.parameters, "action": action}.items())
    with subprocess.Popen(
        command,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        start_new_session=True,
    ) as process:
        try:
            printed = process.communicate(os.fsencode(lines), left_s)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)  # not reaped yet, so the process group is still its own
            raise PowerError(f"{outlet.agent} {action} timed out") from None
        output, errors = (stream.decode(errors="replace") for stream in printed)
        return subprocess.CompletedProcess(command, process.returncode, output, errors)


def _read_value(value: Any) -> str:
    """Return a parameter's value, read from its file if it is kept in one."""
    if isinstance(value, str):
        return value
    try:
        return read_secret(value["file"])
    except SecretFileError as problem:
        raise PowerError(str(problem)) from None


DEVICE_SUFFIX = ".device"


def name_device(target: str, device: DeviceSettings) -> str:
    """Return the name of the file for a device of the node ``target``. It begins with that node and an @."""
    digest = sha256(json.dumps(mask_secrets(dict(device)), sort_keys=True).encode()).hexdigest()
    return f"{target}@{digest[:16]}{DEVICE_SUFFIX}"
