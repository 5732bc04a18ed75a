"""Read a guest of libvirt: its settings, its XML file, its QEMU, and the status that libvirt has saved."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import Annotated
from xml.etree import ElementTree

from msgspec import Meta, Struct

from hacore.core.operations.driver import (
    Config,
    NoSuchServiceError,
    ServiceError,
    as_service_error,
)
from hacore.linux import process_search
from hacore.linux.control_group import ControlGroup, find_root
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
    domain: ElementTree.Element | None = None


def get_name(sid: str, config: Config) -> str:
    """Return the guest's name. Raises :class:`ServiceError` if it is invalid."""
    name: str = LibvirtSettings.get(sid, {"domain": sid.partition(":")[2], **config}, "domain")
    return name


def read_definition(sid: str, config: Config) -> ElementTree.Element:
    """Parse the XML file, which a helper reads, because its file server may hang."""
    path = str(config.get("file"))
    result = run(sid, ("cat", "--", path), CALL_TIMEOUT_S)
    try:
        domain = ElementTree.fromstring(result.output)  # noqa: S314 - trusted, as it can give the guest any disk
    except ElementTree.ParseError as problem:
        reason = result.reason if result.code else problem
        raise ServiceError(f"{sid}: cannot read {path}: {reason}") from None
    if (name := domain.findtext("name")) != get_name(sid, config):
        raise NoSuchServiceError(f"{sid}: {path} describes the guest {name}; use --set domain={name}")
    return domain


def explain_tpm_loss(sid: str, domain: ElementTree.Element) -> str:
    if any(tpm.get("persistent_state") != "yes" for tpm in domain.findall(EMULATED_TPM)):
        return f"{sid} loses its TPM at each stop, unless it has booted with persistent_state='yes' in its <backend>"
    return ""


def call_virsh(
    sid: str,
    *arguments: str,
    uri: str = LOCAL_URI,
    timeout_s: float = CALL_TIMEOUT_S,
    watch: Callable[[], None] = lambda: None,
) -> str:
    result = run(sid, ("virsh", "--connect", uri, *arguments), timeout_s, {"LC_ALL": "C.UTF-8"}, watch=watch)
    if result.code != 0:
        errors = " ".join(result.errors.replace("error: ", "").split())  # the cause may be on any line
        reason = errors or result.reason
        raise ServiceError(f"{sid}: virsh {arguments[0]}: {reason}")
    return result.output.strip()


def _is_named_after(scope: str, name: str) -> bool:
    """Whether the scope may be that of the guest."""
    # libvirt makes a host name of qemu-ID-NAME: it drops some punctuation, and cuts off the end.
    machine = scope.removeprefix("machine-").replace(r"\x2d", "-")
    found, wanted = (re.sub("[^a-zA-Z0-9]", "", text) for text in (machine.split("-", 2)[-1], name))
    return found == wanted or (len(machine) >= MAX_HOST_NAME - 1 and wanted.startswith(found))


def _is_qemu(name: str, process: Process) -> bool:
    """Whether the process may be the guest's QEMU."""
    # A process that is exiting has no command line any more, but may still write.
    words = process_search.command_line(process)
    return words == [""] or any(word.startswith(f"guest={name},") for word in words)


def has_migrated(name: str) -> bool:
    """Whether libvirt has ended the guest's last run here because a migration had succeeded. Raises OSError."""
    events = re.findall(r"^\S+ \S+ (starting up|shutting down.*)", _read(LOG_DIR / f"{name}.log"), re.MULTILINE)
    return events[-1:] == ["shutting down, reason=migrated"]


def _read(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except FileNotFoundError:
        return ""


def find_processes(sid: str, config: Config) -> list[Process]:
    """Return the guest's QEMU. Any user can imitate its command line, so that alone is not enough."""
    name = get_name(sid, config)
    with as_service_error(sid):
        pids = {int(pid) for pid in re.findall(r"\d+", _read(QEMU_PID_DIR / f"{name}.pid"))}
        if root := find_root():  # libvirt removes the file even if the process has not ended
            scopes = root.glob("machine.slice/machine-qemu*.scope")
            pids.update(*(ControlGroup(scope).pids() for scope in scopes if _is_named_after(scope.stem, name)))
        processes = filter(None, map(process_search.find_process, sorted(pids)))
        return [process for process in processes if _is_qemu(name, process)]


def read_status(sid: str, config: Config) -> GuestStatus:
    """Read the file from which libvirt's daemon resumes after a restart."""
    with as_service_error(sid):
        text = _read(QEMU_PID_DIR / f"{get_name(sid, config)}.xml")
    try:
        status = ElementTree.fromstring(text)  # noqa: S314 - a file of root
    except ElementTree.ParseError:
        return GuestStatus()
    job = next((job.get("async", "none") for job in status.findall("job")), "none")
    if job == "none":
        job = ""
    return GuestStatus(status.get("state", ""), status.get("reason", ""), job, status.find("domain"))
