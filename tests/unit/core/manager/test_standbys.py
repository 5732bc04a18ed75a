"""A report from before a boot or an edit is no evidence of a lack."""

import pytest

from hacore.core.documents.node_reports import Lack, checked_entry
from hacore.core.documents.resources import Resource
from hacore.core.manager.standbys import Standbys

SID = "ip:public"
LOST = Lack("this node has lost the network", is_per_node=True, is_network=True)


@pytest.mark.parametrize(
    ("booted", "version", "counts"), [((), 1, True), (("n1",), 1, False), ((), 2, False)], ids=["now", "boot", "edit"]
)
def test_only_a_current_report_shows_a_lack(booted: tuple[str, ...], version: int, counts: bool) -> None:
    standbys = Standbys(
        resources={SID: Resource("n1", version=version)},
        reports={"n1": {SID: LOST, checked_entry(SID): "1"}},
        booted=frozenset(booted),
    )
    assert standbys.has_lack(SID, "n1") == counts
    assert standbys.lacks_network(SID, "n1") == counts
