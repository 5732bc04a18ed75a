"""`hacore cluster certificates`: a real member accepts what it makes, also while all of that is replaced."""

import tarfile
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import Result
from msgspec.structs import replace

from hacore.admin.machine.etcd_health import read_expiry_s
from hacore.admin.machine.etcd_setup import list_users, set_up_users
from hacore.admin.machine.template import ensure_config
from hacore.core.documents.schema import MEMBERS
from hacore.node.config.machine import CONFIG_NAME, load_config
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.stores import StoreError
from hacore.node.stores.etcd_admin import EtcdAdmin
from hacore.node.stores.etcd_connection import TlsFiles
from tests.support.etcd.member import EtcdMember, needs_etcd, one_tls_member, wait_for_answer
from tests.support.needs import needs
from tests.support.processes import run_command
from tests.unit.admin.cli.fake_cluster import run_hacore

pytestmark = needs("tar", python="cryptography")

TIMEOUT_S = 5.0


class Node:
    """A machine whose root directory is ``root``, and an operator's machine with the authority."""

    def __init__(self, path: Path) -> None:
        self.root, self.operator_directory = path / "root", path / "hacore"
        self.root.mkdir()
        self.directory = self.root / self.operator_directory.relative_to("/")
        self.etcd = self.root / "etc" / "etcd"

    def init(self, options: str) -> Result:
        return run_hacore(self.operator_directory, f"cluster certificates {options}")

    def init_and_install(self, options: str) -> str:
        """Make certificates, and unpack alpha's archive as the printed command does."""
        made = self.init(options)
        assert made.exit_code == 0, made.output
        archive = self.operator_directory / "authority" / "alpha.tar"
        run_command("tar", "-xC", self.root, stdin=archive.open("rb"))
        return made.stdout


@pytest.fixture
def node(tmp_path: Path) -> Node:
    return Node(tmp_path)


@pytest.fixture
def member(node: Node) -> Iterator[EtcdMember]:
    node.init_and_install("--node alpha=127.0.0.1")
    with one_tls_member(node.etcd, "--client-cert-auth", f"--trusted-ca-file={node.etcd}/ca.pem") as member:
        ensure_config(node.directory, node="alpha", endpoints=[member.url], engine="etcd")
        yield member


@needs_etcd
def test_authority_is_replaced_while_hacore_is_connected(node: Node, member: EtcdMember) -> None:
    backend = load_config(node.directory).store
    assert isinstance(backend, EtcdBackend)
    without_user = replace(backend, user="", password_file="")
    with closing(without_user.open(node.directory, TIMEOUT_S)) as store:
        wait_for_answer(store)
        first = (node.etcd / "ca.pem").read_bytes()
        for rotation in ("certificates", "new-authority", "drop-old-authority"):
            before = (node.etcd / "member.pem").read_bytes()
            node.init_and_install(f"--rotate {rotation}")
            assert (node.etcd / "member.pem").read_bytes() != before
            with closing(without_user.open(node.directory, TIMEOUT_S)) as new_store:
                wait_for_answer(new_store)
            member.kill()
            member.start()
            wait_for_answer(store)
        assert first not in (node.etcd / "ca.pem").read_bytes()


@needs_etcd
def test_users_with_the_new_passwords(node: Node, member: EtcdMember) -> None:
    """The user for metrics can read, but not write."""
    backend = load_config(node.directory).store
    assert isinstance(backend, EtcdBackend)
    password = (node.operator_directory / "authority/root-password").read_text().strip()
    tls = TlsFiles(*(node.directory / name for name in ("ca.pem", "client.pem", "client.key")))
    set_up_users(EtcdAdmin(backend.endpoints, tls, password), list_users(backend, node.directory))
    created = run_hacore(node.directory, "cluster create --node alpha")
    assert created.exit_code == 0, created.output
    metrics = run_hacore(node.directory, "cluster metrics").stdout
    assert "hacore_store_up 1" in metrics
    assert "hacore_etcd_space_alarm 0" in metrics
    assert f'hacore_etcd_quota_bytes{{endpoint="{member.url}"}} 2.147483648e+09' in metrics
    reader = backend.for_metrics().open(node.directory, TIMEOUT_S)
    with closing(reader), pytest.raises(StoreError, match="permission denied"):
        reader.transact({}, {MEMBERS: []})


def test_archive_has_private_files_for_their_owners(node: Node) -> None:
    printed = node.init_and_install("--node alpha=10.0.0.1,alpha.example.org --node beta=10.0.0.2")
    archives = node.operator_directory / "authority"
    for name in ("alpha", "beta"):
        assert f"ssh root@{name} tar -xC / < {archives / name}.tar" in printed
    with tarfile.open(archives / "alpha.tar") as archive:
        assert {entry.mode for entry in archive} == {0o600}
        owners = {Path(entry.name).name: entry.uname for entry in archive if entry.name.startswith("etc/etcd/")}
    assert owners == {"ca.pem": "etcd", "member.pem": "etcd", "member.key": "etcd"}
    open_files = [path for path in archives.rglob("*") if path.stat().st_mode & 0o077]
    assert open_files == []
    assert archives.stat().st_mode & 0o077 == 0
    expiry_s = read_expiry_s(*(node.directory / name for name in ("ca.pem", "client.pem", "client.key")))
    assert 700 < (expiry_s - time.time()) / 86400 < 731


def test_rotation_keeps_names_and_passwords(node: Node) -> None:
    node.init_and_install("--node alpha=10.0.0.1,alpha.example.org")
    (node.directory / "password").write_text("changed by the operator\n")
    printed = node.init_and_install("--rotate certificates")
    assert "alpha, 10.0.0.1, alpha.example.org" in printed
    assert (node.directory / "password").read_text() == "changed by the operator\n"


def test_new_node_gets_the_same_authority_and_passwords(node: Node) -> None:
    node.init_and_install("--node alpha=10.0.0.1")
    before = {name: (node.directory / name).read_bytes() for name in ("ca.pem", "password", "metrics-password")}
    assert node.init("--node delta=10.0.0.4").exit_code == 0
    with tarfile.open(node.operator_directory / "authority" / "delta.tar") as archive:
        for name, content in before.items():
            file = archive.extractfile(str((node.operator_directory / name).relative_to("/")))
            assert file
            assert file.read() == content


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("", "give either --rotate, or --node"),
        ("--node alpha=10.0.0.1 --rotate certificates", "give either --rotate, or --node"),
        ("--rotate certificates", "no certificates were made"),
        ("--node alpha", "'' is not an IP address or DNS name"),
        ("--node alpha=https://10.0.0.1:2379", "write alpha=10.0.0.1"),
        ("--node 'al pha=10.0.0.1'", "al pha"),
    ],
)
def test_invalid_options_change_nothing(node: Node, options: str, error: str) -> None:
    refused = node.init(options)
    assert refused.exit_code != 0
    assert error in refused.output
    assert not node.operator_directory.exists()


def test_damaged_authority_is_not_replaced(node: Node) -> None:
    node.init_and_install("--node alpha=10.0.0.1")
    authority = node.operator_directory / "authority" / "authority.pem"
    authority.write_text("damaged")
    assert "restore it from a backup" in node.init("--node beta=10.0.0.2").stderr
    assert authority.read_text() == "damaged"
    assert CONFIG_NAME not in {path.name for path in node.operator_directory.iterdir()}
