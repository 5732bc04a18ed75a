"""Lost redundancy is visible before the store fails: a member that is down, and certificates near their expiry."""

import json
from contextlib import closing
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from hacore.admin.api.doctor import check_store
from hacore.admin.cli import main
from hacore.admin.explain.codes import WarningCode
from hacore.admin.machine.credentials import LIFETIME, CertificateAuthority
from hacore.core.documents.shape import ETCD_KEY
from hacore.core.protocol.requests import Votes
from hacore.node.config.machine import CONFIG_NAME, load_config, open_store
from hacore.node.runtime.lease_messages import listener_key
from tests.support.etcd.cluster import EtcdCluster
from tests.support.etcd.member import needs_etcd, one_member, wait_for_answer
from tests.support.etcd.network import needs_namespaces
from tests.support.waiting import wait_for

pytestmark = needs_etcd

RISKS = 'accepted_risks = ["plain-http", "no-authentication"]'


def run(directory: Path, words: str) -> Result:
    return CliRunner().invoke(main, ["-C", str(directory), *words.split()])


def list_warnings(directory: Path) -> dict[tuple[str, str], str]:
    details = json.loads(run(directory, "status --json").stdout or "{}").get("warnings", ())
    return {(warning["code"], warning["subject"]): warning["text"] for warning in details}


@needs_namespaces
@pytest.mark.parametrize("fault", ["killed", "cut off"])
def test_lost_witness_is_reported_wherever_it_matters(cluster: EtcdCluster, tmp_path: Path, fault: str) -> None:
    """The node m0 has the name of its member, and beta the address of m1. hacore.toml does not list the witness m2."""
    settings = f'engine = "etcd"\nendpoints = {json.dumps(cluster.urls[:2])}\nprefix = "/{fault}/"'
    (tmp_path / CONFIG_NAME).write_text(f"{RISKS}\n[store]\n{settings}")
    assert run(tmp_path, "cluster create --node m0 --node beta --node other").exit_code == 0
    with closing(open_store(tmp_path, 5)) as store:
        store.transact({}, {listener_key("beta"): {"addresses": [cluster.net.address(1)], "port": 9}})
    assert list_warnings(tmp_path) == {}
    assert "quorum" not in run(tmp_path, "plan node-down beta").output
    count_votes = partial(load_config(tmp_path).store.count_votes, tmp_path, {cluster.net.address(1): "beta"})
    wait_for("all votes", lambda: count_votes() == Votes(3, {"m0": 1, "beta": 1, "m2": 1}))

    if fault == "killed":
        cluster.members[2].kill()
    else:  # it still answers this machine
        cluster.net.drop(2, (0, 1))
    wait_for("the warning", lambda: list(list_warnings(tmp_path)) == [("etcd_member_down", "m2")])
    assert "the quorum needs all of m0, m1" in list_warnings(tmp_path)["etcd_member_down", "m2"]
    wait_for("the master's count", lambda: count_votes() == Votes(3, {"m0": 1, "beta": 1}))
    metrics = run(tmp_path, "cluster metrics").stdout.splitlines()
    assert {'hacore_etcd_member_up{member="m1"} 1.0', 'hacore_etcd_member_up{member="m2"} 0.0'} <= set(metrics)

    assert run(tmp_path, "add proc:web --node m0 --command true --no-wait").exit_code == 0
    for node in ("m0", "beta"):
        warning = f"etcd needs {node} for its quorum, because its member m2 fails its check from this machine"
        failure = run(tmp_path, f"plan node-down {node}")
        assert (failure.exit_code, warning in failure.stdout, "fail over" in failure.stdout) == (1, True, False)
        assert warning in run(tmp_path, f"node drain {node} --dry-run").stdout
    assert "quorum" not in run(tmp_path, "plan node-down other").output
    assert "etcd needs beta" in run(tmp_path, "node drain beta --no-wait").stderr
    assert "etcd needs beta" in run(tmp_path, "node update beta -- true").stderr


