"""Containers and guests count as stopped, and leave their node, only when they have ended."""

import pytest

from tests.system.engines.lab import IMAGE, LAB_MARKS, ONESHOT, EngineCluster

pytestmark = LAB_MARKS

CONTAINER = f"--set parameters.image={IMAGE} --set 'parameters.run_cmd=work app'"
SLOW_STOP = "--stop-timeout 2 --holds container:app"
AGENT_OPTIONS = {"docker": CONTAINER, "docker-compose": "--set parameters.dirpath=/srv/app"}


def start(cluster: EngineCluster, sid: str, options: str = "") -> None:
    cluster.add(sid, options)
    cluster.wait_for("the start", lambda: cluster.a.is_running("app") and "running" in cluster.read_state(sid))


def check_move(cluster: EngineCluster, sid: str) -> None:
    """Request a move to b, which may fail; the service must not run twice."""
    cluster.a.run(f"hacore move {sid} b --no-wait")
    failure = "journalctl -u hacore | grep 'node=a from=relocate'"
    cluster.wait_for(
        "the end of the move",
        lambda: cluster.b.is_running("app") or any(machine.has(failure) for machine in cluster.both),
    )
    assert len(cluster.list_copies("app")) < 2, f"it runs twice\n{cluster.describe()}"


@pytest.mark.parametrize("agent", AGENT_OPTIONS)
def test_container_of_a_stopped_engine_does_not_run_twice(cluster: EngineCluster, agent: str) -> None:
    cluster.write_project("app")
    start(cluster, "ocf:app", f"--set agent=heartbeat:{agent} {AGENT_OPTIONS[agent]}")
    cluster.a.run_ok("systemctl stop docker.socket docker")
    warning = "hacore status | grep 'cannot be monitored'"
    cluster.wait_for("a move or a warning", lambda: cluster.b.is_running("app") or cluster.b.has(warning))
    check_move(cluster, "ocf:app")


def test_guest_that_ignores_its_shutdown_is_not_reported_as_stopped(cluster: EngineCluster) -> None:
    cluster.a.define_guest("app")
    cluster.a.write_unit("app", ONESHOT, "ExecStart=virsh start app", "ExecStop=virsh shutdown app")
    assert "the type libvirt" in cluster.a.run("hacore add unit:app --node a").stderr
    start(cluster, "unit:app", "--stop-timeout 3 --holds guest:app")
    cluster.a.run("hacore stop unit:app --no-wait")
    cluster.wait_for("the end of the stop", lambda: {"stopped", "error"} & {*cluster.read_state("unit:app")})
    assert "error" in cluster.read_state("unit:app") or not cluster.a.is_running("app"), cluster.describe()


def test_container_whose_stop_command_fails_does_not_run_twice(cluster: EngineCluster) -> None:
    cluster.write_project("app")
    start(cluster, "unit:app", "--stop-timeout 3 --holds container:app")
    cluster.a.run_ok("rm /srv/app/docker-compose.yml")
    check_move(cluster, "unit:app")


def test_container_that_outlasts_its_client_does_not_run_twice(cluster: EngineCluster) -> None:
    start(cluster, "proc:app", f"{SLOW_STOP} --command 'exec docker run --rm --name app {IMAGE} work app slow'")
    check_move(cluster, "proc:app")


def test_container_of_a_script_keeps_its_service_running_on_the_node(cluster: EngineCluster) -> None:
    for machine in cluster.both:
        machine.write_project("app")
        machine.write("/srv/app/run", "cd /srv/app; docker compose $1")
        machine.write_unit("app", ONESHOT, "ExecStart=sh /srv/app/run 'up -d'", "ExecStop=sh /srv/app/run down")
    start(cluster, "unit:app")
    cluster.wait_for_success(cluster.b, "hacore status | grep 'hacore node dismiss container:app'")
    assert "may belong to it" in cluster.b.run("hacore move unit:app b").stderr
    assert cluster.a.is_running("app")
    cluster.b.run_ok("hacore set unit:app --holds container:app; hacore move unit:app b")
    cluster.wait_until_on_b("app")
    assert not cluster.a.is_running("app")


def test_container_of_the_podman_agent_stays_in_its_scope(cluster: EngineCluster) -> None:
    cluster.add("ocf:app", f"--set agent=heartbeat:podman {CONTAINER}")
    failures = "journalctl -u hacore | grep operation_failed"
    cluster.wait_for("the start", lambda: "running" in cluster.read_state("ocf:app") or cluster.a.has(failures))
    assert not cluster.a.run(failures).stdout
    assert "/libpod-" in cluster.a.run_ok("podman exec app true; cat /proc/$(pgrep -x work)/cgroup")
    cluster.a.run_ok("hacore move ocf:app b")
    cluster.wait_until_on_b("app")
    assert not cluster.a.is_running("app")


def test_killed_podman_container_starts_again_on_its_node(cluster: EngineCluster) -> None:
    start(cluster, "proc:app", f"{SLOW_STOP} --command 'exec podman run --rm --name app {IMAGE} work app slow'")
    cluster.a.run("hacore stop proc:app")
    cluster.wait_for_state("proc:app", "stopped")
    assert not cluster.a.is_running("app")
    cluster.a.run("hacore start proc:app")
    cluster.wait_for("the second start", lambda: cluster.list_copies("app"))
    assert cluster.a.is_running("app"), cluster.describe()
