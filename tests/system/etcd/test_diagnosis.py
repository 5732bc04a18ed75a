"""`status` and `doctor` tell a dead member, lost large packets and a wrong clock apart, with real members."""

import time
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from hacore.admin.api.doctor import check_store
from hacore.admin.machine import etcd_health
from hacore.core.findings.codes import Finding, WarningCode
from hacore.node.config.machine import open_store
from tests.support.cluster_operator import quote
from tests.support.etcd.cluster import EtcdCluster
from tests.support.etcd.member import needs_etcd, one_tls_member
from tests.support.etcd.network import needs_namespaces
from tests.support.etcd.stand_in import TLS_FILES, write_certificates, write_store_config
from tests.support.waiting import wait_for
from tests.system.etcd.status_warnings import list_warnings
from tests.unit.admin.cli.fake_cluster import make_operator

pytestmark = needs_etcd

DOWN = WarningCode.ETCD_MEMBER_DOWN
NO_MAJORITY = (WarningCode.ETCD_NO_MAJORITY, "")


@pytest.fixture
def directory(cluster: EtcdCluster, tmp_path: Path) -> Path:
    write_store_config(tmp_path, cluster.urls, f'prefix = "/{tmp_path.name}/"')
    make_operator(tmp_path).create_cluster("m0")
    return tmp_path


def name_member(url: str) -> str:
    """Without the store, a member on an unknown machine is named by its address."""
    return urlsplit(url).netloc


def expect(directory: Path, *keys: tuple[WarningCode, str]) -> str:
    """Wait until `status` has exactly these warnings, and `doctor` their codes. Return the texts."""
    seen: dict[tuple[WarningCode, str], Finding] = {}

    def is_shown() -> bool:
        nonlocal seen
        seen = list_warnings(directory)
        return seen.keys() == {*keys}

    wait_for("the warnings", is_shown, describe=lambda: str(seen))
    codes = {code for code, _ in keys}
    wait_for(
        "the findings", lambda: {it.code for it in check_store(directory, "m0") if it.code.startswith("etcd_")} == codes
    )
    return "\n".join(warning.text for warning in seen.values())


@needs_namespaces
def test_dead_members_lead_to_replace_and_then_to_recover(cluster: EtcdCluster, directory: Path) -> None:
    cluster.members[2].kill()
    text = expect(directory, (DOWN, "m2"))
    assert ("`hacore node join --replace`" in text, "hacore cluster recover" in text) == (True, False)

    cluster.net.unplug(1)
    text = expect(directory, NO_MAJORITY, *((DOWN, name_member(url)) for url in cluster.urls))
    assert ("hacore cluster recover" in text, "--replace" in text, "MTU" in text) == (True, False, False)


@needs_namespaces
def test_member_that_starts_without_a_quorum_has_no_mtu_problem(cluster: EtcdCluster, directory: Path) -> None:
    for member in cluster.members:
        member.kill()
    cluster.members[0].start()
    wait_for("its port", lambda: "refused" not in list_warnings(directory)[DOWN, name_member(cluster.urls[0])].cause)
    assert "MTU" not in expect(directory, NO_MAJORITY, *((DOWN, name_member(url)) for url in cluster.urls))


@needs_namespaces
def test_stopped_processes_are_no_lost_majority(cluster: EtcdCluster, directory: Path) -> None:
    for member in cluster.members[1:]:
        member.pause()
    text = expect(directory, *((DOWN, name_member(url)) for url in cluster.urls))
    assert (quote("accepts connections") in text, "MTU" in text, "hacore cluster recover" in text) == (
        True,
        False,
        False,
    )


@needs_namespaces
def test_lost_large_packets_explain_an_outage(cluster: EtcdCluster, directory: Path) -> None:
    with closing(open_store(directory, 5)) as store:
        store.transact({}, {"large": "x" * 5000})
    for number in range(3):
        cluster.net.drop_large_answers(number)
    text = expect(directory, *((WarningCode.ETCD_PACKETS_LOST, name_member(url)) for url in cluster.urls))
    assert ("MTU" in text, "--replace" in text, "hacore cluster recover" in text) == (True, False, False)


@needs_namespaces
def test_other_time_is_reported_while_the_store_answers(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(etcd_health, "time_of_day_s", lambda: time.time() + 3 * 3600)
    assert "3 h " + quote("behind") in expect(
        directory, *((WarningCode.ETCD_CLOCK_DIFFERS, f"m{number}") for number in range(3))
    )


def test_wrong_clock_explains_an_outage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Namespaces share the time of day. So the certificate is from the future, as a late clock sees it."""
    write_certificates(tmp_path, member=30)
    with one_tls_member(tmp_path) as member:
        write_store_config(tmp_path, [member.url], TLS_FILES)
        assert "not yet valid" in expect(tmp_path, (WarningCode.ETCD_CERTIFICATE_REJECTED, name_member(member.url)))
        monkeypatch.setattr(etcd_health, "time_of_day_s", lambda: time.time() - 30 * 86400)
        text = expect(tmp_path, (WarningCode.ETCD_CLOCK_DIFFERS, name_member(member.url)))
    assert ("30 days " + quote("ahead") in text, "--rotate" in text, "hacore cluster recover" in text) == (
        True,
        False,
        False,
    )


def test_member_that_rejects_the_date_of_the_client_is_not_called_down(tmp_path: Path) -> None:
    write_certificates(tmp_path, client=30)
    with one_tls_member(tmp_path, "--client-cert-auth", f"--trusted-ca-file={tmp_path}/ca.pem") as member:
        write_store_config(tmp_path, [member.url], TLS_FILES)
        assert "timedatectl" in expect(tmp_path, (WarningCode.ETCD_CERTIFICATE_REJECTED, name_member(member.url)))
