"""The store backend ``pmxcfs``, and the timing that it needs with corosync's timeouts."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from pathlib import Path
from typing import ClassVar

from msgspec import Struct

from hacore.core.protocol.durations import Timing
from hacore.core.protocol.store_requests import Votes
from hacore.linux.external_programs import run_program
from hacore.node.config.store_backends import StoreBackend
from hacore.node.stores import Store
from hacore.proxmox.pmxcfs import PmxcfsStore

MAKE_TIMEOUT_S = 10.0
NETWORK_OUTAGE_S = 40.0
"""Services of a new cluster survive an outage of the whole network for this long, such as the restart of a switch."""
SYNC_S = 2.6
"""How long pmxcfs does not answer after a node has returned, measured with three nodes."""
QUERY_COMMAND = ("corosync-cmapctl", "runtime.config.totem.")
QUERY_TIMEOUT_S = 5.0


class CorosyncError(Exception):
    """corosync's timeouts cannot be read."""


class CorosyncTimeouts(Struct, frozen=True):
    """corosync's timeouts in effect, and the timing that a cluster on pmxcfs needs with them.

    pmxcfs does not answer while corosync forms a new membership. That takes up to the token timeout plus the consensus
    timeout, which both grow with the number of nodes (man 5 corosync.conf, token_coefficient). Peers extend no lease
    while a node is unreachable, so each lease must outlast this pause by itself.
    """

    token_s: float
    consensus_s: float

    @property
    def pause_s(self) -> float:
        """How long pmxcfs may not answer when nodes leave or return."""
        return self.token_s + self.consensus_s + SYNC_S

    def election_s(self, round_s: float) -> float:
        """The setting that covers NETWORK_OUTAGE_S, the pause after it, and a round in which the LRM tries again."""
        return math.ceil(NETWORK_OUTAGE_S + self.pause_s + round_s)

    def tolerated_outage_s(self, timing: Timing) -> float:
        """The longest network outage that kills no service; negative if the pause alone may kill services.

        The last renewal may be a round old when the outage begins, and the next may take a round after the pause.
        """
        return timing.watchdog_s - timing.kill_s - 2 * timing.heartbeat_s - self.pause_s


THREE_NODE_TIMEOUTS = CorosyncTimeouts(token_s=3.65, consensus_s=4.38)
"""The defaults of corosync 3.1 with three nodes."""


def read_timeouts() -> CorosyncTimeouts:
    """Read the timeouts of the corosync that runs on this machine. Raises CorosyncError."""
    done = run_program(*QUERY_COMMAND, timeout_s=QUERY_TIMEOUT_S)
    values_ms = dict(re.findall(r"^runtime\.config\.totem\.(\w+) \(u32\) = (\d+)$", done.stdout, re.MULTILINE))
    if not {"token", "consensus"} <= values_ms.keys():
        reason = done.stderr.strip() or "corosync reports none"
        raise CorosyncError(f"cannot read corosync's timeouts: {reason}")
    return CorosyncTimeouts(int(values_ms["token"]) / 1000, int(values_ms["consensus"]) / 1000)


class PmxcfsBackend(StoreBackend, frozen=True):
    """A directory of Proxmox's cluster file system."""

    path: str = "/etc/pve/priv/hacore"
    """The directory in Proxmox's cluster file system."""

    timing: ClassVar[Mapping[str, float]] = {
        "round_s": 5.0,
        "call_timeout_s": 2.0,
        "hardware_s": 5.0,
        "election_s": THREE_NODE_TIMEOUTS.election_s(round_s=5.0),
        "offline_s": 20.0,
        "isolation_s": 60.0,
    }
    """`cluster create` derives election_s from the running corosync. Calls time out long before pmxcfs answers again,
    because a late write does no harm. offline_s can be shorter than election_s, because a CRM does not count the time
    in which it cannot read. Rounds are long because each writes to the disks of all nodes."""

    def make(self, directory: Path) -> None:
        PmxcfsStore.create(Path(self.path), MAKE_TIMEOUT_S)

    def open(self, directory: Path, timeout_s: float) -> Store:
        return PmxcfsStore(Path(self.path), timeout_s)

    def count_votes(self, directory: Path, nodes_by_address: Mapping[str, str]) -> Votes:
        group = PmxcfsStore.read_process_group(Path(self.path), QUERY_TIMEOUT_S)
        return Votes(sum(group.votes.values()), {node: group.votes[node] for node in group.pids})
