"""What the code of a finding can declare."""

from __future__ import annotations

from enum import StrEnum, auto

from msgspec import Struct


class Subject(StrEnum):
    """What the ``subject`` of a finding names."""

    CLUSTER = "cluster"
    """The subject is empty."""
    DOCUMENT = "document"
    ETCD_MEMBER = "etcd member"
    CERTIFICATE = "etcd member or file"
    NETWORK = "network"
    RULE = "rule"
    NODE = "node"
    SERVICE = "service"
    MACHINE = "this machine"
    """Only a check on the machine shows it. The subject is empty, or names a file, a unit or the like."""


class Severity(StrEnum):
    """What a finding means for an operator. It decides which commands show the finding."""

    OUTDATED = auto()
    """An obstacle for everything: all states are only the last known ones."""
    OBSTACLE = auto()
    """A warning that also keeps its subject waiting."""
    FAILURE = auto()
    """A warning with which no node should start, so `hacore doctor` fails."""
    WARNING = auto()
    """It may need attention, but nothing waits for it."""
    DELAY = auto()
    """No warning, but a reason for waiting: a normal step, or a detail of an obstacle."""
    ADVICE = auto()
    """It matters only for certain requests, which ask for its code or construct the finding themselves."""


class Source(StrEnum):
    """What several codes are signs of. Their findings are one problem, whose id begins with this value.

    Of the codes of the cluster, of a machine or of a replica, the one that is declared first leads that problem.
    """

    CLUSTER = "cluster"
    """Nothing keeps the states up to date, or the store fails. That also explains all findings of machines."""
    MACHINE = "machine"
    """A machine is absent, stuck or in maintenance, or its member of etcd fails."""
    SERVICE = "service"
    """A service itself fails."""
    REPLICA = "replica"
    """The data of a service is not fully replicated."""
    CHECK = "check"
    """The node check that is the finding's item fails, on any number of nodes."""
    AWAITED = "waits_for_service"
    """A service is not running yet. That is a problem only while others wait for it."""
    WATCHDOGS = "watchdog_untested"
    """The watchdogs of any number of nodes are untested, as in a new cluster."""

    def identify(self, name: str) -> str:
        """Return the id of the problem of this machine, service or check."""
        return f"{self}/{name}"


class Role(StrEnum):
    """What a finding about a service has to do with an outage of that service."""

    PART = auto()
    """It describes the outage."""
    CONSEQUENCE = auto()
    """While the service fails, it is listed under that failure."""
    UNRELATED = auto()
    """It stays a problem of its own."""


class Traits(Struct, frozen=True, kw_only=True):
    """The properties of a code besides its subject and its severity. A plain warning needs none of them."""

    source: Source | None = None
    """Without one, each subject and item has a problem of its own."""
    role: Role | None = None
    """By default, an obstacle or a failure of the service is a part of its outage, and all else is unrelated."""
    states: tuple[str, ...] = ()
    """The states of its subject that it describes better than their names do, so that `why` begins with it."""
    is_critical: bool = False
    """Whether it is critical even if no service is known to be down."""
    is_past: bool = False
    """Whether a finding that can be dismissed is an event that is over."""
    costs_redundancy: bool = False
    """Whether it explains why the cluster cannot lose a node."""
    impairs_failover: bool = False
    """Whether a failover may be slow or impossible in a way that a plan does not show."""
    is_blocking: bool = False
    """Whether it ends within seconds, or else not without an operator. A command soon gives up waiting for it."""
    refuses_start: bool = False
    """Whether `hacore start` is refused, because nothing would start the service."""
    may_end_with_change: bool = False
    """Whether a new definition of the service may have corrected it, so that the change does not warn of it."""
    explains_store_outage: bool = False
    """Whether it is a more specific cause of an outage of the store than the lack of a majority."""
    is_expected_in_setup: bool = False
    """Whether it is normal until all machines have joined."""


NO_TRAITS = Traits()
