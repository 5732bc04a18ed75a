"""`hacore cluster backup`, and what `restore` and `create` refuse before they change anything."""

import json
import re
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path

import pytest
from hypothesis import given

from hacore.admin.api.setup import CommonSettings
from hacore.admin.api.setup.backup import make_documents, read_backup
from hacore.admin.api.store_access import connect_store, read_unchecked
from hacore.admin.cli.recovery_commands import BackupContent
from hacore.core.documents.document_keys import SECRET_KEY
from hacore.core.documents.generation import GENERATION_KEY
from hacore.core.documents.replica_records import read_current, record_key
from hacore.core.membership.recovery import write_documents
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.linux.peer_socket import PeerKeys
from hacore.node.config.machine import load_config
from hacore.node.runtime.generation_watch import list_lost_machines
from hacore.node.runtime.member_host import run_steps
from hacore_lab.local.sqlite import SqliteBackend
from tests.support.damaged_input import damage_json
from tests.support.json_answers import decode_answer
from tests.unit.admin.cli.fake_cluster import run_hacore

TWO_NODES = "cluster create --node=a=192.0.2.1 --node=b=192.0.2.2"


@pytest.fixture
def old(tmp_path: Path) -> Path:
    """A cluster, whose backup is the file `saved` next to its directory."""
    old = tmp_path / "old"
    run_hacore(old, "cluster create --node=a --node=b")
    (old / "token").write_text("secret\n")
    variables = {"IN": {"file": str(old / "token")}, "OUT": {"file": "/srv/token"}}
    with connect_store(old) as store:
        services = {"proc:web": {"node": "b", "config": {"command": "sleep 9", "environment": variables}}}
        store.transact({}, {"resources": services, record_key("drbd:r0"): {"current": ["a"]}, "lock/agent/b": {}})
    answer = run_hacore(old, f"cluster backup {tmp_path}/saved")
    assert (answer.exit_code, answer.stderr.count("lacks")) == (0, 1)
    assert "lacks /srv/token" in answer.stderr
    return old


def test_restored_store_has_the_configuration_but_no_old_state(old: Path, tmp_path: Path) -> None:
    new, backup = tmp_path / "new", read_backup(tmp_path / "saved")
    assert (tmp_path / "saved").stat().st_mode & 0o777 == 0o600
    assert backup.common.secrets == {"token": b"secret\n"}
    SqliteBackend().make(new)
    documents = make_documents(backup)
    run_steps(new, write_documents(documents, "restore"))
    assert run_hacore(new, "export").stdout == run_hacore(old, "export").stdout != ""
    with connect_store(new) as store:
        snapshot = read_unchecked(store)
        assert (read_current(snapshot, "drbd:r0"), snapshot["lock/agent/b"].revision) == ([], 0)
        store.transact({}, {"resources": {}})
        run_steps(new, write_documents(documents, "restore"))
        assert read_unchecked(store)["resources"].value == {}, "a repetition takes back no later change"


@pytest.mark.parametrize(
    ("damage", "error"),
    [
        (lambda content: content[:-1], "checksum is wrong"),
        (lambda content: content.replace(b"sleep 9", b"sleep 8"), "checksum is wrong"),
        (lambda content: re.sub(rb"backup \d+", b"backup x", content), "unknown format"),
        (lambda _: b"", "no file of `hacore cluster backup`"),
        (lambda _: b'nodes = ["a"]', "no file of `hacore cluster backup`"),
    ],
)
def test_damaged_or_foreign_file_changes_nothing(old: Path, damage: Callable[[bytes], bytes], error: str) -> None:
    saved, new = old.with_name("saved"), old.with_name("new")
    assert decode_answer(run_hacore(new, f"cluster restore {saved} --check --json"), BackupContent).nodes == ["a", "b"]
    saved.write_bytes(damage(saved.read_bytes()))
    answer = run_hacore(new, f"cluster restore {saved} --yes")
    assert (answer.exit_code, error in answer.stderr, new.exists()) == (1, True, False)


