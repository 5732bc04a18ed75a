"""--endpoint and --engine: an initial hacore.toml that the daemons accept, and that is never overwritten."""

from pathlib import Path

import pytest
from click.testing import Result

from hacore.admin.machine.credentials import create_credentials, extract_root_password
from hacore.node.config.machine import CONFIG_NAME, load_config
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.runtime.member_host import read_root_password
from hacore.proxmox.backend import PmxcfsBackend
from hacore_lab.local.sqlite import SqliteBackend
from tests.unit.admin.cli.fake_cluster import run_hacore


def join(directory: Path, options: str) -> Result:
    """Run a join, which is refused after it has written the file, because hacore.service uses another directory."""
    return run_hacore(directory, f"node join --name {options}")


def test_written_file_is_valid(tmp_path: Path) -> None:
    members = [f"https://10.0.0.{number}:2379" for number in (1, 2, 3)]
    assert join(tmp_path / "etc", " --endpoint ".join(["alpha", *members])).stderr.startswith("wrote ")
    config = load_config(tmp_path / "etc")
    assert (config.node, config.state, config.watchdog.device) == ("alpha", "/var/lib/hacore", "auto")
    assert isinstance(config.store, EtcdBackend)
    assert config.store.endpoints == tuple(members)
    assert config.store.ca


@pytest.mark.parametrize(
    ("words", "kind"),
    [
        ("--engine etcd", EtcdBackend),
        ("--endpoint http://10.0.0.1:2379", EtcdBackend),
        ("--engine pmxcfs", PmxcfsBackend),
        ("--engine sqlite", SqliteBackend),
    ],
)
def test_each_engine_with_and_without_commented_settings(tmp_path: Path, words: str, kind: type) -> None:
    join(tmp_path, f"alpha {words}")
    written = (tmp_path / CONFIG_NAME).read_text()
    without_tls = [line for line in written.splitlines() if not line.startswith(("# ca", "# cert", "# key"))]
    for text in (written, "\n".join(without_tls).replace("\n# ", "\n")):
        (tmp_path / CONFIG_NAME).write_text(text)
        assert isinstance(load_config(tmp_path).store, kind)


@pytest.mark.parametrize(
    ("words", "is_refused"),
    [
        ("alpha --endpoint http://a", False),
        ("beta --endpoint http://a", True),
        ("alpha --endpoint http://b", True),
        ("alpha --engine pmxcfs", True),
    ],
)
def test_existing_file_is_not_changed(tmp_path: Path, words: str, is_refused: bool) -> None:
    text = 'node = "alpha"\n[store]\nengine = "etcd"\nendpoints = ["http://a"]\n'
    (tmp_path / CONFIG_NAME).write_text(text)
    assert ("names another store or node" in join(tmp_path, words).stderr) == is_refused
    assert (tmp_path / CONFIG_NAME).read_text() == text


@pytest.mark.parametrize("words", ["'al pha' --engine etcd", "alpha --endpoint http://a --endpoint https://b"])
def test_invalid_configuration_is_not_written(tmp_path: Path, words: str) -> None:
    assert join(tmp_path, words).exit_code == 1
    assert not (tmp_path / CONFIG_NAME).exists()


def test_archive_of_an_invitation_has_the_password_of_root(tmp_path: Path) -> None:
    archive = create_credentials(tmp_path, {"beta": ["10.0.0.2"]}, with_authority=True).read_archive("beta")
    assert extract_root_password(archive) == read_root_password(tmp_path)
