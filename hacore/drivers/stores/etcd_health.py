"""How much redundancy an etcd cluster has left: which members work, and when certificates expire.

The members are those that etcd lists, because hacore.toml need not name all of them.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from hacore.drivers.stores import StoreError
from hacore.drivers.stores.etcd_admin import EtcdMember, parse_members
from hacore.drivers.stores.etcd_connection import Member, NoAnswerError
from hacore.drivers.stores.etcd_gateway import Gateway
from hacore.drivers.stores.tls_files import TlsFiles


@dataclass(frozen=True, slots=True)
class MemberHealth:
    """A member with a vote."""

    name: str
    url: str
    problem: str
    """Why it does not count for the quorum; "" if it does."""


@dataclass(frozen=True, slots=True)
class EtcdHealth:
    """An etcd cluster as this machine sees it."""

    members: Sequence[MemberHealth]
    """Empty if etcd does not list them."""
    expiry_s: Mapping[str, float]
    """When each certificate expires, in seconds since 1970; by the name of its member, or by the file of the client."""

    def has_quorum_without(self, names: Collection[str]) -> bool:
        return 2 * sum(not member.problem and member.name not in names for member in self.members) > len(self.members)


def read_health(gateway: Gateway, tls: TlsFiles | None) -> EtcdHealth:
    """Ask all members at once, so that members that are down cost the gateway's timeout only once."""
    voters, expiry_s = [], {}
    with suppress(NoAnswerError, StoreError):
        listed = parse_members(gateway.call("/v3/cluster/member/list", {}, idempotent=True))
        voters = sorted((member for member in listed if not member.is_learner), key=lambda member: member.name)
    with suppress(StoreError):  # then no call works
        expiry_s.update(tls.read_expiry_s() if tls else {})
    with ThreadPoolExecutor(max(1, len(voters))) as pool:
        answers = list(pool.map(partial(_ask, gateway), voters))
    expiry_s.update({member.name: at_s for member, at_s in answers if at_s})
    return EtcdHealth([member for member, _ in answers], expiry_s)


def _ask(gateway: Gateway, member: EtcdMember) -> tuple[MemberHealth, float | None]:
    """/health would also fail for an alarm, which is reported separately."""
    health = partial(MemberHealth, member.name or member.peer_url, member.client_url)
    if not member.client_url:
        return health("it has never started"), None
    try:
        page = gateway.fetch(Member(member.client_url), "/metrics")
    except (NoAnswerError, StoreError, ValueError) as problem:
        return health(str(problem)), None
    has_leader = "etcd_server_has_leader 0" not in page.text.splitlines()
    return health("" if has_leader else "it reaches no leader"), page.certificate_expiry_s
