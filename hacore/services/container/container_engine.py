"""The settings of a ``container`` service, its requests to Docker or Podman, and what hacore keeps of their answers."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import signal
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from posixpath import normpath
from typing import Annotated, Any, Literal, TypeAlias

from msgspec import Meta, Struct, field

from hacore.core.operations.driver import Config, ServiceError
from hacore.core.protocol.reasons import Cause, Reason
from hacore.linux import procfs
from hacore.linux.user_files import UTF8_ADVICE
from hacore.services.engines import is_available
from hacore.services.execution.helper_process import HelperTimeoutError, describe_timeout, run
from hacore.services.settings import Environment, Flag, Seconds, TypeSettings, read_text

CALL_TIMEOUT_S, QUERY_TIMEOUT_S = 20.0, 5.0
"""The second is for questions that a probe can do without."""
DEFAULT_GRACE_S = 10

_LABEL, _JOB_LABEL = "hacore.service", "hacore.may-complete"
_OVERRIDES = [f"{name}.override.{suffix}" for name in ("compose", "docker-compose") for suffix in ("yml", "yaml")]
"""Compose applies the first of these files, whichever of its default names the main file has."""
_ENDED = re.compile("created|initialized|exited|stopped|dead", re.IGNORECASE)
_ONE_OFF = re.compile(r'com\.docker\.compose\.oneoff(=|":")True')
_CONTROLS_NODE = re.compile(r"/|(/var)?/run(/.*)?|.*\.sock(et)?")
"""The paths through which a container can hand work to the node's daemons."""
_ANNOUNCE_SCRIPT = """echo 1 > /proc/sys/net/ipv4/conf/all/arp_notify
ip -brief link show | while read -r name _ mac _; do
    [ "$name" = lo ] || ip link set "${name%@*}" address "$mac"
done"""


_Words: TypeAlias = Annotated[str | list[str], Meta(description="a list of strings, or words")]


class ContainerSettings(TypeSettings, frozen=True, kw_only=True):
    """The settings that a single container and a Compose project have in common."""

    engine: Annotated[Literal["docker", "podman"], Meta(description="docker or podman")] = "docker"
    environment: Environment = field(default_factory=dict)
    pull: Flag = False
    start_timeout_s: Seconds = 300.0

    def __post_init__(self) -> None:
        if any("\n" in f"{name}{text}" for name, text in self.environment.items()):
            raise ValueError("'environment' may not contain line breaks; mount a file instead")


class ComposeSettings(ContainerSettings, frozen=True):
    """The settings of a Compose project."""

    compose: Annotated[str, Meta(pattern=r"\A/[^,]+\Z", description="an absolute path without commas")]


class ImageSettings(ContainerSettings, frozen=True):
    """The settings of a single container."""

    image: Annotated[str, Meta(pattern=r"\A\w[!-~]*\Z", description="the name of an image, unless 'compose' is set")]
    command: _Words = ""
    options: _Words = ""


class _StoredProcess(Struct, frozen=True):
    """The identity of a process, which a service's record has as an object."""

    pid: int
    start_ticks: int

    def to_process(self) -> procfs.Process:
        return procfs.Process(self.pid, self.start_ticks)


