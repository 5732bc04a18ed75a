"""Services of type ``container``: a container of Docker or Podman, or all containers of a Compose file.

    {"engine": "podman", "image": "nginx:1.27", "options": "--publish 80:80", "environment": {"TZ": "UTC"}}
    {"compose": "/srv/shop/compose.yaml"}

Theory of operation. The engine creates new containers for each start, in a slice of systemd that is named after the
service. The driver then records their processes and network namespaces, so that it can monitor and end them while the
engine is down, or reports a wrong state. The slice is sealed before it is killed, so nothing can start in it again.

Like the containers, slice and record belong to the machine and end with its boot. So the nodes of a local cluster share
them, as they share a unit.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import signal
import threading
from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct

from hacore.core.documents.hold_names import ContainerName
from hacore.core.evidence.observations import Leftover, MainProcess, Observations, Processes, Report, Software
from hacore.core.evidence.verdicts import judge
from hacore.core.operations.driver import (
    Config,
    Containment,
    DataSources,
    Details,
    Inspectable,
    Killable,
    Lockable,
    NotProvisionedError,
    Packaged,
    ServiceError,
    Starters,
    StartRefusedError,
    Uses,
    as_service_error,
)
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.service_results import Busy
from hacore.linux import process_search, procfs
from hacore.linux.clock import now_s
from hacore.linux.control_group import ControlGroup
from hacore.linux.tasks import BackgroundTask
from hacore.services import known_secrets, systemd
from hacore.services.container.container_engine import (
    ComposeSettings,
    Container,
    ContainerSettings,
    Engine,
    ImageSettings,
    Stranger,
)
from hacore.services.container.container_health import describe_health_check
from hacore.services.container.container_layout import Layout, list_data, require_images, require_mounts
from hacore.services.execution import await_turn, pause, record_kill, wait_until
from hacore.services.execution.helper_process import HelperTimeoutError
from hacore.services.service_processes import read_record, write_service_file
from hacore.services.stop_timer import StopTimer, get_stop

RUN_DIR, CGROUP_DIR = Path("/run/hacore-containers"), Path("/sys/fs/cgroup")
PODMAN_SOCKET = Path("/run/podman/podman.sock")
MIN_UPTIME_S, KILL_WAIT_S, POLL_INTERVAL_S = 0.3, 10.0, 0.005
STOP_POLL_INTERVAL_S = 0.05

_ENGINE_FILES = (
    "/run/docker.pid",
    "/var/lib/docker/image/overlay2/repositories.json",
    "/var/lib/containerd/io.containerd.metadata.v1.bolt/meta.db",
    "/var/lib/containers/storage/overlay-images/images.json",
    str(PODMAN_SOCKET),
)
"""These change when an engine starts or ends, or removes an image."""
_SLICE_LOCK = threading.Lock()
"""Simultaneous starts write the file of the same parent slice."""
_RESERVED_OPTION = re.compile(
    r"--(cgroup-parent|cgroups|pod(-id-file)?|restart|health-on-failure|rm|replace|name|detach|pull|env)(=.*)?|-[it]*[de].*"
)


class _Record(Struct):
    containers: list[Container] = []
    """Empty until the start is complete."""
    health_check: dict[str, JSON] = {}
    problem: str = ""
    """Why the start has failed."""
    advice: str = ""


class ContainerDriver(Inspectable, Killable, Lockable, Packaged):
    """Manages the ``container`` services of one node."""

    usage = (
        "container:NAME  a container or a Compose project, of docker or podman",
        "  image, command, options; or compose; engine, environment.NAME, pull",
    )
    settings = (ImageSettings, ComposeSettings)
    is_identified_by_config = True
    stop_timeout_s = 30.0
    can_continue_elsewhere = False  # the engine cannot complete a start in a sealed slice
    brings_health_check = True

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        """Raise :class:`ServiceError` for an invalid name, an unknown key or an invalid value."""
        form = ComposeSettings if "compose" in config else ImageSettings
        form.parse(sid, config)
        engine = Engine(sid, config)
        if not re.fullmatch(r"[a-z0-9][a-z0-9_-]+", engine.name):
            raise ServiceError("the engines need a name of two or more lowercase letters, digits, - and _", sid)
        engine.split("command")
        if option := next(filter(_RESERVED_OPTION.fullmatch, engine.split("options")), ""):
            name = option.partition("=")[0] if option.startswith("--") else option[:2]
            advice = "set environment.NAME" if name in {"-e", "--env"} else "hacore names, places and restarts it"
            raise ServiceError(f"remove {name} from 'options'", sid, advice=advice)

    @staticmethod
    def describe_uses(sid: str, config: Config) -> Uses:
        """Return the name of the container or project, and the Compose file."""
        files = [os.path.normpath(str(config["compose"]))] if "compose" in config else []
        name = sid.partition(":")[2]
        return Uses([f"the container {name}", *files], holds=[str(ContainerName(name))])

    def check_containment(self, sid: str, config: Config) -> Containment:
        """See :meth:`Killable.check_containment`."""
        service = _Service(sid, config)
        record = service.read()
        if record and not record.containers:
            return Containment(False, "its start is not complete")
        if record and (names := [container.name for container in record.containers if container.controls_node]):
            return Containment(False, f"the container {names[0]} is privileged, or can reach the node's daemons")
        if service.strangers_file.exists():
            return Containment(False, "it has a container that hacore has not created")
        return Containment(True, f"its containers run in {service.engine.slice}, which hacore can kill")

    def observe_software(self, sid: str, config: Config) -> Software:
        """Return the engine. A restart of Docker's daemons may stop all containers."""
        is_docker = ContainerSettings.get(sid, config, "engine") == "docker"
        return Software(("dockerd", "containerd") if is_docker else ("podman",))

    def check_starters(self, sid: str, config: Config) -> Starters:
        """Search for its containers from outside hacore. Those of hacore have no restart policy."""
        with suppress(ServiceError):
            return _find_starters(Engine(sid, config))
        return Starters(())

    def check_prerequisites(self, sid: str, config: Config) -> None:
        """Check the engine, the Compose file, the images and the mounts."""
        _prepare(Engine(sid, config))

    def list_prerequisite_files(self, sid: str, config: Config) -> Sequence[str]:
        """Return the Compose file, and the files of the engines at their default places."""
        compose_file = config.get("compose")
        return [*_ENGINE_FILES, str(compose_file)] if compose_file else _ENGINE_FILES

    def read_data_sources(self, sid: str, config: Config) -> DataSources:
        """Return the volumes, and the processes of all containers."""
        self.validate(sid, config)
        service = _Service(sid, config)
        layouts = _list_layouts(service.engine, service.engine.read_project())
        places = [place for layout in layouts for place in list_data(service.engine, layout)]
        return DataSources(places, service.cgroup.pids)

    def observe(self, sid: str, config: Config) -> Observations:
        """Return the main process of each container, except for jobs that have completed while a server runs."""
        service = _Service(sid, config)
        record = service.read()
        if record is None and not (processes := service.observe_slice()).found:
            return [processes, *service.observe_strangers()]
        if not (record and record.containers):
            record = record or _Record()
            return [Report("failed", record.problem or "its start was interrupted", record.advice)]
        ended = [container for container in record.containers if not container.is_alive()]
        # Servers come first, because the result of a job is unknown while the engine is down.
        servers = [container for container in ended if not container.may_complete]
        if ended == record.containers:
            servers = ended
        failed = servers or [container for container in ended if not service.has_completed(container)]
        if failed:
            advice = f"see `hacore logs {sid} --node {self.node}`"
            return [Report("failed", f"the container {failed[0].name} has ended", advice)]
        alive = [container for container in record.containers if container not in ended]
        return [MainProcess(is_alive=True, pid=container.main.pid) for container in alive if container.main]

    def find_lock(self, sid: str, config: Config, released_by: Collection[str]) -> Busy | None:
        """Return a container of ``compose run``, such as a backup, that works next to those of hacore."""
        service = _Service(sid, config)
        with as_service_error(sid):
            strangers = service.find_strangers() if service.read() else []
        return next((Busy(f"container {stranger.name}") for stranger in strangers if stranger.is_one_off), None)

    def unlock(self, sid: str, config: Config, is_abort: bool) -> None:
        engine = Engine(sid, config)
        if not is_abort:
            super().unlock(sid, config, is_abort)
        elif names := [
            stranger.name
            for stranger in engine.list_strangers()
            if stranger.is_running and stranger.is_one_off and stranger.is_own
        ]:
            engine.call("stop", *names)

    def glance(self, sid: str, config: Config) -> Observations:
        """Return the containers that run, also those from outside hacore."""
        # Podman's monitor, conmon, outlives its container.
        service = _Service(sid, config)
        scopes = (scope for scope in service.cgroup.path.glob("*.scope") if "conmon" not in scope.name)
        names = [scope.name for scope in scopes if ControlGroup(scope).is_populated()]
        if not names:
            names = [stranger.name for stranger in service.engine.list_strangers() if stranger.is_running]
        return [Processes(", ".join(names))]

    def read_details(self, sid: str, config: Config) -> Details:
        service = _Service(sid, config)
        check = (service.read() or _Record()).health_check
        return Details(f"SYSLOG_IDENTIFIER={sid}", service.cgroup.path, health_check=check)

    def start(self, sid: str, config: Config) -> None:
        """Replace what is left of earlier starts by new containers."""
        if judge(sid, self.observe(sid, config)).state == "running":
            return
        service = _Service(sid, config)
        service.end()
        try:
            self.validate(sid, config)
            project = _prepare(service.engine)
            service.engine.remove_all()
            refusal = _find_starters(service.engine).explain(sid)
        except ServiceError as problem:
            refusal = problem.reason
        if refusal:
            raise StartRefusedError(refusal)
        service.create(project)
        if (found := judge(sid, self.observe(sid, config))).state != "running":
            raise ServiceError(found.explain_failure())

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        """Send each container its stop signal, the newest first. They share the time by their grace periods.

        A container that is still working after its share may use its whole grace period, at no cost to the others.
        """
        service = _Service(sid, config)
        began_s = now_s()
        running = [container for container in (service.read() or _Record()).containers if container.is_alive()]
        running.sort(key=lambda container: container.main.start_ticks if container.main else 0)
        while running:
            share = running[-1].grace_s / sum(container.grace_s for container in running)
            spent_s = now_s() - began_s
            _stop_container(running.pop(), share * (timeout_s + get_stop().extension_s - spent_s), spent_s)
        with suppress(ServiceError):  # otherwise the next start removes them
            service.engine.remove_all()
        service.end()
        return [service.observe_slice(), *service.observe_strangers()]

    def kill(self, sid: str, config: Config) -> Observations:
        """Kill the slice. The engine removes the containers and the rules for their ports in the background."""
        service = _Service(sid, config)
        if ids := [container.id for container in service.end()]:
            BackgroundTask(partial(service.engine.remove, ids), f"remove the containers of {sid}").start()
        return [service.observe_slice()]


