"""Makes room in an etcd that has reached its quota: compaction, defragmentation, and the end of the alarm."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, cast

from msgspec.structs import replace

from hacore.admin.machine.etcd_health import read_etcd_member_health, read_space
from hacore.core.errors import OperationFailedError, StoreError
from hacore.node.config.directory import OPERATOR_TIMEOUT_S
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.runtime.member_host import ROOT_PASSWORD_FILE
from hacore.node.stores.etcd import EtcdStore
from hacore.node.stores.etcd_connection import Message, NoAnswerError
from hacore.node.stores.etcd_gateway import Gateway

DEFRAGMENT_TIMEOUT_S = 600.0


def make_room(directory: Path, backend: EtcdBackend) -> Iterator[str]:
    """Shrink the database of each etcd member, and end the alarm NOSPACE. Yields a line about each step.

    Does nothing while etcd has room, because a member pauses during its defragmentation. Raises StoreError, and
    OperationFailedError if the data itself fills the quota.
    """
    if (directory / ROOT_PASSWORD_FILE).exists():
        backend = replace(backend, user="root", password_file=ROOT_PASSWORD_FILE)
    with ExitStack() as stack:

        def connect(urls: list[str], timeout_s: float) -> Gateway:
            store = replace(backend, endpoints=tuple(urls)).open(directory, timeout_s)
            return stack.enter_context(closing(cast("EtcdStore", store))).gateway

        health = read_etcd_member_health(connect([*backend.endpoints], OPERATOR_TIMEOUT_S))
        if not (urls := [member.url for member in health.members if not member.problem]):
            raise StoreError("etcd does not list its members", "run `hacore doctor`")
        cluster = connect(urls, OPERATOR_TIMEOUT_S)
        if not (health.has_space_alarm or _list_full_members(cluster)):
            return
        yield from _shrink_members([connect([url], DEFRAGMENT_TIMEOUT_S) for url in urls])
        for alarm in _call(cluster, "maintenance/alarm", {"action": "GET"}).get("alarms", ()):
            if alarm.get("alarm") == "NOSPACE":
                _call(cluster, "maintenance/alarm", {**alarm, "action": "DEACTIVATE"})
        for absent in (member for member in health.members if member.problem):
            yield f"{absent.name} does not answer; repeat this command when it has returned"
        if full := _list_full_members(cluster):
            raise OperationFailedError(
                f"the current data almost fills the quota of {full[0]}; raise ETCD_QUOTA_BACKEND_BYTES in "
                "/etc/default/etcd and restart etcd, on one machine after the other; then repeat this command"
            )
        yield "etcd accepts writes"


def _shrink_members(members: list[Gateway]) -> Iterator[str]:
    """Drop the old revisions, and defragment one member after the other."""
    statuses = {member: _call(member, "maintenance/status", {}) for member in members}
    revision = max(int(status["header"]["revision"]) for status in statuses.values())
    # The leader comes last, because its pause may cause an election.
    for member in sorted(members, key=lambda it: statuses[it].get("leader") == statuses[it]["header"]["member_id"]):
        try:  # also on the other members, where the call waits until they have dropped the revisions, too
            _call(member, "kv/compaction", {"revision": revision, "physical": True})
        except StoreError as problem:
            if "has been compacted" not in str(problem):
                raise
        _call(member, "maintenance/defragment", {})
        yield f"{member.endpoints[0].url}: compacted and defragmented"


def _list_full_members(cluster: Gateway) -> list[str]:
    return [url for url, member in read_space(cluster).members.items() if member.is_near_quota()]


def _call(gateway: Gateway, path: str, message: Message) -> dict[str, Any]:
    try:
        return gateway.call(f"/v3/{path}", message, idempotent=True)
    except NoAnswerError as problem:
        raise StoreError(f"etcd has not answered: {problem}", "repeat this command") from None
    except StoreError as problem:
        if "permission denied" in str(problem):
            raise StoreError("this needs etcd's user root", f"put its password into DIR/{ROOT_PASSWORD_FILE}") from None
        raise
