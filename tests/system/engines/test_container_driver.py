"""The type ``container`` with the real Docker and Podman. What runs is observed in the kernel."""

import json
import os
import shlex
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import pytest

from hacore.core.operations.driver import Config
from hacore_lab.testing.driver_contract import DriverCall, DriverContract, ExampleService
from tests.support.needs import check_needs, needs
from tests.support.processes import attach_loop, run_command
from tests.support.service_handle import ServiceHandle, fails
from tests.system.engines.lab import IMAGE, LAB_MARKS, EngineMachine

pytestmark = LAB_MARKS

SID, SLICE = "container:my-app", r"/sys/fs/cgroup/hacore.slice/hacore-my\x2dapp.slice"
FIND = "pgrep -f '^/bin/sh /bin/work (app|db)'"
WORK = {"image": IMAGE, "command": "work app", "network_mode": "none"}
Start = Callable[..., ServiceHandle]
only_docker = pytest.mark.parametrize("engine", ["docker"])


@pytest.fixture
def start(machine: EngineMachine, engine: str) -> Iterator[Start]:
    """Start SID from the image, with these settings, or from a Compose ``project``."""
    service = machine.open(SID)

    def start(project: Config | None = None, **settings: object) -> ServiceHandle:
        form = write_project(machine, project) if project else {"image": IMAGE, "command": "work app"}
        service.config = {"engine": engine, **form, **settings}
        return service.start()

    yield start
    service("stop", 0)


@pytest.fixture
def disk(machine: EngineMachine) -> Iterator[str]:
    check_needs(needs("/dev/loop-control", "mkfs.ext4").mark)
    run_command("mkfs.ext4", "-q", machine.shared / "disk", "8M")
    with attach_loop(machine.shared / "disk") as device:
        machine.run_ok(f"mknod {device} b 7 {os.minor(Path(device).stat().st_rdev)}")
        yield device


def write_project(machine: EngineMachine, project: Config) -> Config:
    machine.write("/srv/app/compose.yaml", json.dumps(project))
    machine.run_ok("systemctl start podman.socket")
    return {"compose": "/srv/app/compose.yaml"}


def crash(machine: EngineMachine, name: str = "(app|db)") -> None:
    """Return when the processes have ended. A container's first process loses its command line well before that."""
    machine.run_ok(f"""
        while pids=$(pgrep -f '^/bin/sh /bin/work {name}'); do
            kill -KILL $pids || true
            while ps -o state= $pids | grep -qv Z; do sleep 0.01; done
        done
    """)


def without_engine(machine: EngineMachine, engine: str) -> AbstractContextManager[None]:
    """Podman has no daemon that could be stopped, so its program is taken away."""
    if engine == "podman":
        return machine.change("mv /usr/bin/podman /usr/bin/away", "mv /usr/bin/away /usr/bin/podman")
    return machine.change("systemctl stop docker.socket docker", "systemctl reset-failed; systemctl start docker")


class TestContract(DriverContract):
    @pytest.fixture(params=["image", "compose", "group"])
    def service(self, request: pytest.FixtureRequest, engine: str, machine: EngineMachine) -> ExampleService:
        sid, config = SID, dict[str, Any](engine=engine, image=IMAGE, command="work app")
        if request.param == "compose":
            services = {"app": {**WORK, "restart": "always"}, "db": {**WORK, "command": "work db"}}
            config = {"engine": engine, **write_project(machine, {"services": services})}
        if request.param == "group":
            config["options"] = "--health-cmd true"
            members = {
                "my-app": config,
                "db": {"command": "exec /bin/bash -c 'exec -a \"/bin/sh /bin/work db\" sleep 99d'"},
            }
            sid, config = "group:all", {"members": [SID, "proc:db"], **members}
        return ExampleService(sid, config, lambda: machine.run(FIND).stdout, lambda: crash(machine))

    @pytest.fixture
    def call(self, service: ExampleService, machine: EngineMachine) -> Iterator[DriverCall]:
        yield (call := machine.open(service.sid, service.config))
        call("stop", 0)