class _Service:
    """The slice and the files of a service. Methods raise OSError and :class:`ServiceError`."""

    def __init__(self, sid: str, config: Config) -> None:
        self.sid, self.engine = sid, Engine(sid, config)
        self.cgroup = ControlGroup(CGROUP_DIR / "hacore.slice" / self.engine.slice)
        self.directory, self.strangers_file = RUN_DIR / sid, RUN_DIR / f"{sid}@strangers"

    def read(self) -> _Record | None:
        """Return the record, which exists from before a start until the end is verified."""
        with as_service_error(self.sid):
            return read_record(self.directory / "record", _Record)

    def _write(self, name: str, content: bytes) -> str:
        write_service_file(self.directory / name, content)
        return str(self.directory / name)

    def create(self, project: dict[str, Any]) -> None:
        engine, config, variables = self.engine, self.engine.config, self.engine.read_variables()
        pull = "--pull=missing" if ContainerSettings.get(self.sid, config, "pull") else "--pull=never"
        timeout_s = ContainerSettings.get_timeout_s(config, "start_timeout_s")
        if project:
            file = self._write("compose.json", json.dumps(project).encode())
            command = ["compose", "--project-name", engine.name, "--file", file]
            command += ["--project-directory", str(Path(engine.compose_file).parent)]  # its .env may have secrets
            command += ["up", "--detach", "--no-build", pull]
        else:
            lines = "".join(f"{name}={text}\n" for name, text in variables.items())
            command = ["run", "--detach", pull, "--env-file", self._write("environment", lines.encode())]
            command += [*engine.list_options(), *engine.split("options")]
            command += [config["image"], *engine.split("command")]
        with await_turn(_SLICE_LOCK):
            systemd.start_slice(self.sid, "hacore.slice")
        systemd.start_slice(self.sid, engine.slice)
        self._write("record", msgspec.json.encode(_Record()))
        self.cgroup.unseal()
        try:  # Compose reads its secrets from the variables
            engine.call(*command, timeout_s=timeout_s, variables=variables if project else None, is_abortable=True)
            self._record_containers()
        except ServiceError as problem:
            reason = known_secrets.make_public(problem.reason)  # a later LRM may report it
            record = _Record(problem=reason.describe(self.sid), advice=reason.advice)
            self._write("record", msgspec.json.encode(record))
            raise

    def _record_containers(self) -> None:
        engine = self.engine
        pause(MIN_UPTIME_S)
        containers, pids = engine.inspect(), self.cgroup.pids()
        outside = [container for container in containers if container.main and container.main.pid not in pids]
        if names := [container.name for container in outside if container.is_alive()]:
            raise ServiceError(
                f"{names[0]} runs outside {engine.slice}", self.sid, advice="check the engine's configuration"
            )
        check = describe_health_check(engine.program, containers, self.directory / "was-healthy")
        self._write("record", msgspec.json.encode(_Record(containers, check)))
        for container in containers:
            with suppress(ServiceError):  # otherwise the switch finds it when it sends something
                engine.announce(container)

    def has_completed(self, container: Container) -> bool:
        """Whether a job that has ended has succeeded. The engine must answer, but only once."""
        marker = self.directory / container.id
        if not marker.exists() and self.engine.has_succeeded(container):
            marker.touch()
        return marker.exists()

    def find_strangers(self) -> list[Stranger]:
        """Return what runs here outside hacore; while the engine does not answer, its last answer."""
        with suppress(ServiceError):
            if running := [stranger for stranger in self.engine.list_strangers() if stranger.is_running]:
                write_service_file(self.strangers_file, msgspec.json.encode(running))
            else:
                self.strangers_file.unlink(missing_ok=True)
        return read_record(self.strangers_file, list[Stranger]) or []

    def observe_slice(self) -> Processes:
        return Processes(f"those in {self.engine.slice}" if self.cgroup.is_populated() else "")

    def observe_strangers(self) -> list[Leftover]:
        """Return the containers of the service that run here outside hacore."""
        strangers = self.find_strangers()
        return [Leftover(str(self.engine.describe_strangers(strangers)))] if strangers else []

    def end(self) -> list[Container]:
        """Kill all processes, remove all addresses, and verify both; return the containers that have ended."""

        def kill() -> bool:
            self.cgroup.kill()
            return not self.cgroup.is_populated()

        self.cgroup.seal()
        if not wait_until(kill, KILL_WAIT_S, POLL_INTERVAL_S):
            raise ServiceError(
                "processes have survived SIGKILL",
                self.sid,
                advice=f"see `systemctl status {shlex.quote(self.engine.slice)}`",
            )
        record = self.read()
        containers = record.containers if record else []
        for container in containers:
            if not wait_until(partial(self.engine.disconnect, container), KILL_WAIT_S, POLL_INTERVAL_S):
                raise ServiceError(
                    f"cannot remove the addresses in {container.network}", self.sid, advice="install iproute2"
                )
        # Only the engine can release its volumes, and what an incomplete start has set up.
        if (record and not containers) or _find_mounted(containers):
            self.engine.remove_all()
        if mounted := _find_mounted(containers):
            raise ServiceError(
                "the disk of its volume is still mounted", self.sid, advice=f"run `umount {shlex.quote(mounted)}`"
            )
        with suppress(FileNotFoundError):
            shutil.rmtree(self.directory)
        return containers


