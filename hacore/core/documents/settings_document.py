"""The settings of the cluster, with its fence devices."""

# No `from __future__ import annotations`: msgspec would compile the text of each annotation in every process.
import re
from collections.abc import Mapping
from typing import Annotated, Any

from msgspec import Struct

from hacore.core.documents.document_codec import make_reader
from hacore.core.documents.document_keys import SETTINGS
from hacore.core.documents.setting_fields import ISOLATION_POLICIES, MAX_FACTOR, Setting, find_settings
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.durations import Timing, TimingError
from hacore.core.protocol.store_requests import Snapshot


class Secret(Struct, forbid_unknown_fields=True):
    """A secret value: the content of a file that exists on each node."""

    file: str


class FenceDevice(Struct, forbid_unknown_fields=True):
    """A device that can switch a node off: its fence agent and the agent's parameters."""

    agent: str
    """The name of a program of fence-agents, such as fence_ipmilan."""
    parameters: dict[str, str | Secret] = {}

    def __post_init__(self) -> None:
        if not _AGENT_PATTERN.match(self.agent):
            raise InvalidInputError(f"agent '{self.agent}' is not a fence agent: the name must begin with fence_")
        for name, value in self.parameters.items():
            if not _PARAMETER_PATTERN.match(name) or name == "action":
                raise InvalidInputError(f"'{name}' cannot be set as a parameter of a fence agent")
            if isinstance(value, str) and "\n" in value:
                raise InvalidInputError(f"parameter {name} has more than one line")


_AGENT_PATTERN = re.compile(r"fence_[a-z0-9_]+\Z")
_PARAMETER_PATTERN = re.compile(r"[A-Za-z][A-Za-z0-9_-]*\Z")


SHUTDOWN_POLICIES = {
    "conditional": "left alone on reboot, recovered elsewhere on poweroff",
    "freeze": "left alone until their node returns",
    "failover": "recovered on other nodes",
    "migrate": "moved to other nodes before the shutdown",
}
_SCHEDULERS = {
    "basic": "by the number of services",
    "static": "by the CPUs and memory configured for services",
    "dynamic": "by measured usage, including services about to start",
}
_REBALANCE_METHODS = {
    "bruteforce": "the move with the lowest resulting imbalance",
    "topsis": "the move with the best mean and peak load",
}


class Settings(Struct, omit_defaults=True):
    """The settings of the whole cluster."""

    shutdown_policy: Annotated[
        str,
        Setting(
            "What happens to the services of a node that is shut down.",
            choices=SHUTDOWN_POLICIES,
            new_default="migrate",
        ),
    ] = "conditional"
    if_isolated: Annotated[
        str,
        Setting(
            "What happens if a node must give up a service; see also `hacore set --if-isolated`.",
            choices=ISOLATION_POLICIES,
        ),
    ] = "reset"
    scheduler: Annotated[str, Setting("How the load of nodes is compared.", choices=_SCHEDULERS)] = "basic"
    rebalance_on_start: Annotated[bool, Setting("Place a service on the best node when it is started.")] = False
    rebalance: Annotated[bool, Setting("Move running services to even out the load; not with the scheduler basic.")] = (
        False
    )
    rebalance_method: Annotated[str, Setting("Which move is chosen.", choices=_REBALANCE_METHODS)] = "bruteforce"
    rebalance_threshold: Annotated[
        float, Setting("The least imbalance (standard deviation / mean of the nodes' loads) for a move.", minimum=0)
    ] = 0.3
    rebalance_hold_rounds: Annotated[
        int, Setting("How many rounds in a row the imbalance must have lasted.", minimum=0)
    ] = 3
    rebalance_margin: Annotated[float, Setting("By which fraction a move must reduce the imbalance.", minimum=0)] = 0.1
    memory_ratio: Annotated[
        float,
        Setting(
            "The share of each node's memory that services may declare: 0.9 keeps a tenth for the host.",
            minimum=0,
            maximum=MAX_FACTOR,
        ),
    ] = 1.0
    hang_limit_s: Annotated[
        float,
        Setting("A node is fenced if its disk, a job or a daemon has been stuck for this long; 0: never.", minimum=0),
    ] = 60.0
    power_on: Annotated[
        bool,
        Setting(
            "Switch a machine on again that hacore has switched off by itself, at most once per day.",
            level=2,
            new_default=True,
        ),
    ] = False
    recover_stuck: Annotated[
        bool,
        Setting(
            "If a failed service cannot be stopped, move the healthy services off its node, and then fence the node.",
            level=2,
            new_default=True,
        ),
    ] = False
    max_workers: Annotated[
        int, Setting("How many services a node starts, stops or moves at a time, besides small programs.", minimum=1)
    ] = 4
    max_light_workers: Annotated[
        int, Setting("How many light services a node starts or stops at a time, up to 128.", minimum=1, maximum=128)
    ] = 32
    light_types: Annotated[
        str, Setting("The types whose services are light unless they declare memory: proc,unit or none.", "TYPES")
    ] = "proc"
    exempt_mounts: Annotated[
        str,
        Setting(
            "Mount points that no service writes to, such as /mnt/backup,/mnt/iso. A stop does not wait for their "
            "servers; a wrong entry can lose data.",
            "PATHS",
        ),
    ] = ""
    timing: dict[str, Any] = {}
    fencing: dict[str, list[list[FenceDevice]]] = {}
    """By node: its fencing devices, in levels that are tried in order. All devices of a level must report off."""
    has_new_defaults: bool = False
    """Whether a setting that an operator resets gets its ``Setting.new_default``. An update never changes this."""

    def __post_init__(self) -> None:
        if not all(devices for levels in self.fencing.values() for devices in (levels, *levels)):
            raise ValueError("a node's fencing needs at least one level, and each level at least one device")
        for name, declared in CLUSTER_SETTINGS.items():
            declared.setting.check(name, getattr(self, name))
        if not self.memory_ratio:
            raise ValueError("memory_ratio must be above 0")
        if not all(point.startswith("/") for point in self.list_exempt_mounts()):
            raise ValueError("exempt_mounts must be absolute paths, separated by commas")

    def make_defaults(self) -> "Settings":
        """Return the settings that this cluster has if an operator has changed none, without a timing."""
        return Settings(**NEW_CLUSTER_SETTINGS) if self.has_new_defaults else Settings()

    def list_exempt_mounts(self) -> list[str]:
        return [point.strip().rstrip("/") for point in self.exempt_mounts.split(",") if point]


CLUSTER_SETTINGS = find_settings(Settings)
"""The stored fields, except timing and fencing. Those that operators set: hacore.admin.api.cluster_settings."""
NEW_CLUSTER_SETTINGS: Mapping[str, Any] = {
    "has_new_defaults": True,
    **{
        name: field.setting.new_default
        for name, field in CLUSTER_SETTINGS.items()
        if field.setting.new_default is not None
    },
}
"""What the document ``settings`` of a new cluster has, besides its timing."""
settings_of = make_reader(SETTINGS, Settings)


def timing_or_default(snapshot: Snapshot) -> Timing:
    """Return the cluster's timing, or the default if it is invalid: its state must be shown all the same."""
    try:
        return Timing.from_settings(settings_of(snapshot).timing)
    except TimingError:
        return Timing()