def test_restart_policy_cannot_undo_a_kill(machine: EngineMachine, engine: str, start: Start) -> None:
    service = start(command="work app slow")
    assert service("read_details").control_group == SLICE
    assert service("list_main_pids") == [int(machine.run_ok(FIND))]
    machine.run_ok(f"{engine} update --restart=always my-app")
    with without_engine(machine, engine):
        assert service("probe")
        service("kill")
        assert not service("probe")
    assert not machine.has(f"systemctl daemon-reload; {engine} stop -t 0 my-app || true; {engine} start my-app")
    assert not machine.is_running("app")
    service("start")
    assert machine.is_running("app")


@pytest.mark.parametrize("method", [("kill",), ("stop", 5)], ids=["kill", "stop"])
def test_address_ends_without_the_engine(machine: EngineMachine, engine: str, start: Start, method: tuple[str]) -> None:
    machine.run_ok(f"{engine} network inspect lan || {engine} network create --internal --subnet 192.0.2.0/24 lan")
    service = start(options="--network lan --ip 192.0.2.9")
    ping = "busybox ping -c 1 -W 2 192.0.2.9"
    with without_engine(machine, engine):
        crash(machine)
        assert machine.has(ping), "the engine's namespace outlives the container"
        with fails("the container my-app has ended"):
            service("probe")
        service(*method)
        assert not machine.has(ping)
    service("stop", 0)
    machine.run_ok(f"{engine} network rm lan")


@only_docker
def test_hanging_engine_prevents_no_probe_and_no_kill(machine: EngineMachine, start: Start) -> None:
    service = start()
    machine.run_ok("pkill -STOP -x dockerd")
    assert service("probe")
    service("kill")
    assert not machine.is_running("app")
    assert not service("probe")
    machine.run_ok("pkill -CONT -x dockerd")


def test_aborted_start_ends_with_its_stop(machine: EngineMachine, engine: str) -> None:
    app = {**WORK, "depends_on": {"db": {"condition": "service_completed_successfully"}}}
    project = write_project(machine, {"services": {"app": app, "db": {**WORK, "command": "work db"}}})
    service = machine.open(SID).with_settings(engine=engine, **project)
    with fails("aborted"):
        service("start_and_abort", SLICE)
    service.stop(0)
    assert not machine.is_running("db")


@only_docker
def test_incomplete_start_is_cleaned_up_only_with_the_engine(machine: EngineMachine, start: Start) -> None:
    app = {**WORK, "depends_on": {"db": {"condition": "service_completed_successfully"}}}
    with fails("compose timed out"):
        start({"services": {"app": app, "db": {**WORK, "command": "work db"}}}, start_timeout_s=10)
    assert machine.open(SID).find_escape()
    with without_engine(machine, "docker"), fails("not available"):
        machine.open(SID)("kill")
    assert not machine.is_running("db")


def test_project_is_complete_while_its_servers_run(machine: EngineMachine, engine: str, start: Start) -> None:
    """Also covers included files, profiles, variables, and the order and the signals of a stop."""
    script = "trap 'echo $$0 >> /srv/order; exit 0' USR1; while sleep 0.2; do :; done"
    server = {**WORK, "restart": "always", "stop_signal": "SIGUSR1", "volumes": ["/srv/app:/srv"]}
    db = {**server, "command": ["sh", "-c", script, "${NAME}"], "cgroup_parent": "other.slice", "profiles": ["all"]}
    machine.write("/srv/app/db.yaml", json.dumps({"services": {"db": db}}))
    web = {**server, "command": ["sh", "-c", script, "web"], "depends_on": ["db"]}
    job = {**WORK, "command": "sh -c 'until test -e /srv/done; do sleep 0.2; done'", "volumes": ["/srv/app:/srv"]}
    machine.run_ok("rm -f /srv/app/{done,order}")
    project = {"include": ["db.yaml"], "services": {"web": web, "job": job, "app": WORK}}
    service = start(project, environment={"NAME": "db", "COMPOSE_PROFILES": "all"})
    assert machine.run_ok(f"{engine} inspect -f '{{{{.HostConfig.RestartPolicy.Name}}}}' my-app-db-1") == "no\n"
    machine.run_ok(f"rm /srv/app/*.yaml; touch /srv/app/done; {engine} wait my-app-job-1")
    assert service("probe")
    with without_engine(machine, engine):
        assert service("probe")
    crash(machine, "app")
    with fails("my-app-app-1 has ended"):
        service("probe")
    service("stop", 60)
    assert machine.run_ok("cat /srv/app/order").split() == ["web", "db"]
    assert not machine.run_ok(f"{engine} ps -aq")