class Container(Struct, frozen=True):
    """A container right after its start: all that is needed to monitor and end it without the engine."""

    id: str
    name: str
    main: _StoredProcess | None
    stop_signal: int
    grace_s: float
    may_complete: bool
    network: str
    """The file that keeps its own network namespace alive; "" if it has none."""
    volumes: list[str]
    """The directories of the engine's volumes, on which the engine may have mounted a disk or a file server."""
    controls_node: bool
    unhealthy_after_s: float
    """How long the engine may need, from the start, to find it unhealthy; 0 without a health check."""
    has_stop_limit: bool = True
    """False if the engine would wait for its stop without a limit, and not for ``grace_s``."""

    @classmethod
    def parse(cls, found: Mapping[str, Any]) -> Container:
        """Read the output of ``inspect``."""
        config, host, mounts = found["Config"], found["HostConfig"], found["Mounts"]
        has_network = not re.fullmatch("host|none|.*:.*", host["NetworkMode"])
        powers = "ALL|SYS_ADMIN|NET_ADMIN" if host["NetworkMode"] == "host" else "ALL|SYS_ADMIN"
        is_privileged = host["Privileged"] or host["PidMode"] == "host" or re.search(powers, str(host["CapAdd"]))
        check = config.get("Healthcheck") or {}
        attempt_ns = (check.get("Interval") or 30e9) + (check.get("Timeout") or 30e9)
        has_check = (check.get("Test") or ["NONE"]) != ["NONE"]
        unhealthy_after_ns = check.get("StartPeriod", 0) + (check.get("Retries") or 3) * attempt_ns
        main = procfs.read_process(found["State"]["Pid"])
        return cls(
            id=found["Id"],
            name=found["Name"].removeprefix("/"),
            main=_StoredProcess(main.pid, main.start_ticks) if main else None,
            stop_signal=_parse_signal(str(config.get("StopSignal", ""))),
            grace_s=max(1, config.get("StopTimeout") or DEFAULT_GRACE_S),
            may_complete=_JOB_LABEL in config["Labels"],
            network=found["NetworkSettings"]["SandboxKey"] if has_network else "",
            volumes=[mount["Source"] for mount in mounts if mount["Type"] == "volume"],
            controls_node=bool(is_privileged) or any(_CONTROLS_NODE.fullmatch(mount["Source"]) for mount in mounts),
            unhealthy_after_s=unhealthy_after_ns / 1e9 if has_check else 0,
            has_stop_limit=config.get("StopTimeout") != -1,
        )

    def is_alive(self) -> bool:
        return self.main is not None and procfs.is_alive(self.main.to_process())


class Stranger(Struct, frozen=True, array_like=True, order=True):
    """A container with the service's name or Compose file that hacore has not created."""

    name: str
    is_running: bool
    is_one_off: bool
    """Whether it is from ``compose run``. Nothing starts such a container again."""
    is_own: bool = False
    """Whether its Compose file or its image shows that it is the service's. Otherwise hacore must not end it."""


def _is_server(service: Mapping[str, Any]) -> bool:
    """Whether a service of a Compose project is meant to keep running."""
    check = service.get("healthcheck", {})
    is_checked = check and not check.get("disable") and check.get("test") != ["NONE"]
    return bool(
        service.get("restart") in {"always", "unless-stopped"} or service.keys() & {"ports", "expose"} or is_checked
    )


def _name_repository(image: str) -> str:
    """Return an image without its version, and without the registry that an engine may add to a short name."""
    return re.sub(r"^(docker\.io/(library/)?|localhost/)|(:[\w.-]+)?(@.*)?$", "", image)


def _parse_signal(text: str) -> int:
    name, _, offset = text.upper().removeprefix("SIG").partition("+")
    return int(name) if name.isdigit() else getattr(signal, f"SIG{name}", signal.SIGTERM) + int(offset or 0)


