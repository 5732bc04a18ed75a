"""Which containers with the name of a hold are the service's. tests/system/engines has the real engines."""

from pathlib import Path

import pytest

from hacore.core.operations.driver import Config, Part
from hacore.services import container_ownership, systemd
from hacore.services.container.container_engine import Engine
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


@pytest.mark.parametrize(
    "config",
    [
        {"command": "docker compose -f shop/compose.yaml up", "directory": "/srv", "environment": {"H": "/home/ann"}},
        {"command": "docker compose -f /srv/shop/compose.yaml up", "environment": {"UPLOADS": "/home/ann/shop"}},
        {"command": "UPLOADS=/home/ann/shop docker compose -f /srv/shop/compose.yaml up"},
        {"command": "docker compose -f '/home/ann/shop prod/compose.yaml' -p shop up"},
        {"command": ["docker", "compose", "-f", "/home/ann/shop prod/compose.yaml", "up"]},
        {"command": "# it was /home/ann/shop\ncd /srv/shop && docker compose up"},
        {"command": ["sh", "-ec", "cd /srv/shop && docker compose up # not /home/ann/shop"]},
        {"command": "(cd /home/ann; ls); docker compose -f shop/compose.yaml up", "directory": "/srv"},
        {"command": "docker compose -f /srv/shop/compose.yaml -p shop up", "directory": "/home/ann"},
    ],
)
def test_mere_mention_of_a_place_is_no_evidence(monkeypatch: pytest.MonkeyPatch, config: Config) -> None:
    assert not owns_project(monkeypatch, config, "/home/ann/shop")


@pytest.mark.parametrize(
    "config",
    [
        {"command": "# Ann's shop\ncd '/srv/my apps/shop'&&docker compose up"},
        {"command": ["docker", "compose", "-f", "/srv/my apps/shop/compose.yaml", "up"]},
        {"command": "cd shop && docker compose up", "directory": "/srv/my apps"},
        {"command": "docker compose \\\n-f'/srv/my apps/shop/compose.yaml' up"},
        {"command": """su ann -c 'cd "/srv/my apps"; docker compose -f shop/compose.yaml up'"""},
        {"command": 'cd "${APPS}/shop"; docker compose up', "environment": {"APPS": "/srv/my apps"}},
        {"command": 'cd "${APPS:-/srv/my apps}/shop"; docker compose up'},
        {"command": 'D="/srv/my apps/shop"; cd "$D"; docker compose up'},
        {"command": "docker compose $F up", "directory": "/srv/my apps", "environment": {"F": "-f shop/more.yaml"}},
        {"parameters": {"dirpath": "/srv/my apps/shop"}},
    ],
)
def test_command_is_read_as_a_shell_does(monkeypatch: pytest.MonkeyPatch, config: Config) -> None:
    assert owns_project(monkeypatch, config, "/srv/my apps/shop")


def test_unit_names_only_the_variables_that_it_expands(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "variables").write_text('FILE="/srv/my shop/compose.yaml"\nUPLOADS=/home/ann/shop\n')
    start = systemd.UnitCommand("docker", ("docker", "compose", "--file=${FILE}", "up"), False, 0, 0, 0, 0, 0, 0, 0)
    unit = systemd.UnitProperties(
        id="shop.service",
        load_state="loaded",
        active_state="inactive",
        job=(0, "/"),
        environment_files=((f"{tmp_path}/variables", False),),
        exec_start=(start,),
    )
    monkeypatch.setattr(systemd, "read_units", lambda *_: [unit])
    assert Definition.read([], [unit.id]).paths == {Path("/"), Path("/srv/my shop/compose.yaml")}


@pytest.mark.parametrize(
    ("labels", "is_own"),
    [
        ('"com.docker.compose.project=wiki,com.docker.compose.project.config_files=/wiki/compose.yaml"', False),
        ('{"com.docker.compose.project.config_files":"compose.yaml"}', False),
        ('"com.docker.compose.project=wiki"', True),  # from an image that Compose has built
        ('""', True),
    ],
)
def test_image_service_owns_no_container_of_compose(
    monkeypatch: pytest.MonkeyPatch, labels: str, *, is_own: bool
) -> None:
    monkeypatch.setattr(Engine, "call", lambda *_, **__: f"db running postgres:13 {labels}\n")
    (stranger,) = Engine("container:db", {"image": "postgres:17"}).list_strangers()
    assert stranger.is_own == is_own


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
