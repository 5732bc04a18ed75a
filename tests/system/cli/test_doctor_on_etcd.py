"""``hacore doctor`` with a real etcd."""

import json
from contextlib import closing

import pytest

from hacore.admin.machine import etcd_health
from hacore.admin.machine.etcd_health import read_version
from hacore.node.stores.etcd import EtcdStore
from tests.support.etcd.member import MAX_WAIT_S, needs_etcd, one_member, wait_for_answer
from tests.unit.cli.healthy_host import HealthyHost

TRIAL = 'accepted_risks = ["plain-http", "no-authentication"]\n'


@needs_etcd
def test_unreachable_etcd_member_is_a_warning(host: HealthyHost, tmp_path_factory: pytest.TempPathFactory) -> None:
    with one_member(tmp_path_factory.mktemp("etcd")) as member:
        urls = json.dumps([member.url, "http://127.0.0.1:9"])
        host.write(f'node = "node1"\n{TRIAL}[store]\nengine = "etcd"\nendpoints = {urls}\n')
        with closing(EtcdStore((member.url,), MAX_WAIT_S)) as store:
            wait_for_answer(store)
        host.cluster.run_ok("cluster", "create", "--node", "node1", "--set", "timing.store_timeout=2s")
        result = host.run_doctor("--json")
        warnings = host.list_codes("warn")
    assert warnings == {"unit_inactive", "etcd_member_down"}
    assert "http://127.0.0.1:9" in result.stdout


@needs_etcd
def test_etcd_that_can_become_inconsistent_is_refused(
    host: HealthyHost, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    with one_member(tmp_path_factory.mktemp("etcd")) as member:
        host.write(f'node = "node1"\n{TRIAL}[store]\nengine = "etcd"\nendpoints = ["{member.url}"]\n')
        with closing(EtcdStore((member.url,), MAX_WAIT_S)) as store:
            wait_for_answer(store)
            major, minor, release = map(int, read_version(store.gateway).split("."))
        host.cluster.run_ok("cluster", "create", "--node", "node1", "--set", "timing.store_timeout=2s")
        assert "can disagree" not in host.run_doctor().stdout
        monkeypatch.setitem(etcd_health.FIRST_CONSISTENT, (major, minor), release + 1)
        assert f"members of etcd {major}.{minor}.{release} can disagree about the data" in host.run_doctor().stdout