class Engine:
    """The engine of the service ``sid``. Methods raise :class:`ServiceError` if it fails, or is down."""

    def __init__(self, sid: str, config: Config) -> None:
        self.sid, self.config = sid, config
        self.name, self.compose_file = sid.partition(":")[2], config.get("compose", "")
        self.program = "podman" if config.get("engine") == "podman" else "docker"
        self.slice = "hacore-{}.slice".format(self.name.replace("-", r"\x2d"))  # a dash would nest it in another

    def split(self, key: str) -> list[str]:
        """Return the words of a setting, which is a list or is split as by a shell."""
        words: str | list[str] = ImageSettings.get(self.sid, self.config, key)
        try:
            return shlex.split(words) if isinstance(words, str) else words
        except ValueError:
            raise ServiceError(f"{key!r} must be a list of strings, or words with balanced quotes", self.sid) from None

    def read_variables(self) -> dict[str, str]:
        environment = ContainerSettings.get(self.sid, self.config, "environment")
        variables = {name: read_text(self.sid, text) for name, text in environment.items()}
        for name, text in variables.items():
            try:
                text.encode()
            except UnicodeEncodeError:  # an engine would change the bytes, or print them
                raise ServiceError(f"the secret of {name} is no UTF-8", self.sid, advice=UTF8_ADVICE) from None
        return variables

    def call(
        self,
        *words: str,
        timeout_s: float = CALL_TIMEOUT_S,
        variables: Mapping[str, str] | None = None,
        is_abortable: bool = False,
    ) -> str:
        """Return the output of the engine's client. Errors do not quote the arguments, which may be secret."""
        if not is_available(self.program):
            advice = "run `systemctl enable --now docker`" if shutil.which(self.program) else "install it"
            raise ServiceError(f"{self.program} is not available on this node", self.sid, advice=advice)
        try:
            result = run(self.sid, (self.program, *words), timeout_s, variables, is_abortable=is_abortable)
        except HelperTimeoutError:
            text = f"{self.program} {words[0]} {describe_timeout(timeout_s)}"
            raise HelperTimeoutError(text, subject=self.sid) from None
        if result.code != 0:
            errors = re.sub("\x1b\\[[0-9;]*m", "", result.errors)
            lines = [line for line in errors.splitlines() if not re.match("$|Error: executing |See '", line)]
            reason = "".join(lines[-1:]).strip() or result.reason
            raise ServiceError(f"{self.program} {words[0]}: {reason}", self.sid)
        return result.output

    def list_options(self) -> list[str]:
        """Return the options of ``run`` that make a container a part of the service."""
        logging = "--log-driver=journald", f"--log-opt=tag={self.sid}"
        return [f"--name={self.name}", f"--label={_LABEL}={self.sid}", f"--cgroup-parent={self.slice}", *logging]

    def read_project(self) -> dict[str, Any]:
        """Return the Compose project, resolved and with hacore's settings; {} for an image."""
        if not self.compose_file:
            return {}
        variables = self.read_variables()
        files = [word for file in self.list_files() for word in ("--file", file)]
        try:
            text = self.call(
                "compose", "--project-name", self.name, *files, "config", "--format=json", variables=variables
            )
        except ServiceError:
            if is_available(self.program) and run(self.sid, (self.program, "compose", "version"), CALL_TIMEOUT_S).code:
                advice = "install Compose 2, as in Debian 13's docker-compose"
                raise ServiceError(f"`{self.program} compose` does not work", self.sid, advice=advice) from None
            raise
        project: dict[str, Any] = json.loads(text)
        awaited = {
            name
            for service in project["services"].values()
            for name, need in service.get("depends_on", {}).items()
            if need.get("condition") == "service_completed_successfully"
        }
        for name, service in project["services"].items():
            labels = service.setdefault("labels", {})
            labels[_LABEL] = self.sid
            if name in awaited or not _is_server(service):
                labels[_JOB_LABEL] = "true"
            service |= {"cgroup_parent": self.slice, "restart": "no", "profiles": []}
            # Compose 2.26.1 and 5.5.1 print the dependency on a service of an inactive profile without that service,
            # and then refuse their own output: findings/compose-cannot-read-its-own-config.sh.
            for optional in service.get("depends_on", {}).keys() - project["services"].keys():  # of another profile
                del service["depends_on"][optional]
            service.get("deploy", {}).pop("restart_policy", None)
            service.setdefault("logging", {"driver": "journald", "options": {"tag": self.sid}})
        return project

    def list_files(self) -> list[str]:
        """Return the Compose file, and its override file if there is one."""
        # With --file, Compose adds no override file by itself. A helper looks for one, because NFS may hang.
        main = re.fullmatch(r"(.*/)(docker-)?compose\.ya?ml", self.compose_file)
        overrides = (main[1] + name for name in _OVERRIDES) if main else ()
        found = (path for path in overrides if not run(self.sid, ("test", "-e", path), CALL_TIMEOUT_S).code)
        return [self.compose_file, *islice(found, 1)]

    def inspect(self) -> list[Container]:
        """Return the containers of the service."""
        return [Container.parse(found) for found in json.loads(self.call("inspect", *self._list_own()))]

    def has_succeeded(self, container: Container) -> bool:
        """Whether the container, which has ended, has exited with 0. One that was removed has not."""
        is_known = self.call("ps", "--all", "--quiet", f"--filter=id={container.id}", timeout_s=QUERY_TIMEOUT_S)
        return bool(is_known) and self.call("wait", container.id, timeout_s=QUERY_TIMEOUT_S).strip() == "0"

    def list_strangers(self) -> list[Stranger]:
        """Return the containers with the service's name or Compose file that hacore has not created."""
        pattern = f"^{self.name} "
        if self.compose_file:  # Docker prints labels as A=B,C=D, and Podman as JSON
            file = re.escape(normpath(self.compose_file))
            pattern = rf'(com\.docker\.compose\.project(=|":"){self.name}|[=,"]{file})[,"]'
        columns = "{{.Names}} {{.State}} {{.Image}} {{json .Labels}}"
        text = self.call("ps", "--all", f"--format={columns}", timeout_s=QUERY_TIMEOUT_S)
        lines = (line for line in text.splitlines() if re.search(pattern, line) and _LABEL not in line)
        return sorted(map(self._parse_stranger, lines))

    def _parse_stranger(self, line: str) -> Stranger:
        name, state, image, labels = line.split(" ", 3)
        if self.compose_file:  # Compose names a project after its directory, so the name is no evidence
            file = re.escape(normpath(self.compose_file))
            is_own = bool(re.search(rf'\.project\.config_files(=|":")([^,"=]*,)*{file}[,"]', labels))
        elif "com.docker.compose.project.config_files" in labels:  # other labels of Compose may be from the image
            is_own = False
        else:
            is_own = _name_repository(image) == _name_repository(str(self.config.get("image")))
        return Stranger(name, not _ENDED.match(state), bool(_ONE_OFF.search(labels)), is_own)

    def describe_strangers(self, strangers: Sequence[Stranger]) -> Reason:
        """Return what is wrong with these containers. The advice removes only those that are the service's."""
        if own := [stranger.name for stranger in strangers if stranger.is_own]:
            advice = f"run `{self.program} rm --force {shlex.join(own)}`"
            return Reason(Cause.OTHER, "", f"{own[0]} was created outside hacore", advice=advice)
        kind, source = ("project", "Compose file") if self.compose_file else ("container", "image or a Compose file")
        text = f"{strangers[0].name} has the service's name, but another {source}, so hacore does not end it"
        advice = f"if it is a copy of the service, remove it; otherwise create that {kind} under another name"
        return Reason(Cause.OTHER, "", text, advice=advice)

    def remove(self, ids: Sequence[str]) -> None:
        """Remove these containers, but not their volumes."""
        options = ["--time=0"] if self.program == "podman" else []
        command = "rm", "--force", *options, *ids
        try:
            self.call(*command)
        except ServiceError:  # after a kill, Podman's first attempt only corrects its own state
            self.call(*command)

    def remove_all(self) -> None:
        """Remove the containers of the service, also those of earlier starts, and its networks."""
        if ids := self._list_own():
            self.remove(ids)
        # Networks have only the name of their project, which an unrelated one may have, too.
        if self.compose_file and all(stranger.is_own for stranger in self.list_strangers()):
            self.call("network", "prune", "--force", f"--filter=label=com.docker.compose.project={self.name}")

    def _list_own(self) -> list[str]:
        return self.call("ps", "--all", "--quiet", f"--filter=label={_LABEL}={self.sid}").split()

    def announce(self, container: Container) -> None:
        """Send a gratuitous ARP. The engines send none, so with macvlan a switch would keep using the old node."""
        if _is_namespace(container.network):
            run(self.sid, ("nsenter", f"--net={container.network}", "sh", "-c", _ANNOUNCE_SCRIPT), CALL_TIMEOUT_S)

    def disconnect(self, container: Container) -> bool:
        """Remove the addresses of a container that has ended, and return whether none is left."""
        script = "ip link set group default down && ip address flush scope global"
        command = "nsenter", f"--net={container.network}", "sh", "-c", script
        return not _is_namespace(container.network) or run(self.sid, command, CALL_TIMEOUT_S).code == 0


def _is_namespace(path: str) -> bool:
    """Whether a network namespace other than the node's is mounted there."""
    with suppress(FileNotFoundError):
        found, own = Path(path).stat(), Path("/proc/self/ns/net").stat()
        return found.st_dev == own.st_dev and found.st_ino != own.st_ino
    return False
