"""The declaration that a service is safe to kill: how it is written, and read from version 0.1.0."""

import tomllib
from pathlib import Path

import jsonschema
import pytest

from hacore.admin.api.cluster_file import make_schema
from hacore.core.documents.schema import resources_of, settings_of
from tests.unit.cli.fake_cluster import RESOURCES, FakeCluster, resource

WEB = "proc:web"


def is_declared(cluster: FakeCluster) -> bool:
    seen = cluster.snapshot()
    return resources_of(seen)[WEB].is_safe_to_kill(settings_of(seen))


@pytest.mark.parametrize(
    ("service", "setting", "expected"),
    [("default", "reset", False), ("kill", "reset", True), ("default", "kill", True), ("reset", "kill", False)],
)
def test_service_outranks_the_setting(cluster: FakeCluster, service: str, setting: str, expected: bool) -> None:
    cluster.put(RESOURCES, {WEB: resource("node1", reset_if_fenced=True)})
    cluster.run_ok("settings", "set", f"if_isolated={setting}")
    assert not is_declared(cluster)
    cluster.run_ok("set", WEB, "--if-isolated", service)
    assert is_declared(cluster) == expected
    assert cluster.value(RESOURCES)[WEB].get("reset_if_fenced", False) == (service == "reset"), "for version 0.1.0"


@pytest.mark.parametrize(
    ("line", "if_isolated"),
    [
        ("reset_if_fenced = true", "reset"),
        ("reset_if_fenced = false", "default"),
        ("shared_storage = false", "default"),
    ],
)
def test_file_of_the_first_release_declares_nothing(
    cluster: FakeCluster, tmp_path: Path, line: str, if_isolated: str
) -> None:
    file = tmp_path / "cluster.toml"
    file.write_text(f'[services."{WEB}"]\nconfig.command = "web"\n{line}\n')
    jsonschema.validate(tomllib.loads(file.read_text()), make_schema())
    cluster.run_ok("apply", str(file))
    assert not is_declared(cluster)
    assert cluster.run_json("config")[WEB]["if_isolated"] == if_isolated
    assert "reset_if_fenced" not in cluster.run_ok("export")

    file.write_text(f'[services."{WEB}"]\nconfig.command = "web"\nif_isolated = "kill"\n')
    cluster.run_ok("apply", str(file))
    assert is_declared(cluster)
    assert 'if_isolated = "kill"' in cluster.run_ok("export")
