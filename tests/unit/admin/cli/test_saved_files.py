"""Commands read files as editors and shells save them, or name the line and the fix."""

from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import Result

from hacore.admin.api.setup.backup import read_backup
from hacore.admin.machine.etcd_setup import list_users
from hacore.admin.web import read_password as read_web_password
from hacore.core.errors import InvalidInputError, StoreError
from hacore.node.config.machine import CONFIG_NAME, ConfigError, load_config
from hacore.node.config.store_backends import EtcdBackend, read_password
from hacore_lab.sim.scenario_format import ScenarioError, read_scenario
from tests.simulation.simulator.make_scenario import write_scenario
from tests.unit.admin.cli.fake_cluster import FakeCluster, run_hacore

BOM = b"\xef\xbb\xbf"
ADVICE = "save the file as UTF-8"
CLUSTER_FILE = 'nodes = ["node1", "node2", "node3"]\n# Büro\n[services."proc:web"]\ncommand = "sleep 9"\n'
GUESTS = "vm: 100\n\tcomment Büro\n"
CIB = '<cib><configuration><nodes><node id="1" uname="a"/></nodes><!-- Büro --></configuration></cib>\n'
READERS = [("plan failures", CLUSTER_FILE), ("apply --dry-run", CLUSTER_FILE), ("import", GUESTS)]


def run_with(cluster: FakeCluster, command: str, content: bytes, *, on_stdin: bool) -> Result:
    if on_stdin:
        return run_hacore(cluster.directory, command, "-", input=content)
    path = cluster.directory / "saved"
    path.write_bytes(content)
    return run_hacore(cluster.directory, command, str(path))


@pytest.mark.parametrize("on_stdin", [False, True])
@pytest.mark.parametrize(("command", "text"), [*READERS, ("import", CIB)])
def test_file_from_windows_gives_the_same_result(cluster: FakeCluster, command: str, text: str, on_stdin: bool) -> None:
    plain = run_with(cluster, command, text.encode(), on_stdin=on_stdin)
    saved = run_with(cluster, command, BOM + text.replace("\n", "\r\n").encode(), on_stdin=on_stdin)
    assert plain.exit_code != 1
    assert (saved.exit_code, saved.output) == (plain.exit_code, plain.output)


@pytest.mark.parametrize("on_stdin", [False, True])
@pytest.mark.parametrize(("encoding", "line"), [("cp1252", 2), ("utf-16", 1)])
@pytest.mark.parametrize(("command", "text"), READERS)
def test_other_encoding_is_refused_with_the_line(
    cluster: FakeCluster, command: str, text: str, *, encoding: str, line: int, on_stdin: bool
) -> None:
    result = run_with(cluster, command, text.encode(encoding), on_stdin=on_stdin)
    message = " ".join(result.stderr.split())
    assert result.exit_code == 1
    assert f":{line}: the byte" in message
    assert message.endswith(ADVICE)


@pytest.mark.parametrize("encoding", ["UTF-16", "ISO-8859-1"])
def test_xml_may_declare_its_encoding(cluster: FakeCluster, encoding: str) -> None:
    text = f'<?xml version="1.0" encoding="{encoding}"?>{CIB}'
    assert 'nodes = ["a"]' in run_with(cluster, "import", text.encode(encoding), on_stdin=True).stdout


def test_bad_byte_in_a_directory_of_proxmox_is_not_replaced(tmp_path: Path) -> None:
    (tmp_path / "resources.cfg").write_text(GUESTS, "cp1252")
    assert "resources.cfg:2:" in run_hacore(tmp_path, "import", str(tmp_path)).stderr


def test_machine_configuration(tmp_path: Path) -> None:
    path = tmp_path / CONFIG_NAME
    path.write_text('node = "alpha"\n# Büro\n', "utf-8-sig", newline="\r\n")
    assert load_config(tmp_path).node == "alpha"
    path.write_text('node = "alpha"\n# Büro\n', "cp1252")
    with pytest.raises(ConfigError, match=f"{CONFIG_NAME}:2: .*{ADVICE}"):
        load_config(tmp_path)


def test_scenario(tmp_path: Path) -> None:
    path = write_scenario(tmp_path)
    text = path.read_text()
    scenario = read_scenario(path)
    path.write_text(text, "utf-8-sig")
    assert read_scenario(path) == scenario
    path.write_text(text, "utf-16")
    with pytest.raises(ScenarioError, match=f":1: .*{ADVICE}"):
        read_scenario(path)
    path.write_text("[" * 100_000)
    with pytest.raises(ScenarioError, match="nested too deeply"):
        read_scenario(path)


@pytest.mark.parametrize("read", [read_password, read_web_password])
def test_password_has_neither_the_mark_nor_the_line_end(tmp_path: Path, read: Callable[[Path], str]) -> None:
    path = tmp_path / "password"
    path.write_bytes(BOM + b"correct horse battery\r\n\r\n")
    assert read(path) == "correct horse battery"


def test_etcd_user_gets_no_empty_password(tmp_path: Path) -> None:
    (tmp_path / "password").write_bytes(BOM + b"\n")
    backend = EtcdBackend(("http://127.0.0.1:2379",), user="hacore", password_file="password")
    with pytest.raises(StoreError, match="password is empty"):
        list_users(backend, tmp_path)


EDITS: dict[str, Callable[[bytes], bytes]] = {
    "final line end": lambda saved: saved + b"\n",
    "blank lines": lambda saved: saved.replace(b"\n", b" \n\n") + b"\n \n",
    "Windows": lambda saved: BOM + saved.replace(b"\n", b"\r\n") + b"\r\n",
    "carriage returns": lambda saved: saved.replace(b"\n", b"\r"),
}


@pytest.fixture
def backup(cluster: FakeCluster) -> Path:
    cluster.configure("proc:web")
    cluster.run_ok(f"cluster backup {cluster.directory}/backup")
    return cluster.directory / "backup"


@pytest.mark.parametrize("edit", EDITS.values(), ids=EDITS)
def test_backup_survives_an_editor(cluster: FakeCluster, backup: Path, edit: Callable[[bytes], bytes]) -> None:
    content = read_backup(backup)
    backup.write_bytes(edit(backup.read_bytes()))
    assert read_backup(backup) == content
    cluster.run_ok(f"cluster backup {backup}")  # it still counts as a backup, which may be replaced


def test_backup_with_another_change_is_refused(backup: Path) -> None:
    text = backup.read_text()
    backup.write_text(text.replace("sleep 1000", "sleep  1000"))
    with pytest.raises(InvalidInputError, match="its checksum is wrong"):
        read_backup(backup)
    backup.write_text(text, "utf-16")
    with pytest.raises(InvalidInputError, match=ADVICE):
        read_backup(backup)
