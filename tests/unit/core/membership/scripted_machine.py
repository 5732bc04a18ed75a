"""A machine for tests of single steps. The test sets the files, the documents and the answers of other machines."""

from collections.abc import Callable
from posixpath import basename
from typing import Any, TypeVar

import msgspec
from msgspec.structs import replace

from hacore.core.daemons.takeover import PairSettings, QueryPeerPower
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY
from hacore.core.documents.generation import GENERATION_FILE, GENERATION_KEY, Generation
from hacore.core.documents.settings_document import FenceDevice
from hacore.core.documents.shape import ETCD_KEY, find_host
from hacore.core.errors import HacoreError
from hacore.core.evidence.observations import EtcdMember
from hacore.core.evidence.reset import PowerFinding
from hacore.core.membership import etcd_member
from hacore.core.membership import machine_requests as requests
from hacore.core.membership.etcd_member import format_url
from hacore.core.membership.machine_requests import CLIENT_PORT, PEER_PORT
from hacore.core.protocol.requests import Request, RequestGenerator
from hacore.core.protocol.round_requests import Clock, RowFired, WallClock
from hacore.core.protocol.store_requests import Read, Snapshot, Transact, Unavailable
from hacore_lab.sim.cluster_state import MemoryStore

T = TypeVar("T")

A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
"""The addresses of this machine, of its peer, and of a third machine."""
ANY_MEMBER = ""
FORCED = f"{A}:{etcd_member.FORCED_PORT}"
LOG_FILE = f"{etcd_member.DATA_DIRECTORY}/member/wal"
DEVICE = FenceDevice("fence_ipmilan", {"ip": "192.0.2.102"})
NOTED = PairSettings("b", [[DEVICE]], is_armed=True, silent_s=4, overdue_s=10, stalled_s=60, turn_s=35, turn=0)
TIME_OF_DAY_S = 1000.0
MAX_REQUESTS = 5000
"""More than any step needs until its timeout."""


def make_member(name: str, address: str) -> EtcdMember:
    return EtcdMember(f"id-{name}", name, format_url(address, PEER_PORT), format_url(address, CLIENT_PORT), False)


def as_learner(member: EtcdMember) -> EtcdMember:
    return replace(member, is_learner=True)


def as_unstarted(member: EtcdMember) -> EtcdMember:
    return replace(member, name="", client_url="", is_learner=True)


OWN, PEER, THIRD = make_member("a", A), make_member("b", B), make_member("c", C)
URLS = {"a": OWN.client_url, "b": PEER.client_url}


def make_store(generation: int) -> MemoryStore:
    """Return another store than that of the machine."""
    store = MemoryStore()
    store.transact({}, {GENERATION_KEY: dump(Generation(generation))})
    return store


def name_effect(request: Request[Any]) -> str:  # noqa: PLR0911
    """Return a short text for a request that changes something; "" for any other."""
    match request:
        case requests.WriteFile(path) | requests.RemovePath(path) | requests.MakeDirectory(path):
            return f"{type(request).__name__} {basename(path)}"
        case requests.RenamePath(path, new_path) | requests.CopyPath(path, new_path):
            return f"{type(request).__name__} {basename(path)} {basename(new_path)}"
        case requests.SyncDirectory(path):
            return f"sync {path}"
        case requests.Systemctl(words):
            return " ".join(words)
        case requests.CallStore(Transact(writes=writes)):
            return f"commit {' '.join(writes)}"
        case requests.RemoveEtcdMember([url, *_], member_id) | requests.MoveLeader([url, *_], member_id):
            return f"{type(request).__name__} {member_id} through {find_host(url)}"
        case requests.AddLearner(_, url) | requests.PromoteLearner(_, url):
            return f"{type(request).__name__} {find_host(url)}"
        case requests.ResetMachine() | requests.SwitchOff() | requests.SaveShape():
            return type(request).__name__
    return ""


