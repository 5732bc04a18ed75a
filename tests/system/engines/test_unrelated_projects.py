"""A container or project that only has the name of a service is reported, and hacore never ends it."""

from pathlib import PurePosixPath

import pytest

from hacore.admin.explain.vocabulary import ServiceState
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import ServiceOptions, quote
from tests.support.service_handle import fails
from tests.system.engines.lab import IMAGE, LAB_MARKS, EngineCluster, EngineMachine

pytestmark = [*LAB_MARKS, pytest.mark.once]

FILE = "/srv/shop/docker-compose.yml"
OTHER = PurePosixPath("/home/ann/shop")
AGENT = {"agent": "heartbeat:docker-compose", "parameters.dirpath": "/srv/shop"}
SCRIPT = "cd /srv/shop && docker compose up"


def start_unrelated_project(machine: EngineMachine, restart: str = "no") -> None:
    service = f"image: '{IMAGE}', command: work unrelated, restart: '{restart}', network_mode: none"
    machine.write(f"{OTHER}/docker-compose.yml", f"services:\n  web: {{{service}}}")
    machine.run_ok(f"cd {OTHER}; docker compose up -d")


@pytest.mark.parametrize(
    ("sid", "options"),
    [
        ("container:shop", ServiceOptions(set={"compose": FILE})),
        ("unit:shop", ServiceOptions(holds=["container:shop"])),
        ("proc:shop", ServiceOptions(command=SCRIPT, holds=["container:shop"])),
        ("ocf:shop", ServiceOptions(set=AGENT)),
    ],
    ids=["container", "unit", "proc", "agent"],
)
def test_standby_reports_an_unrelated_project_and_stops_a_copy(
    cluster: EngineCluster, sid: str, options: ServiceOptions
) -> None:
    cluster.write_project("shop")
    cluster.add(sid, **options)
    cluster.wait_for("the start", lambda: cluster.a.is_running("shop"))
    start_unrelated_project(cluster.b)
    cluster.wait_for_warning(cluster.a, WarningCode.SECOND_COPY_RUNNING, sid, quote("hacore does not end"))
    assert cluster.b.is_running("unrelated")

    cluster.b.run_ok(f"cd {OTHER}; docker compose down; cd /srv/shop; docker compose up -d")
    cluster.wait_for("the end of the copy", lambda: cluster.list_copies("shop") == ["a"])


@pytest.mark.search
def test_unrelated_project_with_a_restart_policy_survives_on_the_former_node(cluster: EngineCluster) -> None:
    cluster.write_project("shop")
    cluster.add("unit:shop", holds=["container:shop"])
    cluster.wait_for("the start", lambda: cluster.a.is_running("shop"))
    cluster.a.power_off()
    cluster.wait_until_on_b("shop")
    cluster.a.boot()
    cluster.a.run_ok("systemctl start docker")
    start_unrelated_project(cluster.a, restart="always")
    cluster.wait_for_warning(cluster.b, WarningCode.SECOND_COPY_RUNNING, "unit:shop", quote("hacore does not end"))
    assert cluster.a.is_running("unrelated")


def test_failover_of_a_unit_does_not_replace_an_unrelated_project(cluster: EngineCluster) -> None:
    cluster.write_project("shop")
    cluster.add("unit:shop", holds=["container:shop"])
    cluster.wait_for("the start", lambda: cluster.a.is_running("shop"))
    start_unrelated_project(cluster.b)
    cluster.a.power_off()
    cluster.wait_for_state("unit:shop", ServiceState.FAILED)
    assert (cluster.b.is_running("unrelated"), cluster.b.is_running("shop")) == (True, False)


def test_own_node_ends_nothing_of_an_unrelated_project(machine: EngineMachine) -> None:
    machine.write_project("shop")
    service = machine.open("container:shop", {"compose": FILE}).start()
    machine.write(f"{OTHER}/docker-compose.yml", f"services:\n  job: {{image: '{IMAGE}', network_mode: none}}")
    machine.run_ok(f"cd {OTHER}; docker compose run -d job work unrelated")
    machine.run_ok("docker network create --internal --label com.docker.compose.project=shop shop_unused")
    service("unlock", True)
    with fails("hacore does not end it"):
        service("stop", 0)
    assert (machine.is_running("shop"), machine.is_running("unrelated")) == (False, True)
    assert machine.has("docker network inspect shop_unused")
    with fails("hacore does not end it") as refusal:
        service("start")
    assert "rm --force" not in str(refusal.value)


def test_container_with_the_name_is_stopped_only_if_it_has_the_image(machine: EngineMachine, engine: str) -> None:
    service = machine.open("container:web", {"engine": engine, "image": IMAGE})
    machine.run_ok(f"{engine} tag {IMAGE} localhost/work:older; {engine} tag {IMAGE} localhost/other:latest")
    for image, is_stopped in (("localhost/work:older", True), ("localhost/other:latest", False)):
        machine.run_ok(f"{engine} run -d --name web {image} work web")
        starters = service("check_starters")
        assert (bool(starters.found), bool(starters.stop_commands)) == (True, is_stopped)
        machine.run_ok(f"{engine} stop web; {engine} rm web")
