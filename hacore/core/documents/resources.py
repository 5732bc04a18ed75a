"""The configuration of the services: as operators have written it, and as the master has admitted it."""

# No `from __future__ import annotations`: msgspec would compile the text of each annotation in every process.
from operator import attrgetter
from typing import Annotated, Any

from msgspec import Struct

from hacore.core.documents.attachments import order_parts
from hacore.core.documents.document_codec import make_reader
from hacore.core.documents.document_keys import ADMITTED, RESOURCES
from hacore.core.documents.hold_names import check_declaration
from hacore.core.documents.memory_sizes import parse_memory
from hacore.core.documents.setting_fields import ISOLATION_POLICIES, MAX_FACTOR, Setting, find_settings
from hacore.core.documents.settings_document import Settings

REQUESTED_STATES = {
    "started": "runs; started on another node if its node fails",
    "stopped": "does not run; assigned to another node if its node fails",
    "disabled": "does not run, and stays assigned to its node; also resets the state error",
    "ignored": "not managed: neither monitored, started, stopped nor recovered",
}


class ServiceConfig(Struct):
    """The configuration of a service, as operators see it."""

    node: str
    state: Annotated[str, Setting("The requested state.", choices=REQUESTED_STATES)] = "started"
    max_restart: Annotated[
        int, Setting("Further attempts to start it on a node before the next node is tried.", minimum=0)
    ] = 1
    failback: Annotated[bool, Setting("Move back when a preferred node is available again.")] = True
    fence_if_stuck: Annotated[bool, Setting("Fence the node if the service cannot be stopped there.")] = False
    if_isolated: Annotated[
        str,
        Setting(
            "kill declares that its isolated node may kill it and stay up, instead of being reset; a wrong "
            "declaration can lose data. default follows the cluster's setting if_isolated.",
            choices={**ISOLATION_POLICIES, "default": "as the cluster's setting"},
        ),
    ] = "default"
    shared_storage: Annotated[
        bool,
        Setting(
            "Whether it may write to storage that other nodes reach. If not, such storage neither delays its stop "
            "nor vetoes --if-isolated kill."
        ),
    ] = True
    local_data: Annotated[bool, Setting("Accept that its data on a node's own disks stays behind when it moves.")] = (
        False
    )
    comment: Annotated[str, Setting("A note, shown by `hacore export`.", "TEXT")] = ""
    memory: Annotated[str, Setting("Memory that a node must have free for it, such as 48G; 0 for none.", "SIZE")] = ""
    cpus: Annotated[
        float, Setting("Processors that it uses at most, to rank nodes.", minimum=0, maximum=MAX_FACTOR)
    ] = 0.0
    priority: Annotated[int, Setting("If not all services fit, higher ones come first; 0 if unset.")] = 0
    rebalance: Annotated[bool, Setting("Allow moves that even out the load.")] = True
    crash_limit: Annotated[int, Setting("Try another node at each Nth crash in a row; 3 if unset or 0.", minimum=0)] = 0
    restart_delay_s: Annotated[float, Setting("Wait at least this long before the start after a crash.", minimum=0)] = (
        0.0
    )
    config: dict[str, Any] = {}
    """The settings of the service's type."""
    health: dict[str, Any] = {}
    """The settings of its health check: see hacore.core.documents.checks. Only hosts examine them, because traces hide
    them."""
    member_health: dict[str, Any] = {}
    """The same for the parts of a group, by name."""
    holds: list[str] = []
    """What it holds outside its processes, such as ``container:web``; or ``nothing``. These are monitored, and a stop
    waits for their end."""
    dismissed: list[str] = []
    """The side effects that an operator has declared not to belong to it: see hacore.core.documents.unowned."""


SERVICE_SETTINGS = find_settings(ServiceConfig)
"""The settings that services of all types have, by name."""
_SERVICE_LIMITS = [
    limit for limit in SERVICE_SETTINGS.values() if limit.setting.choices or limit.setting.minimum is not None
]
_get_limited = attrgetter(*(limit.name for limit in _SERVICE_LIMITS))
_DEFAULT_LIMITS = tuple(limit.default for limit in _SERVICE_LIMITS)


