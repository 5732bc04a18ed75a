"""Common to all types of services: ids and configuration."""

import re
from pathlib import Path

import pytest

from hacore.admin.api.service_configs import validate
from hacore.core.operations.driver import Config
from hacore.services.local_host import LocalHost
from hacore.services.proc import ProcessDriver
from tests.support.service_handle import fails, open_local

SID = "proc:web"


def test_resource_class_is_chosen_by_type(tmp_path: Path) -> None:
    assert isinstance(LocalHost(tmp_path, "node1").get_driver(SID), ProcessDriver)
    with fails(r"drdb:1: unknown type 'drdb' \(known: container, .*; did you mean drbd\?\)"):
        LocalHost(tmp_path, "node1").get_driver("drdb:1")


# ------------------------------------------------------------------------------------------------- configuration


PROC_MISTAKES: list[tuple[Config, str]] = [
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
]
OCF_MISTAKES: list[tuple[Config, str]] = [
    ({}, "'agent' is missing; it must be PROVIDER:AGENT"),
    ({"agent": "Dummy"}, "'agent' must be PROVIDER:AGENT"),
    ({"agent": "..:Dummy"}, "'agent' must be PROVIDER:AGENT"),
    ({"agent": "a:b/c"}, "'agent' must be PROVIDER:AGENT"),
    ({"agent": "a:b", "parameter": {}}, "unknown key 'parameter' (known: agent, parameters, instance, start_timeout"),
    ({"agent": "a:b", "parameters": ["x"]}, "'parameters' must be a map of names to values"),
    ({"agent": "a:b", "parameters": {"x=": 1}}, "'parameters': the name 'x=' must be"),
    ({"agent": "a:b", "parameters": {"x": [1]}}, "'parameters': x must be a string or a number"),
    ({"agent": "a:b", "parameters": {"x": "a\0b"}}, "'parameters' contains a zero byte"),
    ({"agent": "a:b", "monitor_timeout_s": "soon"}, "'monitor_timeout' must be a number of seconds"),
]
CONTAINER_MISTAKES: list[tuple[Config, str]] = [
    ({}, "'image' is missing; it must be the name of an image, unless 'compose' is set"),
    ({"image": "--privileged"}, "'image' must be"),
    ({"compose": "compose.yaml"}, "absolute path"),
    ({"compose": "/compose.yaml", "image": "nginx"}, "unknown key 'image'"),
    ({"image": "nginx", "engine": "lxc"}, "docker or podman"),
    ({"image": "nginx", "pull": "never"}, "true or false"),
    ({"image": "nginx", "command": "echo 'open"}, "balanced quotes"),
    ({"image": "nginx", "environment": {"A": "1\nB=2"}}, "line breaks"),
    ({"image": "nginx", "options": "-p 80:80 --restart always"}, "remove --restart "),
    ({"image": "nginx", "options": ["--cgroup-parent=other.slice"]}, "remove --cgroup-parent "),
    ({"image": "nginx", "options": "-ePASSWORD=secret"}, "remove -e from 'options'; set environment"),
]
UNSUITABLE_IDS = {
    **dict.fromkeys(("web", "proc:", "proc:a b", "proc:../x", ":web", "proc:" + "x" * 101), "bad service id"),
    **dict.fromkeys(("drbd:all", "drbd:0", "drbd:minor-0"), "rename it"),
    **dict.fromkeys(("unit:srv-disk.mount", "unit:backup.path", "unit:shop.target"), "service or timer, not a"),
    "unit:vpn@": "is a template",
    "unit:hacore": "runs on every node",
}


@pytest.mark.parametrize(
    ("sid", "config", "message"),
    [
        *((SID, *mistake) for mistake in PROC_MISTAKES),
        *(("ocf:it", *mistake) for mistake in OCF_MISTAKES),
        *(("container:web", *mistake) for mistake in CONTAINER_MISTAKES),
        *((sid, {}, message) for sid, message in UNSUITABLE_IDS.items()),
    ],
)
def test_invalid_configuration_is_reported_in_one_line(sid: str, config: Config, message: str) -> None:
    with fails(re.escape(message)) as error:
        validate(sid, config)
    assert "\n" not in str(error.value)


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
def test_command_that_cannot_be_executed_is_reported(tmp_path: Path, config: Config, message: str) -> None:
    service = open_local(tmp_path, SID, config)
    with fails(f"^proc:web: .*{message}") as error:
        service.start()
    assert "\n" not in str(error.value)
    assert not service.probe()
    service.stop(0)
