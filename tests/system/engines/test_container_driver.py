"""The type ``container`` with the real Docker and Podman. What runs is observed in the kernel."""

import json
import os
import shlex
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from hacore.core.operations.driver import Config, ServiceError
from hacore_lab.testing.driver_contract import DriverCall, DriverContract, ExampleService
from tests.support.needs import check_needs, needs
from tests.system.engines.lab import IMAGE, LAB_MARKS, EngineMachine

pytestmark = LAB_MARKS

SID, SLICE = "container:my-app", r"/sys/fs/cgroup/hacore.slice/hacore-my\x2dapp.slice"
FIND = "pgrep -f '^/bin/sh /bin/work (app|db)'"
WORK = {"image": IMAGE, "command": "work app", "network_mode": "none"}


@pytest.fixture(params=["docker", "podman"])
def engine(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def start(machine: EngineMachine, engine: str) -> Iterator[Callable[..., DriverCall]]:
    """Start SID from the image, with these settings, or from a Compose ``project``; return its driver."""
    config: dict[str, Any] = {}

    def call(method: str, *arguments: object) -> object:
        return machine.call(method, SID, config, *arguments)

    def start(project: Config | None = None, **settings: object) -> DriverCall:
        form = write_project(machine, project) if project else {"image": IMAGE, "command": "work app"}
        config.update({"engine": engine, **form, **settings})
        call("start")
        return call

    yield start
    call("stop", 0)


@pytest.fixture
def disk(machine: EngineMachine) -> Iterator[str]:
    check_needs(needs("/dev/loop-control", "mkfs.ext4").mark)
    subprocess.run(["mkfs.ext4", "-q", machine.shared / "disk", "8M"], check=True)
    device = subprocess.check_output(["losetup", "--find", "--show", machine.shared / "disk"], text=True).strip()
    machine.run_ok(f"mknod {device} b 7 {os.minor(Path(device).stat().st_rdev)}")
    yield device
    subprocess.run(["losetup", "--detach", device], check=True)


def write_project(machine: EngineMachine, project: Config) -> Config:
    machine.write("/srv/app/compose.yaml", json.dumps(project))
    machine.run_ok("systemctl start podman.socket")
    return {"compose": "/srv/app/compose.yaml"}


def crash(machine: EngineMachine, name: str = "(app|db)") -> None:
    machine.run_ok(f"while pkill -KILL -f '^/bin/sh /bin/work {name}'; do :; done")


@contextmanager
def without_engine(machine: EngineMachine, engine: str) -> Iterator[None]:
    """Podman has no daemon that could be stopped, so its program is taken away."""
    down, up = "systemctl stop docker.socket docker", "systemctl reset-failed; systemctl start docker"
    if engine == "podman":
        down, up = "mv /usr/bin/podman /usr/bin/away", "mv /usr/bin/away /usr/bin/podman"
    machine.run_ok(down)
    try:
        yield
    finally:
        machine.run_ok(up)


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
        yield lambda method, *arguments: machine.call(method, service.sid, service.config, *arguments)
        machine.call("stop", service.sid, service.config, 0)


def test_restart_policy_cannot_undo_a_kill(machine: EngineMachine, engine: str, start: DriverCall) -> None:
    call = start(command="work app slow")
    assert call("read_details").control_group == SLICE
    assert call("list_main_pids") == [int(machine.run_ok(FIND))]
    machine.run_ok(f"{engine} update --restart=always my-app")
    with without_engine(machine, engine):
        assert call("probe")
        call("kill")
        assert not call("probe")
    assert not machine.has(f"systemctl daemon-reload; {engine} stop -t 0 my-app || true; {engine} start my-app")
    assert not machine.is_running("app")
    call("start")
    assert machine.is_running("app")


@pytest.mark.parametrize("method", [("kill",), ("stop", 5)], ids=["kill", "stop"])
def test_address_ends_without_the_engine(
    machine: EngineMachine, engine: str, start: DriverCall, method: tuple[object, ...]
) -> None:
    machine.run_ok(f"{engine} network inspect lan || {engine} network create --internal --subnet 192.0.2.0/24 lan")
    call = start(options="--network lan --ip 192.0.2.9")
    ping = "busybox ping -c 1 -W 2 192.0.2.9"
    with without_engine(machine, engine):
        crash(machine)
        assert machine.has(ping), "the engine's namespace outlives the container"
        with pytest.raises(ServiceError, match="the container my-app has ended"):
            call("probe")
        call(*method)
        assert not machine.has(ping)
    call("stop", 0)
    machine.run_ok(f"{engine} network rm lan")


@pytest.mark.parametrize("engine", ["docker"])
def test_hanging_engine_prevents_no_probe_and_no_kill(machine: EngineMachine, start: DriverCall) -> None:
    call = start()
    machine.run_ok("pkill -STOP -x dockerd")
    assert call("probe")
    call("kill")
    assert not machine.is_running("app")
    assert not call("probe")
    machine.run_ok("pkill -CONT -x dockerd")


@pytest.mark.parametrize("engine", ["docker"])
def test_incomplete_start_is_cleaned_up_only_with_the_engine(machine: EngineMachine, start: DriverCall) -> None:
    app = {**WORK, "depends_on": {"db": {"condition": "service_completed_successfully"}}}
    with pytest.raises(ServiceError, match="compose timed out"):
        start({"services": {"app": app, "db": {**WORK, "command": "work db"}}}, start_timeout_s=10)
    assert not machine.call("check_containment", SID, {}).is_contained
    with without_engine(machine, "docker"), pytest.raises(ServiceError, match="not available"):
        machine.call("kill", SID, {})
    assert not machine.is_running("db")


def test_project_is_complete_while_its_servers_run(machine: EngineMachine, engine: str, start: DriverCall) -> None:
    """Also covers included files, profiles, variables, and the order and the signals of a stop."""
    script = "trap 'echo $$0 >> /srv/order; exit 0' USR1; while sleep 0.2; do :; done"
    server = {**WORK, "restart": "always", "stop_signal": "SIGUSR1", "volumes": ["/srv/app:/srv"]}
    db = {**server, "command": ["sh", "-c", script, "${NAME}"], "cgroup_parent": "other.slice", "profiles": ["all"]}
    machine.write("/srv/app/db.yaml", json.dumps({"services": {"db": db}}))
    web = {**server, "command": ["sh", "-c", script, "web"], "depends_on": ["db"]}
    job = {**WORK, "command": "sh -c 'until test -e /srv/done; do sleep 0.2; done'", "volumes": ["/srv/app:/srv"]}
    machine.run_ok("rm -f /srv/app/{done,order}")
    project = {"include": ["db.yaml"], "services": {"web": web, "job": job, "app": WORK}}
    call = start(project, environment={"NAME": "db", "COMPOSE_PROFILES": "all"})
    assert machine.run_ok(f"{engine} inspect -f '{{{{.HostConfig.RestartPolicy.Name}}}}' my-app-db-1") == "no\n"
    machine.run_ok(f"rm /srv/app/*.yaml; touch /srv/app/done; {engine} wait my-app-job-1")
    assert call("probe")
    with without_engine(machine, engine):
        assert call("probe")
    crash(machine, "app")
    with pytest.raises(ServiceError, match="my-app-app-1 has ended"):
        call("probe")
    call("stop", 60)
    assert machine.run_ok("cat /srv/app/order").split() == ["web", "db"]
    assert not machine.run_ok(f"{engine} ps -aq")


def test_ordinary_project_starts_as_with_compose(machine: EngineMachine, engine: str, start: DriverCall) -> None:
    """It has an override file, a secret from a variable, and a job that disables the health check."""
    job = {**WORK, "command": "true", "healthcheck": {"disable": True}}
    secrets = {"secrets": {"word": {"environment": "WORD"}}}
    override = {"services": {"app": {"secrets": ["word"]}}, **secrets}
    machine.write("/srv/app/docker-compose.override.yml", json.dumps(override))
    machine.write("/srv/app/docker-compose.override.yaml", json.dumps({"services": {"ignored": WORK}}))
    try:
        call = start({"services": {"app": WORK, "job": job}}, environment={"WORD": "open"})
        project = json.loads(machine.run_ok(f"cd /srv/app; {engine} compose config --format=json 2> /dev/null"))
    finally:
        machine.run_ok("rm /srv/app/*.override.*")
    assert ("word" in project["secrets"], "ignored" in project["services"]) == (True, False)
    assert not machine.has(f"{engine} inspect my-app-ignored-1")
    machine.run_ok(f"{engine} wait my-app-job-1")
    assert call("probe")
    machine.run_ok(f"{engine} exec my-app-app-1 sh -c 'read word < /run/secrets/word; test $word = open'")


def test_project_with_a_network_and_replicas(machine: EngineMachine, engine: str, start: DriverCall) -> None:
    """It also has a secret from .env, a fixed name, and an optional dependency in another profile."""
    db: dict[str, Any] = {"image": IMAGE, "command": "work db", "container_name": "db", "env_file": ".env"}
    db |= {"secrets": ["word"], "networks": {"lan": {"ipv4_address": "198.51.100.9"}}}
    db["healthcheck"] = {"test": ["CMD", "true"], "interval": "1s"}
    needs = {"db": {"condition": "service_healthy"}, "debug": {"condition": "service_started", "required": False}}
    app = {**WORK, "deploy": {"replicas": 2}, "depends_on": needs}
    lan = {"internal": True, "ipam": {"config": [{"subnet": "198.51.100.0/24"}]}}
    services = {"app": app, "db": db, "debug": {**WORK, "profiles": ["debug"]}}
    machine.write("/srv/app/.env", "WORD=open")
    call = start({"services": services, "networks": {"lan": lan}, "secrets": {"word": {"environment": "WORD"}}})
    machine.run_ok("rm /srv/app/.env")
    machine.run_ok(f"{engine} exec db sh -c 'read word < /run/secrets/word; test $word$WORD = openopen'")
    assert len(call("list_main_pids")) == 3
    ping = "busybox ping -c 1 -W 2 198.51.100.9"
    assert machine.has(ping)
    call("kill")
    assert not machine.has(ping)
    assert not machine.has(FIND)


def test_grace_period_gives_a_container_more_time(machine: EngineMachine, start: DriverCall) -> None:
    saving = "sh -c 'trap \"sleep 5; touch /srv/saved; exit\" TERM; sleep 99d & wait'"
    db = {**WORK, "command": saving, "stop_grace_period": "10m", "volumes": ["/srv/app:/srv"], "depends_on": ["app"]}
    machine.run_ok("rm -f /srv/app/saved")
    start({"services": {"app": {**WORK, "deploy": {"replicas": 4}}, "db": db}})("stop", 15)
    assert machine.has("test -e /srv/app/saved")


@pytest.mark.parametrize("engine", ["docker"])
def test_pause_is_no_failure_and_prevents_no_kill(machine: EngineMachine, start: DriverCall) -> None:
    call = start(options="--health-cmd true --health-interval 1s")
    check = f"sh -c {shlex.quote(call('read_details').health_check['command'])}"
    machine.run_ok(f"for i in $(seq 60); do {check} && break; sleep 1; done; docker pause my-app")
    machine.run_ok("timeout 60 sh -c 'until docker inspect my-app | grep unhealthy; do sleep 0.2; done'")
    assert machine.run(check).returncode == 127
    call("kill")
    assert not machine.is_running("app")


@pytest.mark.parametrize(
    ("options", "risk"),
    [
        ("", "/data is an anonymous volume"),
        ("-v /srv/app:/data", "/srv/app is writable and on a local disk"),
        ("--mount type=volume,src=own,dst=/data/", "its own volume own"),
        ("--volume=nfs:/data -v /etc/hosts:/etc/hosts:ro -v /run/app:/run", ""),
        ("--tmpfs /data", ""),
        ("-v bound:/data", "/srv is writable and on a local disk"),
    ],
)
def test_data_that_would_not_move_is_reported(machine: EngineMachine, engine: str, options: str, risk: str) -> None:
    machine.run_ok(f"""
        tar -C /run/image -c . | {engine} import -c 'VOLUME /data' - localhost/data
        {engine} volume inspect nfs || {engine} volume create -o type=nfs -o o=addr=192.0.2.1 -o device=:/data nfs
        {engine} volume inspect bound || {engine} volume create -o type=none -o o=bind -o device=/srv bound
    """)
    found = machine.call("check_recovery", SID, {"engine": engine, "image": "localhost/data", "options": options})
    assert risk in found if risk else not found


def test_start_is_refused_without_the_file_system_of_its_data(machine: EngineMachine, start: DriverCall) -> None:
    machine.run_ok("mkdir -p /srv/files; echo 'files /srv/files/ tmpfs noauto' > /etc/fstab")
    with pytest.raises(ServiceError, match="run `mount /srv/files`"):
        start({"services": {"app": {**WORK, "volumes": ["/srv/files/app:/data"]}}})
    machine.run_ok("mount /srv/files; mkdir /srv/files/app")
    start({"services": {"app": {**WORK, "volumes": ["/srv/files/app:/data"]}}})("stop", 0)
    machine.run_ok("umount /srv/files; : > /etc/fstab")


@pytest.mark.parametrize("source", ["./link", "bound"])
def test_indirect_path_needs_its_file_system_too(machine: EngineMachine, start: DriverCall, source: str) -> None:
    machine.run_ok("mkdir -p /srv/{app,files}; ln -sfn ../files /srv/app/link; echo 'a /srv/files tmpfs' > /etc/fstab")
    volumes = {"bound": {"driver_opts": {"type": "none", "o": "bind", "device": "/srv/files"}}}
    try:
        with pytest.raises(ServiceError, match="run `mount /srv/files`"):
            start({"services": {"app": {**WORK, "volumes": [f"{source}:/data"]}}, "volumes": volumes})
    finally:
        machine.run_ok(": > /etc/fstab")


def test_health_is_known_after_a_job_was_removed(machine: EngineMachine, engine: str, start: DriverCall) -> None:
    app = {**WORK, "healthcheck": {"test": ["CMD", "false"], "interval": "1s", "retries": 1}}
    job = {**app, "command": "true"}
    app["depends_on"] = {"job": {"condition": "service_completed_successfully"}}
    call = start({"services": {"app": app, "job": job}})
    machine.run_ok(f"{engine} rm my-app-job-1")
    check = f"sh -c {shlex.quote(call('read_details').health_check['command'])}"
    assert machine.run(check).returncode == 1
    with without_engine(machine, engine):
        assert machine.run(check).returncode == 127


def test_server_that_exits_with_0_has_failed(machine: EngineMachine, engine: str, start: DriverCall) -> None:
    db = {**WORK, "command": "sh -c 'trap \"exit 0\" TERM; sleep 99d & wait'", "restart": "unless-stopped"}
    call = start({"services": {"app": WORK, "db": db}})
    machine.run_ok(f"{engine} stop my-app-db-1")
    with pytest.raises(ServiceError, match="my-app-db-1 has ended"):
        call("probe")


def test_container_from_outside_keeps_the_service(machine: EngineMachine, engine: str, start: DriverCall) -> None:
    call = start({"services": {"app": WORK}})
    machine.write("/srv/app/more.yaml", "{}")
    machine.run_ok(f"{engine} compose -f /srv/app/compose.yaml -f /srv/app/more.yaml up -d")
    assert (call("find_lock", ()), call("probe")) == (None, True)
    assert not call("check_containment").is_contained
    with pytest.raises(ServiceError, match="app-app-1 was created outside hacore"):
        call("stop", 0)
    assert not call("check_containment").is_contained
    with pytest.raises(ServiceError, match="only hacore may start it") as refusal:
        call("start")
    machine.run_ok(str(refusal.value).split("`")[1])
    assert not call("probe")
    assert call("check_containment").is_contained


def test_one_off_container_is_waited_for(machine: EngineMachine, engine: str, start: DriverCall) -> None:
    call = start({"services": {"app": WORK}})
    machine.run_ok(f"cd /srv/app; {engine} compose run -d --no-deps --name backup app work backup")
    assert call("find_lock", ()).operation == "container backup"
    if engine == "podman":  # the end of dockerd would end the backup
        with without_engine(machine, engine):
            assert call("find_lock", ()).operation == "container backup"
    call("unlock", True)
    assert (call("find_lock", ()), machine.is_running("backup")) == (None, False)
    call("stop", 0)
    call("start")
    machine.run_ok(f"{engine} rm backup")


def test_probe_repeats_why_the_start_has_failed(machine: EngineMachine, engine: str, start: DriverCall) -> None:
    with pytest.raises(ServiceError, match="unknown flag"):
        start(options="--pubish 80:80")
    with pytest.raises(ServiceError, match="unknown flag"):
        machine.call("probe", SID, {"engine": engine})


def test_missing_image_is_reported_and_not_pulled(machine: EngineMachine, engine: str, start: DriverCall) -> None:
    with pytest.raises(ServiceError, match=f"{engine} pull localhost/none"):
        start(image="localhost/none")
    assert machine.call("probe", SID, {"engine": engine}) is False


def test_secret_reaches_the_container_and_output_the_journal(machine: EngineMachine, start: DriverCall) -> None:
    machine.write("/run/password", "it's $ecret")
    call = start(command="sh -c 'echo \"$WORD\"; work app'", environment={"WORD": {"file": "/run/password"}})
    journal = call("read_details").output
    machine.run_ok(f"timeout 60 sh -c 'until journalctl -n 1 {journal} | grep -F $0; do sleep 1; done' '$ecret'")


@pytest.mark.parametrize("engine", ["docker"])
def test_container_with_the_engines_socket_is_not_contained(start: DriverCall) -> None:
    assert not start(options="-v /run/docker.sock:/sock")("check_containment").is_contained


@pytest.mark.parametrize("engine", ["docker"])
def test_disk_of_a_volume_must_be_unmounted(machine: EngineMachine, start: DriverCall, disk: str) -> None:
    volumes = {"data": {"driver_opts": {"type": "ext4", "device": disk}}, "cache": None}
    call = start({"services": {"app": {**WORK, "volumes": ["data:/data", "cache:/cache"]}}, "volumes": volumes})
    assert "its own volume my-app_cache" in call("check_recovery")
    call("kill")
    assert not machine.has(f"findmnt {disk}")
    call("start")
    with without_engine(machine, "docker"), pytest.raises(ServiceError, match="not available"):
        call("kill")
    with pytest.raises(ServiceError, match="still mounted") as failure:  # dockerd has forgotten it
        call("kill")
    machine.run_ok(str(failure.value).split("`")[1])


@pytest.mark.parametrize("engine", ["docker"])
def test_docker_without_systemds_groups_is_refused(machine: EngineMachine, start: DriverCall) -> None:
    restart = "/etc/docker/daemon.json; systemctl reset-failed; systemctl restart docker"
    machine.run_ok(f"""sed -i.old 's/{{/{{"exec-opts": ["native.cgroupdriver=cgroupfs"], /' {restart}""")
    try:
        with pytest.raises(ServiceError, match="cgroupdriver=systemd"):
            start()
    finally:
        machine.run_ok(f"mv /etc/docker/daemon.json.old {restart}")
