"""Common to all types of services: ids and configuration."""

from pathlib import Path
from typing import Any

import pytest

from hacore.admin.api.service_configs import validate
from hacore.core.operations.driver import ServiceError
from hacore.services.local_host import LocalHost
from hacore.services.proc import ProcessDriver
from hacore_lab.testing import ServiceCalls

SID = "proc:web"


def test_resource_class_is_chosen_by_type(tmp_path: Path) -> None:
    assert isinstance(LocalHost(tmp_path, "node1").get_driver(SID), ProcessDriver)
    with pytest.raises(
        ServiceError, match=r"drdb:1: unknown type 'drdb' \(known: container, .*; did you mean drbd\?\)"
    ):
        LocalHost(tmp_path, "node1").get_driver("drdb:1")


# ------------------------------------------------------------------------------------------------- configuration


@pytest.mark.parametrize(
    ("config", "message"),
    [
        ({}, "proc:web: 'command' is missing"),
        ({"comand": "x"}, "unknown key 'comand' (known: command, directory, user, environment, stop_timeout)"),
        ({"command": " "}, "'command' is empty"),
        ({"command": []}, "'command' is empty"),
        ({"command": [""]}, "'command' is empty"),
        ({"command": 7}, "'command' must be a shell command line or a list of strings"),
        ({"command": ["sleep", 7]}, "'command' must be a shell command line or a list of strings"),
        ({"command": "a\0b"}, "zero byte"),
        ({"command": "x", "stop_timeout_s": "10"}, "'stop_timeout' must be a number of seconds, 0 or more"),
        ({"command": "x", "stop_timeout_s": -1}, "'stop_timeout' must be"),
        ({"command": "x", "stop_timeout_s": True}, "'stop_timeout' must be"),
        ({"command": "x", "stop_timeout_s": float("nan")}, "'stop_timeout' must be"),
        ({"command": "x", "directory": "here"}, "'directory' must be an absolute path"),
        ({"command": "x", "environment": ["A=1"]}, "'environment' must be a map of names to strings"),
        ({"command": "x", "environment": {"A": 1}}, "'environment': A must be a string"),
        ({"command": "x", "environment": {"A=": "1"}}, "'environment': the name 'A=' must be without '='"),
        (
            {"command": "x", "environment": {"HACORE_NODE": "n"}},
            "the name 'HACORE_NODE' must be without '=', and not begin with the reserved",
        ),
        ({"command": ["x"], "environment": {"a.b": "1"}}, "a shell cannot pass on the variable 'a.b'"),
        ({"command": "x", "environment": {"A": {"file": "relative"}}}, "'environment': A must be a string"),
        ({"command": "x", "environment": {"A": {"file": "/a", "b": "/b"}}}, "'environment': A must be a string"),
    ],
)
def test_invalid_configuration_is_reported_in_one_line(config: dict[str, Any], message: str) -> None:
    with pytest.raises(ServiceError) as error:
        validate(SID, config)
    assert message in str(error.value)
    assert "\n" not in str(error.value)


@pytest.mark.parametrize("sid", ["web", "proc:", "proc:a b", "proc:../x", ":web", "proc:" + "x" * 101])
def test_invalid_id_is_reported(sid: str) -> None:
    with pytest.raises(ServiceError, match="bad service id"):
        validate(sid, {"command": "x"})


def test_good_configuration_passes() -> None:
    validate(SID, {"command": "exec sleep 1 | cat", "stop_timeout_s": 0.5, "directory": "/", "environment": {"A": "1"}})
    validate(SID, {"command": ["sleep", "1"]})


@pytest.mark.parametrize(
    ("config", "message"),
    [
        ({"command": ["no-such-program"]}, "no-such-program: not found.*; fix that on each node"),
        ({"command": ["/etc/passwd"]}, "/etc/passwd: Permission denied.*; fix that on each node"),
        ({"command": "sleep 1", "directory": "/no/such"}, "cd.* /no/such.*; fix that on each node"),
        ({"command": ["sleep", "x" * 1_000_000]}, "Argument list too long"),
    ],
)
def test_command_that_cannot_be_executed_is_reported(tmp_path: Path, config: dict[str, Any], message: str) -> None:
    resource = ServiceCalls(tmp_path, "node1")
    with pytest.raises(ServiceError, match=f"^proc:web: .*{message}") as error:
        resource.start(SID, config)
    assert "\n" not in str(error.value)
    assert not resource.probe(SID, config)
    resource.stop(SID, config, 0)