class EarlierConfig(Struct, frozen=True):
    """One version of a service's configuration, with which the service may still run."""

    version: int
    standby_version: int
    secret_digest: str
    """Of the settings that take effect at a start. It would confirm a guessed password, so outputs mask it."""
    request_id: str
    """That of the service's record when this version was replaced. A later request may have started another one."""


class Resource(ServiceConfig, omit_defaults=True):
    """The entry of one service in the document ``resources``: its configuration, and the progress of changes."""

    stopped_members: None = None
    """A field of 0.2.0. It makes the entry invalid, because ignoring it would start these members."""
    optional_members: None = None
    """Likewise, because the failure of such a member would then restart its group."""
    version: int = 0
    """Increases with each change that takes effect when the service starts, and with each requested restart."""
    restart_version: int = 0
    """A running service that was started with an older version is restarted."""
    added_versions: dict[str, int] = {}
    """By the id of a member that was added to an existing group: the first version that has it. Only for the status."""
    searched_version: int = 0
    """The version for which the master need not search, because of `hacore set --no-check`."""
    proposed_holds: list[str] = []
    """What a command is about to declare, while it waits for the node to report whether the service has that."""
    check_version: int = 0
    """Increases with each change of its health checks, so that a command can tell their results from older ones."""
    earlier_configs: list[EarlierConfig] = []
    """The oldest first, so that a command can recognize a change that is taken back. Traces hide them."""
    equal_versions: list[int] = []
    """Versions that start the service in the same way. They count only if ``version`` is among them."""
    standby_version: int = 0
    """A failed start counts against its node only while this is as it was then.

    A change of what a start depends on gives it a new value, and so does `hacore node dismiss`. A change that is taken
    back restores it.
    """

    def __post_init__(self) -> None:
        if _get_limited(self) != _DEFAULT_LIMITS:  # daemons check each service after each move
            for limited in _SERVICE_LIMITS:
                if (value := getattr(self, limited.name)) != limited.default:
                    limited.setting.check(limited.name, value)
        if self.memory:
            parse_memory(self.memory)
        for name in self.holds:
            check_declaration(name)

    def is_safe_to_kill(self, settings: Settings) -> bool:
        """Whether an operator has declared that its node may kill it, and stay up. See hacore.core.evidence.reset."""
        policy = settings.if_isolated if self.if_isolated == "default" else self.if_isolated
        return policy == "kill"

    def has_config_of(self, started_version: int) -> bool:
        """Whether a start with this version is known to have used the present settings."""
        return started_version >= self.version or {started_version, self.version}.issubset(self.equal_versions)

    def needs_restart(self, started_version: int) -> bool:
        """Whether a service that was started with this version has other settings, or its restart is requested."""
        return started_version < self.restart_version or not self.has_config_of(started_version)

    def is_part_new(self, part: str, started_version: int) -> bool:
        """Whether a service that was started with this version lacks the part."""
        return self.added_versions.get(part, 0) > started_version and not self.has_config_of(started_version)

    def part_ids(self) -> list[str]:
        """The members of a group, in start order. Only for display, because traces hide the configuration."""
        members = self.config.get("members")
        return [str(member) for member in members] if isinstance(members, list) else []

    def list_part_ids(self, sid: str) -> list[str]:
        """Return the same with the addresses and disks. Any other service is among these, unless it has none."""
        ids = order_parts(sid, self.part_ids() or [sid], self.config)
        return [] if ids == [sid] else ids


class Admitted(Struct, omit_defaults=True):
    """The fields of a :class:`Resource` as the master has admitted them: see hacore.core.manager.admission."""

    config: dict[str, Any]
    revision: int
    """That of the resources document. It distinguishes copies in traces, which hide configurations."""
    version: int = 0
    restart_version: int = 0
    earlier_configs: list[dict[str, Any]] = []
    """Configurations with other exclusive uses, with which the service may still run."""
    proposed_config: dict[str, Any] = {}
    """The configuration that the master is about to admit."""
    proposal_id: str = ""


resources_of = make_reader(RESOURCES, dict[str, Resource])
admitted_of = make_reader(ADMITTED, dict[str, Admitted])
