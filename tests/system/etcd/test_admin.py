"""The users and members that `hacore cluster create` and `hacore node join` set up, on real members of etcd."""

import re
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from hacore.admin.machine.etcd_setup import list_users, set_up_users
from hacore.core.documents.document_keys import SECRET_KEY
from hacore.core.protocol.store_requests import HISTORY, Snapshot
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.stores import StoreError
from hacore.node.stores.etcd_admin import EtcdAdmin
from tests.support.etcd.cluster import commit
from tests.support.etcd.member import EtcdMember, free_url, needs_etcd, wait_for_answer
from tests.support.needs import needs
from tests.support.processes import run_command

pytestmark = [needs_etcd, needs("etcdctl")]

TIMEOUT_S = 5.0
PASSWORD = "secret"
PAGE = Path(__file__).parents[3] / "docs" / "install.md"


def configure(directory: Path, url: str) -> EtcdBackend:
    (directory / "password").write_text(f"{PASSWORD}\n")
    files = {"password_file": "password", "metrics_password_file": "password"}
    return EtcdBackend((url,), user="hacore", metrics_user="hacore-metrics", pair=False, **files)


def set_up_by_hacore(directory: Path, backend: EtcdBackend) -> None:
    for _ in range(2):
        set_up_users(EtcdAdmin(backend.endpoints, None, PASSWORD), list_users(backend, directory))


def set_up_by_hand(_: Path, backend: EtcdBackend) -> None:
    (typed,) = re.findall(r"^    for user in .*?\n\n", PAGE.read_text(), re.MULTILINE | re.DOTALL)
    enable = f"etcdctl user add root:{PASSWORD}; etcdctl user grant-role root root; etcdctl auth enable"
    script = (
        f"export ETCDCTL_ENDPOINTS={backend.endpoints[0]}\n{typed.replace('add $user', f'add $user:{PASSWORD}', 1)}"
    )
    run_command("sh", "-ec", script + enable)


@pytest.mark.usefixtures("store")
@pytest.mark.parametrize("set_up", [set_up_by_hacore, set_up_by_hand])
def test_monitor_reads_all_but_the_key_of_the_peers(
    tmp_path: Path, member: EtcdMember, set_up: Callable[[Path, EtcdBackend], None]
) -> None:
    documents = {"members": 1, SECRET_KEY: 2, "peers/node/a": 3, "rules": 4}
    backend = configure(tmp_path, member.url)
    set_up(tmp_path, backend)
    with (
        closing(backend.open(tmp_path, TIMEOUT_S)) as writer,
        closing(backend.for_metrics().open(tmp_path, TIMEOUT_S)) as monitor,
        closing(replace(backend.for_metrics(), metrics_user="", metrics_password_file="").open(tmp_path, 5)) as thief,
    ):
        writer.transact({}, documents)
        writer.transact({}, {f"{HISTORY}a": 5})
        assert set(wait_for_answer(writer).documents) == set(documents)
        assert set(wait_for_answer(monitor).documents) == set(documents) - {SECRET_KEY}
        writer.transact({}, {"rules": None})
        assert set(wait_for_answer(monitor).documents) == {"members", "peers/node/a"}
        assert isinstance(history := monitor.read((HISTORY,)), Snapshot)
        assert history.documents
        for prefix in ("", SECRET_KEY):
            with pytest.raises(StoreError, match="permission denied"):
                thief.read((prefix,))
        with pytest.raises(StoreError, match="permission denied"):
            monitor.transact({}, {"members": 0})


def test_new_member_gets_its_vote_only_when_it_runs(
    tmp_path: Path, member: EtcdMember, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hacore.node.stores.etcd_admin.ABANDONED_S", 0.5)
    peer_url = free_url()
    backend, admin = configure(tmp_path, member.url), EtcdAdmin((member.url,), None, PASSWORD)
    set_up_users(admin, list_users(backend, tmp_path))
    admin.add_learner(free_url())  # abandoned
    members = admin.add_learner(peer_url)
    assert Counter(admin.add_learner(peer_url)) == Counter(members)
    with closing(backend.open(tmp_path, TIMEOUT_S)) as store:
        commit(store, {"a": 1})  # the quorum does not need the new member
    cluster = ",".join(f"{it.name or 'new'}={it.peer_url}" for it in members)
    with EtcdMember(
        tmp_path, "new", free_url(), peer_url, cluster=cluster, options=["--initial-cluster-state=existing"]
    ) as new:
        for _ in range(2):
            admin.promote(peer_url)
        assert [it.is_learner for it in admin.list_members()] == [False, False]
        with closing(configure(tmp_path, new.url).open(tmp_path, TIMEOUT_S)) as store:
            assert wait_for_answer(store)["a"].value == 1
