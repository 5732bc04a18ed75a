"""Answers about a guest for operators' commands and for placement: its size, its disks, and what a recovery would lack.

No start, stop or probe uses them.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from posixpath import normpath
from xml.etree.ElementTree import Element

from hacore.core.operations.driver import (
    Config,
    NotProvisionedError,
    ServiceError,
)
from hacore.linux.shared_storage import is_local
from hacore.services.execution.helper_process import run
from hacore.services.libvirt.guest import (
    CALL_TIMEOUT_S,
    EMULATED_TPM,
    LibvirtGuest,
    explain_tpm_loss,
)

_NAMED_GLOBALLY = {"rbd", "gluster"}
"""As with iSCSI, their hosts are not compared, because any of several servers leads to the same disk."""
_DEFAULT_PORTS = {"nbd": "10809", "ssh": "22"}
TPM_DIR = "/var/lib/libvirt/swtpm"
NVRAM_DIR = "/var/lib/libvirt/qemu/nvram"
CEPH_CONFIG, CEPH_TIMEOUT_S = "/etc/ceph/ceph.conf", 5

# A user of Ceph cannot read its own rights. But Ceph checks them before it refuses this address, so nothing is changed.
# The program ceph would not send the address.
_BLOCKLIST_PROBE = """
import errno, json, os, rados
request = {"prefix": "osd blocklist", "blocklistop": "add", "addr": "none/0"}
with rados.Rados(**json.loads(os.environ["CONNECTION"])) as cluster:
    print(errno.errorcode.get(-cluster.mon_command(json.dumps(request), b"")[0]))
"""


def read_size(guest: LibvirtGuest) -> tuple[float, int]:
    """Return the size of the running guest, or else that in its file."""
    domain = guest.read_status().domain
    if domain is None or not guest.find_processes():
        domain = guest.read_definition()
    unit = next((memory.get("unit", "k") for memory in domain.findall("memory")), "k").lower()
    try:
        base = 1000 if unit[1:] == "b" else 1024
        factor = base ** "bkmgtpe".index(unit[:1])
        return int(domain.findtext("vcpu", "1")), int(domain.findtext("memory", "")) * factor
    except ValueError:
        raise ServiceError(f"{guest.file} has no valid <memory> or <vcpu>", guest.sid) from None


def check_installation(guest: LibvirtGuest) -> None:
    """Check that libvirt is installed, that the file describes the guest, and that its secrets are set."""
    if not shutil.which("virsh"):
        raise NotProvisionedError(
            "virsh is missing", guest.sid, advice="install libvirt-daemon-system and libvirt-clients"
        )
    for secret in _list_secrets(guest.read_definition()):
        if not _has_secret(guest, secret):
            advice = "run `virsh secret-define` and `virsh secret-set-value`"
            raise NotProvisionedError(f"libvirt lacks the secret {secret}, or its value", guest.sid, advice=advice)


def list_risks(guest: LibvirtGuest) -> Iterator[str]:
    """Yield the data that another node would miss, find without the last writes, or fail to write."""
    domain = guest.read_definition()
    live = guest.read_status().domain if guest.find_processes() else None
    if live is not None and (unlisted := _list_images(live) - _list_images(domain)):
        yield f"{guest.sid} writes to {min(unlisted)}, which is not in {guest.file}, so its next boot loses data"
    for disk in domain.findall("devices/disk"):
        if disk.findall("driver[@cache='unsafe']"):
            yield f"{guest.sid} has a disk with cache='unsafe', so a failover loses data"
    has_uefi = domain.findall("os[@firmware='efi']") or domain.findall("os/loader[@type='pflash']")
    nvram = domain.findtext("os/nvram", "").strip() or NVRAM_DIR
    if has_uefi and is_local(nvram):
        yield f"{guest.sid} has its UEFI variables in {nvram}, so a recovery lacks them unless nodes share that"
    if risk := explain_tpm_loss(guest.sid, domain if live is None else live):
        yield risk
    elif domain.findall(EMULATED_TPM) and is_local(TPM_DIR):
        yield f"{guest.sid} has a TPM whose keys are in {TPM_DIR}, so a recovery lacks them unless nodes share that"
    elif risk := _explain_ceph_locks(guest, domain):
        yield risk


def list_image_files(guest: LibvirtGuest) -> list[str]:
    """Return the files to which the guest's definition lets it write as disks."""
    disks = filter(_is_writable, guest.read_definition().findall("devices/disk"))
    return [path for disk in disks if (path := _find_image(guest, disk))]


def read_disks(sid: str, config: Config) -> dict[str, bool]:
    """Return the disks that the guest's file lets it write to, each with whether it is declared as shareable.

    Image files are left out, because QEMU locks them.
    """
    disks = filter(_is_writable, LibvirtGuest(sid, config).read_definition().findall("devices/disk"))
    return {
        name: bool(disk.findall("shareable"))
        for disk in disks
        for source in disk.findall("source")
        for name in _name_source(source)
    }


def _is_writable(disk: Element) -> bool:
    return disk.get("device") != "cdrom" and not disk.findall("readonly")


