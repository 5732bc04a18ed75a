"""A daemon is stalled when its last complete round falls behind its node's heartbeat."""

import pytest

from hacore.core.documents.progress import is_stalled
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Document, Snapshot


@pytest.mark.parametrize(
    ("progress", "expected"),
    [({"at_s": 995}, False), ({"at_s": 1001}, False), ({"at_s": 980}, True), ({"at_s": 4600}, True), (None, True)],
)
def test_stall_is_measured_on_the_clock_of_the_node(progress: JSON, expected: bool) -> None:
    documents = {"heartbeat/n1": Document({"by": "crm", "at_s": 1000}, 2), "heartbeat/n1/lrm": Document(progress, 1)}
    assert is_stalled(Snapshot(documents, 2), "n1", "lrm", Timing()) == expected