def _stop_container(container: Container, timeout_s: float, spent_s: float) -> None:
    """Send the stop signal, and SIGKILL when the time is over. Raises OSError."""
    assert container.main
    main = container.main.to_process()

    def list_pids() -> list[int]:
        return [process.pid for process in process_search.with_descendants(procfs.read_processes([main.pid]))]

    timer = StopTimer(timeout_s, list_pids, spent_s)
    procfs.send_signal(main, container.stop_signal)
    while container.is_alive():
        timer.update(container.grace_s if container.has_stop_limit else inf)
        if timer.is_over:
            record_kill(timer.explain_kill(f"the container {container.name}"))
            procfs.send_signal(main, signal.SIGKILL)
            return
        pause(STOP_POLL_INTERVAL_S)


def _require_engine(engine: Engine) -> None:
    sid, program = engine.sid, engine.program
    if os.geteuid() != 0 or not (CGROUP_DIR / "cgroup.controllers").exists():
        raise ServiceError(f"containers need hacore to run as root, and only cgroups v2 in {CGROUP_DIR}", sid)
    # Podman itself refuses a slice if it does not use systemd.
    if program == "docker" and engine.call("info", "--format={{.CgroupDriver}}").strip() != "systemd":
        raise ServiceError("set native.cgroupdriver=systemd in the exec-opts of /etc/docker/daemon.json", sid)
    if program == "podman" and engine.compose_file and not PODMAN_SOCKET.exists():
        raise ServiceError("Compose needs Podman's socket", sid, advice="run `systemctl enable --now podman.socket`")


