"""corosync's timeouts, and the timing that a cluster on pmxcfs needs with them.

pmxcfs does not answer while corosync forms a new membership. That takes up to the token timeout plus the consensus
timeout, which both grow with the number of nodes (man 5 corosync.conf, token_coefficient). Peers extend no lease while
a node is unreachable, so each lease must outlast this pause by itself.
"""

from __future__ import annotations

import math
import re
import subprocess
from dataclasses import dataclass

from hacore.protocol.timing import Timing

NETWORK_OUTAGE_S = 40.0
"""Services of a new cluster survive an outage of the whole network for this long, such as the restart of a switch."""
SYNC_S = 2.6
"""How long pmxcfs does not answer after a node has returned, measured with three nodes."""
QUERY_COMMAND = ("corosync-cmapctl", "runtime.config.totem.")
QUERY_TIMEOUT_S = 5.0


class CorosyncError(Exception):
    """corosync's timeouts cannot be read."""


@dataclass(frozen=True, slots=True)
class CorosyncTimeouts:
    """The timeouts in effect, which include the share of each node."""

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
    try:
        done = subprocess.run(QUERY_COMMAND, capture_output=True, text=True, timeout=QUERY_TIMEOUT_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as problem:
        raise CorosyncError(f"cannot read corosync's timeouts: {problem}") from None
    values_ms = dict(re.findall(r"^runtime\.config\.totem\.(\w+) \(u32\) = (\d+)$", done.stdout, re.MULTILINE))
    if not {"token", "consensus"} <= values_ms.keys():
        raise CorosyncError(f"cannot read corosync's timeouts: {done.stderr.strip() or 'corosync reports none'}")
    return CorosyncTimeouts(int(values_ms["token"]) / 1000, int(values_ms["consensus"]) / 1000)
