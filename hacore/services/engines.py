"""The containers of root's Docker and Podman, and the guests of libvirt, with their restart policies and autostart.

With either, the engine starts a service when its node boots, although the service may run on another node by then.
An engine that does not answer is no error, because the start may first start that engine.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from hacore.core.operations.driver import ServiceError, Starters
from hacore.linux import process_search, procfs
from hacore.linux.file_access import read_head
from hacore.linux.tasks import share_calls
from hacore.services.execution.helper_process import run

ENGINES = ("docker", "podman")
LIBVIRT_DIR = Path("/etc/libvirt")
QEMU_PID_DIR = Path("/run/libvirt/qemu")
CALL_TIMEOUT_S = 20.0

_TEMPLATE = (
    "{{.Id}} {{.Name}} {{.HostConfig.RestartPolicy.Name}} {{.State.Running}} "
    '{{with .Config.Labels}}{{index . "com.docker.compose.project"}}{{end}}'
)


class ListedContainer(Struct, frozen=True):
    """A container that exists, whether or not it runs."""

    engine: str
    id: str
    name: str
    policy: str
    is_running: bool
    project: str

    @property
    def names(self) -> list[str]:
        """The ways to declare it. The usual one is first: all containers of a Compose project have its name."""
        return [f"container:{name}" for name in (self.project, self.name, self.id[:12], self.id) if name]


@share_calls
def list_containers() -> list[ListedContainer]:
    """Return the containers of the engines that answer."""
    containers = []
    for engine in filter(is_available, ENGINES):
        ids = _read_output([engine, "ps", "--all", "--quiet"]).split()
        answer = _read_output([engine, "container", "inspect", "--format", _TEMPLATE, *ids]) if ids else ""
        for id_, name, policy, state, project in re.findall(r"(?m)^(\w+) /?(\S+) (\S*) (\w+) ?([\w.-]*)", answer):
            containers.append(ListedContainer(engine, id_, name, policy, state == "true", project))
    return containers


def list_guests() -> dict[int, str]:
    """Return the guests of libvirt that run, by their processes. That works while libvirt is down."""
    files = [*QEMU_PID_DIR.glob("*.pid"), *QEMU_PID_DIR.with_name("lxc").glob("*.pid")]
    pids = {int(pid): file.stem for file in files if (pid := read_head(file).strip()).isdecimal()}
    # The file driver.pid is that of libvirt's daemon.
    return {pid: f"guest:{name}" for pid, name in pids.items() if name != "driver" and procfs.read_process(pid)}


def check_starters(names: Collection[str] | None = None) -> Starters:
    """Search these containers and guests; without ``names``, all of them. Each starter has one piece of advice."""
    found = []
    advice = []
    stops: list[tuple[str, ...]] = []
    has_container = names is None or any(name.startswith("container:") for name in names)
    containers = list_containers() if has_container else []
    for container in containers:
        engine, name, policy = container.engine, container.name, container.policy
        if policy not in {"", "no", "never"} and (names is None or not {*container.names}.isdisjoint(names)):
            fix = f"remove that setting, and run `{engine} update --restart=no {name}`"
            found.append(f"the container {name} has the restart policy {policy}")
            advice.append(fix)
            stops += [(engine, "stop", name)] if container.is_running else []
    for link in sorted(LIBVIRT_DIR.glob("*/autostart/*.xml")):
        if (name := read_guest_name(link)) and (names is None or f"guest:{name}" in names):  # a pool has no such name
            found.append(f"libvirt starts the guest {name} at boot")
            advice.append(f"run `virsh autostart --disable {name}`")
            stops += [("virsh", "destroy", name)] if f"guest:{name}" in list_guests().values() else []
    return Starters(tuple(found), tuple(stops), advice=tuple(advice))


def check_compose_file(directory: str, file: str) -> Starters:
    """Search a Compose file for restart policies, as Compose resolves it."""
    client = ["docker-compose"] if shutil.which("docker-compose") else ["docker", "compose"]
    command = ["env", f"--chdir={directory}", *client, "--file", file, "config"]
    # Compose contacts the engine without need, which would make systemd start it.
    resolved = _read_output(command, {"DOCKER_HOST": "unix:///dev/null"})
    policies = re.findall(r"(?m)^(?: {4}restart| {8}condition): \W?(always|unless-stopped|on-failure|any)", resolved)
    found = (f"its Compose file sets the restart policy {policy}" for policy in policies)
    return Starters(tuple(found), advice=("remove that setting",) if policies else ())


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
