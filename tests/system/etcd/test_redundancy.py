"""Lost redundancy is visible before the store fails: a member that is down, and certificates near their expiry."""

import time
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from hacore.admin.api.doctor import check_store
from hacore.admin.explain.codes import WarningCode
from hacore.admin.machine.credentials import LIFETIME
from hacore.core.documents.shape import ETCD_KEY
from hacore.core.protocol.requests import Votes
from hacore.node.config.machine import load_config, open_store
from hacore.node.runtime.lease_messages import listener_key
from hacore.node.stores.etcd import EtcdStore
from tests.support.etcd.cluster import EtcdCluster
from tests.support.etcd.member import EtcdMember, needs_etcd, one_tls_member, wait_for_answer
from tests.support.etcd.network import needs_namespaces
from tests.support.etcd.stand_in import TLS_FILES, write_certificates, write_store_config
from tests.support.waiting import wait_for
from tests.system.etcd.status_warnings import list_warnings
from tests.unit.admin.cli.fake_cluster import run_hacore

pytestmark = needs_etcd

EXPIRING = 10 - LIFETIME.days
"""When a certificate was issued that expires in 10 days."""


@needs_namespaces
@pytest.mark.parametrize("fault", ["killed", "cut off"])
def test_lost_witness_is_reported_wherever_it_matters(cluster: EtcdCluster, tmp_path: Path, fault: str) -> None:
    """The node m0 has the name of its member, and beta the address of m1. hacore.toml does not list the witness m2."""
    write_store_config(tmp_path, cluster.urls[:2], f'prefix = "/{fault}/"')
    assert run_hacore(tmp_path, "cluster create --node m0 --node beta --node other").exit_code == 0
    with closing(open_store(tmp_path, 5)) as store:
        store.transact({}, {listener_key("beta"): {"addresses": [cluster.net.address(1)], "port": 9}})
    assert list_warnings(tmp_path) == {}
    assert "quorum" not in run_hacore(tmp_path, "plan node-down beta").output
    count_votes = partial(load_config(tmp_path).store.count_votes, tmp_path, {cluster.net.address(1): "beta"})
    wait_for("all votes", lambda: count_votes() == Votes(3, {"m0": 1, "beta": 1, "m2": 1}))

    if fault == "killed":
        cluster.members[2].kill()
    else:  # it still answers this machine
        cluster.net.drop(2, (0, 1))
    wait_for("the warning", lambda: list(list_warnings(tmp_path)) == [("etcd_member_down", "m2")])
    assert "the quorum needs all of m0, m1" in list_warnings(tmp_path)["etcd_member_down", "m2"]
    wait_for("the master's count", lambda: count_votes() == Votes(3, {"m0": 1, "beta": 1}))
    metrics = run_hacore(tmp_path, "cluster metrics").stdout.splitlines()
    assert {'hacore_etcd_member_up{member="m1"} 1.0', 'hacore_etcd_member_up{member="m2"} 0.0'} <= set(metrics)

    assert run_hacore(tmp_path, "add proc:web --node m0 --command true --no-wait").exit_code == 0
    for node in ("m0", "beta"):
        warning = f"etcd needs {node} for its quorum, because its member m2 fails its check from this machine"
        failure = run_hacore(tmp_path, f"plan node-down {node}")
        assert (failure.exit_code, warning in failure.stdout, "fail over" in failure.stdout) == (1, True, False)
        assert warning in run_hacore(tmp_path, f"node drain {node} --dry-run").stdout
    assert "quorum" not in run_hacore(tmp_path, "plan node-down other").output
    assert "etcd needs beta" in run_hacore(tmp_path, "node drain beta --no-wait").stderr
    assert "etcd needs beta" in run_hacore(tmp_path, "node update beta -- true").stderr


@needs_namespaces
def test_members_whose_large_packets_are_lost_are_not_called_down(cluster: EtcdCluster, tmp_path: Path) -> None:
    write_store_config(tmp_path, cluster.urls[:1], 'prefix = "/mtu/"')
    assert run_hacore(tmp_path, "cluster create --node m0").exit_code == 0
    for number in (1, 2):
        cluster.net.drop_large_answers(number)
    warnings = list_warnings(tmp_path)
    for member in ("m1", "m2"):
        text = warnings["etcd_packets_lost", member]
        assert ("from this machine" in text, "MTU" in text, "quorum" in text) == (True, True, False)
    assert [condition.code for condition in check_store(tmp_path, "")].count(WarningCode.ETCD_PACKETS_LOST) == 2

    assert run_hacore(tmp_path, f"add proc:large --node m0 --command {'x' * 2000} --no-wait").exit_code == 0
    cluster.net.drop_large_answers(0)
    assert [finding.code for finding in check_store(tmp_path, "m0")] == ["store_unavailable", "etcd_packets_lost"]
    add = f"add proc:second --node m0 --command {'x' * 2000} --no-wait"
    failed = run_hacore(tmp_path, add)
    assert failed.exit_code == 1
    assert "nothing was changed" in failed.output
    cluster.net.heal()
    assert run_hacore(tmp_path, add).exit_code == 0


def test_missing_votes_are_reported_wherever_they_matter(tmp_path: Path, member: EtcdMember, store: EtcdStore) -> None:
    write_store_config(tmp_path, [member.url])
    assert run_hacore(tmp_path, "cluster create --node only --node beta --node other").exit_code == 0
    store.transact({}, {ETCD_KEY: {"only": member.url, "beta": ""}})
    warnings = list_warnings(tmp_path)
    assert [*warnings] == [("etcd_too_few_members", ""), ("node_without_vote", "beta")]
    metrics, plan = (run_hacore(tmp_path, line).stdout for line in ("cluster metrics", "plan node-down other"))
    for (code, subject), text in warnings.items():
        assert (f'hacore_warning{{code="{code}",subject="{subject}"}} 1.0' in metrics, text in plan) == (True, True)


@pytest.mark.parametrize(
    ("member_days", "client_days", "subject"), [(EXPIRING, 0, "only"), (0, EXPIRING, "{}/client.pem")]
)
def test_expiring_certificate_is_reported(tmp_path: Path, member_days: int, client_days: int, subject: str) -> None:
    write_certificates(tmp_path, member=member_days, client=client_days)
    with one_tls_member(tmp_path) as member:
        write_store_config(tmp_path, [member.url], TLS_FILES)
        with closing(open_store(tmp_path, 5)) as store:
            wait_for_answer(store)
        run_hacore(tmp_path, "cluster create --node alpha")
        ((key, text),) = list_warnings(tmp_path).items()
        assert (key, "expires in 10 days" in text) == (("certificate_expiring", subject.format(tmp_path)), True)
        lines = run_hacore(tmp_path, "cluster metrics").stdout.splitlines()
    expiries = sorted(float(line.split()[1]) for line in lines if line.startswith("hacore_certificate_expiry"))
    assert [round((at_s - time.time()) / 86400) for at_s in expiries] == [10, LIFETIME.days]
