"""Lists, checks and changes the members of an etcd cluster.

Each change reads the state and does what is missing, so it can be repeated after an interruption or a lost answer.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from itertools import cycle
from typing import Any, TypeAlias, TypeVar
from urllib.parse import urlsplit

from hacore.core.evidence.observations import EtcdMember, EtcdMemberHealth
from hacore.core.protocol.store_requests import Votes
from hacore.linux.clock import now_s
from hacore.node.stores import StoreError
from hacore.node.stores.etcd_connection import (
    EtcdEndpoint,
    Message,
    NoAnswerError,
    TlsFiles,
)
from hacore.node.stores.etcd_gateway import Gateway
from hacore.services.execution import poll

CALL_TIMEOUT_S = 3.0
RETRY_INTERVAL_S = 0.2
GIVE_UP_S = 60.0
"""etcd refuses a change of its members until they have been connected for 5 s, and while another learner exists."""
ABANDONED_S = 30.0
"""A learner that is not promoted in this time was left by a join that has failed."""

Call: TypeAlias = Callable[[str, Message], dict[str, Any]]
A = TypeVar("A")


class EtcdAdmin:
    """Calls etcd as its user root. The methods retry for ``GIVE_UP_S``, and then raise StoreError."""

    def __init__(self, endpoints: Sequence[str], tls: TlsFiles | None, root_password: str) -> None:
        self._endpoints, self._tls, self.root_password = endpoints, tls, root_password

    def list_members(self) -> list[EtcdMember]:
        return self.retry("list etcd's members", _list_etcd_members)

    def add_learner(self, peer_url: str) -> list[EtcdMember]:
        """Add a learner, which does not vote yet, so that its failure cannot cost the quorum. Returns the new list.

        etcd allows only one learner, so an abandoned one is removed.
        """
        began_s = now_s()

        def add(call: Call) -> list[EtcdMember]:
            members = _list_etcd_members(call)
            if peer_url in {etcd_member.peer_url for etcd_member in members}:
                return members
            for etcd_member in members:
                if etcd_member.is_learner and now_s() - began_s > ABANDONED_S:
                    call("cluster/member/remove", {"ID": etcd_member.id})
            return parse_etcd_members(call("cluster/member/add", {"peerURLs": [peer_url], "isLearner": True}))

        return self.retry("add the etcd member", add)

    def promote(self, peer_url: str) -> None:
        """Let a learner vote, once it has all data."""

        def promote(call: Call) -> None:
            etcd_member = {it.peer_url: it for it in _list_etcd_members(call)}.get(peer_url)
            if etcd_member is None:
                raise StoreError(f"etcd has no member at {peer_url}")
            if etcd_member.is_learner:
                call("cluster/member/promote", {"ID": etcd_member.id})

        # Each voter is tried, because with authentication a follower of etcd 3.5.21 lets this request time out:
        # findings/etcd-follower-cannot-promote-with-authentication.sh.
        voters = [
            etcd_member.client_url
            for etcd_member in self.list_members()
            if etcd_member.client_url and not etcd_member.is_learner
        ]
        self.retry("promote the etcd member", promote, voters)

    def move_leader(self, etcd_member_id: str) -> None:
        """If the etcd member that is called is the leader, make another one the leader."""

        def move(call: Call) -> None:
            status = call("maintenance/status", {})
            if status.get("leader") == status["header"]["member_id"]:
                call("maintenance/transfer-leadership", {"targetID": etcd_member_id})

        self.retry("move etcd's leader", move)

    def update_peer_url(self, name: str, peer_url: str) -> None:
        """Announce the new address of a voter. etcd 3.4 and 3.5.16 would list an updated learner as a voter."""

        def update(call: Call) -> None:
            for etcd_member in _list_etcd_members(call):
                if etcd_member.name == name and etcd_member.peer_url != peer_url and not etcd_member.is_learner:
                    call("cluster/member/update", {"ID": etcd_member.id, "peerURLs": [peer_url]})

        self.retry("change the address of the etcd member", update)

    def remove(self, etcd_member_id: str) -> None:
        def remove(call: Call) -> None:
            if etcd_member_id in {etcd_member.id for etcd_member in _list_etcd_members(call)}:
                call("cluster/member/remove", {"ID": etcd_member_id})

        self.retry("remove the etcd member", remove)

    def retry(self, what: str, work: Callable[[Call], A], urls: Sequence[str] = (), *, logs_in: bool = True) -> A:
        """Try ``work`` on one endpoint after the other. The error prefers a refusal to a timeout."""
        refusal = ""
        endpoints = cycle(urls or self._endpoints)
        login = ("root", self.root_password) if logs_in else None
        for _ in poll(GIVE_UP_S, RETRY_INTERVAL_S):
            try:
                with closing(Gateway((next(endpoints),), CALL_TIMEOUT_S, tls=self._tls, login=login)) as gateway:
                    return work(lambda path, message: gateway.call(f"/v3/{path}", message, idempotent=False))
            except (NoAnswerError, StoreError) as problem:
                reason = str(problem)
                if isinstance(problem, StoreError) or "etcdserver" in reason:
                    refusal = reason
        reason = refusal or reason
        raise StoreError(f"cannot {what}: {reason}")


def _list_etcd_members(call: Call) -> list[EtcdMember]:
    return parse_etcd_members(call("cluster/member/list", {}))


def read_known_etcd_members(peer_url: str, tls: TlsFiles | None, timeout_s: float) -> list[EtcdMember]:
    """Return the list that an etcd member shows to its peers, also without a quorum; empty if it does not answer."""
    listed = _fetch_as_peer(peer_url, tls, timeout_s, "/members") or ()
    return parse_etcd_members({"members": [{**entry, "ID": str(entry["id"])} for entry in listed]})


def read_applied_revision(peer_url: str, tls: TlsFiles | None, timeout_s: float) -> int:
    """Return the revision of an etcd member; 0 if it does not answer.

    A member that has started without a quorum does not serve its port for clients, and accepts no login.
    """
    answer = _fetch_as_peer(peer_url, tls, timeout_s, "/members/hashkv", body="{}")
    return int(answer["header"]["revision"]) if answer else 0


def _fetch_as_peer(peer_url: str, tls: TlsFiles | None, timeout_s: float, path: str, body: str | None = None) -> Any:
    gateway = Gateway((peer_url,), timeout_s, tls=tls)
    with closing(gateway), suppress(NoAnswerError, StoreError, ValueError):
        return json.loads(gateway.fetch(gateway.endpoints[0], path, body))
    return None


def read_etcd_members(gateway: Gateway) -> list[EtcdMember]:
    """Return etcd's members, which any of its users may list. Raises StoreError."""
    try:
        return parse_etcd_members(gateway.call("/v3/cluster/member/list", {}, idempotent=True))
    except NoAnswerError as problem:
        raise StoreError(str(problem)) from None


