"""Find the restart policies of Docker and Podman, and the autostart of libvirt.

With either, the engine starts a service when its node boots, although the service may run on another node by then.

The search reads a service's commands, and the shell scripts that they call, without running them. It ignores quotes
and branches, so it can miss a command or find one that never runs. Its result therefore names each thing checked. An
engine that does not answer is no error, because the start may first start that engine, or mount its files.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from string import Template

from hacore.core.operations.driver import ServiceError, Starters
from hacore.linux import process_search
from hacore.services.execution.helper_process import run

ENGINES = ("docker", "podman")
LIBVIRT_DIR = Path("/etc/libvirt")
QEMU_PID_DIR = Path("/run/libvirt/qemu")
CALL_TIMEOUT_S = 20.0
MAX_FILE_BYTES = 64 * 1024
MAX_SCRIPTS = 20
"""How many scripts are read per service; scripts may call each other."""

_POLICY = "always|unless-stopped|on-failure"
_COMPOSE_OPTIONS = {"-f", "--file", "-p", "--project-name", "--project-directory", "--env-file", "--profile"}
_REQUEST = re.compile(r"\s(run|start|restart|up|add)(\s|$)|\b(mount|systemd-run|su|runuser|sudo)\s")
_BEFORE_PROGRAM = re.compile(r"(.*/)?(env|nohup|sudo|(ba|da)?sh)|exec|source|if|then|else|do|[.!{]|-.*|\w+=.*")


def check_commands(text: str, directory: str, environment: Mapping[str, str]) -> Starters:
    """Search shell commands that run in ``directory``. Compose runs with ``environment``, which must be trusted."""
    search = _CommandSearch(Path(directory), environment)
    return Starters.join(search.check_script(text))


def find_requests(text: str, directory: str, environment: Mapping[str, str]) -> str:
    """Return those commands, also of the scripts that they call, that seem to start, mount or add something."""
    commands = _CommandSearch(Path(directory), environment).read_script(text)
    return "\n".join(command for _, command in commands if _REQUEST.search(command))


def check_agent(agent: str, instance: str, parameters: Mapping[str, str]) -> Starters:
    """Search the container, Compose project or guest of an OCF agent, which is given as PROVIDER:AGENT."""
    name = agent.partition(":")[2]
    if name in ENGINES:
        container = parameters.get("container") or parameters.get("name") or instance
        options = _check_options(name, parameters.get("run_opts", ""))
        return Starters.join([options, _check_containers(name, [container])])
    if name == "docker-compose":
        options_of_file = ["--file", parameters.get("ymlfile", "docker-compose.yml")]
        client = [name] if shutil.which(name) else ["docker", "compose"]
        return _check_project(client, options_of_file, Path(parameters.get("dirpath", "/")), {})
    if name == "VirtualDomain":
        return _check_guests(_read_guest_ids(Path(parameters.get("config", ""))))
    return Starters((), ())


def check_workloads(cgroups: Sequence[str]) -> Starters:
    """Search the containers and guests that run in the control groups with these names."""
    names = "\n".join(cgroups).replace("\\x2d", "-")
    docker = _check_containers("docker", re.findall(r"^(?:docker-)?([0-9a-f]{64})", names, re.MULTILINE))
    podman = _check_containers("podman", re.findall(r"libpod-([0-9a-f]{64})", names))
    return Starters.join([docker, podman, _check_guests(re.findall(r"machine-\w+-\d+-(.*)\.scope", names))])


def check_machine() -> Starters:
    """Search all containers of root and all guests of libvirt, whether or not they belong to a service."""
    searches = [_check_containers(engine, _ask_engine(engine, "ps", "-aq").split()) for engine in ENGINES]
    return Starters.join([*searches, _check_guests([link.stem for link in _list_autostart_links()])])


def _check_containers(engine: str, names: Sequence[str]) -> Starters:
    """Ask the engine for the restart policies of those of these containers that exist."""
    template = "{{.Name}} {{.HostConfig.RestartPolicy.Name}} {{.State.Running}}"
    answer = _ask_engine(engine, "container", "inspect", "--format", template, "--", *names) if names else ""
    containers = re.findall(r"^/?(\S+) (\S*) (true|false)$", answer, re.MULTILINE)
    policies = {name: policy for name, policy, _ in containers if policy not in {"", "no", "never"}}
    return Starters(
        tuple(f"the container {name}" for name, _, _ in containers),
        tuple(
            f"the container {name} has the restart policy {policy}; run `{engine} update --restart=no {name}`"
            for name, policy in policies.items()
        ),
        tuple((engine, "stop", name) for name, _, running in containers if name in policies and running == "true"),
    )


class _CommandSearch:
    """Reads shell commands in order, and follows their variables, directories and scripts."""

    def __init__(self, directory: Path, environment: Mapping[str, str]) -> None:
        self._directory, self._environment = directory, environment
        self._variables = dict(environment)
        self._scripts_left = MAX_SCRIPTS

    def check_script(self, text: str) -> Iterator[Starters]:
        for line, command in self.read_script(text):
            if creation := re.search(r"\b(docker|podman)\s(?:[^;&|]*?\s)??(?:run|create|update)\s(.*)", line):
                yield _check_options(*creation.groups())
            yield from self._check_clients(command.replace("=", " ").split())

    def read_script(self, text: str) -> Iterator[tuple[str, str]]:
        """Yield the line and the text of each command."""
        for source in re.sub(r"(^|\s)#.*", "", text.replace("\\\n", " ")).splitlines():
            line = Template(source).safe_substitute(self._variables)
            if assignment := re.fullmatch(r"\s*(?:export\s+)?(\w+)=(.*)", line):
                self._variables[assignment[1]] = assignment[2]
            line = re.sub("[\"']", "", line)
            for command in re.split(r"[;&|()`]", line):
                yield line, command
                yield from self._follow([word for word in command.split() if not _BEFORE_PROGRAM.fullmatch(word)])

    def _check_clients(self, words: Sequence[str]) -> Iterator[Starters]:
        """Search what the command starts with Compose, an engine or virsh."""
        # Clients run by their bare names, because the script's owner may control other paths.
        for position, word in enumerate(words, 1):
            client, arguments = Path(word).name, words[position:]
            verb = next((verb for verb in arguments if verb in {"up", "start", "restart", "create", "autostart"}), "")
            if not verb:
                return
            options, names = arguments[: arguments.index(verb)], arguments[arguments.index(verb) + 1 :]
            if client in {"docker-compose", "podman-compose"}:
                yield _check_project([client], options, self._directory, self._environment)
            elif client in ENGINES and "compose" in options:
                yield _check_project([client, "compose"], options, self._directory, self._environment)
            elif client in ENGINES and verb in {"start", "restart"} and "run" not in options:
                yield _check_containers(client, [name for name in names if name[0].isalnum()])
            elif client == "virsh":
                yield self._check_virsh(verb, names)

    def _check_virsh(self, verb: str, arguments: Sequence[str]) -> Starters:
        if verb == "autostart":
            return Starters((), () if "--disable" in arguments else ("it runs `virsh autostart`; remove that command",))
        name = next((word for word in arguments if not word.startswith("-")), "")
        return _check_guests(_read_guest_ids(self._directory / name) if verb == "create" else [name])

    def _follow(self, words: Sequence[str]) -> Iterator[tuple[str, str]]:
        """Change the directory, or search the program if it is a shell script."""
        if words[:1] == ["cd"]:
            self._directory = self._directory.joinpath(*words[1:2])
        elif words and self._scripts_left:
            program = words[0]
            if "/" not in program:
                program = shutil.which(program) or program
            path = self._directory / program
            text = read_head(path)
            if text and re.match(r"#!.*sh\b|(?!#!)", text):
                self._scripts_left -= 1
                directory = self._directory
                yield from self.read_script(re.sub(r'\$\(dirname "?\$0"?\)', lambda _: str(path.parent), text))
                self._directory = directory


def read_head(path: Path) -> str:
    """Return the beginning of a text file; "" if ``path`` is anything else, or cannot be read."""
    with suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                data = file.read(MAX_FILE_BYTES)
            return "" if b"\0" in data else data.decode(errors="replace")
    return ""


def _check_options(engine: str, options: str) -> Starters:
    policies = re.findall(rf"--restart[=\s]+({_POLICY})", options)
    return Starters(
        () if "$" in options else (f"the options of {engine}",),
        tuple(f"it gives {engine} the restart policy {policy}; remove --restart" for policy in policies),
    )


def _check_project(client: list[str], words: Sequence[str], directory: Path, variables: Mapping[str, str]) -> Starters:
    """Let Compose resolve its files, overrides and variables; also search the containers that it has created."""
    options = [word for pair in pairwise(words) if pair[0] in _COMPOSE_OPTIONS for word in pair]
    compose = ["env", f"--chdir={directory}", *client, *options]
    # Compose contacts the engine without need, which would make systemd start it.
    resolved = _read_output([*compose, "config"], {**variables, "DOCKER_HOST": "unix:///dev/null"})
    policies = re.findall(rf"^(?: {{4}}restart| {{8}}condition): \W?({_POLICY}|any)", resolved, re.MULTILINE)
    files = Starters(
        ("its Compose files",) if resolved else (),
        tuple(f"its Compose files set the restart policy {policy}; remove that setting" for policy in policies),
    )
    engine = client[0].removesuffix("-compose")
    containers = _read_output([*compose, "ps", "--all", "--quiet"], variables) if is_available(engine) else ""
    return Starters.join([files, _check_containers(engine, containers.split())])


def _check_guests(ids: Sequence[str]) -> Starters:
    """Search libvirt's links for the guests with these names or UUIDs, which works while libvirt is down."""
    defined = {path.stem for path in LIBVIRT_DIR.glob("*/*.xml") if ids and {*ids} & {*_read_guest_ids(path)}}
    guests = [link.stem for link in _list_autostart_links() if link.stem in defined]
    return Starters(
        tuple(f"libvirt's autostart of {name}" for name in sorted(defined)),
        tuple(f"libvirt starts the guest {name} at boot; run `virsh autostart --disable {name}`" for name in guests),
        tuple(("virsh", "destroy", name) for name in guests if (QEMU_PID_DIR / f"{name}.pid").exists()),
    )


def _list_autostart_links() -> list[Path]:
    """Return the links of guests, and those of storage pools."""
    return sorted(LIBVIRT_DIR.glob("*/autostart/*.xml"))


def _read_guest_ids(path: Path) -> list[str]:
    """Return the name and the UUID in a guest's XML file."""
    text = read_head(path).partition("<domain")[2]
    return [match[1] for tag in ("name", "uuid") if (match := re.search(f"<{tag}>(.*?)</", text))]


def is_available(engine: str) -> bool:
    """Whether the engine can be asked. A request would make systemd start dockerd, and so its containers."""
    processes = process_search.processes_newest_first()
    programs = (Path(process_search.command_line(process)[0]).name for process in processes)
    return bool(shutil.which(engine)) and (engine != "docker" or "dockerd" in programs)


def _ask_engine(engine: str, *arguments: str) -> str:
    return _read_output([engine, *arguments], {}) if is_available(engine) else ""


def _read_output(command: Sequence[str], variables: Mapping[str, str]) -> str:
    """Return what the command prints, even if it fails, as ``inspect`` does if one of the containers is missing."""
    with suppress(ServiceError):
        return run(command[0], command, CALL_TIMEOUT_S, variables).output
    return ""
