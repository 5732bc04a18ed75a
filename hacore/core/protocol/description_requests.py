"""The request with which a master asks the drivers for facts about the services."""

from __future__ import annotations

from collections.abc import Mapping

from hacore.core.protocol.immutable import Immutable
from hacore.core.protocol.requests import Request
from hacore.core.protocol.store_requests import Snapshot


class ServiceDescription(Immutable):
    """A driver's answers about a service with one configuration. They may contain secrets."""

    can_migrate: bool
    is_identified_by_config: bool
    uses: tuple[str, ...]
    """Its id, and what no other service may manage."""
    instances: tuple[str, ...]
    """What a probe searches for, per member."""
    is_complete: bool = True
    """False if the driver is missing or has failed, so that the service may use anything."""
    replicas: tuple[str, ...] = ()
    """The uses that have a replica on each of two nodes. These names are not secret."""
    is_registered: bool = False
    """See the service table's fact REGISTERED."""
    holds: tuple[str, ...] = ()
    """What its type manages, as an operator would declare that."""

    def includes(self, other: ServiceDescription) -> bool:
        """Whether the other configuration manages no instance that this one does not."""
        return set(other.instances) <= set(self.instances)


UNKNOWN_USE = -1
"""Stands for the exclusive uses that are missing in an incomplete description."""


class ServiceFacts(Immutable, array_like=True):
    """What the master needs of a service's configurations. Exclusive uses are numbers, valid within one answer."""

    can_migrate: bool
    is_identified_by_config: bool
    wanted_uses: tuple[int, ...]
    """Those of the configuration in the resources document."""
    admitted_uses: tuple[int, ...]
    earlier_uses: tuple[int, ...]
    is_changed: bool
    """Whether the wanted configuration differs from the admitted one."""
    is_proposed: bool
    """Whether the master's current search is for the wanted configuration."""
    needs_search: bool
    """Whether the wanted configuration manages an instance that the admitted one does not."""
    replicas: tuple[str, ...] = ()
    """The replicated data of the admitted configuration."""
    is_registered: bool = False
    use_digests: tuple[str, ...] | None = None
    """Those of what its configurations use besides its id, valid in any answer. None if it may use anything, and for a
    managed service without such uses, which the master compares only by its id."""

    @property
    def held_uses(self) -> tuple[int, ...]:
        return self.admitted_uses + self.earlier_uses


class DescribeServices(Request[Mapping[str, ServiceFacts]]):
    """The facts of each service that is configured or has a record, from its driver. Answered without waiting."""

    snapshot: Snapshot
