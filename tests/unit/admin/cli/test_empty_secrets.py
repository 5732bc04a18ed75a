"""Commands refuse a new secret whose file is empty. A stored one stays usable."""

from pathlib import Path

import pytest

from hacore.admin.api.setup.backup import read_backup
from tests.unit.admin.cli.fake_cluster import FakeCluster

ADD = "add proc:web --command true"


@pytest.mark.parametrize("content", [b"", b"\n", b"\xef\xbb\xbf\r\n"])
def test_empty_secret_is_refused(cluster: FakeCluster, tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "token"
    path.write_bytes(content)
    assert f"{path} is empty" in cluster.run_refused(f"{ADD} --secret environment.TOKEN={path}")
    cluster.run_ok(ADD)
    assert f"{path} is empty" in cluster.run_refused(f"set proc:web --secret environment.TOKEN={path}")
    document = "cluster document resources proc:web config environment --set"
    assert f"{path} is empty" in cluster.run_refused(document, f'{{"TOKEN": {{"file": "{path}"}}}}')


@pytest.mark.parametrize(
    "text",
    [
        '[services."group:app"]\nmembers = ["proc:web"]\nweb.command = "true"\nweb.environment.TOKEN = SECRET',
        '[[fence_devices.node1]]\nagent = "fence_ipmilan"\nparameters = { ip = "192.0.2.1", password = SECRET }',
    ],
)
def test_members_and_fence_devices_get_no_empty_secret(cluster: FakeCluster, tmp_path: Path, text: str) -> None:
    path = tmp_path / "token"
    path.touch()
    file = cluster.write_file(text.replace("SECRET", f'{{ file = "{path}" }}'))
    with cluster.assert_unchanged():
        assert f"{path} is empty" in cluster.run_flat("apply", file)


def test_variable_named_file_is_no_secret(cluster: FakeCluster, tmp_path: Path) -> None:
    (tmp_path / "data").touch()
    cluster.run_ok(f"{ADD} --set environment.file={tmp_path}/data")


def test_stored_service_keeps_its_empty_secret(cluster: FakeCluster, tmp_path: Path) -> None:
    cluster.run_ok(f"{ADD} --secret environment.TOKEN={tmp_path}/token")
    (tmp_path / "token").touch()
    cluster.run_ok("set proc:web --command false")
    assert not cluster.apply(cluster.run_ok("export")).changed
    cluster.run_ok(f"cluster backup {tmp_path}/backup")
    assert read_backup(tmp_path / "backup").common.secrets == {"token": b""}


@pytest.mark.parametrize(
    ("content", "problem"),
    [(b" \t\r\n", "is empty"), (b"a\nb\n", "more than one line"), ("pw\r\n".encode("utf-16"), "a NUL byte")],
)
def test_unusable_secret_is_refused(cluster: FakeCluster, tmp_path: Path, content: bytes, problem: str) -> None:
    path = tmp_path / "token"
    path.write_bytes(content)
    assert problem in cluster.run_refused(f"{ADD} --secret environment.TOKEN={path}")
    path.write_bytes(b" \xfc ")
    cluster.run_ok(f"{ADD} --secret environment.TOKEN={path}")


@pytest.mark.parametrize(("path", "problem"), [("/dev/null", "is empty"), ("/", "Is a directory")])
def test_path_that_can_have_no_secret_is_refused(cluster: FakeCluster, path: str, problem: str) -> None:
    assert problem in cluster.run_refused(f"{ADD} --secret environment.TOKEN={path}")
