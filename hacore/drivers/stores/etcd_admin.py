"""Administration of an etcd cluster: its users and its members.

Each method reads the state and does what is missing, so it can be repeated after an interruption or a lost answer.
"""

from __future__ import annotations

import time
from base64 import b64encode
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from itertools import cycle
from typing import Any, Literal, NamedTuple, TypeAlias, TypeVar

from hacore.drivers.stores import StoreError
from hacore.drivers.stores.etcd_connection import Message, NoAnswerError
from hacore.drivers.stores.etcd_gateway import Gateway
from hacore.drivers.stores.tls_files import TlsFiles
from hacore.linux.clock import now_s

CALL_TIMEOUT_S = 3.0
RETRY_INTERVAL_S = 0.2
GIVE_UP_S = 60.0
"""etcd refuses a change of its members until they have been connected for 5 s, and while another learner exists."""
ABANDONED_S = 30.0
"""A learner that is not promoted in this time was left by a join that has failed."""

Call: TypeAlias = Callable[[str, Message], dict[str, Any]]
A = TypeVar("A")


class EtcdUser(NamedTuple):
    """A user, with a role of the same name that has this access to the ranges of keys, each a start and an end."""

    password: str
    access: Literal["READ", "READWRITE"]
    ranges: Sequence[tuple[bytes, bytes]]


class EtcdMember(NamedTuple):
    """A member. Until its first start, it has neither a name nor a client URL."""

    id: str
    name: str
    peer_url: str
    client_url: str
    is_learner: bool


class EtcdAdmin:
    """Calls etcd as its user root. The methods retry for ``GIVE_UP_S``, and then raise StoreError."""

    def __init__(self, endpoints: Sequence[str], tls: TlsFiles | None, root_password: str) -> None:
        self._endpoints, self._tls, self._root_password = endpoints, tls, root_password

    def set_up_users(self, users: Mapping[str, EtcdUser]) -> None:
        """Create root and these users, and enable authentication. Nothing is changed if it is enabled already."""

        def set_up(call: Call) -> None:
            try:
                call("auth/authenticate", {"name": "root", "password": self._root_password})
                return
            except StoreError as problem:
                if "authentication is not enabled" not in str(problem):
                    raise
            for name, user in {"root": EtcdUser(self._root_password, "READWRITE", ()), **users}.items():
                _add_user(call, name, user)
            call("auth/enable", {})

        self._retry("create etcd's users", set_up, logs_in=False)

    def list_members(self) -> list[EtcdMember]:
        return self._retry("list etcd's members", _list_members)

    def add_learner(self, peer_url: str) -> list[EtcdMember]:
        """Add a member that does not vote yet, so that it cannot cost the quorum if it fails to start. Returns all.

        etcd allows only one such member, so an abandoned one is removed.
        """
        began_s = now_s()

        def add(call: Call) -> list[EtcdMember]:
            members = _list_members(call)
            if peer_url in {member.peer_url for member in members}:
                return members
            for member in members:
                if member.is_learner and now_s() - began_s > ABANDONED_S:
                    call("cluster/member/remove", {"ID": member.id})
            return parse_members(call("cluster/member/add", {"peerURLs": [peer_url], "isLearner": True}))

        return self._retry("add the etcd member", add)

    def promote(self, peer_url: str) -> None:
        """Let a learner vote, once it has all data."""

        def promote(call: Call) -> None:
            member = next((member for member in _list_members(call) if member.peer_url == peer_url), None)
            if member is None:
                raise StoreError(f"etcd has no member at {peer_url}")
            if member.is_learner:
                call("cluster/member/promote", {"ID": member.id})

        # Only the leader can do that: findings/etcd-follower-cannot-promote-with-authentication.sh.
        voters = [member.client_url for member in self.list_members() if member.client_url and not member.is_learner]
        self._retry("promote the etcd member", promote, voters)

    def remove(self, member_id: str) -> None:
        def remove(call: Call) -> None:
            if member_id in {member.id for member in _list_members(call)}:
                call("cluster/member/remove", {"ID": member_id})

        self._retry("remove the etcd member", remove)

    def _retry(self, what: str, work: Callable[[Call], A], urls: Sequence[str] = (), *, logs_in: bool = True) -> A:
        """Try ``work`` on one member after the other. A refusal explains more than a member that does not answer."""
        give_up_s, refusal = now_s() + GIVE_UP_S, ""
        endpoints, login = cycle(urls or self._endpoints), ("root", self._root_password) if logs_in else None
        while True:
            try:
                return self._call_member(next(endpoints), login, work)
            except (NoAnswerError, StoreError) as problem:
                if isinstance(problem, StoreError) or "etcdserver" in str(problem):
                    refusal = str(problem)
                if now_s() >= give_up_s:
                    raise StoreError(f"cannot {what}: {refusal or problem}") from None
            time.sleep(RETRY_INTERVAL_S)

    def _call_member(self, url: str, login: tuple[str, str] | None, work: Callable[[Call], A]) -> A:
        with closing(Gateway((url,), CALL_TIMEOUT_S, tls=self._tls, login=login, probe={}, adaptive=None)) as gateway:
            return work(lambda path, message: gateway.call(f"/v3/{path}", message, idempotent=False))


def _add_user(call: Call, name: str, user: EtcdUser) -> None:
    if name not in call("auth/user/list", {}).get("users", ()):
        call("auth/user/add", {"name": name, "password": user.password, "options": {}})
    if name not in call("auth/role/list", {}).get("roles", ()):
        call("auth/role/add", {"name": name})
    for start, end in user.ranges:
        keys = {"key": b64encode(start).decode(), "range_end": b64encode(end).decode()}
        call("auth/role/grant", {"name": name, "perm": {"permType": user.access, **keys}})
    call("auth/user/grant", {"user": name, "role": name})


def _list_members(call: Call) -> list[EtcdMember]:
    return parse_members(call("cluster/member/list", {}))


def parse_members(answer: Message) -> list[EtcdMember]:
    """Return the members in an answer of etcd."""
    return [
        EtcdMember(
            member["ID"],
            member.get("name", ""),
            member["peerURLs"][0],
            next(iter(member.get("clientURLs", ())), ""),
            member.get("isLearner", False),
        )
        for member in answer["members"]
    ]
