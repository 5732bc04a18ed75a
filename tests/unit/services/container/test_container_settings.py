"""The settings of the type ``container``. tests/system/engines tests its operations."""

from hacore.admin.api.service_configs import validate
from hacore.services.registry import list_exclusive_uses
from tests.support.service_handle import fails


def test_name_must_suit_the_engines() -> None:
    validate("container:my-web_2", {"image": "nginx", "options": "--env-file /etc/web -v /srv:/srv --cgroupns private"})
    with fails("lowercase"):
        validate("container:My.Web", {"image": "nginx"})


def test_container_and_compose_file_are_exclusive() -> None:
    uses = set(list_exclusive_uses("container:web", {"compose": "/srv/web/compose.yaml"}))
    assert uses & set(list_exclusive_uses("container:other", {"compose": "/srv/web/./compose.yaml"}))
    assert uses & set(list_exclusive_uses("ocf:web", {"agent": "heartbeat:docker"}))