def test_ordinary_project_starts_as_with_compose(machine: EngineMachine, engine: str, start: Start) -> None:
    """It has an override file, a secret from a variable, and a job that disables the health check."""
    job = {**WORK, "command": "true", "healthcheck": {"disable": True}}
    secrets = {"secrets": {"word": {"environment": "WORD"}}}
    override = {"services": {"app": {"secrets": ["word"]}}, **secrets}
    machine.write("/srv/app/docker-compose.override.yml", json.dumps(override))
    machine.write("/srv/app/docker-compose.override.yaml", json.dumps({"services": {"ignored": WORK}}))
    try:
        service = start({"services": {"app": WORK, "job": job}}, environment={"WORD": "open"})
        project = json.loads(machine.run_ok(f"cd /srv/app; {engine} compose config --format=json 2> /dev/null"))
    finally:
        machine.run_ok("rm /srv/app/*.override.*")
    assert ("word" in project["secrets"], "ignored" in project["services"]) == (True, False)
    assert not machine.has(f"{engine} inspect my-app-ignored-1")
    machine.run_ok(f"{engine} wait my-app-job-1")
    assert service("probe")
    machine.run_ok(f"{engine} exec my-app-app-1 sh -c 'read word < /run/secrets/word; test $word = open'")


def test_project_with_a_network_and_replicas(machine: EngineMachine, engine: str, start: Start) -> None:
    """It also has a secret from .env, a fixed name, and an optional dependency in another profile."""
    db: dict[str, Any] = {"image": IMAGE, "command": "work db", "container_name": "db", "env_file": ".env"}
    db |= {"secrets": ["word"], "networks": {"lan": {"ipv4_address": "198.51.100.9"}}}
    db["healthcheck"] = {"test": ["CMD", "true"], "interval": "1s"}
    needs = {"db": {"condition": "service_healthy"}, "debug": {"condition": "service_started", "required": False}}
    app = {**WORK, "deploy": {"replicas": 2}, "depends_on": needs}
    lan = {"internal": True, "ipam": {"config": [{"subnet": "198.51.100.0/24"}]}}
    services = {"app": app, "db": db, "debug": {**WORK, "profiles": ["debug"]}}
    machine.write("/srv/app/.env", "WORD=open")
    service = start({"services": services, "networks": {"lan": lan}, "secrets": {"word": {"environment": "WORD"}}})
    machine.run_ok("rm /srv/app/.env")
    machine.run_ok(f"{engine} exec db sh -c 'read word < /run/secrets/word; test $word$WORD = openopen'")
    assert len(service("list_main_pids")) == 3
    ping = "busybox ping -c 1 -W 2 198.51.100.9"
    assert machine.has(ping)
    service("kill")
    assert not machine.has(ping)
    assert not machine.has(FIND)


def test_grace_period_gives_a_container_more_time(machine: EngineMachine, start: Start) -> None:
    saving = "sh -c 'trap \"sleep 5; touch /srv/saved; exit\" TERM; sleep 99d & wait'"
    db = {**WORK, "command": saving, "stop_grace_period": "10m", "volumes": ["/srv/app:/srv"], "depends_on": ["app"]}
    machine.run_ok("rm -f /srv/app/saved")
    start({"services": {"app": {**WORK, "deploy": {"replicas": 4}}, "db": db}})("stop", 15)
    assert machine.has("test -e /srv/app/saved")


