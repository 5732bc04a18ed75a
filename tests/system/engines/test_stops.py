"""Containers and guests count as stopped, and leave their node, only when they have ended."""

from contextlib import suppress
from typing import Unpack

import pytest

from hacore.admin.api.status_reader import ClusterStatus
from hacore.admin.cli.json_output import ErrorKind
from hacore.admin.explain.vocabulary import ServiceState
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import CommandError, ServiceOptions, expect_error, has_condition, quote
from tests.system.engines.lab import IMAGE, LAB_MARKS, ONESHOT, EngineCluster

pytestmark = [*LAB_MARKS, pytest.mark.once]

CONTAINER = {"parameters.image": IMAGE, "parameters.run_cmd": "work app"}
AGENT_SETTINGS = {"docker": CONTAINER, "docker-compose": {"parameters.dirpath": "/srv/app"}}


def start(cluster: EngineCluster, sid: str, **options: Unpack[ServiceOptions]) -> None:
    cluster.add(sid, **options)
    cluster.wait_for("the start", lambda: cluster.a.is_running("app") and cluster.is_running(sid))


def start_slow_container(cluster: EngineCluster, engine: str) -> None:
    """Start proc:app, whose container outlasts its stop timeout."""
    command = f"exec {engine} run --rm --name app {IMAGE} work app slow"
    start(cluster, "proc:app", stop_timeout=2, holds=["container:app"], command=command)


def check_move(cluster: EngineCluster, sid: str) -> None:
    """Request a move to b, which may fail; the service must not run twice."""
    with suppress(CommandError):
        cluster.a.operator.move(sid, "b", no_wait=True)
    failure = "journalctl -u hacore | grep 'node=a from=relocate'"
    cluster.wait_for(
        "the end of the move",
        lambda: cluster.b.is_running("app") or any(machine.has(failure) for machine in cluster.both),
    )
    assert len(cluster.list_copies("app")) < 2, f"it runs twice\n{cluster.describe()}"


@pytest.mark.parametrize("agent", AGENT_SETTINGS)
def test_container_of_a_stopped_engine_does_not_run_twice(cluster: EngineCluster, agent: str) -> None:
    cluster.write_project("app")
    start(cluster, "ocf:app", set={"agent": f"heartbeat:{agent}", **AGENT_SETTINGS[agent]})
    cluster.a.run_ok("systemctl stop docker.socket docker")

    def has_warned() -> bool:
        warnings = cluster.b.operator.list_warnings()
        return has_condition(warnings, WarningCode.SERVICE_PROBLEM, "ocf:app", quote("cannot be monitored"))

    cluster.wait_for("a move or a warning", lambda: cluster.b.is_running("app") or has_warned())
    check_move(cluster, "ocf:app")


def test_guest_that_ignores_its_shutdown_is_not_reported_as_stopped(cluster: EngineCluster) -> None:
    cluster.a.define_guest("app")
    cluster.a.write_unit("app", ONESHOT, "ExecStart=virsh start app", "ExecStop=virsh shutdown app")
    with expect_error(ErrorKind.REFUSED, quote("the type libvirt")):
        cluster.a.operator.add("unit:app", node="a")
    start(cluster, "unit:app", stop_timeout=3, holds=["guest:app"])
    cluster.a.operator.stop("unit:app", no_wait=True)

    def has_stop_ended(status: ClusterStatus) -> bool:
        is_shown_as_stopped = status.service_states["unit:app"] is ServiceState.STOPPED
        return is_shown_as_stopped or status.services["unit:app"].state in {"stopped", "error"}

    status = cluster.wait_for_status(cluster.b, "the end of the stop", has_stop_ended)
    assert status.services["unit:app"].state == "error" or not cluster.a.is_running("app"), cluster.describe()


@pytest.mark.search
def test_container_whose_stop_command_fails_does_not_run_twice(cluster: EngineCluster) -> None:
    cluster.write_project("app")
    start(cluster, "unit:app", stop_timeout=3, holds=["container:app"])
    cluster.a.run_ok("rm /srv/app/docker-compose.yml")
    check_move(cluster, "unit:app")


@pytest.mark.search
def test_container_that_outlasts_its_client_does_not_run_twice(cluster: EngineCluster) -> None:
    start_slow_container(cluster, "docker")
    check_move(cluster, "proc:app")


@pytest.mark.search
def test_container_of_a_script_keeps_its_service_running_on_the_node(cluster: EngineCluster) -> None:
    for machine in cluster.both:
        machine.write_project("app")
        machine.write("/srv/app/run", "cd /srv/app; docker compose $1")
        machine.write_unit("app", ONESHOT, "ExecStart=sh /srv/app/run 'up -d'", "ExecStop=sh /srv/app/run down")
    for machine in cluster.both:
        machine.run_ok("sed -i \"s/restart: 'no'/restart: on-failure/\" /srv/app/docker-compose.yml")
    with expect_error(ErrorKind.FAILED, quote("restart policy") + " on-failure", "set unit:app --holds container:app"):
        cluster.a.operator.add("unit:app", node="a")
    for machine in cluster.both:
        machine.run_ok("sed -i \"s/restart: on-failure/restart: 'no'/\" /srv/app/docker-compose.yml")
    cluster.a.run_ok("docker update --restart=no app-web-1")
    cluster.wait_for_warning(cluster.b, WarningCode.SIDE_EFFECT, "unit:app", "hacore node dismiss container:app")
    with expect_error(ErrorKind.REFUSED, quote("may belong to it")):
        cluster.b.operator.move("unit:app", "b")
    assert cluster.a.is_running("app")
    cluster.b.operator.set("unit:app", holds=["container:app"])
    cluster.b.operator.move("unit:app", "b")
    cluster.wait_until_on_b("app")
    assert not cluster.a.is_running("app")


@pytest.mark.search
def test_container_of_the_podman_agent_stays_in_its_scope(cluster: EngineCluster) -> None:
    cluster.add("ocf:app", set={"agent": "heartbeat:podman", **CONTAINER})
    failures = "journalctl -u hacore | grep operation_failed"
    cluster.wait_for("the start", lambda: cluster.is_running("ocf:app") or cluster.a.has(failures))
    assert not cluster.a.run(failures).stdout
    assert "/libpod-" in cluster.a.run_ok("podman exec app true; cat /proc/$(pgrep -x work)/cgroup")
    cluster.a.operator.move("ocf:app", "b")
    cluster.wait_until_on_b("app")
    assert not cluster.a.is_running("app")


@pytest.mark.search
def test_killed_podman_container_starts_again_on_its_node(cluster: EngineCluster) -> None:
    start_slow_container(cluster, "podman")
    with suppress(CommandError):
        cluster.a.operator.stop("proc:app")
    cluster.wait_for_state("proc:app", ServiceState.STOPPED)
    assert not cluster.a.is_running("app")
    with suppress(CommandError):
        cluster.a.operator.start("proc:app")
    cluster.wait_for("the second start", lambda: cluster.list_copies("app"))
    assert cluster.a.is_running("app"), cluster.describe()
