"""Lost redundancy is visible before the store fails: a member that is down, and certificates near their expiry."""

import time
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from hacore.admin.api.doctor import check_store
from hacore.admin.cli.json_output import ErrorKind
from hacore.admin.machine.credentials import LIFETIME
from hacore.core.documents.document_keys import listener_key
from hacore.core.documents.shape import ETCD_KEY
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.store_requests import Votes
from hacore.node.config.machine import load_config, open_store
from hacore.node.stores.etcd import EtcdStore
from tests.support.cluster_operator import CommandError, expect_error, quote, select_subjects
from tests.support.etcd.cluster import EtcdCluster
from tests.support.etcd.member import EtcdMember, needs_etcd, one_tls_member, wait_for_answer
from tests.support.etcd.network import needs_namespaces
from tests.support.etcd.stand_in import TLS_FILES, write_certificates, write_store_config
from tests.support.waiting import wait_for
from tests.system.etcd.status_warnings import list_warnings
from tests.unit.admin.cli.fake_cluster import make_operator

pytestmark = needs_etcd

EXPIRING = 10 - LIFETIME.days
"""When a certificate was issued that expires in 10 days."""


@needs_namespaces
@pytest.mark.parametrize("fault", ["killed", "cut off"])
def test_lost_witness_is_reported_wherever_it_matters(cluster: EtcdCluster, tmp_path: Path, fault: str) -> None:
    """The node m0 has the name of its member, and beta the address of m1. hacore.toml does not list the witness m2."""
    write_store_config(tmp_path, cluster.urls[:2], f'prefix = "/{fault}/"')
    operator = make_operator(tmp_path)
    operator.create_cluster("m0", "beta", "other")
    with closing(open_store(tmp_path, 5)) as store:
        store.transact({}, {listener_key("beta"): {"addresses": [cluster.net.address(1)], "port": 9}})
    assert list_warnings(tmp_path) == {}
    assert operator.plan_node_down("beta").warnings == ()
    count_votes = partial(load_config(tmp_path).store.count_votes, tmp_path, {cluster.net.address(1): "beta"})
    wait_for("all votes", lambda: count_votes() == Votes(3, {"m0": 1, "beta": 1, "m2": 1}))

    if fault == "killed":
        cluster.members[2].kill()
    else:  # it still answers this machine
        cluster.net.drop(2, (0, 1))
    wait_for("the warning", lambda: list(list_warnings(tmp_path)) == [(WarningCode.ETCD_MEMBER_DOWN, "m2")])
    assert "m0, m1" in operator.warnings(WarningCode.ETCD_MEMBER_DOWN)["m2"].remedy
    wait_for("the master's count", lambda: count_votes() == Votes(3, {"m0": 1, "beta": 1}))
    metrics = operator.metrics()
    assert [metrics[f'hacore_etcd_member_up{{member="{name}"}}'] for name in ("m1", "m2")] == [1, 0]

    operator.add("proc:web", node="m0", command="true", no_wait=True)
    for node in ("m0", "beta"):
        failure = operator.plan_node_down(node)
        (warning,) = failure.warnings
        assert (warning.startswith(quote("etcd needs ") + node), "m2" in warning) == (True, True)
        assert list(failure.stranded) == ["proc:web"]
        assert "service_recovered" not in [event.kind for event in failure.events]
        assert warning in operator.plan_drain(node).warnings
    harmless = operator.plan_node_down("other")
    assert (harmless.warnings, harmless.is_possible) == ((), True)
    assert select_subjects(operator.drain("beta", no_wait=True).warnings, WarningCode.NEEDED_FOR_QUORUM) == ["beta"]
    with pytest.raises(CommandError, match=quote("etcd needs ") + "beta"):  # no daemon runs, but the warning is first
        operator.update_node("beta", "true")


@needs_namespaces
def test_members_whose_large_packets_are_lost_are_not_called_down(cluster: EtcdCluster, tmp_path: Path) -> None:
    write_store_config(tmp_path, cluster.urls[:1], 'prefix = "/mtu/"')
    operator = make_operator(tmp_path)
    operator.create_cluster("m0")
    for number in (1, 2):
        cluster.net.drop_large_answers(number)
    warnings = list_warnings(tmp_path)
    for member in ("m1", "m2"):
        text = warnings[WarningCode.ETCD_PACKETS_LOST, member].text
        assert (quote("from this machine") in text, "MTU" in text, "quorum" in text) == (True, True, False)
    assert [condition.code for condition in check_store(tmp_path, "")].count(WarningCode.ETCD_PACKETS_LOST) == 2

    add = partial(operator.add, node="m0", command="x" * 2000, no_wait=True)
    add("proc:large")
    cluster.net.drop_large_answers(0)
    assert [finding.code for finding in check_store(tmp_path, "m0")] == [
        WarningCode.STORE_UNAVAILABLE,
        WarningCode.ETCD_PACKETS_LOST,
    ]
    with expect_error(ErrorKind.STORE_UNAVAILABLE, quote("nothing was changed")):
        add("proc:second")
    cluster.net.heal()
    assert add("proc:second").changed


def test_missing_votes_are_reported_wherever_they_matter(tmp_path: Path, member: EtcdMember, store: EtcdStore) -> None:
    write_store_config(tmp_path, [member.url])
    operator = make_operator(tmp_path)
    operator.create_cluster("only", "beta", "other")
    store.transact({}, {ETCD_KEY: {"only": member.url, "beta": ""}})
    warnings = list_warnings(tmp_path)
    assert [*warnings] == [(WarningCode.ETCD_TOO_FEW_MEMBERS, ""), (WarningCode.NODE_WITHOUT_VOTE, "beta")]
    metrics = operator.metrics()
    plan = operator.plan_node_down("other")
    for (code, subject), warning in warnings.items():
        assert metrics[f'hacore_warning{{code="{code}",subject="{subject}"}}'] == 1
        assert warning.text in plan.warnings


@pytest.mark.parametrize(
    ("member_days", "client_days", "subject"), [(EXPIRING, 0, "only"), (0, EXPIRING, "{}/client.pem")]
)
def test_expiring_certificate_is_reported(tmp_path: Path, member_days: int, client_days: int, subject: str) -> None:
    write_certificates(tmp_path, member=member_days, client=client_days)
    with one_tls_member(tmp_path) as member:
        write_store_config(tmp_path, [member.url], TLS_FILES)
        with closing(open_store(tmp_path, 5)) as store:
            wait_for_answer(store)
        operator = make_operator(tmp_path)
        operator.create_cluster("alpha")
        (warning,) = list_warnings(tmp_path).values()
        assert (warning.code, warning.subject) == (WarningCode.CERTIFICATE_EXPIRING, subject.format(tmp_path))
        assert "10 days" in warning.problem
        metrics = operator.metrics()
    expiries = sorted(at_s for name, at_s in metrics.items() if name.startswith("hacore_certificate_expiry"))
    assert [round((at_s - time.time()) / 86400) for at_s in expiries] == [10, LIFETIME.days]