@only_docker
def test_pause_is_no_failure_and_prevents_no_kill(machine: EngineMachine, start: Start) -> None:
    service = start(options="--health-cmd true --health-interval 1s")
    check = f"sh -c {shlex.quote(service('read_details').health_check['command'])}"
    machine.run_ok(f"for i in $(seq 60); do {check} && break; sleep 1; done; docker pause my-app")
    machine.run_ok("timeout 60 sh -c 'until docker inspect my-app | grep unhealthy; do sleep 0.2; done'")
    assert machine.run(check).returncode == 127
    service("kill")
    assert not machine.is_running("app")


@pytest.mark.parametrize(
    ("options", "risk"),
    [
        ("", "the anonymous volume /data"),
        ("-v /srv/app:/data", "/srv/app"),
        ("--mount type=volume,src=own,dst=/data/", "the volume own"),
        ("--tmpfs /data -v own:/var/cache/app -v /srv/app:/var/log/app", ""),
        ("--volume=nfs:/data -v /etc/hosts:/etc/hosts:ro -v /run/app:/run", ""),
        ("--tmpfs /data", ""),
        ("--tmpfs /data -v /srv/app.conf:/etc/app.conf", ""),
        ("--tmpfs /data -v own:/etc/app", "the volume own"),
        ("-v bound:/data", "/srv"),
    ],
)
def test_data_that_would_not_move_is_reported(machine: EngineMachine, engine: str, options: str, risk: str) -> None:
    machine.run_ok(f"""
        tar -C /run/image -c . | {engine} import -c 'VOLUME /data' - localhost/data
        {engine} volume inspect nfs || {engine} volume create -o type=nfs -o o=addr=192.0.2.1 -o device=:/data nfs
        {engine} volume inspect bound || {engine} volume create -o type=none -o o=bind -o device=/srv bound
    """)
    found = machine.open(SID, {"engine": engine, "image": "localhost/data", "options": options})("list_data_places")
    assert found == ([risk] if risk else [])


def test_start_is_refused_without_the_file_system_of_its_data(machine: EngineMachine, start: Start) -> None:
    machine.run_ok("mkdir -p /srv/files; echo 'files /srv/files/ tmpfs noauto' > /etc/fstab")
    project = {"services": {"app": {**WORK, "volumes": ["/srv/files/app:/data"]}}}
    with fails("run `mount /srv/files`"):
        start(project)
    machine.run_ok("mount /srv/files; mkdir /srv/files/app")
    start(project)("stop", 0)
    machine.run_ok("umount /srv/files; : > /etc/fstab")


@pytest.mark.parametrize("source", ["./link", "bound"])
def test_indirect_path_needs_its_file_system_too(machine: EngineMachine, start: Start, source: str) -> None:
    machine.run_ok("mkdir -p /srv/{app,files}; ln -sfn ../files /srv/app/link; echo 'a /srv/files tmpfs' > /etc/fstab")
    volumes = {"bound": {"driver_opts": {"type": "none", "o": "bind", "device": "/srv/files"}}}
    try:
        with fails("run `mount /srv/files`"):
            start({"services": {"app": {**WORK, "volumes": [f"{source}:/data"]}}, "volumes": volumes})
    finally:
        machine.run_ok(": > /etc/fstab")


def test_health_is_known_after_a_job_was_removed(machine: EngineMachine, engine: str, start: Start) -> None:
    app = {**WORK, "healthcheck": {"test": ["CMD", "false"], "interval": "1s", "retries": 1}}
    job = {**app, "command": "true"}
    app["depends_on"] = {"job": {"condition": "service_completed_successfully"}}
    service = start({"services": {"app": app, "job": job}})
    machine.run_ok(f"{engine} rm my-app-job-1")
    check = f"sh -c {shlex.quote(service('read_details').health_check['command'])}"
    assert machine.run(check).returncode == 1
    with without_engine(machine, engine):
        assert machine.run(check).returncode == 127


