"""etcd with one member per machine, each with its own data. So a member can fall behind, and there can be two stores.

Elections and replication take no time. These quirks of the real etcd are simulated:

- A forced member removes all other voters, and drops its last write. In a pair, the driver's barrier is that write.
- A member exits when it meets one that has removed it. One whose own log has that removal cannot be forced.
- In 3.4 and 3.5, a removal reaches the disk only with the next write. A lone member that restarts before has no quorum.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.shape import find_host
from hacore.core.evidence.observations import EtcdMember
from hacore.core.membership.etcd_member import format_url
from hacore.core.membership.machine_requests import CLIENT_PORT, PEER_PORT
from hacore.core.protocol.job_requests import Facility
from hacore.core.protocol.store_requests import Document
from hacore_lab.sim.cluster_state import MemoryStore
from hacore_lab.sim.node_state import Node


class RaftState(Struct):
    """What a member has applied."""

    store: MemoryStore
    members: dict[str, EtcdMember]
    """By id. Clones share it, so a change begins with a copy."""
    removed: frozenset[str] = frozenset()
    writes: int = 0
    overwritten: Mapping[str, Document] = {}
    """The documents that the last write has replaced."""
    unsynced_removal: EtcdMember | None = None

    def list_voters(self) -> list[EtcdMember]:
        return [member for member in self.members.values() if not member.is_learner]

    def clone(self) -> RaftState:
        return replace(self, store=MemoryStore(dict(self.store.documents), self.store.revision))


class RaftLog(Struct, eq=False):
    """One history of the store. A new cluster and a forced start each begin another one."""

    state: RaftState
    origin: tuple[RaftLog, int] | None = None
    """The last log in use from which this one descends, and how many of its writes this one has."""
    is_confirmed: bool = False
    """An operator has accepted that it may lack writes."""
    is_unfinished: bool = False
    """It was forced, and has not been within reach of others yet."""
    is_used: bool = False
    """Daemons have used it."""
    followers: list[MemberData] = []
    """The members that have all of it."""

    def add_follower(self, data: MemberData) -> MemberData:
        data.old_state = None
        self.followers.append(data)
        return data

    def leave_behind(self, group: Quorum) -> None:
        """Prepare a change that only these members get."""
        for data in self.followers:
            if data not in group:
                data.old_state = self.state.clone()
        self.followers = group


class MemberData(Struct, eq=False):
    """The data directory of a member."""

    id: str
    log: RaftLog
    old_state: RaftState | None = None
    """What the member has, if it has fallen behind."""

    @property
    def state(self) -> RaftState:
        return self.old_state or self.log.state

    @property
    def is_voter(self) -> bool:
        member = self.state.members.get(self.id)
        return member is not None and not member.is_learner

    def clone(self) -> MemberData:
        """Return a copy of the directory, which gets no later changes."""
        return replace(self, old_state=self.state.clone())

    def force(self, *, has_barriers: bool, is_confirmed: bool) -> None:
        """Begin a new log in which this member is the only voter."""
        old = self.log
        state = self.state.clone()
        if self.old_state is None:
            old.followers.remove(self)
            if has_barriers:  # nothing is lost, so the simulated operator keeps the store that is being written
                state.store, old.state.store = old.state.store, state.store
        if state.overwritten and not has_barriers:
            state.store.documents |= state.overwritten
            state.writes -= 1
            state.overwritten = {}
        state.removed |= {it.id for it in state.list_voters()} - {self.id}
        state.members = {it.id: it for it in state.members.values() if it.id not in state.removed}
        state.unsynced_removal = None
        origin = (old, state.writes) if old.is_used else old.origin
        self.log = RaftLog(state, origin, is_confirmed, is_unfinished=True)
        self.log.add_follower(self)


Quorum: TypeAlias = list[MemberData]
"""The members that confirm a call together; empty if the call gets no answer."""


class EtcdServer(Node):
    """A node with the process of etcd."""

    address: str = ""
    servers: Collection[EtcdServer] = ()
    """All of them, with this one."""
    authority: int = 0
    """The number of the machine's certificate authority. Machines with different ones refuse each other."""
    open_data: MemberData | None = None
    """None while the process does not run."""
    port: int = CLIENT_PORT
    accepts_peers: bool = True
    is_paused: bool = False

    @property
    def client_url(self) -> str:
        return format_url(self.address, CLIENT_PORT)

    @property
    def peer_url(self) -> str:
        return format_url(self.address, PEER_PORT)

    @property
    def is_stalled(self) -> bool:
        return Facility.STATE_DISK in self.hanging

    def is_linked(self, other: EtcdServer) -> bool:
        return self.can_reach(other) and other.can_reach(self)

    def can_call(self, other: EtcdServer) -> bool:
        return self.authority == other.authority and self.is_linked(other)

    def is_peer(self, other: EtcdServer) -> bool:
        return other is self or (self.accepts_peers and other.accepts_peers and self.can_call(other))

    def find_data(self) -> MemberData | None:
        """Return the data of a server that runs; None also if it exits at each start, because it was removed."""
        data = self.open_data
        for other in self.servers:
            if data and other.open_data and data.id in other.open_data.state.removed and self.is_peer(other):
                known = [find_host(member.peer_url) for member in list_members([data])]
                if other is self or other.address in known:
                    return None
        return data

    def find_quorum(self) -> Quorum:
        """Return the members that reach the same leader as this server, and let them catch up."""
        if not self.open_data:
            return []
        log = self.open_data.log
        working = {
            it: data
            for it in self.servers
            if (data := it.find_data()) and data.log is log and not (it.is_paused or it.is_stalled)
        }
        voters = {member.id for member in log.state.list_voters()}
        for leader, leading in working.items():
            group = [data for it, data in working.items() if data.id in log.state.members and leader.is_peer(it)]
            has_majority = 2 * len(voters & {data.id for data in group}) > len(voters)
            if has_majority and self.open_data in group and leading.id in voters and not leading.old_state:
                for data in group:
                    if data.old_state:
                        log.add_follower(data)
                return group
        return []

    def find_serving(self, endpoints: Collection[str]) -> Quorum:
        """Return the quorum behind the first of these endpoints that confirms a call from here; its own first."""
        for server in (self, *self.servers):
            if format_url(server.address, server.port) in endpoints and server.open_data and self.can_call(server):
                group = server.find_quorum()
                if group and server.open_data.is_voter:
                    return group
        return []

    def find_own_serving(self) -> Quorum:
        return self.find_serving([self.client_url])


def list_members(group: Quorum) -> list[EtcdMember]:
    """Return the members according to the first of these."""
    return list(group[0].state.members.values())


def change_members(group: Quorum, member: EtcdMember, *, is_removal: bool = False) -> None:
    """Add, replace or remove a member, with this quorum."""
    log = group[0].log
    log.leave_behind(group)
    state = log.state
    state.members = {**state.members, member.id: member}
    state.unsynced_removal = None
    if is_removal:
        del state.members[member.id]
        state.removed |= {member.id}
        state.unsynced_removal = member
