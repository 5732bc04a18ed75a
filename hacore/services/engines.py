"""The containers of root's Docker and Podman, and the guests of libvirt, with their restart policies and autostart.

With either, the engine starts a service when its node boots, although the service may run on another node by then.
An engine that does not answer is no error, because the start may first start that engine.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from enum import Enum, auto
from pathlib import Path

from msgspec import Struct

from hacore.core.documents.hold_names import ContainerName, GuestName
from hacore.core.operations.driver import ServiceError, Starters
from hacore.linux import process_search, procfs
from hacore.linux.clock import time_of_day_s
from hacore.linux.file_access import read_head
from hacore.linux.tasks import share_calls
from hacore.services import quadlets
from hacore.services.execution.helper_process import run

ENGINES = ("docker", "podman")
LIBVIRT_DIR = Path("/etc/libvirt")
QEMU_PID_DIR = Path("/run/libvirt/qemu")
ENABLED_LINKS = Path("/etc/systemd/system")
PODMAN_RESTART_UNIT = "podman-restart.service"
CALL_TIMEOUT_S = 20.0
STOP_TIMEOUT_S = 120.0
KILLED_EXIT_CODE = 137
"""That of a container, and of a shell, after SIGKILL."""

_TEMPLATE = (
    "{{.Id}} {{.Name}} {{.HostConfig.RestartPolicy.Name}} {{.State.Running}} "
    "{{.State.Status}} {{.State.ExitCode}} {{json .State.StartedAt}} {{if .HostConfig.PortBindings}}ports{{end}} "
    '{{with .Config.Labels}}{{index . "com.docker.compose.oneoff" | printf "%.4v"}}{{end}} '
    '{{with .Config.Labels}}{{if index . "com.docker.compose.container-number"}}numbered{{end}}{{end}} '
    '{{with .Config.Labels}}{{index . "com.docker.compose.project"}}{{end}} '
    '{{with .Config.Labels}}{{index . "PODMAN_SYSTEMD_UNIT"}}{{end}}'
)
_EXIT_CODE = re.compile(r"(?m)^died? (\S+)$")
_LINE = re.compile(
    r"(?m)^(?P<id>\w+) /?(?P<name>\S+) (?P<policy>\S*) (?P<running>\w+) "
    r'(?P<status>\w+) (?P<code>-?\d+) "(?P<started>\S+)" (?P<ports>\w*) (?P<one_off>\S*) '
    r"(?P<numbered>\w*) (?P<project>[\w.-]*)(?: (?P<unit>\S+\.service)$)?"
)


class ContainerEnd(Enum):
    """How a container has ended, by the events of its engine."""

    SUCCEEDED = auto()
    """It has exited with 0 by itself."""
    STOPPED = auto()
    """Its engine was asked to stop it, or to send it a signal."""
    OTHER = auto()
    """It has failed, or the engine has no record."""


class ListedContainer(Struct, frozen=True):
    """A container that exists, whether or not it runs."""

    engine: str
    id: str
    name: str
    policy: str
    is_running: bool
    project: str
    is_new: bool = False
    """Whether it was created, and has never been started."""
    started_at_s: float = 0.0
    """The time of day of its last start."""
    exit_code: int = 0
    has_ports: bool = False
    """Whether it publishes a port."""
    is_one_off: bool = False
    """Whether anything but `compose up` has created it, such as `compose run`."""
    unit: str = ""
    """The unit that has created it, according to Podman."""

    @property
    def names(self) -> list[str]:
        """The ways to declare it. The usual one is first: that of its Quadlet or its Compose project, if it has one."""
        names = [self.project, self.name, self.id[:12], self.id, self.unit]
        if self.is_of_quadlet:
            names.insert(0, self.unit)
        return [str(ContainerName(name)) for name in dict.fromkeys(names) if name]

    @property
    def is_of_quadlet(self) -> bool:
        return bool(self.unit) and quadlets.is_generated(self.unit)

    @property
    def stop_command(self) -> tuple[str, ...]:
        return self.engine, "stop", self.id

    @property
    def has_policy(self) -> bool:
        return self.policy not in {"", "no", "never"}

    def starts_at_boot(self) -> bool:
        """Whether its restart policy would start it after a loss of power."""
        if self.engine == "podman":  # Podman has no daemon that could
            return self.policy in {"always", "unless-stopped"} and is_podman_restart_enabled()
        return self.policy == "always" or (self.has_policy and self.is_running)


def list_containers() -> list[ListedContainer]:
    """Return the containers of the engines that answer."""
    return [container for containers in ask_engines().values() for container in containers]


@share_calls
def ask_engines() -> dict[str, list[ListedContainer]]:
    """Return the containers of each engine that answers."""
    answers = {}
    for engine in filter(is_available, ENGINES):
        with suppress(ServiceError):
            ids = run(engine, [engine, "ps", "--all", "--quiet"], CALL_TIMEOUT_S).require_success("ps", engine).split()
            text = _read_output([engine, "container", "inspect", "--format", _TEMPLATE, *ids]) if ids else ""
            containers = [_parse_container(engine, line) for line in _LINE.finditer(text)]
            if containers or not ids:
                answers[engine] = containers
    return answers


def _parse_container(engine: str, line: re.Match[str]) -> ListedContainer:
    return ListedContainer(
        engine,
        line["id"],
        line["name"],
        line["policy"],
        is_running=line["running"] == "true",
        project=line["project"],
        is_new=line["status"] in {"created", "configured", "initialized"},
        started_at_s=datetime.fromisoformat(line["started"]).timestamp(),
        exit_code=int(line["code"]),
        has_ports=bool(line["ports"]),
        # Compose labels the images that it builds with their project, and each container inherits that label.
        is_one_off=line["one_off"] == "True" or not line["numbered"],
        unit=line["unit"] or "",
    )


def find_end(container: ListedContainer) -> ContainerEnd:
    """Return how a container has ended since its start. That also works after its removal, as with ``--rm``."""
    if container.engine != "docker" and _is_stopped_by_user(container):
        return ContainerEnd.STOPPED
    events = _read_events(container, container.started_at_s)
    if re.search(r"(?m)^(kill|stop) ", events):
        return ContainerEnd.STOPPED
    return ContainerEnd.SUCCEEDED if _EXIT_CODE.findall(events)[-1:] == ["0"] else ContainerEnd.OTHER


def was_killed(container: ListedContainer, since_at_s: float) -> bool:
    """Whether SIGKILL has ended the container since this time of day, as after its grace period."""
    return str(KILLED_EXIT_CODE) in _EXIT_CODE.findall(_read_events(container, since_at_s))


def _read_events(container: ListedContainer, since_at_s: float) -> str:
    """Return a line for each event, with its name and any exit code."""
    command = [container.engine, "events", f"--filter=container={container.id}", f"--since={since_at_s:f}"]
    if container.engine == "docker":
        command += [f"--until={time_of_day_s():f}", '--format={{.Action}} {{index .Actor.Attributes "exitCode"}}']
    else:
        command += ["--stream=false", "--format={{.Status}} {{.ContainerExitCode}}"]
    return _read_output(command)


def _is_stopped_by_user(container: ListedContainer) -> bool:
    """Whether Podman has marked the container. The events of `podman stop` may show only the exit."""
    command = ["podman", "container", "inspect", "--format={{.State.StoppedByUser}}", container.id]
    return _read_output(command).strip() == "true"


def run_stop_command(name: str, command: Sequence[str]) -> None:
    """Have an engine stop a second copy. The next search shows the result. Raises :class:`ServiceError`."""
    run(name, command, STOP_TIMEOUT_S)


def list_guests() -> dict[int, str]:
    """Return the guests of libvirt that run, by their processes. That works while libvirt is down."""
    files = [*QEMU_PID_DIR.glob("*.pid"), *QEMU_PID_DIR.with_name("lxc").glob("*.pid")]
    pids = {int(pid): file.stem for file in files if (pid := read_head(file).strip()).isdecimal()}
    # The file driver.pid is that of libvirt's daemon.
    running = {pid: name for pid, name in pids.items() if name != "driver" and procfs.read_process(pid)}
    return {pid: str(GuestName(name)) for pid, name in running.items()}


def list_boot_guests() -> list[str]:
    """Return the names of the guests that libvirt starts at boot."""
    names = (read_guest_name(link) for link in sorted(LIBVIRT_DIR.glob("*/autostart/*.xml")))
    return [name for name in dict.fromkeys(names) if name]  # a pool has no such name


def is_podman_restart_enabled() -> bool:
    """Whether systemd starts Podman's containers with the policy ``always`` at boot. Debian leaves that disabled."""
    return any(ENABLED_LINKS.glob(f"*/{PODMAN_RESTART_UNIT}"))


