"""The requests by which the steps of this package use a machine: its files, its units, etcd, and the network.

Write ``text = yield from ReadFile(path)``. A request that fails raises OSError or a HacoreError at that place.
:mod:`hacore.node.runtime.member_host` answers them on a machine, and
:mod:`hacore_lab.sim.members.machine_handlers` in the simulator.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

from msgspec import Struct

from hacore.core.documents.settings_document import FenceDevice
from hacore.core.evidence.observations import EtcdMember
from hacore.core.evidence.reset import PowerFinding, PowerHistory
from hacore.core.protocol.requests import Request, RequestGenerator, ask
from hacore.core.protocol.round_requests import Clock
from hacore.core.protocol.store_requests import Snapshot

A = TypeVar("A")

CLIENT_PORT = 2379
PEER_PORT = 2380
POLL_INTERVAL_S = 0.2


class MachineRequest(Request[A], frozen=True):
    """A request that can follow ``yield from`` without :func:`ask`."""

    def __iter__(self) -> RequestGenerator[A]:
        return ask(self)


# --------------------------------------------------------------------------------------------------------- files


class ReadFile(MachineRequest[str], frozen=True):
    """The text of a file; "" if it does not exist."""

    path: str


class HasPath(MachineRequest[bool], frozen=True):
    """Whether a file or a directory exists."""

    path: str


class WriteFile(MachineRequest[None], frozen=True):
    """Replace a file as a whole. A power loss can undo that, until its directory has been synced."""

    path: str
    text: str
    mode: int = 0o644


class RemovePath(MachineRequest[None], frozen=True):
    """Remove a file or a whole directory, if it exists. A power loss can undo that, too."""

    path: str


class RenamePath(MachineRequest[None], frozen=True):
    """Rename a directory. A power loss can undo that, too."""

    path: str
    new_path: str


class CopyPath(MachineRequest[bool], frozen=True):
    """Copy a directory with its owners, and return whether that has succeeded in time. Nothing is synced."""

    path: str
    new_path: str
    timeout_s: float


class MakeDirectory(MachineRequest[None], frozen=True):
    """Create a directory, unless it exists."""

    path: str


class SyncDirectory(MachineRequest[None], frozen=True):
    """Wait until the changes of the names in a directory are on disk."""

    path: str


class MachineConfig(Struct, frozen=True):
    """What the steps need of hacore.toml. A witness has no ``node``."""

    node: str
    endpoints: Sequence[str]
    is_pair: bool


class LoadConfig(MachineRequest[MachineConfig], frozen=True):
    """Read hacore.toml. Raises RefusedError unless the store is etcd."""


class SaveShape(MachineRequest[None], frozen=True):
    """Replace these two settings in hacore.toml, and wait until the file is on disk."""

    endpoints: Sequence[str]
    is_pair: bool


# --------------------------------------------------------------------------------------------- units and the process


class Systemctl(MachineRequest[bool], frozen=True):
    """Run systemctl, and return whether it has succeeded in time. Its job continues after a timeout."""

    words: Sequence[str]
    timeout_s: float | None = None


class ResetMachine(MachineRequest[None], frozen=True):
    """Restart the machine at once, without writing its buffers. Raises OSError."""


class Pause(MachineRequest[None], frozen=True):
    """Do nothing for this time."""

    duration_s: float


class ReportStep(MachineRequest[None], frozen=True):
    """Show a step or a problem to the operator."""

    text: str


def poll(condition: Callable[[], RequestGenerator[object]], timeout_s: float) -> RequestGenerator[bool]:
    """Check the condition again and again; return False if it still fails after ``timeout_s``."""
    give_up_s = (yield from ask(Clock())) + timeout_s
    while not (yield from condition()):
        if (yield from ask(Clock())) >= give_up_s:
            return False
        yield from Pause(POLL_INTERVAL_S)
    return True


# ---------------------------------------------------------------------------------------------------------- etcd


class CallStore(MachineRequest[A], frozen=True):
    """Send a Read or a Transact through the member at ``address``; without one, through any member."""

    call: Request[A]
    address: str = ""
    port: int = CLIENT_PORT
    timeout_s: float = 2.0


class RecordCommand(MachineRequest[None], frozen=True):
    """Add a command to the history. A failure is only logged."""

    text: str


class TakeoverCause(Struct, frozen=True, array_like=True):
    """Why a machine continues the store alone, for the history and the record of the power cut."""

    at_s: float = 0.0
    """The time of day of the decision, just after the power-off or the confirmation."""
    fault: str = ""
    """What the peer did, such as "fell silent"; "" for a confirmation by an operator."""
    finding: str = ""
    """What its devices did."""
    level: int = 0
    """See :class:`PowerFinding`."""
    is_commanded: bool = False
    """Whether an operator has asked for the power-off."""


class RecordTakeover(MachineRequest[None], frozen=True):
    """Add to the history that ``node`` continues without the other members in ``seen``. A failure is only logged."""

    node: str
    cause: TakeoverCause
    seen: Snapshot
    address: str
    port: int


class AskEtcdMembers(MachineRequest[list[EtcdMember]], frozen=True):
    """The members that the one at this address has on record, also without a quorum; none if it is silent."""

    address: str


class AskRevision(MachineRequest[int], frozen=True):
    """The revision that the member at this address has applied, also without a quorum; 0 if it is silent."""

    address: str


class ListForcedEtcdMembers(MachineRequest[list[EtcdMember]], frozen=True):
    """The list of a forced member, read as the node's user, so that a takeover needs no root. Raises StoreError."""

    address: str


