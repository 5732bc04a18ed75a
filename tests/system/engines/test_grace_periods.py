"""With the real engines: a container that saves gets its grace period, and each kill is reported."""

import json

import pytest

from hacore.services.stop_activity import FIRST_WORK_S
from tests.system.engines.lab import IMAGE, LAB_MARKS, ONESHOT, EngineMachine

pytestmark = [*LAB_MARKS, pytest.mark.once]

TIMEOUT_S = 4.0
STEPS = " ".join(map(str, range(int(FIRST_WORK_S) + 4)))
SERVERS = {
    "saves": f"for step in {STEPS}; do cat /bin/busybox > /data; sleep 1; done",
    "quick": "sleep 0.5",
    "idle": "sleep 1000",
    "endless": "while :; do cat /bin/busybox > /data; sleep 1; done",
}
"""By name: what each does after SIGTERM."""
VOLUME = "/srv/servers:/servers"


@pytest.fixture(autouse=True)
def servers(machine: EngineMachine) -> None:
    machine.run_ok("rm -rf /srv/servers; mkdir /srv/servers")
    for name, save in SERVERS.items():
        lines = f"save() {{ {save}; touch /servers/{name}.saved; exit 0; }}", "trap save TERM"
        machine.write(f"/srv/servers/{name}", "\n".join([*lines, f"touch /servers/{name}.ready", "sleep 1000 & wait"]))


def stop(machine: EngineMachine, sid: str, config: dict[str, object], *names: str) -> list[str]:
    """Start the service, stop it when its servers are ready, and return the causes of the kills."""
    service = machine.open(sid, config).start()
    for name in names:
        machine.run_ok(f"until test -e /srv/servers/{name}.ready; do sleep 0.1; done")
    kills: list[str] = service("stop_with_extension", TIMEOUT_S)
    return kills


def describe_server(name: str, grace: str) -> dict[str, object]:
    common = {"image": IMAGE, "network_mode": "none", "restart": "no", "volumes": [VOLUME]}
    return {**common, "command": f"sh /servers/{name}", "stop_grace_period": grace}


def describe_container(engine: str, name: str, grace_s: int) -> dict[str, object]:
    options = f"--stop-timeout={grace_s} --volume={VOLUME} --network=none"
    return {"engine": engine, "image": IMAGE, "command": f"sh /servers/{name}", "options": options}


@pytest.mark.parametrize(("engine", "grace_s"), [("podman", 600), ("docker", -1)])
def test_container_that_saves_gets_its_stop_timeout(machine: EngineMachine, engine: str, grace_s: int) -> None:
    assert stop(machine, "container:app", describe_container(engine, "saves", grace_s), "saves") == []
    assert machine.has("test -e /srv/servers/saves.saved")


@pytest.mark.parametrize(("name", "grace_s", "is_idle"), [("idle", 600, True), ("endless", 6, False)])
def test_kill_of_a_container_is_reported(machine: EngineMachine, name: str, grace_s: int, is_idle: bool) -> None:
    (cause,) = stop(machine, "container:app", describe_container("docker", name, grace_s), name)
    assert cause.startswith("the container app had not ended")
    assert cause.endswith("was idle") == is_idle


def test_long_save_takes_no_time_from_the_next_container(machine: EngineMachine) -> None:
    last = describe_server("saves", "10m") | {"depends_on": ["quick"]}
    machine.write(
        "/srv/app/compose.yaml", json.dumps({"services": {"quick": describe_server("quick", "10s"), "saves": last}})
    )
    assert stop(machine, "container:app", {"compose": "/srv/app/compose.yaml"}, "saves", "quick") == []
    assert machine.has("test -e /srv/servers/saves.saved -a -e /srv/servers/quick.saved")


@pytest.mark.parametrize(("name", "grace", "kills"), [("saves", "10m", 0), ("idle", "3s", 1)])
def test_unit_that_runs_compose(machine: EngineMachine, name: str, grace: str, kills: int) -> None:
    machine.write("/srv/shop/compose.yaml", json.dumps({"services": {"db": describe_server(name, grace)}}))
    commands = "ExecStart=docker compose up -d", "ExecStop=docker compose down"
    machine.write_unit("shop", ONESHOT, "WorkingDirectory=/srv/shop", "TimeoutStopSec=1h", *commands)
    causes = stop(machine, "unit:shop", {"holds": ["container:shop"]}, name)
    assert causes == ["the container shop-db-1 had not ended within its grace period"] * kills
    assert machine.has(f"test -e /srv/servers/{name}.saved") != bool(kills)


@pytest.mark.parametrize(("name", "grace_s", "kills"), [("saves", 600, 0), ("idle", 2, 1)])
def test_quadlet(machine: EngineMachine, name: str, grace_s: int, kills: int) -> None:
    container = f"Image={IMAGE}", f"Exec=sh /servers/{name}", f"Volume={VOLUME}", f"StopTimeout={grace_s}"
    lines = "[Container]", *container, "[Service]", "TimeoutStopSec=1h"
    machine.write("/etc/containers/systemd/single.container", "\n".join(lines))
    machine.run_ok("systemctl daemon-reload")
    assert len(stop(machine, "unit:single", {}, name)) == kills
    assert machine.has(f"test -e /srv/servers/{name}.saved") != bool(kills)
