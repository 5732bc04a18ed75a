"""Finds the daemons that have died of a signal which the test has not sent.

A dead daemon is started again, so a test would pass without these checks. Each death is seen by the daemon's parent:
a node's main process and systemd write a line for it, and the test has the exit code of its own children. A power cut
or a reset leaves no line, because it kills the parent, too.
"""

import re
import signal
import subprocess
from collections import Counter
from typing import Any

UNIT = r"\b(?:etcd|hacore|hacore-(?:metrics|relay|takeover|web))\.service"
DEATH = re.compile(
    rf"(?:daemon \S+ was killed by signal |{UNIT}: Main process exited, code=(?:killed|dumped), status=)(\d+).*"
)
SYSTEMCTL_KILL = re.compile(rf"{UNIT}: Sent signal (SIG\w+) to main process")
STOP_TIMEOUT = re.compile(rf"{UNIT}: State 'stop-sigterm' timed out\. Killing")


class DaemonDeaths:
    """The signals that a test has sent to daemons. Each of them explains one death."""

    def __init__(self) -> None:
        self._sent = Counter[int]()

    def expect(self, number: int = signal.SIGKILL) -> None:
        """Record that the test sends this signal to a daemon."""
        self._sent[number] += 1

    def check(self, log: str) -> None:
        """Fail if the log has more deaths by a signal than the test, `systemctl kill` and stop timeouts explain."""
        sent = self._sent + Counter(signal.Signals[name] for name in SYSTEMCTL_KILL.findall(log))
        sent[signal.SIGKILL] += len(STOP_TIMEOUT.findall(log))
        deaths = list(DEATH.finditer(log))
        unexplained = Counter(int(death[1]) for death in deaths) - sent
        lines = [death[0] for death in deaths if int(death[1]) in unexplained]
        assert not lines, "\n".join([f"the test has not sent {unexplained.total()} of these signals:", *lines])


def check_not_killed(name: str, process: subprocess.Popen[Any]) -> None:
    """Fail if a signal has ended the child. Call this before the test kills it."""
    code = process.poll() or 0
    assert code >= 0, f"the test has not sent this signal: {name} was killed by signal {-code}"
