"""A real member with TLS and authentication, configured in ``hacore.toml``; and compaction."""

import re
import shutil
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import closing, suppress
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import patch

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.admin.machine.credentials import CertificateAuthority
from hacore.admin.machine.etcd_health import read_version
from hacore.core.documents.document_keys import MEMBERS
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.store_requests import Committed, Unavailable
from hacore.linux.clock import now_s
from hacore.node.config.directory import read_settings, timing_of
from hacore.node.config.machine import CONFIG_NAME, load_config
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.stores import Store, StoreError, etcd_connection
from hacore.node.stores.etcd import EtcdStore
from hacore.node.stores.etcd_connection import EtcdEndpoint, TlsFiles, connect_socket
from tests.support.cluster_operator import expect_error
from tests.support.clusters.nodes import MAX_WAIT_S
from tests.support.clusters.process_cluster import hacore_command
from tests.support.etcd.cluster import call_member, commit, read_snapshot
from tests.support.etcd.member import EtcdMember, needs_etcd, one_member, one_tls_member, wait_for_answer
from tests.support.etcd.stand_in import TLS_FILES, write_certificates
from tests.support.needs import needs
from tests.support.processes import run_captured
from tests.support.waiting import wait_for, wait_until
from tests.unit.admin.cli.fake_cluster import make_operator

pytestmark = [
    needs_etcd,
    needs("etcdctl", python="cryptography"),
]

