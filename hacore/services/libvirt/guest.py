"""Read a guest of libvirt: its settings, its XML file, its QEMU, and the status that libvirt has saved."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Annotated
from xml.etree.ElementTree import Element, ParseError, fromstring

from msgspec import Meta, Struct

from hacore.core.operations.driver import (
    Config,
    NoSuchServiceError,
    ServiceError,
    as_service_error,
)
from hacore.linux.control_group import ControlGroup, find_root
from hacore.linux.process_search import command_line, find_process
from hacore.linux.procfs import Process
from hacore.services.engines import QEMU_PID_DIR
from hacore.services.execution.helper_process import run
from hacore.services.settings import Seconds, TypeSettings

LOCAL_URI, MIGRATE_URI = "qemu:///system", "qemu+ssh://{node}/system"
CALL_TIMEOUT_S = 30.0
EMULATED_TPM = "devices/tpm/backend[@type='emulator']"
LOG_DIR = Path("/var/log/libvirt/qemu")
MAX_HOST_NAME = 64


class LibvirtSettings(TypeSettings, frozen=True):
    """The settings of a ``libvirt`` service."""

    file: Annotated[str, Meta(pattern=r"\A/.", description="the absolute path of the guest's XML file, on every node")]
    domain: Annotated[
        str,
        Meta(
            pattern=r"\A(?!\d+\Z)\w[\w.+-]*\Z",  # virsh must not take it for a number or an option
            description="the guest's name, which has letters, digits and _.+-, and is no number; the default is the "
            "service's name",
        ),
    ] = ""
    migrate_uri: Annotated[
        str,
        Meta(
            pattern=r"\Aqemu\+\w+://[!-~]*\{node\}[!-~]*\Z",
            description=f"a URI with {{node}} for the target's name, such as {MIGRATE_URI}",
        ),
    ] = MIGRATE_URI
    start_timeout_s: Seconds = 120.0
    migrate_timeout_s: Seconds = 3600.0
    stall_timeout_s: Seconds = 120.0


class GuestStatus(Struct, frozen=True):
    """What libvirt has saved about an active guest, in its own words. All fields are empty if it has saved nothing."""

    state: str = ""
    reason: str = ""
    job: str = ""
    """The operation in progress, such as ``migration out`` or ``backup``."""
    domain: Element | None = None


class LibvirtGuest:
    """The guest of the service ``sid``. The constructor and all methods may raise :class:`ServiceError`."""

    def __init__(self, sid: str, config: Config) -> None:
        self.sid, self.config, self.file = sid, config, str(config.get("file"))
        self.name: str = LibvirtSettings.get(sid, {"domain": sid.partition(":")[2], **config}, "domain")
        self.log = LOG_DIR / f"{self.name}.log"

    def get_timeout_s(self, key: str) -> float:
        return LibvirtSettings.get_timeout_s(self.config, key)

    def read_definition(self) -> Element:
        """Parse the XML file, which a helper reads, because its file server may hang."""
        result = run(self.sid, ("cat", "--", self.file), CALL_TIMEOUT_S)
        try:
            domain = fromstring(result.output)  # noqa: S314 - trusted, as it can give the guest any disk
        except ParseError as problem:
            reason = result.reason if result.code else problem
            raise ServiceError(f"cannot read {self.file}: {reason}", self.sid) from None
        if (name := domain.findtext("name")) != self.name:
            raise NoSuchServiceError(
                f"{self.file} describes the guest {name}", self.sid, advice=f"use --set domain={name}"
            )
        return domain

    def call_virsh(
        self,
        *arguments: str,
        uri: str = LOCAL_URI,
        timeout_s: float = CALL_TIMEOUT_S,
        watch: Callable[[], None] = lambda: None,
        is_abortable: bool = False,
    ) -> str:
        command = ("virsh", "--connect", uri, *arguments)
        result = run(self.sid, command, timeout_s, {"LC_ALL": "C.UTF-8"}, watch=watch, is_abortable=is_abortable)
        if result.code != 0:
            errors = " ".join(result.errors.replace("error: ", "").split())  # the cause may be on any line
            reason = errors or result.reason
            raise ServiceError(f"virsh {arguments[0]}: {reason}", self.sid)
        return result.output.strip()

    def try_virsh(self, *arguments: str, uri: str = LOCAL_URI, timeout_s: float = CALL_TIMEOUT_S) -> bool:
        with suppress(ServiceError):
            self.call_virsh(*arguments, uri=uri, timeout_s=timeout_s)
            return True
        return False

    def find_processes(self) -> list[Process]:
        """Return the guest's QEMU. Any user can imitate its command line, so that alone is not enough."""
        pids = {*map(int, re.findall(r"\d+", self._read(QEMU_PID_DIR / f"{self.name}.pid")))}
        with as_service_error(self.sid):
            if root := find_root():  # libvirt removes the file even if the process has not ended
                scopes = root.glob("machine.slice/machine-qemu*.scope")
                pids.update(*(ControlGroup(scope).pids() for scope in scopes if _is_named_after(scope.stem, self.name)))
            return [it for it in filter(None, map(find_process, sorted(pids))) if _is_qemu(self.name, it)]

    def read_status(self) -> GuestStatus:
        """Read the file from which libvirt's daemon resumes after a restart."""
        try:
            status = fromstring(self._read(QEMU_PID_DIR / f"{self.name}.xml"))  # noqa: S314 - a file of root
        except ParseError:
            return GuestStatus()
        job = next((job.get("async", "") for job in status.findall("job")), "")
        if job == "none":
            job = ""
        return GuestStatus(status.get("state", ""), status.get("reason", ""), job, status.find("domain"))

    def is_migrating(self) -> bool:
        return self.read_status().job == "migration out"

    def has_migrated(self) -> bool:
        """Whether libvirt has ended the guest's last run here because a migration had succeeded."""
        events = re.findall(r"(?m)^\S+ \S+ (starting up|shutting down.*)", self._read(self.log))
        return events[-1:] == ["shutting down, reason=migrated"]

    def _read(self, path: Path) -> str:
        with as_service_error(self.sid), suppress(FileNotFoundError):
            return path.read_text(errors="replace")
        return ""


def explain_tpm_loss(sid: str, domain: Element) -> str:
    if any(tpm.get("persistent_state") != "yes" for tpm in domain.findall(EMULATED_TPM)):
        return f"{sid} loses its TPM at each stop, unless it has booted with persistent_state='yes' in its <backend>"
    return ""


def _is_named_after(scope: str, name: str) -> bool:
    """Whether the scope may be that of the guest."""
    # libvirt makes a host name of qemu-ID-NAME: it drops some punctuation, and cuts off the end.
    machine = scope.removeprefix("machine-").replace(r"\x2d", "-")
    found, wanted = (re.sub("[^a-zA-Z0-9]", "", text) for text in (machine.split("-", 2)[-1], name))
    return found == wanted or (len(machine) >= MAX_HOST_NAME - 1 and wanted.startswith(found))


def _is_qemu(name: str, process: Process) -> bool:
    """Whether the process may be the guest's QEMU."""
    # A process that is exiting has no command line any more, but may still write.
    words = command_line(process)
    return words == [""] or any(word.startswith(f"guest={name},") for word in words)