def _name_source(source: Element) -> Iterator[str]:
    protocol, name = source.get("protocol"), source.get("name", "").strip("/")
    if device := source.get("dev"):
        yield normpath(device)
    elif volume := source.get("volume"):
        yield f"the volume {volume} of the pool {source.get('pool')}"
    elif protocol == "iscsi":
        target, _, lun = name.lower().partition("/")
        number = lun.lstrip("0") or "0"
        yield f"iscsi:{target}/{number}"
    elif protocol in _NAMED_GLOBALLY:
        yield f"{protocol}:{name}"
    elif protocol:
        for host in source.findall("host"):
            port = host.get("port") or _DEFAULT_PORTS.get(protocol)
            server = host.get("socket") or ":".join(filter(None, (host.get("name", "").lower(), port)))
            yield f"{protocol}://{server}/{name}"


def _list_images(domain: Element) -> set[str]:
    disks = (disk for disk in domain.findall("devices/disk") if not disk.findall("readonly"))
    sources = (source for disk in disks for source in disk.findall("source"))
    return {path for source in sources if (path := source.get("file") or source.get("dev"))}


def _find_image(guest: LibvirtGuest, disk: Element) -> str:
    """Return the file of a disk, also if it is a volume of a pool; "" for other disks, or if libvirt does not know."""
    source = next((source.attrib for source in disk.findall("source")), {})
    with suppress(ServiceError, KeyError):
        path = source.get("file") or guest.call_virsh("vol-path", "--pool", source["pool"], "--vol", source["volume"])
        return "" if path.startswith("/dev/") else path
    return ""


def _list_secrets(domain: Element) -> list[str]:
    """Return the secrets of the guest's devices, each by its UUID or its usage."""
    names = [secret.get("uuid") or secret.get("usage") for secret in domain.findall("devices//secret")]
    names += [encryption.get("secret") for encryption in domain.findall(f"{EMULATED_TPM}/encryption")]
    return sorted({*filter(None, names)})


def _find_secret(guest: LibvirtGuest, name: str) -> str:
    """Return the UUID of the secret with this UUID or usage."""
    rows = [line.strip().split(maxsplit=2) for line in guest.call_virsh("secret-list").splitlines()]
    return next((row[0] for row in rows if row[2:] == [name]), name)


def _has_secret(guest: LibvirtGuest, name: str) -> bool:
    """Whether libvirt has the secret with this UUID or usage, and its value unless the secret is private."""
    uuid = _find_secret(guest, name)
    try:
        guest.call_virsh("secret-get-value", "--secret", uuid)
    except ServiceError as problem:  # libvirt also refuses to show a private value
        return not re.search("failed to get secret|Secret not found", str(problem))
    return True


def _explain_ceph_locks(guest: LibvirtGuest, domain: Element) -> str:
    """Return why the guest may be unable to take the lock of an RBD image from a lost node; "" if it can."""
    for disk in filter(_is_writable, domain.findall("devices/disk")):
        source, auth = disk.find("source[@protocol='rbd']"), disk.find(".//auth")
        if source is None or auth is None:
            continue
        user = f"client.{auth.get('username')}"
        try:
            if not _can_blocklist(guest, source, auth):
                return f"{guest.sid} cannot write after a failover, because Ceph's {user} lacks mon 'profile rbd'"
        except ServiceError as problem:
            command = shlex.join(("ceph", "auth", "get", user))
            return f"{problem}; so check with `{command}` that it has mon 'profile rbd', for a failover"
    return ""


def _can_blocklist(guest: LibvirtGuest, source: Element, auth: Element) -> bool:
    """Whether Ceph lets the disk's user blocklist a client. Raises :class:`ServiceError` if that is unknown."""
    secret = next((it.get("uuid", "") or it.get("usage", "") for it in auth.findall("secret")), "")
    key = guest.call_virsh("secret-get-value", "--secret", _find_secret(guest, secret))
    settings = {"key": key, "client_mount_timeout": str(CEPH_TIMEOUT_S), "rados_mon_op_timeout": str(CEPH_TIMEOUT_S)}
    if monitors := ",".join(map(_format_address, source.findall("host"))):
        settings["mon_host"] = monitors
    default_file = CEPH_CONFIG if Path(CEPH_CONFIG).exists() else None
    file = next((config.get("file", "") for config in source.findall("config")), default_file)
    connection = json.dumps({"rados_id": auth.get("username"), "conffile": file, "conf": settings})
    result = run(guest.sid, ("/usr/bin/python3", "-Ic", _BLOCKLIST_PROBE), CALL_TIMEOUT_S, {"CONNECTION": connection})
    if (answer := result.output.strip()) not in {"EACCES", "EINVAL"}:
        raise ServiceError(f"cannot ask Ceph with python3-rados: {result.reason}", guest.sid)
    return answer == "EINVAL"


def _format_address(host: Element) -> str:
    name, port = host.get("name", ""), host.get("port")
    if ":" in name:
        name = f"[{name}]"
    return f"{name}:{port}" if port else name
