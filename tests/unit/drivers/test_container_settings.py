"""The settings of the type ``container``. tests/system/engines tests its operations."""

import pytest

from hacore.admin.api.service_configs import validate
from hacore.core.operations.driver import Config, ServiceError
from hacore.services.registry import list_exclusive_uses


@pytest.mark.parametrize(
    ("config", "problem"),
    [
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
    ],
)
def test_invalid_settings_are_refused(config: Config, problem: str) -> None:
    with pytest.raises(ServiceError, match=problem):
        validate("container:web", config)


def test_name_must_suit_the_engines() -> None:
    validate("container:my-web_2", {"image": "nginx", "options": "--env-file /etc/web -v /srv:/srv --cgroupns private"})
    with pytest.raises(ServiceError, match="lowercase"):
        validate("container:My.Web", {"image": "nginx"})


def test_container_and_compose_file_are_exclusive() -> None:
    uses = set(list_exclusive_uses("container:web", {"compose": "/srv/web/compose.yaml"}))
    assert uses & set(list_exclusive_uses("container:other", {"compose": "/srv/web/./compose.yaml"}))
    assert uses & set(list_exclusive_uses("ocf:web", {"agent": "heartbeat:docker"}))
