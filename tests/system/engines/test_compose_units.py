"""A refused Compose unit gets a command that works, and what starts at boot without a declaration is a warning."""

import re

import pytest

from hacore.admin.explain.vocabulary import ServiceState
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import has_warning
from tests.system.engines.lab import LAB_MARKS, ONESHOT, EngineCluster, EngineMachine

pytestmark = [*LAB_MARKS, pytest.mark.once]

FIND_PROJECT = """python3 -P <<'END'
from hacore.admin.api.compose_units import find_project
from hacore.services import systemd
project = find_project(systemd.read_units("unit:app", ["app.service"])[0])
print(project and f"{project.name} {project.file}".strip())
END"""
FILE = "/srv/shop/docker-compose.yml"


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (["WorkingDirectory=/srv/shop", "ExecStart=docker-compose up"], f"shop {FILE}"),
        ([f"ExecStart=/usr/bin/docker compose -p wiki -f {FILE} up -d --remove-orphans"], f"wiki {FILE}"),
        (["ExecStart=/bin/sh -c 'cd /srv/shop && docker compose up -d'"], f"shop {FILE}"),
        (["EnvironmentFile=/srv/variables", "ExecStart=docker compose --file=${FILE} up"], f"named {FILE}"),
        (["WorkingDirectory=/srv/shop", "ExecStart=docker compose up -d web"], "shop"),
        ([f"ExecStart=docker compose -f {FILE} -f /srv/site.yml up -d"], "shop"),
        (["WorkingDirectory=/srv/shop", "User=daemon", "ExecStart=docker compose up -d"], "None"),
        (["ExecStart=docker compose up -d"], "None"),
    ],
)
def test_project_is_that_which_the_unit_starts(machine: EngineMachine, lines: list[str], expected: str) -> None:
    """The file is named only if the type container would run the same project from it."""
    machine.write_project("shop")
    machine.write("/srv/site.yml", "services:\n  web: {hostname: site}")
    machine.write("/srv/variables", f"# a comment\nCOMPOSE_PROJECT_NAME='named'\nFILE={FILE}")
    machine.write_unit("app", *lines)
    machine.run_ok("systemctl daemon-reload; systemctl stop docker.service")
    assert machine.run_ok(FIND_PROJECT).strip() == expected
    assert not machine.has("pgrep dockerd")


def read_commands(machine: EngineMachine, command: str) -> list[str]:
    """Return the commands in the last paragraph of a refusal."""
    refused = machine.run(command)
    assert refused.returncode == 1, refused
    return re.findall(r"`([^`]+)`", refused.stderr.splitlines()[-1])


def test_printed_commands_add_a_compose_unit(cluster: EngineCluster) -> None:
    """The unit wiki runs already, and has a project with another name. That of shop has a restart policy."""
    cluster.write_project("wiki-app")
    cluster.write_project("shop", "unless-stopped")
    cluster.run_on_both("""cd /etc/systemd/system; mv wiki-app.service wiki.service
        printf '[Install]\nWantedBy=multi-user.target\n' >> shop.service; systemctl enable shop""")
    assert "policy unless-stopped" in cluster.a.run("hacore add unit:shop --node a --holds container:shop").stderr
    assert "unit:shop" not in cluster.a.operator.export().get("services", {})
    cluster.a.run_ok("systemctl start wiki shop")

    (add,) = read_commands(cluster.a, "hacore add unit:wiki --node a --comment 'our wiki'")
    assert add == "hacore add unit:wiki --node a --comment 'our wiki' --holds container:wiki-app"
    cluster.a.run_ok(add)
    retirement, add = read_commands(cluster.a, "hacore add unit:shop --holds container:shop --node a")
    cluster.run_on_both(retirement)
    cluster.a.run_ok(add)

    for sid, name in (("unit:wiki", "wiki-app"), ("container:shop", "shop")):
        cluster.a.operator.move(sid, "b")
        assert cluster.list_copies(name) == ["b"]


@pytest.mark.search
def test_restart_policy_behind_a_script_is_a_warning_also_after_a_failover(cluster: EngineCluster) -> None:
    for machine in cluster.both:
        machine.write_project("app", "unless-stopped")
        machine.write("/srv/app/run", "cd /srv/app; docker compose $1")
        machine.write_unit("app", ONESHOT, "ExecStart=sh /srv/app/run 'up -d'", "ExecStop=sh /srv/app/run down")
        machine.define_guest("other")
        machine.run_ok("virsh autostart other; systemctl stop docker.service")
    cluster.a.run_ok("systemctl start app")
    cluster.add("unit:app")
    for name in ("container:app", "guest:other"):
        cluster.wait_for_warning(cluster.b, WarningCode.AUTOSTART_UNOWNED, "a", f"hacore node dismiss {name}")
    assert not has_warning(cluster.b.operator.status(), WarningCode.AUTOSTART_UNOWNED, "b")
    assert not cluster.b.has("pgrep dockerd")
    cluster.b.operator.dismiss("guest:other")
    assert not has_warning(cluster.b.operator.status(), WarningCode.AUTOSTART_UNOWNED, "a", "guest:other")

    cluster.a.power_off()
    cluster.wait_until_on_b("app")
    cluster.wait_for_state("unit:app", ServiceState.UNMONITORED)
    assert has_warning(cluster.b.operator.status(), WarningCode.AUTOSTART_UNOWNED, "a", "container:app")