TIMEOUT_S = 5.0


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Certificates for a member and a node, and an untrusted authority."""
    directory = tmp_path_factory.mktemp("guarded")
    write_certificates(directory)
    (directory / "other.pem").write_bytes(CertificateAuthority.create(datetime.now(UTC)).trusted())
    (directory / "password").write_text("secret\n")
    return directory


@pytest.fixture(scope="module")
def member(directory: Path) -> Iterator[EtcdMember]:
    """A member that requires a client certificate and an authorised user."""
    with one_tls_member(directory, "--client-cert-auth", f"--trusted-ca-file={directory}/ca.pem") as member:
        tls = TlsFiles(directory / "ca.pem", directory / "client.pem", directory / "client.key")
        with closing(EtcdStore((member.url,), TIMEOUT_S, tls=tls)) as store:
            wait_for_answer(store)
        for words in (
            "user add root:topsecret",
            "user add hacore:secret",
            "role add hacore",
            "role grant-permission hacore --prefix=true readwrite /hacore/",
            "user grant-role root root",
            "user grant-role hacore hacore",
            "auth enable",
        ):
            command = f"etcdctl --endpoints {member.url} --cacert ca.pem --cert client.pem --key client.key {words}"
            subprocess.run(command.split(), cwd=directory, check=True, capture_output=True, env={"ETCDCTL_API": "3"})
        yield member


def engine(member: EtcdMember, **other: str) -> EtcdBackend:
    """Return a valid backend configuration with some settings replaced."""
    right = {"ca": "ca.pem", "cert": "client.pem", "key": "client.key", "user": "hacore", "password_file": "password"}
    return EtcdBackend(endpoints=(member.url,), pair=False, **{**right, **other})


@pytest.fixture
def store(directory: Path, member: EtcdMember) -> Iterator[Store]:
    with closing(engine(member).open(directory, TIMEOUT_S)) as store:
        yield store


def test_certificates_are_loaded_again_only_after_a_change(directory: Path, member: EtcdMember, tmp_path: Path) -> None:
    ca = Path(shutil.copy(directory / "other.pem", tmp_path))
    tls = TlsFiles(ca, directory / "client.pem", directory / "client.key")

    def can_connect() -> bool:
        with suppress(ssl.SSLError), connect_socket(EtcdEndpoint(member.url), tls, now_s() + TIMEOUT_S):
            return True
        return False

    with patch.object(etcd_connection, "make_tls_context", wraps=etcd_connection.make_tls_context) as loads:
        assert not any(can_connect() for _ in range(5))
        Path(shutil.copy(directory / "ca.pem", tmp_path)).replace(ca)
        wait_until(can_connect)
        assert all(can_connect() for _ in range(5))
    assert loads.call_count == 1


def test_authorised_user_reads_and_writes(store: Store) -> None:
    commit(store, {"a": 1})
    seen = read_snapshot(store)
    assert seen["a"].value == 1
    assert not store.has_changed(seen.revision, ("",))
    store.transact({}, {"a": 2})
    wait_for("the change to be reported", lambda: store.has_changed(seen.revision, ("a",)))


def test_user_without_other_rights_reads_the_version(store: Store) -> None:
    assert isinstance(store, EtcdStore)
    assert re.match(r"3\.\d+\.\d+", read_version(store.gateway))


def test_lost_token_is_replaced(store: Store, member: EtcdMember) -> None:
    commit(store, {"a": 1})
    since = read_snapshot(store)
    assert not store.has_changed(since.revision, ("",))
    member.kill()  # its tokens are in its memory
    member.start()
    wait_for("the member to be back", lambda: isinstance(store.transact({}, {"a": 2}), Committed))
    wait_for("the change to be reported", lambda: store.has_changed(since.revision, ("a",)))


@pytest.mark.parametrize(
    ("other", "reason"),
    [
        ({"user": "", "password_file": ""}, "permission denied.*set user and password_file"),
        ({"user": "nobody"}, "check user and password_file"),
        ({"password_file": "ca.pem"}, "check user and password_file"),
        ({"prefix": "/elsewhere/"}, "permission denied.*role grant-permission"),
        ({"ca": "none.pem"}, "none.pem.*No such file"),
        ({"key": "member.key"}, "not matching certificates and key"),
        ({"ca": "password"}, "not matching certificates"),
        ({"password_file": "none"}, "cannot read .*none"),
    ],
)
def test_configuration_errors_are_explained(
    directory: Path, member: EtcdMember, other: dict[str, str], reason: str
) -> None:
    with pytest.raises(StoreError, match=reason) as caught:
        engine(member, **other).open(directory, TIMEOUT_S).read(("",))
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(
    ("other", "reason"), [({"ca": "other.pem"}, "certificate verify failed"), ({"cert": "", "key": ""}, "")]
)
def test_untrusted_certificate_is_unavailable(
    directory: Path, member: EtcdMember, other: dict[str, str], reason: str
) -> None:
    with closing(engine(member, **other).open(directory, TIMEOUT_S)) as store:
        answer = store.read(("",))
        assert isinstance(answer, Unavailable)
        assert reason in answer.reason


# ------------------------------------------------------------------------------------------------- a cluster in it


def test_cluster_is_created_once(directory: Path, member: EtcdMember, store: Store) -> None:
    table = f'endpoints = ["{member.url}"]\n{TLS_FILES}\nuser = "hacore"\npassword_file = "password"'
    (directory / CONFIG_NAME).write_text(f'node = "alpha"\n[store]\nengine = "etcd"\n{table}\n')
    operator = make_operator(directory)
    nodes = ["alpha", "beta", "gamma"]
    with expect_error(ErrorKind.INVALID_INPUT, "lock_ttl_s"):
        operator.create_cluster(*nodes, timing={"lock_ttl_s": 1})
    with expect_error(ErrorKind.INVALID_INPUT, "beta"):
        operator.create_cluster(*nodes, "beta")
    with expect_error(ErrorKind.INVALID_INPUT, "al pha"):
        operator.create_cluster("al pha")
    assert read_snapshot(store)[MEMBERS].revision == 0
    assert operator.timing(preset="fast").failover_s == 12, "with etcd's defaults"
    assert operator.create_cluster(*nodes, timing={"missed_rounds": 1}).changed
    with expect_error(ErrorKind.REFUSED, "alpha, beta, gamma"):
        operator.create_cluster("delta")
    settings = read_settings(directory)
    assert settings.timing == {**load_config(directory).store.timing, "missed_rounds": 1}
    assert (timing_of(settings).outage_s, timing_of(settings).long_hardware_s) == (8, 4)
    for outage in ("60", ""):
        assert operator.set_settings({"timing.outage": outage}, no_wait=True).changed
    assert read_settings(directory) == settings, "etcd's default is restored"
    assert operator.timing().values["missed_rounds"] == 1
    assert list(operator.status().nodes) == nodes
    assert not operator.warnings(WarningCode.LOCAL_CLUSTER_STOPPED)
    daemon = run_captured(hacore_command(directory, "daemon", "node", "delta"), timeout=MAX_WAIT_S)
    assert (daemon.returncode, "alpha, beta, gamma" in daemon.stderr) == (1, True)


# --------------------------------------------------------------------------------------------- compaction


def test_compacted_revisions_count_as_changed(tmp_path: Path) -> None:
    with one_member(tmp_path) as member, closing(EtcdStore((member.url,), 1.0)) as store:
        first = wait_for_answer(store).revision
        for number in range(5):
            commit(store, {"a": number})
        now = read_snapshot(store).revision
        call_member(member.url, "kv/compaction", {"revision": str(now)})
        wait_for("the change to be reported", lambda: store.has_changed(first, ("b",)))
        assert not store.has_changed(now, ("",))
        store.transact({}, {"b": 1})
        wait_for("the change to be reported", lambda: store.has_changed(now, ("b",)))
        assert not store.has_changed(now, ("a",))


def test_key_that_is_not_json_is_read_as_text(tmp_path: Path) -> None:
    with one_member(tmp_path) as member, member.connect() as store:
        call_member(member.url, "kv/put", {"key": "L2hhY29yZS94", "value": "eA=="})
        assert read_snapshot(store)["x"].value == "x"


def test_json_web_token_is_replaced_after_a_change_of_the_roles(tmp_path: Path) -> None:
    (tmp_path / "key").write_text("a test key")
    options = ("--bcrypt-cost=4", f"--auth-token=jwt,priv-key={tmp_path}/key,sign-method=HS256")
    with one_member(tmp_path, options=options) as own, own.connect() as setup:
        setup.gateway.call("/v3/auth/user/add", {"name": "root", "password": "test", "options": {}}, idempotent=True)
        setup.gateway.call("/v3/auth/role/add", {"name": "root"}, idempotent=True)
        setup.gateway.call("/v3/auth/user/grant", {"user": "root", "role": "root"}, idempotent=True)
        setup.gateway.call("/v3/auth/enable", {}, idempotent=True)
        with closing(EtcdStore((own.url,), MAX_WAIT_S, login=("root", "test"))) as daemon:
            daemon.gateway.call("/v3/auth/role/add", {"name": "before-a-read"}, idempotent=True)
            since = read_snapshot(daemon)
            daemon.gateway.call("/v3/auth/role/add", {"name": "before-a-write"}, idempotent=True)
            assert daemon.transact({"a": 0}, {"a": 1}) == Committed(since.revision + 1)
