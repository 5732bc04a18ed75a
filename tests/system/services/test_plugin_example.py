"""The package of docs/reference/api.md#add-a-type-of-service.

It is installed by pip, checked by the contract, and run on a local cluster.
"""

import os
import shutil
import socket
import sys
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest

from hacore.admin.api.store_access import update
from hacore.core.documents.document_keys import RESOURCES
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.needs import check_needs, needs
from tests.support.processes import run_captured, run_command
from tests.support.repository import ROOT

EXAMPLE = ROOT / "docs/examples/hacore-site"


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    check_needs(needs(python="hatchling").mark)
    target = tmp_path_factory.mktemp("installed")
    offline = ("--no-deps", "--no-index", "--no-build-isolation", "--disable-pip-version-check")
    run_command(sys.executable, "-m", "pip", "install", "-q", *offline, "--target", target, EXAMPLE)
    return target


def test_example_has_fewer_than_100_lines() -> None:
    assert sum(path.read_text().count("\n") for path in EXAMPLE.glob("*.*") if path.is_file()) < 100


@needs("pgrep", "pkill")
@pytest.mark.parametrize(
    ("bug", "summary"),
    [("", "3 passed"), ("SiteDriver.observe = lambda *_: [Report('stopped')]", "1 failed, 2 passed")],
)
def test_contract_runs_outside_the_checkout(installed: Path, tmp_path: Path, bug: str, summary: str) -> None:
    shutil.copy(EXAMPLE / "test_site.py", tmp_path)
    (tmp_path / "conftest.py").write_text(
        f"from hacore_site import SiteDriver\nfrom hacore.core.evidence.observations import Report\n{bug}"
    )
    command = [sys.executable, "-m", "pytest", "-q", f"--basetemp={tmp_path / 'temp'}"]
    variables = {**os.environ, "PYTHONPATH": str(installed), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    result = run_captured(command, cwd=tmp_path, env=variables)
    assert summary in result.stdout, result.stdout


def test_service_runs_and_moves_on_a_local_cluster(
    installed: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def is_served_by(node: str) -> bool:
        with suppress(OSError), closing(HTTPConnection("127.0.0.1", port)) as connection:
            if cluster.is_running("site:docs") and cluster.status().services["site:docs"].node == node:
                connection.request("GET", "/page")
                return connection.getresponse().read() == b"content"
        return False

    monkeypatch.setenv("PYTHONPATH", str(installed), prepend=":")
    (tmp_path / "page").write_text("content")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with closing(ProcessCluster(tmp_path)) as cluster:
        update(cluster.store, RESOURCES, lambda _: {})
        cluster.bring_up()
        cluster.operator.add("site:docs", node="node2", set={"root": tmp_path, "port": port})
        cluster.wait_for("the site", lambda: is_served_by("node2"))
        cluster.operator.move("site:docs", "node3")
        cluster.wait_for("the moved site", lambda: is_served_by("node3"))