@needs_namespaces
def test_members_whose_large_packets_are_lost_are_not_called_down(cluster: EtcdCluster, tmp_path: Path) -> None:
    settings = f'engine = "etcd"\nendpoints = {json.dumps(cluster.urls[:1])}\nprefix = "/mtu/"'
    (tmp_path / CONFIG_NAME).write_text(f"{RISKS}\n[store]\n{settings}")
    assert run(tmp_path, "cluster create --node m0").exit_code == 0
    for number in (1, 2):
        cluster.net.drop_large_answers(number)
    warnings = list_warnings(tmp_path)
    for member in ("m1", "m2"):
        text = warnings["etcd_packets_lost", member]
        assert ("from this machine" in text, "MTU" in text, "quorum" in text) == (True, True, False)
    assert [condition.code for condition in check_store(tmp_path, "")].count(WarningCode.ETCD_PACKETS_LOST) == 2

    assert run(tmp_path, f"add proc:large --node m0 --command {'x' * 2000} --no-wait").exit_code == 0
    cluster.net.drop_large_answers(0)
    assert [finding.code for finding in check_store(tmp_path, "m0")] == ["store_unavailable", "etcd_packets_lost"]
    add = f"add proc:second --node m0 --command {'x' * 2000} --no-wait"
    failed = run(tmp_path, add)
    assert failed.exit_code == 1
    assert "nothing was changed" in failed.output
    cluster.net.heal()
    assert run(tmp_path, add).exit_code == 0


def test_missing_votes_are_reported_wherever_they_matter(tmp_path: Path) -> None:
    with one_member(tmp_path) as member:
        (tmp_path / CONFIG_NAME).write_text(f'{RISKS}\n[store]\nengine = "etcd"\nendpoints = ["{member.url}"]')
        with closing(open_store(tmp_path, 5)) as store:
            wait_for_answer(store)
            assert run(tmp_path, "cluster create --node only --node beta --node other").exit_code == 0
            store.transact({}, {ETCD_KEY: {"only": member.url, "beta": ""}})
        warnings = list_warnings(tmp_path)
        assert [*warnings] == [("etcd_too_few_members", ""), ("node_without_vote", "beta")]
        metrics, plan = run(tmp_path, "cluster metrics").stdout, run(tmp_path, "plan node-down other").stdout
    for (code, subject), text in warnings.items():
        assert (f'hacore_warning{{code="{code}",subject="{subject}"}} 1.0' in metrics, text in plan) == (True, True)


@pytest.mark.parametrize(("expiring", "subject"), [("member", "only"), ("client", "{}/client.pem")])
def test_expiring_certificate_is_reported(tmp_path: Path, expiring: str, subject: str) -> None:
    now = datetime.now(UTC)
    long_ago = now - LIFETIME + timedelta(days=10)
    authority = CertificateAuthority.create(long_ago)
    (tmp_path / "ca.pem").write_bytes(authority.trusted())
    for name in ("member", "client"):
        pair = authority.issue(["127.0.0.1"], long_ago if name == expiring else now)
        (tmp_path / f"{name}.pem").write_bytes(pair.certificate)
        (tmp_path / f"{name}.key").write_bytes(pair.key)
    options = [f"--cert-file={tmp_path}/member.pem", f"--key-file={tmp_path}/member.key"]
    with one_member(tmp_path, options=options, scheme="https") as member:
        files = 'ca = "ca.pem"\ncert = "client.pem"\nkey = "client.key"'
        (tmp_path / CONFIG_NAME).write_text(f'{RISKS}\n[store]\nengine = "etcd"\nendpoints = ["{member.url}"]\n{files}')
        with closing(open_store(tmp_path, 5)) as store:
            wait_for_answer(store)
        run(tmp_path, "cluster create --node alpha")
        ((key, text),) = list_warnings(tmp_path).items()
        assert (key, "expires in 10 days" in text) == (("certificate_expiring", subject.format(tmp_path)), True)
        lines = run(tmp_path, "cluster metrics").stdout.splitlines()
    expiries = sorted(float(line.split()[1]) for line in lines if line.startswith("hacore_certificate_expiry"))
    assert [round((at_s - now.timestamp()) / 86400) for at_s in expiries] == [10, LIFETIME.days]
