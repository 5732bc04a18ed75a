"""Each declared setting of a service works as an option, in the cluster file, in its schema and in scenarios."""

import msgspec
import pytest

from hacore.admin.api.file_keys import make_schema
from hacore.core.documents.resources import SERVICE_SETTINGS
from hacore.core.documents.setting_fields import SettingField
from hacore.core.protocol.requests import JSON
from hacore_lab.sim.scenario_format import Scenario, initial_documents
from tests.unit.admin.cli.fake_cluster import RESOURCES, FakeCluster


def choose_other_value(declared: SettingField) -> JSON:
    """Return a valid value that is not the default."""
    if declared.type is bool:
        return not declared.default
    if declared.type is str:
        return next((value for value in declared.setting.choices if value != declared.default), "2G")
    return min(declared.default + 1, declared.setting.maximum)


def spell_option(declared: SettingField, value: JSON) -> str:
    flag = declared.key.replace("_", "-")
    if isinstance(value, bool):
        return f"--{flag}" if value else f"--no-{flag}"
    return f"--{flag} {declared.show(value)}"


@pytest.mark.parametrize("name", SERVICE_SETTINGS)
def test_option_is_exported_and_applied(cluster: FakeCluster, name: str) -> None:
    value = choose_other_value(SERVICE_SETTINGS[name])
    cluster.mark_updated()
    cluster.configure("proc:a")
    cluster.run_ok(f"set proc:a {spell_option(SERVICE_SETTINGS[name], value)}")
    file = cluster.write_file(cluster.run_ok("export"))
    cluster.configure("proc:a")
    cluster.run_ok("apply", file)
    assert cluster.resources["proc:a"][name] == value


@pytest.mark.parametrize("name", SERVICE_SETTINGS)
def test_schema_and_scenarios_have_the_setting(name: str) -> None:
    declared = SERVICE_SETTINGS[name]
    keys = make_schema()["properties"]["services"]["patternProperties"]["^proc:"]["anyOf"][0]["properties"]
    assert keys[declared.key]["description"] == declared.setting.help
    value = choose_other_value(declared)
    given = int(value) if name == "failback" else value  # as in Proxmox VE HA
    services = {"vm:1": {"node": "n1", name: given}}
    scenario = msgspec.convert({"nodes": {"n1": {}}, "services": services, "commands": []}, Scenario)
    assert initial_documents(scenario)[RESOURCES]["vm:1"][name] == value
