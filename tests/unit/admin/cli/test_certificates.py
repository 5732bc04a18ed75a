"""The files that ``hacore cluster certificates`` makes. tests/system/etcd uses them with a real etcd."""

import tarfile
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from hacore.admin.machine.etcd_health import read_expiry_s
from hacore.node.config.machine import CONFIG_NAME
from tests.support.needs import needs
from tests.unit.admin.cli.certified_node import Node

pytestmark = needs("tar", python="cryptography")


@pytest.fixture
def node(tmp_path: Path) -> Node:
    return Node(tmp_path)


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


def test_renewal_without_the_authority_names_the_machine_that_has_it(node: Node) -> None:
    """A second authority, which --node would create, would shut the nodes out of their etcd."""
    assert "on a machine that has the certificate authority" in node.init("--rotate certificates").stderr


def test_new_authority_names_the_step_that_drops_the_old_one(node: Node) -> None:
    node.init_and_install("--node alpha=10.0.0.1")
    assert "--rotate drop-old-authority`" in node.init_and_install("--rotate new-authority")
    assert "--rotate drop-old-authority`" not in node.init_and_install("--rotate drop-old-authority")


def let_authority_expire(node: Node, left_days: int) -> None:
    """Make certificates, and replace their authority by one that expires in this many days."""
    from hacore.admin.machine.credentials import AUTHORITY_LIFETIME, CertificateAuthority  # noqa: PLC0415 - the extra

    node.init_and_install("--node alpha=10.0.0.1")
    authority = CertificateAuthority.create(datetime.now(UTC) + timedelta(days=left_days) - AUTHORITY_LIFETIME)
    (node.operator_directory / "authority" / "authority.pem").write_bytes(authority.to_pem())


@pytest.mark.parametrize(("left_days", "exit_code"), [(30, 0), (-30, 1)])
def test_renewal_names_the_way_out_if_the_authority_ends_first(node: Node, left_days: int, exit_code: int) -> None:
    let_authority_expire(node, left_days)
    renewal = node.init("--rotate certificates")
    assert (renewal.exit_code, "--rotate new-authority`" in renewal.stderr) == (exit_code, True)
    node.init_and_install("--rotate new-authority")
    expiry_s = read_expiry_s(*(node.directory / name for name in ("ca.pem", "client.pem", "client.key")))
    assert 700 < (expiry_s - time.time()) / 86400 < 731
    assert node.init("--rotate certificates").stderr == ""
