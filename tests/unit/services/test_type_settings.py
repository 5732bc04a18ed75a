"""The struct by which a type of service declares its settings."""

from typing import Annotated

import pytest
from msgspec import Meta

from hacore.admin.api.service_configs import validate
from hacore.core.operations.driver import Config, ServiceError
from hacore.services.registry import list_exclusive_uses
from hacore.services.settings import Seconds, TypeSettings
from tests.support.service_handle import fails


class ExampleSettings(TypeSettings, frozen=True):
    root: str
    port: Annotated[int, Meta(ge=1, description="the number of a port")] = 80
    start_timeout_s: Seconds = 7.0


def test_missing_settings_get_their_defaults() -> None:
    assert ExampleSettings.parse("site:a", {"root": "/", "port": 8}) == ExampleSettings("/", 8, 7.0)


@pytest.mark.parametrize(
    ("config", "problem"),
    [
        ({}, "site:a: 'root' is missing; add --set root=VALUE"),
        ({"root": 1}, "site:a: 'root': Expected `str`, got `int`"),
        ({"root": "/", "port": 0}, "site:a: 'port' must be the number of a port"),
        ({"root": "/", "stop_timeout_s": None}, "site:a: 'stop_timeout' must be a number of seconds, 0 or more"),
        ({"prot": 1}, "site:a: unknown key 'prot' (known: root, port, start_timeout, stop_timeout)"),
    ],
)
def test_mistake_is_named(config: Config, problem: str) -> None:
    with pytest.raises(ServiceError) as error:
        ExampleSettings.parse("site:a", config)
    assert str(error.value) == problem


def test_one_setting_can_be_read_despite_mistakes_in_others() -> None:
    config = {"port": 8, "start_timeout_s": "soon", "unknown": 1}
    assert ExampleSettings.get("site:a", config, "port") == 8
    assert ExampleSettings.get_timeout_s(config, "start_timeout_s") == 7.0
    assert "web.service" in list_exclusive_uses("unit:a", {**config, "unit": "web.service"})


@pytest.mark.parametrize(
    ("sid", "config", "key"),
    [
        ("libvirt:a", {}, "file"),
        ("libvirt:a", {"file": "a.xml"}, "file"),
        ("libvirt:7", {"file": "/a.xml"}, "domain"),
        ("libvirt:a", {"file": "/a.xml", "domain": "--all"}, "domain"),
        ("libvirt:a", {"file": "/a.xml", "migrate_uri": "qemu+ssh://n2/system"}, "migrate_uri"),
        ("unit:a", {"unit": ""}, "unit"),
        ("unit:a", {"unit": "a.service\n"}, "unit"),
        ("vm:100", {"recover_from_replica": 1}, "recover_from_replica"),
        ("ocf:a", {"agent": "a:b", "check_level": False}, "check_level"),
        ("drbd:a", {"start_timeout_s": float("inf")}, "start_timeout"),
    ],
)
def test_each_type_refuses_wrong_values(sid: str, config: Config, key: str) -> None:
    with fails(f"'{key}' .*must be"):
        validate(sid, config)


@pytest.mark.parametrize(
    ("sid", "config"),
    [
        ("proc:a", {"command": ["sleep", "1"], "environment": {"A": "1", "B": {"file": "/b"}}}),
        ("container:web", {"image": "nginx", "command": "a b", "options": ["-p", "80:80"]}),
        ("ocf:a", {"agent": "ocf:a:b", "parameters": {"a": "1", "b": 1, "c": 1.5, "d": True, "e": {"file": "/e"}}}),
    ],
)
def test_settings_can_be_checked_again_and_again(sid: str, config: Config) -> None:
    """Some declarations crash the process with msgspec 0.22, so each type is validated many times."""
    for _ in range(200):
        validate(sid, config)
