"""A service whose start record cannot be read may run, so a kill must not leave it out."""

from pathlib import Path

from hacore.services.local_host import LocalHost
from tests.support.service_handle import fails

SID = "proc:web"


def test_record_that_cannot_be_opened_counts_as_a_start(tmp_path: Path) -> None:
    started = LocalHost(tmp_path, "node1").started
    started.write(SID, {})
    record = started.path(SID)
    record.unlink()
    record.symlink_to(record)  # unlike a mode, a loop also keeps root from reading
    assert started.list_started() == (SID,)
    with fails("cannot read"):
        started.read(SID)
