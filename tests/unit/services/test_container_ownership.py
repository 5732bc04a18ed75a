"""Which containers with the name of a hold are the service's. tests/system/engines has the real engines."""

from pathlib import Path

import pytest

from hacore.core.operations.driver import Config, Part
from hacore.services import container_ownership
from hacore.services.container_ownership import Definition
from hacore.services.engines import ListedContainer

HOLD = "container:shop"


def owns_project(monkeypatch: pytest.MonkeyPatch, config: Config, directory: Path | str) -> bool:
    labels = {
        "com.docker.compose.project.working_dir": str(directory),
        "com.docker.compose.project.config_files": f"{directory}/compose.yaml,{directory}/more.yaml",
    }
    monkeypatch.setattr(container_ownership, "_read_labels", lambda _: labels)
    container = ListedContainer("docker", "1f" * 32, "shop-web-1", "no", is_running=True, project="shop")
    return Definition.read([Part("proc:shop", config)], ()).owns(container, HOLD)


@pytest.mark.parametrize(
    "config",
    [
        {"command": "docker compose up", "directory": "/srv/shop"},
        {"command": "cd '/srv/shop/' && exec docker compose up"},
        {"command": ["docker", "compose", "--file=/srv/shop/compose.yaml", "up"]},
        {"command": "docker compose -f shop/compose.yaml up", "directory": "/srv"},
        {"command": "docker compose up", "environment": {"COMPOSE_FILE": "/srv/shop/compose.yaml:/srv/more.yaml"}},
    ],
)
def test_project_is_own_only_at_a_place_that_the_service_names(monkeypatch: pytest.MonkeyPatch, config: Config) -> None:
    assert owns_project(monkeypatch, config, "/srv/shop")
    for other in ("/home/ann/shop", "/srv/shop/test/shop", "/srv/old/shop", "/"):
        assert not owns_project(monkeypatch, config, other)


def test_script_and_link_lead_to_their_project(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    project = tmp_path / "shop"
    (project / "data").mkdir(parents=True)
    (project / "up").touch()
    (tmp_path / "current").symlink_to(project)
    assert owns_project(monkeypatch, {"command": f"sh {project}/up"}, project)
    assert owns_project(monkeypatch, {"command": "./up", "directory": f"{tmp_path}/current"}, project)
    assert not owns_project(monkeypatch, {"command": f"start-shop {project}/data"}, project)


@pytest.mark.parametrize(
    ("command", "is_own"),
    [
        ("docker run --name shop nginx", True),
        ("/usr/local/bin/start-shop", True),
        ("docker compose up", False),
        ("docker compose up -d; docker run --name shop-proxy nginx", False),
        ("docker compose up -d; docker start -a shop", True),
    ],
)
def test_single_container_is_own_unless_the_name_means_a_project(command: str, *, is_own: bool) -> None:
    container = ListedContainer("docker", "1f" * 32, "shop", "no", is_running=True, project="")
    assert Definition([command]).owns(container, HOLD) == is_own