def _prepare(engine: Engine) -> dict[str, Any]:
    """Check that this node can start the service, and return its Compose project; {} for an image."""
    try:
        _require_engine(engine)
    except HelperTimeoutError:
        raise
    except ServiceError as problem:  # no disk of the service brings the engine along
        raise NotProvisionedError(problem.reason) from None
    project = engine.read_project()
    layouts = _list_layouts(engine, project)
    if not engine.config.get("pull"):
        require_images(engine, layouts)
    require_mounts(engine, layouts)
    return project


def _list_layouts(engine: Engine, project: dict[str, Any]) -> list[Layout]:
    if not project:
        return [Layout.of_options(str(engine.config["image"]), engine.split("options"))]
    services = project["services"].items()
    return [
        Layout.of_compose(service.get("image", f"{engine.name}-{name}"), service, project) for name, service in services
    ]


def _find_mounted(containers: list[Container]) -> str:
    """Return a volume that has a disk of its own. Unlike a file server, a disk must not be mounted on two nodes."""
    volumes = {volume for container in containers for volume in container.volumes}
    mounts = procfs.read_own_mounts()
    others = {mount.device for mount in mounts if mount.point not in volumes}
    return next(
        (mount.point for mount in mounts if mount.source.startswith("/dev/") and mount.device not in others), ""
    )


def _find_starters(engine: Engine) -> Starters:
    strangers = [stranger for stranger in engine.list_strangers() if stranger.is_running or not stranger.is_one_off]
    if not strangers:
        return Starters(())
    reason = engine.describe_strangers(strangers)
    own = (stranger for stranger in strangers if stranger.is_running and stranger.is_own)
    commands = tuple((engine.program, "stop", stranger.name) for stranger in own)
    return Starters((reason.text,), commands, advice=(reason.advice,))
