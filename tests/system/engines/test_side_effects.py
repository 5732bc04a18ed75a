"""A stop awaits the containers and guests that a service declares. Others that appear with its start are a warning."""

import pytest

from hacore.core.operations.driver import Config
from tests.support.service_handle import fails
from tests.system.engines.lab import IMAGE, LAB_MARKS, ONESHOT, EngineMachine

pytestmark = LAB_MARKS

RUN = f"run --rm --network none --name it {IMAGE} work it"
HOLDS: Config = {"holds": ["container:it"]}


def wait_for_container(machine: EngineMachine, engine: str = "docker") -> None:
    machine.run_ok(f"until {engine} top it; do sleep 0.2; done")


@pytest.mark.parametrize(
    ("command", "is_warned"),
    [
        (f"exec /run/renamed {RUN} slow", True),
        (f"/run/renamed {RUN.replace('--rm', '--rm -d')}; exec sleep 1000", True),
        (f"sleep 8; docker {RUN.replace('--rm', '--rm -d')}; exec sleep 1000", False),  # `add` demands the declaration
    ],
    ids=["attached", "detached", "late"],
)
def test_container_that_survives_its_command_fails_the_stop(
    machine: EngineMachine, command: str, is_warned: bool
) -> None:
    machine.run_ok("docker rm -f it; ln -sf /usr/bin/docker /run/renamed")
    service = machine.open("proc:it", {"command": command}).start()
    wait_for_container(machine)
    if is_warned:
        assert service("list_side_effects") == ["container:it"]
    assert service.find_escape()
    with fails("it still holds container:it"):
        service.with_settings(**HOLDS).stop(1)
    machine.run_ok("docker rm -f it")
    service.with_settings(**HOLDS).stop(30)


def test_compose_project_is_one_side_effect_also_while_its_engine_is_down(machine: EngineMachine) -> None:
    machine.write_project("it")
    machine.write_unit("it", ONESHOT, "WorkingDirectory=/srv/it", "ExecStart=docker compose up -d")
    service = machine.open("unit:it").start()
    machine.run_ok("systemctl start it")
    assert service("list_side_effects") == ["container:it"]
    machine.run_ok("systemctl stop docker.socket docker")
    assert service("list_side_effects") == ["container:it"]
    declared = service.with_settings(**HOLDS)
    with fails("their engine does not answer"):
        declared.stop(1)
    machine.run_ok("systemctl start docker; cd /srv/it; docker compose down")
    declared.stop(30)
    assert service("list_side_effects") == []


def test_late_container_of_a_wrapper_script_fails_the_stop(machine: EngineMachine, engine: str) -> None:
    """The container ignores SIGTERM, because Podman's conmon stays in the unit and passes that signal on."""
    machine.write("/run/wrapper", f"sleep 4\n{engine} {RUN.replace('--rm', '--rm -d')} slow\nexec sleep 1000")
    machine.write_unit("wrapper", "ExecStart=/bin/sh /run/wrapper")
    service = machine.open("unit:wrapper", HOLDS).start()
    wait_for_container(machine, engine)
    with fails("it still holds container:it"):
        service.stop(5)
    assert machine.is_running("it")
    machine.run_ok(f"{engine} rm -f it || {engine} rm -f it")  # without conmon, Podman's first attempt fails
    service.stop(30)


def test_unrelated_container_does_not_fail_the_stop(machine: EngineMachine, engine: str) -> None:
    config = {"command": f"exec {engine} {RUN}", **HOLDS}
    service = machine.open("proc:it", config).start()
    wait_for_container(machine, engine)
    assert service.find_escape()
    machine.run_ok(f"{engine} run -d --network none --name other {IMAGE} work other")
    service.stop(60)
    assert (machine.is_running("it"), machine.is_running("other")) == (False, True)
    machine.run_ok(f"{engine} rm -f other")


def test_podman_removes_a_container_that_is_killed_at_the_timeout(machine: EngineMachine) -> None:
    config = {"command": f"exec podman {RUN} slow", **HOLDS}
    service = machine.open("proc:it", config).start()
    wait_for_container(machine, "podman")
    service.stop(1)
    assert not machine.has("podman container exists it")


def test_quadlet_and_its_neighbour_are_contained(machine: EngineMachine) -> None:
    container = f"Image={IMAGE}\nExec=work quad slow\nVolume=/srv:/srv\nHealthCmd=true"
    machine.write("/etc/containers/systemd/quad.container", f"[Container]\n{container}\nStopTimeout=1")
    machine.run_ok("systemctl daemon-reload")
    machine.run_ok('python3 -Pc \'from hacore.admin.api.holds import *; check_holds("unit:quad", Resource("a"))\'')
    services = machine.open("proc:plain", {"command": "exec sleep 1000"}), machine.open("unit:quad")
    for _ in range(2):
        for service in services:
            service.start()
        machine.run_ok("systemctl start quad")
        for service in services:
            assert not service.find_escape()
            service("kill")
            assert not service.find_escape()
        assert not machine.is_running("quad")


def test_stop_succeeds_once_the_guest_has_ended(machine: EngineMachine) -> None:
    machine.define_guest("guest")
    machine.write_unit("vm", ONESHOT, "ExecStart=virsh start guest", "ExecStop=virsh shutdown guest")
    service = machine.open("unit:vm").start()
    machine.run_ok("systemctl start vm")
    assert service("list_side_effects") == ["guest:guest"]
    declared = service.with_settings(holds=["guest:guest"])
    with fails("it still holds guest:guest"):
        declared.stop(3)
    machine.run_ok("virsh destroy guest")
    declared.stop(10)


def test_container_of_an_agent_is_monitored_and_stopped(machine: EngineMachine, engine: str) -> None:
    config = {"agent": f"heartbeat:{engine}", "parameters": {"image": IMAGE, "run_cmd": "work box"}}
    service = machine.open("ocf:box", config).start()
    assert service.probe()
    assert service("list_side_effects") == []
    service.stop()