def test_restored_cluster_also_contacts_the_machines_that_the_old_one_had_lost(old: Path) -> None:
    saved, secrets = old.with_name("saved"), ["1" * 64, "2" * 64]
    generation = {"number": 5, "lost": {"removed": {"addresses": ["192.0.2.9"], "port": 9651}}}
    key = {"secret": secrets[0], "former": [{"secret": secrets[1]}]}
    with connect_store(old) as store:
        store.transact({}, {GENERATION_KEY: generation, SECRET_KEY: key})
    run_hacore(old, f"cluster backup {saved}")
    restored = Snapshot({name: Document(value, 1) for name, value in make_documents(read_backup(saved)).items()}, 1)
    contacted = [(*it.listeners, it.keys.notice) for it in list_lost_machines(restored)]
    assert contacted == [("removed", PeerKeys.derive(secret).notice) for secret in secrets]
    assert not any(secret in saved.read_text() for secret in secrets)


def test_backup_from_before_the_generations_can_be_read(old: Path) -> None:
    saved = old.with_name("saved")
    content = json.loads(saved.read_bytes().partition(b"\n")[2])
    del content["generation"]
    content["peers"]["keys"] = content["peers"]["keys"][:2]
    text = json.dumps(content)
    saved.write_text(f"hacore-backup 1 {sha256(text.encode()).hexdigest()}\n{text}")
    assert read_backup(saved).generation == 0


def test_backup_replaces_no_other_file_and_no_better_backup(old: Path) -> None:
    assert "was not replaced" in run_hacore(old, f"cluster backup {old}/token").stderr
    saved = old.with_name("saved")
    before = saved.read_bytes()
    with connect_store(old) as store:
        store.transact({}, {"resources": "damaged"})
    assert "no backup was written" in run_hacore(old, f"cluster backup {saved}").stderr
    assert saved.read_bytes() == before


def test_common_settings_replace_no_file_and_stay_in_the_directory(tmp_path: Path) -> None:
    (tmp_path / "own").write_text("kept")
    CommonSettings('mail -s "x"', {"own": b"other", "sub/new": b"new"}).install(tmp_path, "a", ["https://a:2379"])
    assert [(tmp_path / name).read_text() for name in ("own", "sub/new")] == ["kept", "new"]
    assert load_config(tmp_path).notify == 'mail -s "x"'
    with pytest.raises(ValueError, match="outside"):
        CommonSettings(secrets={"../other": b""})


@pytest.mark.parametrize(
    ("devices", "error"),
    [
        ('[[fence_devices.b]]\nagent = "fence_absent"', "no fence device for a"),
        ('[[fence_devices.a]]\nagent = "fence_absent"', "the fence device of a fails"),
    ],
)
def test_two_machines_need_working_devices(tmp_path: Path, devices: str, error: str) -> None:
    (tmp_path / "devices").write_text(devices)
    answer = run_hacore(tmp_path / "new", f"{TWO_NODES} --pair {tmp_path}/devices")
    assert error in answer.stderr
    assert (answer.exit_code, "--witness" in answer.stderr, (tmp_path / "new").exists()) == (1, True, False)


def test_check_shows_the_commands_and_the_history_has_the_backup(old: Path) -> None:
    shown = run_hacore(old, f"cluster restore {old.parent}/saved --check").stdout
    assert '"proc:web": {"command": "sleep 9"' in shown
    assert '"files": ["token"]' in shown
    assert "backup /" in run_hacore(old, "history").stdout


def test_any_backup_is_shown_or_refused(old: Path) -> None:
    saved, new = old.with_name("saved"), old.with_name("new")
    valid = json.loads(saved.read_bytes().partition(b"\n")[2])

    def check(content: bytes) -> str:
        saved.write_bytes(f"hacore-backup 1 {sha256(content).hexdigest()}\n".encode() + content)
        answer = run_hacore(new, f"cluster restore {saved} --check")
        return answer.stdout + answer.stderr

    @given(damage_json(valid))
    def check_damaged(content: bytes) -> None:
        assert re.search("root runs|is damaged", check(content))
        assert not new.exists()

    check_damaged()
    assert "belongs in no backup" in check(json.dumps(valid | {"documents": {"manager/admitted": {}}}).encode())