def test_server_that_exits_with_0_has_failed(machine: EngineMachine, engine: str, start: Start) -> None:
    db = {**WORK, "command": "sh -c 'trap \"exit 0\" TERM; sleep 99d & wait'", "restart": "unless-stopped"}
    service = start({"services": {"app": WORK, "db": db}})
    machine.run_ok(f"{engine} stop my-app-db-1")
    with fails("my-app-db-1 has ended"):
        service("probe")


def test_container_from_outside_keeps_the_service(machine: EngineMachine, engine: str, start: Start) -> None:
    service = start({"services": {"app": WORK}})
    machine.write("/srv/app/more.yaml", "{}")
    machine.run_ok(f"{engine} compose -f /srv/app/compose.yaml -f /srv/app/more.yaml up -d")
    assert (service("find_lock", ()), service("probe")) == (None, True)
    assert service.find_escape()
    with fails("app-app-1 was created outside hacore"):
        service("stop", 0)
    assert service.find_escape()
    with fails("only hacore may start it") as refusal:
        service("start")
    machine.run_ok(str(refusal.value).split("`")[1])
    assert not service("probe")
    assert not service.find_escape()


def test_one_off_container_is_waited_for(machine: EngineMachine, engine: str, start: Start) -> None:
    service = start({"services": {"app": WORK}})
    machine.run_ok(f"cd /srv/app; {engine} compose run -d --no-deps --name backup app work backup")
    assert service("find_lock", ()).operation == "container backup"
    if engine == "podman":  # the end of dockerd would end the backup
        with without_engine(machine, engine):
            assert service("find_lock", ()).operation == "container backup"
    service("unlock", True)
    assert (service("find_lock", ()), machine.is_running("backup")) == (None, False)
    service("stop", 0)
    service("start")
    machine.run_ok(f"{engine} rm backup")


def test_probe_repeats_why_the_start_has_failed(machine: EngineMachine, engine: str, start: Start) -> None:
    with fails("unknown flag"):
        start(options="--pubish 80:80")
    with fails("unknown flag"):
        machine.open(SID, {"engine": engine})("probe")


def test_missing_image_is_reported_and_not_pulled(machine: EngineMachine, engine: str, start: Start) -> None:
    with fails(f"{engine} pull localhost/none"):
        start(image="localhost/none")
    assert machine.open(SID, {"engine": engine})("probe") is False


def test_secret_reaches_the_container_and_output_the_journal(machine: EngineMachine, start: Start) -> None:
    machine.write("/run/password", "it's $ecret")
    service = start(command="sh -c 'echo \"$WORD\"; work app'", environment={"WORD": {"file": "/run/password"}})
    journal = service("read_details").output
    machine.run_ok(f"timeout 60 sh -c 'until journalctl -n 1 {journal} | grep -F $0; do sleep 1; done' '$ecret'")


@only_docker
def test_container_with_the_engines_socket_is_not_contained(start: Start) -> None:
    assert start(options="-v /run/docker.sock:/sock").find_escape()


@only_docker
def test_disk_of_a_volume_must_be_unmounted(machine: EngineMachine, start: Start, disk: str) -> None:
    volumes = {"data": {"driver_opts": {"type": "ext4", "device": disk}}, "own": None}
    service = start({"services": {"app": {**WORK, "volumes": ["data:/data", "own:/own"]}}, "volumes": volumes})
    (place,) = service("list_data_places")
    assert "my-app_own" in place
    service("kill")
    assert not machine.has(f"findmnt {disk}")
    service("start")
    with without_engine(machine, "docker"), fails("not available"):
        service("kill")
    with fails("still mounted") as failure:  # dockerd has forgotten it
        service("kill")
    machine.run_ok(str(failure.value).split("`")[1])


@only_docker
def test_docker_without_systemds_groups_is_refused(machine: EngineMachine, start: Start) -> None:
    restart = "/etc/docker/daemon.json; systemctl reset-failed; systemctl restart docker"
    edit = f"""sed -i.old 's/{{/{{"exec-opts": ["native.cgroupdriver=cgroupfs"], /' {restart}"""
    with machine.change(edit, f"mv /etc/docker/daemon.json.old {restart}"), fails("cgroupdriver=systemd"):
        start()
