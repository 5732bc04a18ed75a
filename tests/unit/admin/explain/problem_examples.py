"""Situations with one cause, for the tests of problems and of their notifications."""

from msgspec.structs import replace

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.evidence.observations import EtcdContact, EtcdHealth, EtcdMemberHealth
from hacore.core.protocol.reasons import Cause, Reason
from hacore.services.file_system_advice import DataFileSystem, FileSystemFault, Mounter, advise_on_fault
from tests.support.finding_examples import (
    NO_DISK,
    RUNNING,
    UNANSWERED,
    WEB,
    Example,
    make_rule,
    report_problem,
    with_members,
)
from tests.support.reasons import make_reason
from tests.unit.admin.cli.fake_cluster import NODES, make_report, resource

ADDRESSES = {f"10.0.0.{number}": node for number, node in enumerate(NODES, 1)}
UP, GONE, SLOW = EtcdContact.HAS_LEADER, EtcdContact.NO_CONNECTION, EtcdContact.STALLED


def probe(*contacts: EtcdContact) -> dict[str, object]:
    """Return the fields of a view in which the members on the nodes have answered like this."""
    members = [
        EtcdMemberHealth(f"m-{node}", f"https://{address}:2379", "" if it is UP else "timed out", it)
        for (address, node), it in zip(ADDRESSES.items(), contacts, strict=False)
    ]
    return {"etcd": EtcdHealth(members, {}, endpoint_count=3), "addresses": ADDRESSES}


DEAD = probe(GONE, UP, UP)
DISK_FAILURE = Reason(Cause.FAILED, "proc:a", "the disk UUID=0b1c has failed")
BUSY = make_reason("/srv is still mounted")
BROKEN_MEMBERS = {
    "proc:a": {"state": "failed", "reason": DISK_FAILURE.text, "detail": dump(DISK_FAILURE)},
    "proc:b": {"state": "stuck", "reason": BUSY.text},
}
LOST_DISK = replace(
    with_members(BROKEN_MEMBERS),
    report=report_problem(BUSY, is_cleanup=True),
    answer={"result": "unknown", "health": BROKEN_MEMBERS},
    documents={"prerequisites/node2": {WEB: NO_DISK}},
)
FAILED_JOB = {
    f"timer/{WEB}": {
        **{"job": "web.service", "holder": "node1", "stamp_s": 1, "next_run_at_s": 2},
        "last_run": {"began_at_s": 1, "node": "node1", "result": "exit-code"},
    }
}
FILE_SYSTEM_COMMANDS = {
    FileSystemFault.NO_SPACE: f"`hacore stop {WEB}`",
    FileSystemFault.DAMAGED: "`e2fsck -fn /dev/vg/web`",
    FileSystemFault.READ_ONLY: "`dmesg` on node1",
}
"""By fault: a command that the advice must have."""


def fail_on_file_system(fault: FileSystemFault) -> Example:
    """The start has failed on the service's own disk. The reason has the form that the node gives it."""
    advice = advise_on_fault(fault, DataFileSystem("/srv/web", "ext4", "/dev/vg/web", Mounter.SERVICE), WEB, "node1")
    text = f"the file system on /srv/web {fault.value}: exited right after its start"
    reason = Reason(Cause.FILE_SYSTEM, WEB, text, output="CANARY", advice=advice)
    return Example(record=UNANSWERED, report=report_problem(reason, tries=1))


DB = "proc:db"

WAITING = {"node": "node2", "request_id": "7", "running": False}


def with_dependent(example: Example, record: dict[str, object]) -> Example:
    """Add proc:db with this record. It requires proc:web."""
    return replace(
        example,
        status={**example.status, "services": {WEB: {**RUNNING, **example.record}, DB: {**RUNNING, **record}}},
        documents={
            **example.documents,
            RESOURCES: {WEB: resource("node1"), DB: resource("node2")},
            **make_rule("start-order", resources=[DB], after=[WEB], strict=True, restart=True),
            **make_report("node2", {}),
        },
    )