def check_voters(gateway: Gateway) -> list[EtcdMemberHealth]:
    """Ask each etcd member with a vote whether it is healthy. Raises StoreError if etcd does not list them."""
    members = read_etcd_members(gateway)
    return [EtcdMemberHealth(it.name, it.client_url, _find_problem(gateway, it)) for it in members if not it.is_learner]


def _find_problem(gateway: Gateway, member: EtcdMember) -> str:
    try:
        gateway.fetch(EtcdEndpoint(member.client_url), "/health")
    except (NoAnswerError, StoreError, ValueError) as problem:  # a member that has never started has no URL
        return repr(problem)
    return ""


def count_etcd_votes(voters: Sequence[EtcdMemberHealth], nodes_by_address: Mapping[str, str]) -> Votes:
    """Return the votes of these etcd members. One belongs to a node if it has the node's address or name."""
    working = (it for it in voters if not it.problem)
    machines = (nodes_by_address.get(urlsplit(it.url).hostname or "", it.name.partition(".")[0]) for it in working)
    return Votes(len(voters), dict(Counter(machines)))


def parse_etcd_members(answer: Message) -> list[EtcdMember]:
    """Return the etcd members in an answer of etcd."""
    return [
        EtcdMember(
            etcd_member["ID"],
            etcd_member.get("name", ""),
            etcd_member["peerURLs"][0],
            next(iter(etcd_member.get("clientURLs", ())), ""),
            etcd_member.get("isLearner", False),
        )
        for etcd_member in answer["members"]
    ]
