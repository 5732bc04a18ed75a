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
from click.testing import CliRunner, Result
from msgspec.structs import astuple

from hacore.admin.cli import main
from hacore.admin.machine.credentials import CertificateAuthority
from hacore.admin.machine.etcd_health import read_version
from hacore.core.documents.schema import MEMBERS
from hacore.core.protocol.requests import Committed, Snapshot, Unavailable
from hacore.linux.clock import now_s
from hacore.node.config.directory import read_settings, timing_of
from hacore.node.config.machine import CONFIG_NAME, load_config, open_store
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.stores import Store, StoreError, etcd_connection
from hacore.node.stores.etcd import EtcdStore
from hacore.node.stores.etcd_connection import EtcdEndpoint, TlsFiles, connect_socket
from tests.support.etcd.cluster import call_member, read_snapshot
from tests.support.etcd.member import EtcdMember, needs_etcd, one_member, wait_for_answer
from tests.support.needs import needs
from tests.support.waiting import wait_for, wait_until

pytestmark = [
    needs_etcd,
    needs("etcdctl", python="cryptography"),
]

TIMEOUT_S = 5.0


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Certificates for a member and a node, and an untrusted authority."""
    directory = tmp_path_factory.mktemp("guarded")
    now = datetime.now(UTC)
    authority = CertificateAuthority.create(now)
    (directory / "ca.pem").write_bytes(authority.trusted())
    for name in ("member", "node"):
        certificate, key = astuple(authority.issue(["127.0.0.1"], now))
        (directory / f"{name}.pem").write_bytes(certificate)
        (directory / f"{name}.key").write_bytes(key)
    (directory / "other.pem").write_bytes(CertificateAuthority.create(now).trusted())
    (directory / "password").write_text("secret\n")
    return directory


@pytest.fixture(scope="module")
def member(directory: Path) -> Iterator[EtcdMember]:
    """A member that requires a client certificate and an authorised user."""
    options = ["--client-cert-auth", "--trusted-ca-file", str(directory / "ca.pem")]
    options += ["--cert-file", str(directory / "member.pem"), "--key-file", str(directory / "member.key")]
    with one_member(directory, options=options, scheme="https") as member:
        tls = TlsFiles(directory / "ca.pem", directory / "node.pem", directory / "node.key")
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
            etcdctl(directory, member, words)
        yield member


def etcdctl(directory: Path, member: EtcdMember, words: str) -> None:
    command = ["etcdctl", "--endpoints", member.url, "--cacert", "ca.pem", "--cert", "node.pem", "--key", "node.key"]
    subprocess.run([*command, *words.split()], cwd=directory, check=True, capture_output=True, env={"ETCDCTL_API": "3"})


def engine(member: EtcdMember, **other: str) -> EtcdBackend:
    """Return a valid backend configuration with some settings replaced."""
    right = {"ca": "ca.pem", "cert": "node.pem", "key": "node.key", "user": "hacore", "password_file": "password"}
    return EtcdBackend(endpoints=(member.url,), pair=False, **{**right, **other})


@pytest.fixture
def store(directory: Path, member: EtcdMember) -> Iterator[Store]:
    with closing(engine(member).open(directory, TIMEOUT_S)) as store:
        yield store


def test_certificates_are_loaded_again_only_after_a_change(directory: Path, member: EtcdMember, tmp_path: Path) -> None:
    ca = Path(shutil.copy(directory / "other.pem", tmp_path))
    tls = TlsFiles(ca, directory / "node.pem", directory / "node.key")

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
    answer = store.transact({}, {"a": 1})
    assert isinstance(answer, Committed)
    seen = store.read(("",))
    assert isinstance(seen, Snapshot)
    assert seen["a"].value == 1
    assert not store.has_changed(seen.revision, ("",))
    store.transact({}, {"a": 2})
    wait_for("the change to be reported", lambda: store.has_changed(seen.revision, ("a",)))


def test_user_without_other_rights_reads_the_version(store: Store) -> None:
    assert isinstance(store, EtcdStore)
    assert re.match(r"3\.\d+\.\d+", read_version(store.gateway))


def test_lost_token_is_replaced(store: Store, member: EtcdMember) -> None:
    assert isinstance(store.transact({}, {"a": 1}), Committed)
    since = store.read(("",))
    assert isinstance(since, Snapshot)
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


def configure(directory: Path, member: EtcdMember) -> None:
    files = [f'{name} = "{directory / name}.pem"' for name in ("ca",)]
    files += [f'cert = "{directory / "node.pem"}"', f'key = "{directory / "node.key"}"']
    lines = [f'endpoints = ["{member.url}"]', *files, 'user = "hacore"', f'password_file = "{directory / "password"}"']
    place = directory / "etc"
    place.mkdir(exist_ok=True)
    (place / CONFIG_NAME).write_text('node = "alpha"\n[store]\nengine = "etcd"\n' + "\n".join(lines) + "\n")


def run_hacore(directory: Path, *words: str) -> Result:
    return CliRunner().invoke(main, ["-C", str(directory / "etc"), *words])


def test_cluster_is_created_once(directory: Path, member: EtcdMember) -> None:
    configure(directory, member)
    place = directory / "etc"
    nodes = ["--node", "alpha", "--node", "beta", "--node", "gamma"]
    assert "unsafe" in run_hacore(directory, "cluster", "create", *nodes, "--set", "lock_ttl_s=1").stderr
    assert "twice: beta" in run_hacore(directory, "cluster", "create", *nodes, "--node", "beta").stderr
    assert "name" in run_hacore(directory, "cluster", "create", "--node", "al pha").stderr
    with closing(open_store(place, TIMEOUT_S)) as store:
        assert isinstance(store, EtcdStore)
        assert read_snapshot(store)[MEMBERS].revision == 0
    assert "takes at most 12 s" in run_hacore(directory, "cluster", "timing", "--preset", "fast").stdout, (
        "with etcd's defaults"
    )
    made = run_hacore(directory, "cluster", "create", *nodes, "--set", "missed_rounds=1")
    assert (made.exit_code, made.stdout.splitlines()[0]) == (0, "cluster nodes: alpha, beta, gamma")
    again = run_hacore(directory, "cluster", "create", "--node", "delta")
    assert again.exit_code == 1
    assert "already has a cluster, with the nodes alpha, beta, gamma" in again.stderr
    settings = read_settings(place)
    assert settings.timing == {**load_config(place).store.timing, "missed_rounds": 1}
    assert (timing_of(settings).outage_s, timing_of(settings).long_hardware_s) == (8, 4)
    for change in ("timing.outage=60", "timing.outage="):
        run_hacore(directory, "cluster", "set", change)
    assert read_settings(place) == settings, "etcd's default is restored"
    assert "takes at most" in run_hacore(directory, "cluster", "timing").stdout
    status = run_hacore(directory, "status").stdout
    assert "alpha" in status
    assert "no local cluster runs" not in status
    assert "delta is not a node of this cluster" in run_hacore(directory, "daemon", "node", "delta").stderr


# --------------------------------------------------------------------------------------------- compaction


def test_compacted_revisions_count_as_changed(tmp_path: Path) -> None:
    with one_member(tmp_path) as member, closing(EtcdStore((member.url,), 1.0)) as store:
        first = wait_for_answer(store).revision
        for number in range(5):
            assert isinstance(store.transact({}, {"a": number}), Committed)
        now = read_snapshot(store).revision
        call_member(member.url, "kv/compaction", {"revision": str(now)})
        wait_for("the change to be reported", lambda: store.has_changed(first, ("b",)))
        assert not store.has_changed(now, ("",))
        store.transact({}, {"b": 1})
        wait_for("the change to be reported", lambda: store.has_changed(now, ("b",)))
        assert not store.has_changed(now, ("a",))


def test_key_that_is_not_json_is_read_as_text(tmp_path: Path) -> None:
    with one_member(tmp_path) as member, closing(EtcdStore((member.url,), TIMEOUT_S)) as store:
        wait_for_answer(store)
        call_member(member.url, "kv/put", {"key": "L2hhY29yZS94", "value": "eA=="})
        assert read_snapshot(store)["x"].value == "x"
