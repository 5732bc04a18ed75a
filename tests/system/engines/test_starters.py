"""The drivers refuse services that Docker, Podman, libvirt or Quadlet would also start."""

from collections.abc import Iterator

import pytest

from hacore.core.operations.driver import Config, StartRefusedError
from tests.support.service_handle import ServiceHandle, fails
from tests.system.engines.lab import IMAGE, LAB_MARKS, ONESHOT, EngineMachine

pytestmark = [*LAB_MARKS, pytest.mark.once]

APP = f"--name app {IMAGE} work app"
HOLDS: Config = {"holds": ["container:app", "guest:app"]}


@pytest.fixture(autouse=True)
def _remove_app(machine: EngineMachine) -> Iterator[None]:
    yield
    machine.run("""set +e; systemctl stop app; systemctl reset-failed; systemctl start docker
        docker rm -f $(docker ps -aq); podman rm -af; virsh destroy app; virsh undefine --nvram app
        rm -rf /srv/app /run/hacore /etc/systemd/system/app.service /etc/containers/systemd/*; systemctl daemon-reload
    """)


def read_refusal(machine: EngineMachine, sid: str = "unit:app", config: Config = HOLDS) -> str:
    with pytest.raises(StartRefusedError) as refusal:
        machine.open(sid, config).start()
    assert not machine.is_running("app")
    return str(refusal.value)


def check_start_is_undone(machine: EngineMachine, cause: str, sid: str = "unit:app", config: Config = HOLDS) -> None:
    with fails(cause):
        machine.open(sid, config).start()
    assert not machine.is_running("app")


def check_start(machine: EngineMachine) -> ServiceHandle:
    service = machine.open("unit:app", HOLDS).start()
    assert machine.is_running("app")
    return service


def test_restart_option_of_an_agent_stops_its_container(machine: EngineMachine, engine: str) -> None:
    """tests/unit/admin/cli/test_holds.py has the option on a command line."""
    parameters = {"image": IMAGE, "run_cmd": "work app", "run_opts": "--restart=on-failure:3"}
    config = {"agent": f"heartbeat:{engine}", "parameters": parameters}
    check_start_is_undone(machine, "restart policy on-failure", "ocf:app", config)


def test_existing_container_is_refused_until_the_advice_is_followed(machine: EngineMachine, engine: str) -> None:
    machine.run_ok(f"{engine} create --restart unless-stopped {APP}")
    machine.write_unit("app", ONESHOT, f"ExecStart={engine} start app", f"ExecStop={engine} stop app")
    read_refusal(machine, "ocf:app", {"agent": f"heartbeat:{engine}", "parameters": {"image": IMAGE, "reuse": True}})
    machine.run_ok(read_refusal(machine).split("`")[1])
    check_start(machine)


@pytest.mark.parametrize("setting", ["restart: '${POLICY:-no}'", "deploy: {restart_policy: {condition: any}}"])
def test_compose_override_behind_a_script_stops_the_service(machine: EngineMachine, setting: str) -> None:
    machine.write_project("app")
    machine.write("/srv/app/site.yml", f"services:\n  web: {{{setting}}}")
    machine.write("/srv/app/up", 'cd "$(dirname "$0")"\ndocker compose -f docker-compose.yml --file=site.yml up -d')
    machine.write("/srv/app/variables", "POLICY='always'")
    commands = "ExecStart=sh /srv/app/up", "ExecStop=docker compose -p app down"
    machine.write_unit("app", ONESHOT, "EnvironmentFile=/srv/app/variables", *commands)
    check_start_is_undone(machine, "the container app-web-1 has the restart policy always")


def test_compose_agent_is_refused(machine: EngineMachine) -> None:
    machine.write_project("app", "always")
    config = {"agent": "heartbeat:docker-compose", "parameters": {"dirpath": "/srv/app"}}
    assert "policy always" in read_refusal(machine, "ocf:app", config)


def test_policy_of_an_unrelated_container_does_not_count(machine: EngineMachine) -> None:
    machine.run_ok(f"docker run -d --restart always {IMAGE} work other")
    machine.write_project("app")
    check_start(machine)


def test_container_that_starts_with_the_engine_prevents_neither_start_nor_stop(machine: EngineMachine) -> None:
    """As at boot, dockerd starts an unrelated container while the unit waits for dockerd."""
    machine.write_project("app")
    machine.run_ok(f"""docker stop $(docker run -d --restart always {IMAGE} work other); systemctl stop docker.service
        printf '[Unit]\\nRequires=docker.service\\nAfter=docker.service' >> /etc/systemd/system/app.service""")
    check_start(machine).stop(20)
    assert machine.is_running("other")


def test_stopped_engine_is_not_started_by_the_search(machine: EngineMachine) -> None:
    machine.run_ok(f"docker create --restart=always {APP}")
    machine.write_unit("app", "ExecStart=docker start -a app")
    service = machine.open("unit:app", HOLDS)
    assert "the container app" in str(service("check_starters").found)
    machine.run_ok("systemctl stop docker.service")
    assert "container" not in str(service("check_starters").found)
    machine.write_project("app")
    agent = {"agent": "heartbeat:docker-compose", "parameters": {"dirpath": "/srv/app"}}
    assert not machine.open("ocf:app", agent)("check_starters").found
    assert not machine.has("pgrep dockerd")


def test_autostart_is_refused_until_the_advice_is_followed(machine: EngineMachine) -> None:
    machine.define_guest("app")
    machine.run_ok("virsh autostart app")
    machine.write_unit("app", ONESHOT, "ExecStart=virsh -c qemu:///system start app", "ExecStop=virsh destroy app")
    machine.run_ok(read_refusal(machine).split("`")[1])
    check_start(machine)


def test_quadlet_unit_is_refused_until_its_install_section_is_removed(machine: EngineMachine) -> None:
    source = "/etc/containers/systemd/app.container"
    machine.write(source, f"[Container]\nImage={IMAGE}\nExec=work app\n[Install]\nWantedBy=multi-user.target")
    machine.run_ok("systemctl daemon-reload")
    assert f"remove [Install] from {source}" in read_refusal(machine, config={})
    machine.run_ok(f"sed -i '/Install/,$d' {source}; systemctl daemon-reload")
    check_start(machine)


def test_policy_that_shows_only_after_the_start_stops_the_service(machine: EngineMachine, engine: str) -> None:
    machine.write("/srv/app/up.py", f"import os; os.system('{engine} run -d --restart always {APP}')")
    machine.write_unit("app", ONESHOT, "ExecStart=python3 /srv/app/up.py", f"ExecStop={engine} rm -f app")
    check_start_is_undone(machine, "the container app has the restart policy always")
