"""Three real etcd members in three network namespaces, for tests, and faults for them."""

from __future__ import annotations

import json
import urllib.request
from collections.abc import Iterable, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Committed, Snapshot
from hacore.node.stores import Store
from hacore.node.stores.etcd import EtcdStore
from tests.support.etcd.member import MAX_WAIT_S, EtcdMember, wait_for_answer
from tests.support.etcd.network import Network
from tests.support.waiting import wait_for


def make_members(directory: Path, net: Network, numbers: Iterable[int]) -> dict[int, EtcdMember]:
    """Return the members of a cluster, by the number of their namespace. They are not started."""
    hosts = {number: f"http://{net.address(number)}" for number in numbers}
    cluster = ",".join(f"m{number}={host}:2380" for number, host in hosts.items())
    return {
        number: EtcdMember(
            directory,
            f"m{number}",
            f"{host}:2379",
            f"{host}:2380",
            cluster=cluster,
            command_prefix=net.command_prefix(number),
        )
        for number, host in hosts.items()
    }


class EtcdCluster:
    """The members 0, 1, 2; all are up once :meth:`settle` has returned."""

    def __init__(self, directory: Path) -> None:
        self.net = Network(3)
        self.members = [*make_members(directory, self.net, range(3)).values()]
        self.urls = [member.url for member in self.members]
        for member in self.members:
            member.start()

    def store(self, *numbers: int, timeout_s: float = 0.6) -> EtcdStore:
        """Return a store that uses these members, in this order."""
        return EtcdStore(tuple(self.urls[number] for number in numbers), timeout_s)

    def settle(self) -> None:
        """End all faults, and wait until every member answers."""
        self.net.heal()
        for member in self.members:
            if member.process is None:
                member.start()
            member.resume()
        for number in range(3):
            with closing(self.store(number)) as store:
                wait_for_answer(store)

    def find_leader(self, numbers: Sequence[int] = (0, 1, 2)) -> int:
        """Return the leader according to these members, all of which must answer; waits until they agree."""

        def list_agreed() -> list[int]:
            answers = {number: call_member(self.urls[number], "maintenance/status", {}) for number in numbers}
            leaders = {answer.get("leader") for answer in answers.values()}
            return [number for number, answer in answers.items() if {answer["header"]["member_id"]} == leaders]

        return wait_for("a leader", list_agreed)[0]

    def close(self) -> None:
        for member in self.members:
            member.kill()
        self.net.close()


def call_member(url: str, path: str, message: dict[str, Any]) -> dict[str, Any]:
    """Send a request to a healthy member, and return its answer."""
    request = urllib.request.Request(f"{url}/v3/{path}", json.dumps(message).encode())
    with urllib.request.urlopen(request, timeout=MAX_WAIT_S) as answer:
        status: dict[str, Any] = json.load(answer)
        return status


def read_snapshot(store: Store) -> Snapshot:
    answer = store.read(("",))
    assert isinstance(answer, Snapshot), answer
    return answer


def list_others(number: int) -> list[int]:
    return [other for other in range(3) if other != number]


def commit(store: Store, writes: dict[str, JSON]) -> Committed:
    """Write without a condition, which must succeed."""
    answer = store.transact({}, writes)
    assert isinstance(answer, Committed), answer
    return answer
