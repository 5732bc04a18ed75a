"""The drivers find the containers and guests of a service, whichever program has asked for them."""

import pytest

from hacore.services import Config
from tests.system.engines.lab import IMAGE, LAB_MARKS, ONESHOT, EngineMachine

pytestmark = LAB_MARKS

RUN = f"run --rm --network none --name it {IMAGE} work it"


def is_contained(machine: EngineMachine, sid: str, config: Config) -> bool:
    answer = machine.call_driver("check_containment", sid, config)
    print(answer)
    assert answer.startswith("Containment")
    return "is_contained=True" in answer


@pytest.mark.parametrize(
    "command",
    [
        f"exec /run/renamed {RUN} slow",
        f"/run/renamed {RUN.replace('--rm', '--rm -d')}; exec sleep 1000",
        f"sleep 4; docker {RUN.replace('--rm', '--rm -d')}; exec sleep 1000",
    ],
    ids=["attached", "detached", "late"],
)
def test_container_that_survives_its_command_fails_the_stop(machine: EngineMachine, command: str) -> None:
    config = {"command": command}
    machine.run_ok("docker rm -f it; ln -sf /usr/bin/docker /run/renamed")
    assert machine.call_driver("start", "proc:it", config) == "None"
    machine.run_ok("until docker top it; do sleep 0.2; done")
    assert "/docker-" in machine.call_driver("stop", "proc:it", config, 1)
    assert not is_contained(machine, "proc:it", config)
    machine.run_ok("docker rm -f it")
    assert machine.call_driver("stop", "proc:it", config, 30) == "None"


@pytest.mark.parametrize("engine", ["docker", "podman"])
def test_late_container_of_a_wrapper_script_fails_the_stop(machine: EngineMachine, engine: str) -> None:
    """The container ignores SIGTERM, because Podman's conmon stays in the unit and passes that signal on."""
    machine.write("/run/wrapper", f"sleep 4\n{engine} {RUN.replace('--rm', '--rm -d')} slow\nexec sleep 1000")
    machine.write_unit("wrapper", "ExecStart=/bin/sh /run/wrapper")
    assert machine.call_driver("start", "unit:wrapper", {}) == "None"
    machine.run_ok(f"until {engine} top it; do sleep 0.2; done")
    assert "it has left the control group" in machine.call_driver("stop", "unit:wrapper", {}, 5)
    assert machine.is_running("it")
    machine.run_ok(f"{engine} rm -f it || {engine} rm -f it")  # without conmon, Podman's first attempt fails
    assert machine.call_driver("stop", "unit:wrapper", {}, 30) == "None"


@pytest.mark.parametrize("engine", ["docker", "podman"])
def test_unrelated_container_does_not_fail_the_stop(machine: EngineMachine, engine: str) -> None:
    config = {"command": f"exec {engine} {RUN}"}
    assert machine.call_driver("start", "proc:it", config) == "None"
    machine.run_ok(f"until {engine} top it; do sleep 0.2; done")
    assert not is_contained(machine, "proc:it", config)
    machine.run_ok(f"{engine} run -d --network none --name other {IMAGE} work other")
    assert machine.call_driver("stop", "proc:it", config, 60) == "None"
    assert (machine.is_running("it"), machine.is_running("other")) == (False, True)
    machine.run_ok(f"{engine} rm -f other")


def test_podman_removes_a_container_that_is_killed_at_the_timeout(machine: EngineMachine) -> None:
    config = {"command": f"exec podman {RUN} slow"}
    assert machine.call_driver("start", "proc:it", config) == "None"
    machine.run_ok("until podman top it; do sleep 0.2; done")
    assert machine.call_driver("stop", "proc:it", config, 1) == "None"
    assert not machine.has("podman container exists it")


def test_quadlet_and_its_neighbour_are_contained(machine: EngineMachine) -> None:
    container = f"Image={IMAGE}\nExec=work quad slow\nVolume=/srv:/srv\nHealthCmd=true"
    machine.write("/etc/containers/systemd/quad.container", f"[Container]\n{container}\nStopTimeout=1")
    machine.run_ok("systemctl daemon-reload")
    services: dict[str, Config] = {"proc:plain": {"command": "exec sleep 1000"}, "unit:quad": {}}
    for _ in range(2):
        for sid, config in services.items():
            assert machine.call_driver("start", sid, config) == "None"
        machine.run_ok("systemctl start quad")
        for sid, config in services.items():
            assert is_contained(machine, sid, config)
            assert machine.call_driver("kill", sid, config) == "None"
            assert is_contained(machine, sid, config)
        assert not machine.is_running("quad")


def test_stop_succeeds_once_the_guest_has_ended(machine: EngineMachine) -> None:
    machine.define_guest("guest")
    machine.write_unit("vm", ONESHOT, "ExecStart=virsh start guest", "ExecStop=virsh shutdown guest")
    assert machine.call_driver("start", "unit:vm", {}) == "None"
    machine.run_ok("systemctl start vm")
    assert "qemu" in machine.call_driver("stop", "unit:vm", {}, 10)
    machine.run_ok("virsh destroy guest")
    assert machine.call_driver("stop", "unit:vm", {}, 10) == "None"


@pytest.mark.parametrize("engine", ["docker", "podman"])
def test_container_of_an_agent_is_monitored_and_stopped(machine: EngineMachine, engine: str) -> None:
    config = {"agent": f"heartbeat:{engine}", "parameters": {"image": IMAGE, "run_cmd": "work box"}}
    assert machine.call_driver("start", "ocf:box", config) == "None"
    assert machine.call_driver("probe", "ocf:box", config) == "True"
    assert machine.call_driver("stop", "ocf:box", config, None) == "None"
    assert machine.call_driver("probe", "ocf:box", config) == "False"
