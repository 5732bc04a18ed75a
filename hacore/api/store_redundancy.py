"""Warns of etcd's members that are down, of nodes that its quorum needs, and of certificates near their expiry."""

from __future__ import annotations

from collections.abc import Iterator
from urllib.parse import urlsplit

from hacore.api.status import StatusWarning
from hacore.api.status import WarningCode as Code
from hacore.drivers.stores import Store
from hacore.drivers.stores.etcd import EtcdStore
from hacore.drivers.stores.etcd_health import EtcdHealth
from hacore.drivers.stores.relay import RelayedStore
from hacore.linux.clock import time_of_day_s
from hacore.protocol.requests import Snapshot
from hacore.runtime.lease_messages import LOOPBACK, PeerDirectory

EXPIRY_WARNING_DAYS = 60
RENEWAL_ADVICE = "on the machine that made it: hacore init --tls --rotate certificates"


def read_health(store: Store) -> EtcdHealth | None:
    """Return None for other stores than etcd. A member that is down costs the store's timeout."""
    return store.read_health() if isinstance(store, EtcdStore | RelayedStore) else None


def find_health_warnings(health: EtcdHealth) -> Iterator[StatusWarning]:
    working = [member.name for member in health.members if not member.problem]
    is_last = not health.has_quorum_without(working[:1])
    effect = f"; the quorum needs all of {', '.join(working)}, so stop none of them" if is_last and working else ""
    for member in health.members:
        if member.problem:
            text = f"etcd's member {member.name} is down ({member.problem}){effect}; see `systemctl status etcd` there"
            yield StatusWarning(Code.ETCD_MEMBER_DOWN, member.name, text)
    for subject, expiry_s in health.expiry_s.items():
        if (left_days := (expiry_s - time_of_day_s()) / 86400) < EXPIRY_WARNING_DAYS:
            name = subject if "/" in subject else f"of etcd's member {subject}"
            text = f"the certificate {name} expires in {left_days:.0f} days; renew it, {RENEWAL_ADVICE}"
            yield StatusWarning(Code.CERTIFICATE_EXPIRING, subject, text)


def find_quorum_warnings(store: Store, snapshot: Snapshot, node: str) -> tuple[StatusWarning, ...]:
    """Return a warning if etcd would lose its quorum with the machine of ``node``.

    A member is on that machine if it has the node's name, or one of its addresses.
    """
    health, listener = read_health(store), PeerDirectory.of(snapshot).listeners.get(node)
    addresses = {*listener.addresses} - {LOOPBACK} if listener else set()
    members = health.members if health else ()
    own = {member.name for member in members if member.name == node or urlsplit(member.url).hostname in addresses}
    if not health or not health.has_quorum_without(()) or health.has_quorum_without(own):
        return ()
    down = ", ".join(member.name for member in members if member.problem)
    cause = f"its member {down} is down" if down else f"it has only {len(members)} of 3 members"
    effect = f"without {node} nothing is recovered, and unless it is shut down in order, all services may be killed"
    text = f"etcd needs {node} for its quorum, because {cause}; {effect}"
    return (StatusWarning(Code.NEEDED_FOR_QUORUM, node, text),)
