"""A declared container is monitored on its service's node, and stopped on the others."""

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.admin.explain.vocabulary import ServiceState
from hacore.core.findings.codes import WarningCode
from hacore.core.operations.driver import ServiceError
from tests.support.cluster_operator import expect_error, quote
from tests.support.service_handle import ServiceHandle
from tests.system.engines.lab import IMAGE, LAB_MARKS, ONESHOT, EngineCluster, EngineMachine

pytestmark = [*LAB_MARKS, pytest.mark.once]

CALLS = "/run/engine-calls"


def write_shop(machine: EngineMachine, **commands: str) -> None:
    """Write the unit and the project ``shop``, with the servers web and db, a one-shot container, and these."""
    machine.write_project("shop")
    commands = {"web": "work shop-web", "db": "work shop-db", "init": "sleep 0", **commands}
    lines = [f"  {name}: {{image: '{IMAGE}', command: {line}, network_mode: none}}" for name, line in commands.items()]
    machine.write("/srv/shop/docker-compose.yml", "\n".join(["services:", *lines]))


def start_shop(machine: EngineMachine, **commands: str) -> ServiceHandle:
    write_shop(machine, **commands)
    service = machine.open("unit:shop", {"holds": ["container:shop"]}).start()
    machine.run_ok("systemctl start shop; docker wait shop-init-1")
    return service


def test_one_server_of_a_project_is_monitored_without_calls_of_the_engine(machine: EngineMachine) -> None:
    service = start_shop(machine)
    assert service("watch_holds") == "active"
    machine.run_ok("cd /srv/shop; docker compose run --name once web test 1 = 2 || docker rm shop-init-1")
    assert service("watch_holds") == "active"
    machine.run_ok("pkill -STOP -x dockerd")  # a call would last until its timeout, and have no answer
    try:
        assert service("watch_holds") == "active"
    finally:
        machine.run_ok("pkill -CONT -x dockerd")
    machine.run_ok("docker kill shop-db-1; docker wait shop-db-1; docker rm once")
    assert service("watch_holds") == "it has lost docker/shop-db-1 of container:shop"
    machine.run_ok("systemctl stop docker.socket docker")
    assert service("watch_holds") == "unknown"
    machine.run_ok("systemctl start docker")
    service.stop(60)


def test_server_that_crashes_before_the_first_probe_is_a_failure(machine: EngineMachine) -> None:
    service = start_shop(machine, db="test 1 = 2")
    machine.run_ok("docker wait shop-db-1")
    assert service("watch_holds") == "it has lost docker/shop-db-1 of container:shop"
    service.stop(60)


@pytest.mark.parametrize("options", ["docker run", "podman run", "podman run --cgroups=split"])
def test_end_of_a_single_container_is_a_failure(machine: EngineMachine, options: str) -> None:
    engine = options.split(maxsplit=1)[0]
    start = f"ExecStart={options} -d --rm --network none --name box {IMAGE} work box"
    machine.write_unit("box", ONESHOT, "Delegate=yes", start, f"ExecStop={engine} stop box")
    service = machine.open("unit:box", {"holds": ["container:box"]}).start()
    machine.run_ok("systemctl start box")
    assert service("watch_holds") == "active"
    machine.run_ok(f"{engine} kill box; while {engine} inspect box; do sleep 0.2; done")
    assert service("watch_holds") == "it has lost container:box"
    service.stop(60)


def start_box(machine: EngineMachine, engine: str, option: str = "") -> ServiceHandle:
    """Start a unit whose container exits with 0 at SIGTERM, or with the code that is written to /srv/box/end."""
    machine.write("/srv/box/run", "trap 'exit 0' TERM; until [ -s /box/end ]; do sleep 0.2; done; exit $(cat /box/end)")
    machine.run_ok(f"rm -f /srv/box/end; {engine} rm -f box")
    start = f"ExecStart={engine} run -d {option} --network none -v /srv/box:/box --name box {IMAGE} sh /box/run"
    machine.write_unit("box", ONESHOT, start, f"ExecStop=-{engine} stop box")
    service = machine.open("unit:box", {"holds": ["container:box"]}).start()
    machine.run_ok("systemctl start box")
    return service


def end_box(machine: EngineMachine, engine: str, command: str) -> None:
    machine.run_ok(f"{command}; while {engine} ps | grep -w box; do sleep 0.2; done")


@pytest.mark.parametrize("option", ["", "--rm"])
def test_only_container_may_end_if_it_succeeds_by_itself(machine: EngineMachine, engine: str, option: str) -> None:
    lost = "it has lost container:box"
    ends = {"echo 0 > /srv/box/end": "intermittent", "echo 1 > /srv/box/end": lost}
    if (engine, option) != ("podman", "--rm"):  # Podman removes its record of the stop with the container
        ends[f"{engine} stop box"] = lost
    for command, expected in ends.items():
        service = start_box(machine, engine, option)
        assert service("watch_holds") == "active"
        end_box(machine, engine, command)
        assert (command, service("watch_holds"), service("watch_holds")) == (command, expected, expected)
        service.stop(60)


def test_one_shot_container_that_succeeds_before_the_first_probe_is_not_missing(machine: EngineMachine) -> None:
    """The stop of the previous run's container, which had the same name, does not count."""
    service = start_box(machine, "docker")
    assert service("watch_holds") == "active"
    service.stop(60)
    service = start_box(machine, "docker")
    end_box(machine, "docker", "echo 0 > /srv/box/end")
    assert service("watch_holds") == "intermittent"
    service.stop(60)


