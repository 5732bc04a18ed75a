"""A machine of a pair gives up its vote, on real members of etcd. Signals replace systemd, and there is no TLS."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from itertools import compress
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import asdict, replace

from hacore.core.daemons.takeover import Takeover
from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY
from hacore.core.membership import etcd_member
from hacore.core.membership import machine_requests as requests
from hacore.core.membership.departure import leave_pair
from hacore.core.protocol.heartbeats import DEPARTED, heartbeat_key
from hacore.core.protocol.requests import JSON, Handlers
from hacore.core.protocol.store_requests import Committed, Read, Transact
from hacore.node.runtime.member_host import run_steps
from hacore.node.stores.etcd import EtcdStore
from hacore.node.stores.etcd_admin import EtcdAdmin, read_known_etcd_members
from tests.support.etcd.cluster import call_member
from tests.support.etcd.member import EtcdMember, free_url, needs_etcd, wait_for_answer
from tests.support.waiting import wait_until

pytestmark = [needs_etcd, pytest.mark.thorough]

ADDRESSES, TIMEOUT_S = {"a": "127.0.0.1", "b": "127.0.0.2"}, 5.0
DOCUMENTS: dict[str, JSON] = {MEMBERS: [*ADDRESSES], PAIR_KEY: True}
DOCUMENTS |= {heartbeat_key(name): {DEPARTED: True} for name in ADDRESSES}
PATH_REQUESTS = requests.HasPath, requests.CopyPath, requests.RemovePath, requests.RenamePath


class OpenAdmin(EtcdAdmin):
    """Administers members that have no users."""

    def retry(self, *arguments: Any, **_: Any) -> Any:
        return super().retry(*arguments, logs_in=False)


class Pair:
    """Two machines on which hacore has stopped. Each has its files in a directory of its own."""

    def __init__(self, directory: Path, cleanup: ExitStack) -> None:
        self._directory, self.members = directory, dict[str, EtcdMember]()
        self.peer_urls = {address: free_url(address) for address in ADDRESSES.values()}
        cluster = ",".join(f"{name}={self.peer_urls[address]}" for name, address in ADDRESSES.items())
        for name, address in ADDRESSES.items():
            urls = free_url(address), self.peer_urls[address]
            options = ["--data-dir", f"{directory / name}{etcd_member.DATA_DIRECTORY}"]
            self.members[name] = cleanup.enter_context(
                EtcdMember(directory, name, *urls, cluster=cluster, options=options)
            )
        write = requests.CallStore(Transact({}, DOCUMENTS), ADDRESSES["a"])
        wait_until(lambda: isinstance(self._call_store(write), Committed))

    def leave(self, name: str) -> bool:
        """Run the departure, and return whether the machine has given up its vote."""
        member, messages = self.members[name], list[str]()
        signals = {"--signal=STOP": member.pause, "--signal=CONT": member.resume}
        settings = f"{etcd_member.HEADING}ETCD_INITIAL_ADVERTISE_PEER_URLS={self.peer_urls[ADDRESSES[name]]}"

        def send_signal(request: requests.Systemctl) -> bool:
            signals[request.words[1]]()
            return True

        def run_in_root(request: Any) -> object:
            paths = {key: f"{self._directory / name}{path}" for key, path in asdict(request).items() if "path" in key}
            return run_steps(self._directory, iter(replace(request, **paths)))

        handlers: Handlers = {
            **dict.fromkeys(PATH_REQUESTS, run_in_root),
            requests.ReadFile: lambda it: settings if it.path == etcd_member.SETTINGS_FILE else "",
            requests.LoadConfig: lambda _: requests.MachineConfig(name, (), is_pair=True),
            requests.Systemctl: send_signal,
            requests.CallStore: self._call_store,
            requests.AskEtcdMembers: lambda it: read_known_etcd_members(self.peer_urls[it.address], None, TIMEOUT_S),
            requests.MoveLeader: lambda it: OpenAdmin(it.endpoints, None, "").move_leader(it.member_id),
            requests.RemoveEtcdMember: lambda it: OpenAdmin(it.endpoints, None, "").remove(it.member_id),
        }
        run_steps(self._directory, leave_pair(Takeover()), messages.append, handlers)
        (message,) = messages
        return "has given up its vote" in message

    def _call_store(self, request: requests.CallStore[Any]) -> object:
        url = next(it.url for it in self.members.values() if request.address in it.url)
        with closing(EtcdStore((url,), TIMEOUT_S)) as store:
            if isinstance(request.call, Read):
                return store.read(request.call.prefixes)
            assert isinstance(request.call, Transact)
            return store.transact(request.call.checks, request.call.writes)

    def is_leader(self, name: str) -> bool:
        status = call_member(self.members[name].url, "maintenance/status", {})
        return bool(status.get("leader") == status["header"]["member_id"])

    def assert_serves_alone(self, name: str, *options: str) -> None:
        for member in self.members.values():
            member.kill()
        self.members[name].command += options
        self.members[name].start()
        with closing(EtcdStore((self.members[name].url,), TIMEOUT_S)) as store:
            assert wait_for_answer(store)[PAIR_KEY].value


@pytest.fixture
def pair(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Pair]:
    with ExitStack() as cleanup:
        pair = Pair(tmp_path, cleanup)
        monkeypatch.setattr(etcd_member, "format_url", lambda address, _: pair.peer_urls[address])
        yield pair


@pytest.mark.safety
def test_either_member_can_continue_alone_after_the_departure_of_the_leader(pair: Pair) -> None:
    staying, leaving = sorted(ADDRESSES, key=pair.is_leader)
    assert pair.leave(leaving)
    pair.assert_serves_alone(staying)  # without a write after the removal, 3.4 and 3.5 wait for the other member
    pair.assert_serves_alone(leaving, "--force-new-cluster")  # without the copy, etcd panics


def test_one_machine_leaves_if_both_shut_down_at_once(pair: Pair) -> None:
    with ThreadPoolExecutor() as pool:
        (staying,) = {*ADDRESSES} - {*compress(ADDRESSES, pool.map(pair.leave, ADDRESSES))}
    pair.assert_serves_alone(staying)
