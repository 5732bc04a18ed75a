"""Answers the requests of :mod:`hacore.core.membership` on a real machine: files, systemctl, etcd and pings."""

from __future__ import annotations

import fcntl
import os
import shutil
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from itertools import compress
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec.structs import replace

from hacore.core.errors import HacoreError, RefusedError, StoreError
from hacore.core.membership import machine_requests as requests
from hacore.core.membership.etcd_member import ETCD_DIRECTORY, FORCED_PORT, format_url
from hacore.core.membership.machine_requests import CLIENT_PORT, PEER_PORT
from hacore.core.protocol.requests import Handlers, RequestGenerator
from hacore.core.protocol.round_requests import Clock, RowFired, WallClock
from hacore.core.protocol.store_requests import Read, Transact, Unavailable
from hacore.linux.clock import now_s, time_of_day_s
from hacore.linux.external_programs import try_program
from hacore.linux.file_access import open_lock_file, replace_file, sync_directory
from hacore.linux.peer_socket import find_addresses, has_carrier
from hacore.linux.reboot import reboot_without_sync
from hacore.linux.tasks import map_in_parallel
from hacore.linux.tcp import connect_to_any
from hacore.node.config.directory import OPERATOR_TIMEOUT_S
from hacore.node.config.machine import load_config, state_path
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.history.history_store import record_command, record_takeover
from hacore.node.runtime.lease_messages import PeerDirectory, ping_peers
from hacore.node.stores import Store, call_store

if TYPE_CHECKING:
    from hacore.node.stores.etcd_admin import EtcdAdmin

ROOT_PASSWORD_FILE = "authority/root-password"  # noqa: S105 - the name of a file
A = TypeVar("A")

LOCK_FILE = Path("/run/hacore-etcd.lock")


def run_steps(
    directory: Path,
    steps: RequestGenerator[A],
    report: Callable[[str], object] = print,
    handlers: Handlers | None = None,
) -> A:
    """Run steps on this machine, and return their result. ``handlers`` add to those of the host, or replace them."""
    with closing(EtcdMemberHost(directory, report, handlers or {})) as host:
        return host.run(steps)


class EtcdMemberHost:
    """Runs steps on this machine. Keeps its connections to the store as long as they work."""

    def __init__(self, directory: Path, report: Callable[[str], object], handlers: Handlers) -> None:
        self._directory = directory
        self._stores: dict[tuple[str, int, float], Store] = {}
        self._handlers: Handlers = {
            Clock: lambda _: now_s(),
            WallClock: lambda _: time_of_day_s(),
            RowFired: lambda _: None,
            requests.ReadFile: lambda step: _read_file(Path(step.path)),
            requests.HasPath: lambda step: Path(step.path).exists(),
            requests.WriteFile: lambda step: replace_file(Path(step.path), step.text.encode(), step.mode),
            requests.RemovePath: lambda step: _remove_path(Path(step.path)),
            requests.RenamePath: lambda step: Path(step.path).rename(step.new_path),
            requests.CopyPath: lambda step: try_program(
                "cp", "-aT", step.path, step.new_path, timeout_s=step.timeout_s
            ),
            requests.MakeDirectory: lambda step: Path(step.path).mkdir(parents=True, exist_ok=True),
            requests.SyncDirectory: lambda step: sync_directory(Path(step.path)),
            requests.LoadConfig: lambda _: requests.MachineConfig(
                load_config(directory).node, load_backend(directory).endpoints, load_config(directory).is_pair
            ),
            requests.Systemctl: lambda step: try_program("systemctl", *step.words, timeout_s=step.timeout_s),
            requests.ResetMachine: lambda _: reboot_without_sync(),
            requests.Pause: lambda step: time.sleep(step.duration_s),
            requests.ReportStep: lambda step: report(step.text),
            requests.CallStore: self._call_store,
            requests.RecordCommand: lambda step: record_command(self._connect("", CLIENT_PORT), step.text, ""),
            requests.RecordTakeover: lambda step: record_takeover(self._connect(step.address, step.port), step),
            requests.AskEtcdMembers: _ask_as_peer,
            requests.AskRevision: _ask_as_peer,
            requests.ListForcedEtcdMembers: self._list_forced_members,
            requests.ListEtcdMembers: lambda step: open_admin(directory, step.endpoints).list_members(),
            requests.AddLearner: lambda step: open_admin(directory, step.endpoints).add_learner(step.peer_url),
            requests.PromoteLearner: lambda step: open_admin(directory, step.endpoints).promote(step.peer_url),
            requests.MoveLeader: lambda step: open_admin(directory, step.endpoints).move_leader(step.member_id),
            requests.RemoveEtcdMember: lambda step: open_admin(directory, step.endpoints).remove(step.member_id),
            requests.FindListening: lambda step: _find_listening(step.addresses),
            requests.PingNodes: self._ping_nodes,
            requests.HasCarrier: lambda step: has_carrier(step.address),
            **handlers,
        }

    def run(self, steps: RequestGenerator[A]) -> A:
        """Answer all requests of the steps, and return their result. The error of a request is raised in the steps."""
        resume: Callable[[Any], Any] = steps.send
        answer = None
        while True:
            try:
                request = resume(answer)
            except StopIteration as end:
                result: A = end.value
                return result
            try:
                resume, answer = steps.send, self._handlers[type(request)](request)
            except (HacoreError, OSError) as problem:
                resume, answer = steps.throw, problem

    def close(self) -> None:
        while self._stores:
            self._stores.popitem()[1].close()

    def _connect(self, address: str, port: int, timeout_s: float = OPERATOR_TIMEOUT_S) -> Store:
        if (key := (address, port, timeout_s)) not in self._stores:
            backend = load_config(self._directory).store
            if address:
                backend = replace(backend, endpoints=(format_url(address, port),))
            self._stores[key] = backend.open(self._directory, timeout_s)
        return self._stores[key]

    def _call_store(self, request: requests.CallStore[Any]) -> object:
        assert isinstance(request.call, Read | Transact)
        key = request.address, request.port, request.timeout_s
        try:
            answer = call_store(self._connect(*key), request.call)
        except StoreError as problem:
            return Unavailable(str(problem))
        # A connection refuses a lower revision for ever, but the member may join another store before it answers again.
        if isinstance(answer, Unavailable):
            self._stores.pop(key).close()
        return answer

    def _list_forced_members(self, request: requests.ListForcedEtcdMembers) -> object:
        from hacore.node.stores import etcd, etcd_admin  # noqa: PLC0415 - a CRM with another store needs no etcd

        store = self._connect(request.address, FORCED_PORT)
        assert isinstance(store, etcd.EtcdStore)
        return etcd_admin.read_etcd_members(store.gateway)

    def _ping_nodes(self, _: requests.PingNodes) -> dict[str, float]:
        node = load_config(self._directory).node
        return find_answering(PeerDirectory.load(state_path(self._directory, node)), node)


