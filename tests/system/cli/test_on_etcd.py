"""``hacore doctor`` and ``hacore edit`` with a real etcd."""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from hacore.admin.api.store_access import read
from hacore.admin.machine import etcd_health
from hacore.admin.machine.etcd_health import read_version
from hacore.core.documents.resources import resources_of
from hacore.core.findings.codes import WarningCode
from hacore.node.stores.etcd import EtcdStore
from tests.support.cluster_operator import select_subjects
from tests.support.clusters.process_cluster import hacore_command
from tests.support.etcd.member import needs_etcd, one_member
from tests.support.etcd.stand_in import RISKS
from tests.unit.admin.cli.fake_cluster import run_hacore
from tests.unit.admin.cli.healthy_host import HealthyHost

pytestmark = needs_etcd

WEB = "proc:web"


@pytest.fixture
def store(host: HealthyHost, tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdStore]:
    """The store of the host's cluster. Its configuration also lists a member that does not exist."""
    with one_member(tmp_path_factory.mktemp("etcd")) as member, member.connect() as store:
        urls = json.dumps([member.url, "http://127.0.0.1:9"])
        host.write(f'node = "node1"\n{RISKS}\n[store]\nengine = "etcd"\nendpoints = {urls}\n')
        host.cluster.operator.create_cluster("node1", timing={"timing.store_timeout": "2s"})
        yield store


@pytest.mark.usefixtures("store")
def test_unreachable_etcd_member_is_a_warning(host: HealthyHost) -> None:
    assert host.list_codes("warn") == {WarningCode.UNIT_INACTIVE, WarningCode.ETCD_MEMBER_DOWN}
    assert "http://127.0.0.1:9" in select_subjects(host.cluster.operator.doctor(), WarningCode.ETCD_MEMBER_DOWN)


def test_etcd_that_can_become_inconsistent_is_refused(host: HealthyHost, store: EtcdStore) -> None:
    major, minor, release = map(int, read_version(store.gateway).split("."))
    assert WarningCode.ETCD_UNSAFE_VERSION not in host.list_codes("fail")
    host.patch.setitem(etcd_health.FIRST_CONSISTENT, (major, minor), release + 1)
    (finding,) = (each for each in host.cluster.operator.doctor() if each.code is WarningCode.ETCD_UNSAFE_VERSION)
    assert (finding.level, f"{major}.{minor}.{release}" in finding.problem) == ("fail", True)


@pytest.mark.slow
def test_edit_keeps_a_secret_and_a_concurrent_change(host: HealthyHost, store: EtcdStore, tmp_path: Path) -> None:
    editor = tmp_path / "editor.sh"
    other_command = shlex.join(hacore_command(host.directory, "set", WEB, "--comment", "meanwhile"))
    editor.write_text(f'sed -i s/serve/serve2/ "$1" && {other_command}')
    host.cluster.operator.add(WEB, command="serve", set={"environment.TOKEN": "s3cret"}, no_wait=True)
    result = run_hacore(host.directory, "edit --no-wait", input="y\n", env={"VISUAL": f"sh {editor}"})
    web = resources_of(read(store))[WEB]
    assert result.exit_code == 0, result.output
    assert "s3cret" not in result.output
    assert (web.config, web.comment) == ({"command": "serve2", "environment": {"TOKEN": "s3cret"}}, "meanwhile")