def test_server_that_exits_with_0_for_a_restart_of_its_engine_is_a_failure(machine: EngineMachine) -> None:
    service = start_box(machine, "docker")
    assert service("watch_holds") == "active"
    end_box(machine, "docker", "pkill -f '^sh /box/run'")
    machine.run_ok("systemctl reset-failed docker; systemctl restart docker")
    assert service("watch_holds") == "it has lost container:box"
    service.stop(60)


def test_renamed_container_is_neither_restarted_nor_left_behind(machine: EngineMachine) -> None:
    service = start_box(machine, "docker", "--rm")
    assert service("watch_holds") == "active"
    # Another container makes hacore ask for the names again.
    machine.run_ok(f"docker rename box crate; docker run -d --rm --network none --name other {IMAGE} work other")
    try:
        assert service("watch_holds") == "active"
        with pytest.raises(ServiceError, match="container:box"):
            service.stop(3)
    finally:
        machine.run_ok("docker rm -f crate other")
    service.stop(60)


def test_project_has_only_the_containers_of_compose_up(machine: EngineMachine) -> None:
    """Compose labels the images that it builds. Its server db has no port, and exits with 0 at `docker stop`."""
    machine.write("/srv/box/run", "trap 'exit 0' TERM; while :; do sleep 0.2; done")
    service = start_shop(machine, db="'sh /box/run', volumes: ['/srv/box:/box']")
    label = "com.docker.compose.project=shop"
    machine.run_ok(f"docker run -d --network none --name tool --label {label} {IMAGE} work tool")
    assert service("watch_holds") == "active"
    machine.run_ok("docker rm -f tool")
    assert service("watch_holds") == "active"
    assert machine.run_ok("docker stop shop-db-1 > /dev/null; docker wait shop-db-1").strip() == "0"
    assert service("watch_holds") == "it has lost docker/shop-db-1 of container:shop"
    service.stop(60)


def test_project_of_a_group_with_a_timer_is_monitored_between_the_runs(machine: EngineMachine) -> None:
    write_shop(machine)
    machine.write_unit("backup", "Type=oneshot", "ExecStart=sleep 1000")
    machine.write("/etc/systemd/system/backup.timer", "[Timer]\nOnCalendar=2099-01-01\nPersistent=true")
    config = {"members": ["unit:shop", "unit:backup.timer"], "holds": ["container:shop"]}
    service = machine.open("group:shop", config).start()
    machine.run_ok("systemctl start shop; docker wait shop-init-1")
    assert service("watch_holds") == "active"
    machine.run_ok("systemctl start --no-block backup; docker kill shop-db-1; docker wait shop-db-1")
    assert service("watch_holds") == "intermittent"
    machine.run_ok("systemctl stop backup")
    assert service("watch_holds") == "it has lost docker/shop-db-1 of container:shop"
    service.stop(60)


def test_one_container_of_the_agent_docker_compose_is_monitored(machine: EngineMachine) -> None:
    write_shop(machine, init="work shop-init")
    config = {"agent": "heartbeat:docker-compose", "parameters": {"dirpath": "/srv/shop"}}
    service = machine.open("ocf:shop", config).start()
    assert service("watch_holds") == ""
    machine.run_ok("docker kill shop-db-1; docker wait shop-db-1")
    assert service("watch_holds") == "it has lost docker/shop-db-1 of container:shop"
    service.stop(60)


def test_project_of_a_unit_runs_on_one_node_with_all_its_servers(cluster: EngineCluster) -> None:
    for machine in cluster.both:
        write_shop(machine)
    cluster.a.run_ok("systemctl start shop")
    operator = cluster.b.operator
    with expect_error(ErrorKind.REFUSED, "container:wiki"):
        operator.add("unit:shop", node="a", holds=["container:wiki"])
    assert "unit:shop" not in operator.export().get("services", {})
    operator.add("unit:shop", node="a", holds=["container:shop"])
    cluster.wait_for_state("unit:shop", ServiceState.RUNNING)
    with expect_error(ErrorKind.REFUSED, "container:wiki"):
        operator.set("unit:shop", holds=["container:wiki"])

    cluster.b.run_ok("cd /srv/shop; docker compose up -d")
    cluster.a.run_ok("docker kill shop-db-1; docker wait shop-db-1")
    cluster.wait_for_stop_of_copy("unit:shop")
    cluster.wait_for("the restart", lambda: cluster.list_copies("shop-db") == cluster.list_copies("shop-web") == ["a"])
    cluster.wait_for_state("unit:shop", ServiceState.RUNNING)


@pytest.mark.search
def test_other_node_switches_a_declared_guest_off_and_only_reports_a_mount(cluster: EngineCluster) -> None:
    mount = "mount --mkdir -t tmpfs none /srv/data"
    for machine in cluster.both:
        machine.define_guest("vm")
        starts = "ExecStart=virsh start vm", f"ExecStart={mount}"
        machine.write_unit("vm", ONESHOT, *starts, "ExecStop=umount /srv/data", "ExecStop=virsh destroy vm")
    cluster.a.operator.add("unit:vm", node="a", holds=["guest:vm", "mount:/srv/data"])
    cluster.b.run_ok(f"{mount}; virsh start vm")
    cluster.a.run_ok("virsh destroy vm")
    cluster.wait_for_warning(cluster.a, WarningCode.SECOND_COPY_RUNNING, "unit:vm", quote("hacore does not end"))
    cluster.wait_for("the restart", lambda: cluster.list_copies("vm") == ["a"])
    assert cluster.b.has("findmnt /srv/data")
