"""The document ``findings/NODE``, as a node's reporter would write it."""

from typing import Any

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.document_codec import dump
from hacore.core.documents.findings_report import NodeFact
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.node_reports import FINDINGS_REPORT
from hacore.core.documents.settings_document import Settings
from hacore.core.findings.codes import Finding
from hacore.node.reporter.inspection_runner import encode_fact, encode_findings


def report_findings(node: str, *findings: Finding, request_id: str = "1") -> dict[str, Any]:
    """Return the node's document by its key. The services of the findings have this request."""
    records = {finding.subject: ServiceRecord("started", node, request_id) for finding in findings}
    records.pop(node, None)
    duties = NodeDuties(node, Status(services=records), {}, LrmStatus(), Settings())
    return {FINDINGS_REPORT.key(node): {"Example": dump(encode_findings(findings, duties))}}


def report_fact(node: str, fact: NodeFact[Any], value: object) -> dict[str, Any]:
    """Return the node's document by its key, with only this fact."""
    return {FINDINGS_REPORT.key(node): {fact.name: dump(encode_fact(value))}}
