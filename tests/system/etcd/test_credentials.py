"""`hacore cluster certificates`: a real member accepts what it makes, also while all of that is replaced."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from hacore.admin.machine.etcd_setup import list_users, set_up_users
from hacore.admin.machine.template import ensure_config
from hacore.core.documents.document_keys import MEMBERS
from hacore.node.config.machine import load_config
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.stores import StoreError
from hacore.node.stores.etcd_admin import EtcdAdmin
from hacore.node.stores.etcd_connection import TlsFiles
from tests.support.etcd.member import EtcdMember, needs_etcd, one_tls_member, wait_for_answer
from tests.support.needs import needs
from tests.unit.admin.cli.certified_node import Node
from tests.unit.admin.cli.fake_cluster import make_operator

pytestmark = needs("tar", python="cryptography")

TIMEOUT_S = 5.0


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
    operator = make_operator(node.directory)
    operator.create_cluster("alpha")
    metrics = operator.metrics()
    assert (metrics["hacore_store_up"], metrics["hacore_etcd_space_alarm"]) == (1, 0)
    assert metrics[f'hacore_etcd_quota_bytes{{endpoint="{member.url}"}}'] == 2**31
    reader = backend.for_metrics().open(node.directory, TIMEOUT_S)
    with closing(reader), pytest.raises(StoreError, match="permission denied"):
        reader.transact({}, {MEMBERS: []})
