"""The requests with which an LRM asks its peers to extend its lease, and with which they agree."""

from __future__ import annotations

from hacore.core.protocol.immutable import Immutable
from hacore.core.protocol.requests import Request


class LeaseMessage(Immutable):
    """A request of ``node`` to extend its lease, or the agreement of ``node``; ``number`` identifies the request."""

    node: str
    number: int


class AskPeers(Request[None]):
    """Ask the CRMs of these nodes to extend this node's lease, without waiting. Messages may be lost or delayed."""

    peers: tuple[str, ...]
    number: int


class CollectAgreements(Request[tuple[LeaseMessage, ...]]):
    """The authentic agreements that have arrived since the last request, to requests of this process run only."""


class CollectLeaseRequests(Request[tuple[LeaseMessage, ...]]):
    """The authentic requests that have arrived since the last request, at most one per node. An arrival ends a CRM's
    :class:`Sleep`."""


class SendAgreement(Request[None]):
    """Agree to the request of ``peer`` that was collected last, without waiting."""

    peer: str
    number: int
