"""Finds the file systems of this node's services that are nearly full.

A request to a failed disk may never return. So `df` sends it, in a process that can be left behind.
"""

from __future__ import annotations

from contextlib import suppress

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.operations.driver import ServiceError
from hacore.linux.clock import now_s
from hacore.linux.procfs import Mount
from hacore.node.reporter.held_mounts import list_writable_mounts
from hacore.node.reporter.inspection import InspectedNode, Inspection
from hacore.services.execution.helper_process import run

FULL_PERCENT = 90
ANSWER_TIMEOUT_S = 5.0
MAX_ANSWER_AGE_S = 120.0
"""For how long the last answer counts if the next one is missing. One slow answer must not seem to end the problem."""


class SpaceInspection(Inspection):
    """Measures the mounts and pools of the services that should run here. A full disk may be why one does not."""

    purpose = "measure the disks of its services"

    def __init__(self, node: InspectedNode) -> None:
        super().__init__(node)
        self._answers: dict[Mount, tuple[float, str]] = {}
        """By mount: the time of its last answer, and the output of `df`."""

    def find(self, duties: NodeDuties) -> Findings:
        oldest_s = now_s() - MAX_ANSWER_AGE_S
        self._answers = {mount: answer for mount, answer in self._answers.items() if answer[0] >= oldest_s}
        for sid, record in duties.local_records:
            if record.state in {"started", "freeze"}:  # `df` must not keep a disk busy during its stop
                for mount in list_writable_mounts(duties, sid):
                    yield from self._check(sid, mount)

    def _check(self, sid: str, mount: Mount) -> Findings:
        with suppress(ServiceError):  # the service's monitor reports a failed disk
            self._answers[mount] = now_s(), self._measure(sid, mount)
        if mount not in self._answers:
            yield self._warn_of_missing_answer(mount)
            return
        _, output = self._answers[mount]
        shares = output.replace("%", "").split()[-2:]
        for resource, share in zip(("space", "inodes"), shares, strict=True):
            if share.isdigit() and int(share) >= FULL_PERCENT:  # Btrfs has "-" for its inodes
                yield warn_of_full_disk(sid, self.node.name, mount.point, int(share), resource)
                return

    def _warn_of_missing_answer(self, mount: Mount) -> Finding:
        """Return the warning without which a full disk would seem to have room again."""
        return WarningCode.SAFETY_TASK_FAILED(
            self.node.name,
            f"{self.node.name} fails to measure the free space of {mount.point}",
            "search `dmesg` there for errors of that disk",
            cause="`df` fails or hangs",
            item=mount.point,
        )

    def _measure(self, sid: str, mount: Mount) -> str:
        """Return the output of `df`. Raises :class:`ServiceError` without an answer."""
        # A process that hangs in the kernel keeps the lock, so no second one follows.
        lock = self.node.home / f"space-{mount.device}.lock"
        lock.touch(0o600)
        command = ("flock", "--nonblock", str(lock), "df", "--output=pcent,ipcent", mount.point)
        result = run(sid, command, ANSWER_TIMEOUT_S, {"LC_ALL": "C"})
        if result.code:
            raise ServiceError(result.reason, sid)
        return result.output


def warn_of_full_disk(sid: str, node: str, point: str, percent: int, resource: str = "space") -> Finding:
    return WarningCode.DISK_NEARLY_FULL(
        sid,
        f"a disk of {sid} is nearly full",
        f"on {node}, delete files in {point}, or enlarge that file system",
        cause=f"{point} has used {percent} % of its {resource}",
        item=point,
    )
