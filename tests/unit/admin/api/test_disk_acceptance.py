"""The stored identities of disks: an operator replaces them, a backup has them, and they end with their service."""

import pytest

from hacore.core.documents.disk_records import IDENTITIES
from hacore.core.membership.recovery import select_documents
from hacore.core.protocol.requests import JSON
from tests.unit.admin.cli.fake_cluster import ONLINE, FakeCluster, make_record

pytestmark = pytest.mark.usefixtures("no_wait_for_searches")

GROUP = {"identity": "vg-1"}
VOLUME = {"identity": "fs-1", "directory": "/srv/a"}
LOG = {"identity": "fs-2", "directory": "/srv/log"}
RECORDS = {"vg:shop": GROUP, "/dev/shop/a": VOLUME, "/dev/drbd0": LOG}


@pytest.fixture
def stored(cluster: FakeCluster) -> FakeCluster:
    cluster.mark_updated()
    cluster.run_ok("add proc:a --command db --disk /dev/shop/a:/srv/a --disk /dev/drbd0:/srv/log --state stopped")
    cluster.put(IDENTITIES, {"proc:a": RECORDS})
    return cluster


def read_identities(cluster: FakeCluster) -> JSON:
    return select_documents(cluster.snapshot()).get(IDENTITIES)


def test_acceptance_replaces_only_the_named_identity_and_can_be_repeated(stored: FakeCluster) -> None:
    stored.run_ok("start proc:a --accept-disk fs-2=fs-3 --dry-run")
    assert read_identities(stored) == {"proc:a": RECORDS}
    for _ in range(2):
        stored.run_ok("start proc:a --accept-disk fs-2=fs-3")
        assert read_identities(stored) == {"proc:a": RECORDS | {"/dev/drbd0": LOG | {"identity": "fs-3"}}}


def test_volume_group_is_accepted_with_its_file_systems(stored: FakeCluster) -> None:
    stored.run_ok("start proc:a --accept-disk vg-1=vg-2")
    assert read_identities(stored) == {"proc:a": {"vg:shop": {"identity": "vg-2"}, "/dev/drbd0": LOG}}


def test_running_service_shows_that_its_disk_was_not_replaced(stored: FakeCluster) -> None:
    stored.put_record("proc:a", make_record("started", running=True), nodes=ONLINE)
    assert "`hacore stop proc:a`" in stored.run_refused("start proc:a --accept-disk fs-2=fs-3")
    assert read_identities(stored) == {"proc:a": RECORDS}


def test_unknown_or_missing_identity_is_refused(stored: FakeCluster) -> None:
    assert "fs-1, fs-2 and vg-1" in stored.run_refused("start proc:a --accept-disk fs-9=fs-3")
    assert "OLD=NEW" in stored.run_usage_error("start proc:a --accept-disk fs-3")


def test_identities_end_with_their_service_and_are_not_inherited(stored: FakeCluster) -> None:
    stored.put(IDENTITIES, {"proc:a": RECORDS, "proc:b": RECORDS})  # an earlier release has removed the second one
    stored.run_ok("add proc:b --command db")
    assert read_identities(stored) == {"proc:a": RECORDS}
    stored.run_ok("remove proc:a --stop")
    assert not read_identities(stored)