class ScriptedMachine:
    """The machine "a" of a pair that works. Other machines answer no ping."""

    def __init__(self) -> None:
        settings = etcd_member.format_settings("a", A, {"a": OWN.peer_url, "b": PEER.peer_url})
        self.files = {etcd_member.SETTINGS_FILE: etcd_member.HEADING + settings, LOG_FILE: "old"}
        self.config = requests.MachineConfig("a", [*URLS.values()], is_pair=True)
        self.now_s = 100.0
        self.store = MemoryStore()
        self.put({MEMBERS: ["a", "b"], PAIR_KEY: True, ETCD_KEY: URLS})
        self.stores = dict.fromkeys((ANY_MEMBER, A, B, FORCED), self.store)
        """By the address of each member that confirms calls."""
        self.members = [OWN, PEER]
        self.lists: dict[str, list[EtcdMember]] = {}
        """By address: the answer of a member that does not list :attr:`members`."""
        self.failing: set[str] = set()
        """The effects that fail."""
        self.before: dict[str, Callable[[], object]] = {}
        """By effect: what happens just before its next request."""
        self.asked: list[Request[Any]] = []
        """The requests of the last call of :meth:`run`."""
        self.answers: dict[type, Any] = self._list_answers()
        """By the type of the request: a value, an exception, or a function of the request."""

    def _list_answers(self) -> dict[type, Any]:
        return {
            Clock: lambda _: self.now_s,
            WallClock: TIME_OF_DAY_S,
            QueryPeerPower: frozenset({"off"}),
            requests.Pause: self._pause,
            requests.ReadFile: lambda read: self.files.get(read.path, ""),
            requests.HasPath: lambda query: bool(self._find_files(query.path)),
            requests.WriteFile: lambda write: self.files.update({write.path: write.text}),
            requests.RemovePath: lambda removal: self.remove(removal.path),
            requests.CopyPath: self._copy,
            requests.RenamePath: self._rename,
            requests.LoadConfig: lambda _: self.config,
            requests.Systemctl: True,
            requests.CallStore: self._call_store,
            requests.AskEtcdMembers: lambda query: [*self.lists.get(query.address, self.members)],
            requests.ListEtcdMembers: lambda _: [*self.members],
            requests.ListForcedEtcdMembers: lambda _: [*self.members],
            requests.AddLearner: self._add_learner,
            requests.RemoveEtcdMember: self._remove_member,
            requests.AskRevision: 5,
            requests.FindListening: [],
            requests.PingNodes: {},
            requests.HasCarrier: True,
            requests.MonitorDevices: [],
            requests.QueryDevices: lambda query: ["off"] * len(query.devices),
            requests.SwitchOff: PowerFinding("switched off", 1),
            **dict.fromkeys((RowFired, requests.ReportStep, requests.RecordCommand, requests.RecordTakeover)),
            **dict.fromkeys((requests.MakeDirectory, requests.SyncDirectory, requests.SaveShape)),
            **dict.fromkeys((requests.ResetMachine, requests.PromoteLearner, requests.MoveLeader)),
        }

    def run(self, steps: RequestGenerator[T]) -> T:
        """Answer the requests of the steps, and return their result."""
        self.asked = []
        return self.serve(steps)

    def serve(self, steps: RequestGenerator[T]) -> T:
        """Run steps within other steps."""
        answer = None
        while len(self.asked) < MAX_REQUESTS:
            try:
                request = steps.throw(answer) if isinstance(answer, Exception) else steps.send(answer)
            except StopIteration as end:
                result: T = end.value
                return result
            self.asked.append(request)
            try:
                answer = self._answer(request)
            except (OSError, HacoreError) as problem:
                answer = problem
        raise AssertionError("the steps do not end")

    def _answer(self, request: Request[Any]) -> Any:
        effect = name_effect(request)
        if effect in self.before:
            self.before.pop(effect)()
        if effect in self.failing:
            failures = {requests.Systemctl: False, requests.CopyPath: False, requests.CallStore: Unavailable("lost")}
            return failures.get(type(request), OSError(f"{effect} failed"))
        answer = self.answers[type(request)]
        return answer(request) if callable(answer) else answer

    def _pause(self, pause: requests.Pause) -> None:
        self.now_s += max(pause.duration_s, 1.0)  # so that a timeout takes few requests

    def _find_files(self, path: str) -> list[str]:
        return [file for file in self.files if f"{file}/".startswith(f"{path}/")]

    def _copy(self, copy: requests.CopyPath | requests.RenamePath) -> bool:
        for file in self._find_files(copy.path):
            self.files[copy.new_path + file.removeprefix(copy.path)] = self.files[file]
        return True

    def _rename(self, rename: requests.RenamePath) -> None:
        if self._find_files(rename.new_path) or not self._find_files(rename.path):
            raise OSError(f"cannot rename {rename.path}")
        self._copy(rename)
        self.remove(rename.path)

    def _call_store(self, request: requests.CallStore[Any]) -> object:
        store = self.stores.get(f"{request.address}:{request.port}".removesuffix(f":{CLIENT_PORT}"))
        if store is None:
            return Unavailable("no quorum")
        if isinstance(request.call, Read):
            return store.read(request.call.prefixes)
        assert isinstance(request.call, Transact)
        return store.transact(request.call.checks, request.call.writes)

    def _add_learner(self, request: requests.AddLearner) -> list[EtcdMember]:
        if all(member.peer_url != request.peer_url for member in self.members):
            self.members.append(EtcdMember("id-new", "", request.peer_url, "", True))
        return [*self.members]

    def _remove_member(self, request: requests.RemoveEtcdMember) -> None:
        self.members = [member for member in self.members if member.id != request.member_id]

    def remove(self, path: str) -> None:
        for file in self._find_files(path):
            del self.files[file]

    def put(self, documents: dict[str, Any]) -> None:
        """Write documents; None removes one."""
        self.store.transact({}, {key: dump(value) for key, value in documents.items()})
        self.store.documents = {key: kept for key, kept in self.store.documents.items() if kept.value is not None}

    def get(self, key: str) -> Any:
        return self.store[key].value

    def note(self, noted: PairSettings = NOTED) -> None:
        """Make the member current."""
        self.files[etcd_member.CURRENT_FILE] = msgspec.json.encode(noted).decode()

    @property
    def generation(self) -> int:
        """The one on the disk."""
        return int(self.files.get(GENERATION_FILE, "0"))

    @generation.setter
    def generation(self, number: int) -> None:
        self.files[GENERATION_FILE] = f"{number}\n"

    @property
    def snapshot(self) -> Snapshot:
        return self.store.read(("",))

    @property
    def effects(self) -> list[str]:
        """The changes that the last run has asked for, in their order."""
        return [effect for effect in map(name_effect, self.asked) if effect]

    @property
    def reports(self) -> list[str]:
        return [report.text for report in self.list_asked(requests.ReportStep)]

    def list_asked(self, kind: type[T]) -> list[T]:
        return [request for request in self.asked if isinstance(request, kind)]

    def has_done(self, *effects: str) -> bool:
        """Whether the last run had these effects in this order, possibly among others."""
        remaining = iter(self.effects)
        return all(effect in remaining for effect in effects)