class ListEtcdMembers(MachineRequest[list[EtcdMember]], frozen=True):
    """The members of the cluster. This and the next four requests retry for a minute, and then raise StoreError."""

    endpoints: Sequence[str]


class AddLearner(MachineRequest[list[EtcdMember]], frozen=True):
    """Add a member without a vote, unless one has this URL. Returns the new list."""

    endpoints: Sequence[str]
    peer_url: str


class PromoteLearner(MachineRequest[None], frozen=True):
    """Let a member vote, once it has all data."""

    endpoints: Sequence[str]
    peer_url: str


class MoveLeader(MachineRequest[None], frozen=True):
    """If the member at the endpoint is the leader, have it hand that role to the one with this id."""

    endpoints: Sequence[str]
    member_id: str


class RemoveEtcdMember(MachineRequest[None], frozen=True):
    """Remove a member, if it is listed."""

    endpoints: Sequence[str]
    member_id: str


# ------------------------------------------------------------------------------------------------- other machines


class FindListening(MachineRequest[list[str]], frozen=True):
    """Those of these addresses that belong to another machine, on which a member of any cluster accepts connections."""

    addresses: Sequence[str]


class PingNodes(MachineRequest[dict[str, float]], frozen=True):
    """The other nodes whose CRM answers a ping, each with the age of the time in its WORKED_FILE; 0 without one."""


class HasCarrier(MachineRequest[bool], frozen=True):
    """Whether the link of the interface with this address is up."""

    address: str


class MonitorDevices(MachineRequest[list[PowerHistory]], frozen=True):
    """Query the devices of ``target`` in the background, if that is due. QueryPeerPower asks the same devices.

    Returns the history of each device since this boot.
    """

    target: str
    levels: list[list[FenceDevice]]
    snapshot: Snapshot | None = None
    """Documents that were just read, with the target's heartbeat."""
    answered_s: float = 0.0
    """When a ping was sent that the target has just answered."""


class QueryDevices(MachineRequest[list[str]], frozen=True):
    """What each of these devices reports now: ``on`` if any outlet does, else ``off``, or "" if it fails."""

    devices: Sequence[FenceDevice]


class SwitchOff(MachineRequest[PowerFinding], frozen=True):
    """Switch a machine off, and return what its devices did. Raises a HacoreError unless it is verified to be off."""

    levels: list[list[FenceDevice]]
    timeout_s: float