def check_compose_file(directory: str, file: str) -> Starters:
    """Search a Compose file for restart policies, as Compose resolves it."""
    client = ["docker-compose"] if shutil.which("docker-compose") else ["docker", "compose"]
    policies = list_compose_policies(resolve_compose_project([*client, "--file", file], directory, {}))
    found = (f"its Compose file sets the restart policy {policy}" for policy in policies)
    return Starters(tuple(found), advice=("remove that setting",) if policies else ())


def resolve_compose_project(client: Sequence[str], directory: str, variables: Mapping[str, str]) -> str:
    """Return the project as YAML; "" if that fails. ``client`` is the command of Compose, with its options."""
    # Compose contacts the engine without need, which would make systemd start it.
    environment = {**variables, "DOCKER_HOST": "unix:///dev/null"}
    return _read_output(["env", f"--chdir={directory}", *client, "config"], environment)


def list_compose_policies(resolved: str) -> list[str]:
    """Return the restart policies in a project that :func:`resolve_compose_project` has returned."""
    return re.findall(r"(?m)^(?: {4}restart| {8}condition): \W?(always|unless-stopped|on-failure|any)", resolved)


def read_guest_name(path: Path) -> str:
    """Return the name in a guest's XML file; "" if it is no such file."""
    match = re.search(r"(?s)<domain.*?<name>(.*?)</", read_head(path))
    return match[1] if match else ""


def is_available(engine: str) -> bool:
    """Whether the engine can be asked. A request would make systemd start dockerd, and so its containers."""
    processes = process_search.processes_newest_first()
    daemons = (it for it in processes if Path(process_search.command_line(it)[0]).name == "dockerd")
    return bool(shutil.which(engine)) and (engine != "docker" or any(map(process_search.is_from_trusted_user, daemons)))


def _read_output(command: Sequence[str], variables: Mapping[str, str] | None = None) -> str:
    """Return what the command prints, even if it fails, as ``inspect`` does if one of the containers is missing."""
    with suppress(ServiceError):
        return run(command[0], command, CALL_TIMEOUT_S, variables).output
    return ""
