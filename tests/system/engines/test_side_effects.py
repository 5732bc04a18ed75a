"""A stop awaits the containers and guests that a service declares. Others that appear with its start are a warning."""

import pytest

from hacore.core.operations.driver import Config
from tests.system.engines.lab import IMAGE, LAB_MARKS, ONESHOT, EngineMachine

pytestmark = LAB_MARKS

RUN = f"run --rm --network none --name it {IMAGE} work it"
HOLDS: Config = {"holds": ["container:it"]}


def is_contained(machine: EngineMachine, sid: str, config: Config) -> bool:
    answer = machine.call_driver("check_containment", sid, config)
    print(answer)
    assert answer.startswith("Containment")
    return "is_contained=True" in answer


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
    config = {"command": command}
    machine.run_ok("docker rm -f it; ln -sf /usr/bin/docker /run/renamed")
    assert machine.call_driver("start", "proc:it", config) == "None"
    if is_warned:
        machine.run_ok("until docker top it; do sleep 0.2; done")
        assert machine.call_driver("list_side_effects", "proc:it", config) == "['container:it']"
    machine.run_ok("until docker top it; do sleep 0.2; done")
    assert not is_contained(machine, "proc:it", config)
    assert "it still holds container:it" in machine.call_driver("stop", "proc:it", {**config, **HOLDS}, 1)
    machine.run_ok("docker rm -f it")
    assert machine.call_driver("stop", "proc:it", {**config, **HOLDS}, 30) == "None"


def test_compose_project_is_one_side_effect_also_while_its_engine_is_down(machine: EngineMachine) -> None:
    machine.write_project("it")
    machine.write_unit("it", ONESHOT, "WorkingDirectory=/srv/it", "ExecStart=docker compose up -d")
    assert machine.call_driver("start", "unit:it", {}) == "None"
    machine.run_ok("systemctl start it")
    assert machine.call_driver("list_side_effects", "unit:it", {}) == "['container:it']"
    machine.run_ok("systemctl stop docker.socket docker")
    assert machine.call_driver("list_side_effects", "unit:it", {}) == "['container:it']"
    assert "their engine does not answer" in machine.call_driver("stop", "unit:it", HOLDS, 1)
    machine.run_ok("systemctl start docker; cd /srv/it; docker compose down")
    assert machine.call_driver("stop", "unit:it", HOLDS, 30) == "None"
    assert machine.call_driver("list_side_effects", "unit:it", {}) == "[]"


@pytest.mark.parametrize("engine", ["docker", "podman"])
def test_late_container_of_a_wrapper_script_fails_the_stop(machine: EngineMachine, engine: str) -> None:
    """The container ignores SIGTERM, because Podman's conmon stays in the unit and passes that signal on."""
    machine.write("/run/wrapper", f"sleep 4\n{engine} {RUN.replace('--rm', '--rm -d')} slow\nexec sleep 1000")
    machine.write_unit("wrapper", "ExecStart=/bin/sh /run/wrapper")
    assert machine.call_driver("start", "unit:wrapper", HOLDS) == "None"
    machine.run_ok(f"until {engine} top it; do sleep 0.2; done")
    assert "it still holds container:it" in machine.call_driver("stop", "unit:wrapper", HOLDS, 5)
    assert machine.is_running("it")
    machine.run_ok(f"{engine} rm -f it || {engine} rm -f it")  # without conmon, Podman's first attempt fails
    assert machine.call_driver("stop", "unit:wrapper", HOLDS, 30) == "None"


@pytest.mark.parametrize("engine", ["docker", "podman"])
def test_unrelated_container_does_not_fail_the_stop(machine: EngineMachine, engine: str) -> None:
    config = {"command": f"exec {engine} {RUN}", **HOLDS}
    assert machine.call_driver("start", "proc:it", config) == "None"
    machine.run_ok(f"until {engine} top it; do sleep 0.2; done")
    assert not is_contained(machine, "proc:it", config)
    machine.run_ok(f"{engine} run -d --network none --name other {IMAGE} work other")
    assert machine.call_driver("stop", "proc:it", config, 60) == "None"
    assert (machine.is_running("it"), machine.is_running("other")) == (False, True)
    machine.run_ok(f"{engine} rm -f other")


def test_podman_removes_a_container_that_is_killed_at_the_timeout(machine: EngineMachine) -> None:
    config = {"command": f"exec podman {RUN} slow", **HOLDS}
    assert machine.call_driver("start", "proc:it", config) == "None"
    machine.run_ok("until podman top it; do sleep 0.2; done")
    assert machine.call_driver("stop", "proc:it", config, 1) == "None"
    assert not machine.has("podman container exists it")


def test_quadlet_and_its_neighbour_are_contained(machine: EngineMachine) -> None:
    container = f"Image={IMAGE}\nExec=work quad slow\nVolume=/srv:/srv\nHealthCmd=true"
    machine.write("/etc/containers/systemd/quad.container", f"[Container]\n{container}\nStopTimeout=1")
    machine.run_ok("systemctl daemon-reload")
    machine.run_ok('python3 -Pc \'from hacore.admin.api.holds import *; check_holds("unit:quad", Resource("a"))\'')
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
    assert machine.call_driver("list_side_effects", "unit:vm", {}) == "['guest:guest']"
    declared = {"holds": ["guest:guest"]}
    assert "it still holds guest:guest" in machine.call_driver("stop", "unit:vm", declared, 3)
    machine.run_ok("virsh destroy guest")
    assert machine.call_driver("stop", "unit:vm", declared, 10) == "None"


@pytest.mark.parametrize("engine", ["docker", "podman"])
def test_container_of_an_agent_is_monitored_and_stopped(machine: EngineMachine, engine: str) -> None:
    config = {"agent": f"heartbeat:{engine}", "parameters": {"image": IMAGE, "run_cmd": "work box"}}
    assert machine.call_driver("start", "ocf:box", config) == "None"
    assert machine.call_driver("probe", "ocf:box", config) == "True"
    assert machine.call_driver("list_side_effects", "ocf:box", config) == "[]"
    assert machine.call_driver("stop", "ocf:box", config, None) == "None"
    assert machine.call_driver("probe", "ocf:box", config) == "False"