def _read_file(path: Path) -> str:
    with suppress(FileNotFoundError):
        return path.read_text()
    return ""


def _remove_path(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    path.unlink(missing_ok=True)


@contextmanager
def lock_etcd_member(*, waits: bool = True) -> Iterator[None]:
    """Exclude other commands and the takeover from changing the member. Waits for them, or raises BlockingIOError."""
    with os.fdopen(open_lock_file(LOCK_FILE)) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX if waits else fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield


def load_backend(directory: Path) -> EtcdBackend:
    """Return the store in hacore.toml. Raises RefusedError unless it is etcd."""
    backend = load_config(directory).store
    if not isinstance(backend, EtcdBackend):
        raise RefusedError(f"{directory} has no cluster on etcd; see `hacore cluster create --help`")
    return backend


def read_root_password(directory: Path) -> str:
    """Return the password of etcd's user root, which is kept with the authority. Raises OSError."""
    return (directory / ROOT_PASSWORD_FILE).read_text().rstrip("\n")


def open_admin(directory: Path, endpoints: Sequence[str], root_password: str = "") -> EtcdAdmin:
    """Return the administration of etcd, with the files that :mod:`hacore.admin.machine.credentials` installs."""
    from hacore.node.stores import etcd_admin, etcd_connection  # noqa: PLC0415 - a CRM with another store needs no etcd

    tls = etcd_connection.TlsFiles(*(directory / name for name in ("ca.pem", "client.pem", "client.key")))
    return etcd_admin.EtcdAdmin(endpoints, tls, root_password or read_root_password(directory))


def _ask_as_peer(request: requests.AskEtcdMembers | requests.AskRevision) -> object:
    from hacore.node.stores import etcd_admin, etcd_connection  # noqa: PLC0415 - a CRM with another store needs no etcd

    wants_members = isinstance(request, requests.AskEtcdMembers)
    read = etcd_admin.read_known_etcd_members if wants_members else etcd_admin.read_applied_revision
    tls = etcd_connection.TlsFiles(*(Path(ETCD_DIRECTORY, name) for name in ("ca.pem", "member.pem", "member.key")))
    return read(format_url(request.address, PEER_PORT), tls, OPERATOR_TIMEOUT_S)


def is_listening(address: str) -> bool:
    """Whether a member of any cluster accepts connections at this address."""
    with suppress(OSError):
        addresses = socket.getaddrinfo(address, PEER_PORT, type=socket.SOCK_STREAM)
        connect_to_any(addresses, now_s() + OPERATOR_TIMEOUT_S).close()
        return True
    return False


def _find_listening(addresses: Sequence[str]) -> list[str]:
    others = sorted({*addresses} - {*find_addresses()})
    return list(compress(others, map_in_parallel(is_listening, others)))


def find_answering(peers: PeerDirectory, own_node: str = "") -> dict[str, float]:
    """Return the answer to :class:`requests.PingNodes`."""
    pongs = ping_peers(peers, own_node)
    return {node: pong.failing_s for node, pong in pongs.items() if pong.addresses and node != own_node}
