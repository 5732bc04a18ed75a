"""A real member at its limits: the quota, a long history, large requests; and what doctor and metrics report."""

import json
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest

from hacore.admin.api.repairs import repair_store
from hacore.admin.machine import etcd_health
from hacore.admin.machine.etcd_health import read_space
from hacore.admin.machine.first_documents import create
from hacore.core.errors import OperationFailedError
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.store_requests import Committed, Snapshot, Unavailable
from hacore.node.config.machine import CONFIG_NAME
from hacore.node.stores import StoreError
from hacore.node.stores.etcd import EtcdStore
from tests.support.etcd.cluster import call_member, commit, read_snapshot
from tests.support.etcd.member import EtcdMember, needs_etcd, one_member
from tests.support.waiting import wait_for
from tests.unit.admin.cli.fake_cluster import make_operator

pytestmark = needs_etcd

QUOTA_BYTES = 4 * 2**20
FILLER = "x" * 50_000


class ConfiguredEtcd:
    """An etcd member, and the configuration of a node that uses it."""

    def __init__(self, directory: Path, url: str, store: EtcdStore) -> None:
        self.directory, self.url, self.store = directory, url, store
        endpoints = json.dumps([url, "http://127.0.0.1:9"])
        (directory / CONFIG_NAME).write_text(f'node = "alpha"\n[store]\nengine = "etcd"\nendpoints = {endpoints}\n')
        create(directory, ["alpha"], {})
        self.operator = make_operator(directory)

    def read_levels(self, code: WarningCode, subject: str | None = None) -> list[str]:
        """Return the levels of the doctor's findings that have this code, and this subject if one is given."""
        findings = (finding for finding in self.operator.doctor() if finding.code is code)
        return [finding.level for finding in findings if subject in {None, finding.subject}]

    def read_quota_levels(self) -> list[str]:
        return self.read_levels(WarningCode.QUOTA_EXCEEDED) + self.read_levels(WarningCode.STORE_FILLING, self.url)

    def read_metric(self, name: str) -> float:
        metrics = self.operator.metrics()
        (sample,) = (sample for sample in metrics if sample.startswith(f"hacore_etcd_{name}"))
        return metrics[sample]

    def write(self, times: int) -> None:
        for _ in range(times):
            commit(self.store, {"filler": FILLER})

    def compact(self) -> None:
        revision = call_member(self.url, "maintenance/status", {})["header"]["revision"]
        call_member(self.url, "kv/compaction", {"revision": revision, "physical": True})


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[ConfiguredEtcd]:
    """Run an etcd member with a small quota and without compaction."""
    # Without batches, the size of the database shows each write at once.
    options = ["--quota-backend-bytes", str(QUOTA_BYTES), "--backend-batch-limit", "1"]
    with one_member(tmp_path, options=options) as member, member.connect() as store:
        yield ConfiguredEtcd(tmp_path, member.url, store)


def test_warning_comes_while_writes_still_succeed(etcd: ConfiguredEtcd) -> None:
    assert (etcd.read_quota_levels(), etcd.read_metric("near_quota")) == ([], 0)
    while not read_space(etcd.store.gateway).members[etcd.url].is_near_quota():
        etcd.write(1)
    assert (etcd.read_quota_levels(), etcd.read_metric("near_quota")) == (["warn"], 1)
    assert 0.8 * QUOTA_BYTES <= etcd.read_metric("size_bytes") < etcd.read_metric("quota_bytes") == QUOTA_BYTES
    etcd.write(1)


def test_writes_are_unavailable_from_the_quota_until_the_alarm_is_disarmed(etcd: ConfiguredEtcd) -> None:
    while isinstance(answer := etcd.store.transact({}, {"filler": FILLER}), Committed):
        pass
    assert isinstance(answer, Unavailable)
    assert "database space exceeded" in answer.reason
    wait_for("the alarm", lambda: read_space(etcd.store.gateway).has_alarm)
    assert isinstance(etcd.store.read(("",)), Snapshot)
    assert (etcd.read_quota_levels(), etcd.read_metric("space_alarm")) == (["warn", "warn"], 1)
    assert etcd.read_levels(WarningCode.STORE_UNAVAILABLE) == ["fail"]
    assert "hacore cluster repair" in etcd.operator.warnings(WarningCode.QUOTA_EXCEEDED)[""].remedy

    assert etcd.operator.repair_store().changed
    etcd.write(1)
    assert (etcd.read_quota_levels(), etcd.read_metric("space_alarm")) == ([], 0)
    assert not etcd.operator.repair_store().changed


def test_repair_names_the_quota_if_current_data_fills_it(etcd: ConfiguredEtcd) -> None:
    for number in count():
        if not isinstance(etcd.store.transact({}, {f"filler{number}": FILLER}), Committed):
            break
    with pytest.raises(OperationFailedError, match="raise ETCD_QUOTA_BACKEND_BYTES"):
        list(repair_store(etcd.directory))


def test_missing_compaction_is_a_warning(etcd: ConfiguredEtcd, monkeypatch: pytest.MonkeyPatch) -> None:
    """First compaction has never run, then it has run once and stopped."""
    monkeypatch.setattr(etcd_health, "FIRST_COMPACTION_REVISIONS", 15)
    monkeypatch.setattr(etcd_health, "MAX_KEPT_REVISIONS", 40)
    for writes, level in ((0, "ok"), (5, "warn"), (20, "ok"), (10, "warn")):
        etcd.write(writes)  # the doctor writes ten revisions more
        assert etcd.read_levels(WarningCode.STORE_FILLING, "") == ([] if level == "ok" else [level])
        assert etcd.read_metric("compaction_overdue") == (level == "warn")
        if level == "warn":
            etcd.compact()


def test_member_without_a_quota_is_never_near_it(tmp_path: Path) -> None:
    with one_member(tmp_path, options=["--quota-backend-bytes=-1"]) as member, member.connect() as store:
        assert not read_space(store.gateway).members[member.url].is_near_quota()


def test_large_document_is_a_warning_while_it_can_be_written(
    tmp_path: Path, member: EtcdMember, store: EtcdStore
) -> None:
    # Two such documents, and the pages that etcd copies for later writes, would exceed the small quota.
    etcd = ConfiguredEtcd(tmp_path, member.url, store)
    for size_bytes, levels in ((900_000, []), (1_100_000, ["warn"])):
        commit(store, {"filler": "x" * size_bytes})
        assert etcd.read_levels(WarningCode.STORE_FILLING, "filler") == levels


def test_large_requests_are_rejected_with_the_setting_to_raise(etcd: ConfiguredEtcd) -> None:
    before = read_snapshot(etcd.store)
    for size_bytes in (1_600_000, 2_600_000):  # above the limit of etcd, and above that of gRPC
        with pytest.raises(StoreError, match="max-request-bytes"):
            etcd.store.transact({}, {"a": "x" * size_bytes})
    with pytest.raises(StoreError, match="max-txn-ops"):
        etcd.store.transact({}, {str(number): 1 for number in range(128)})
    assert read_snapshot(etcd.store) == before
    commit(etcd.store, {str(number): 1 for number in range(127)})
