"""Services of type ``libvirt``: transient QEMU guests, managed with ``virsh``.

    {"file": "/etc/hacore/web.xml", "domain": "web", "migrate_uri": "qemu+ssh://{node}/system",
     "start_timeout_s": 120, "stop_timeout_s": 180, "migrate_timeout_s": 3600, "stall_timeout_s": 120}

Theory of operation. libvirt continues a start or a migration after ``virsh`` has ended. If the target's last answer is
lost, it even resumes the source although the target runs. So each QEMU begins paused, and only the operation that has
created it resumes it: after a migration, when that has succeeded and the kernel shows the end of the source.

Any other such QEMU is never resumed, because the disk may be newer than its memory. A probe reports it as broken, so
it is killed, and the guest boots again. To tell it from a guest that an operator has paused, probes note the process
that they have seen running in the file ``SID.guest``.
"""

from __future__ import annotations

import json
import re
import shutil
import signal
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from pathlib import Path
from posixpath import normpath
from typing import Annotated, NamedTuple
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from msgspec import Meta

from hacore.core.evidence.observations import MainProcess, Observations, Processes, Report, Unknown
from hacore.core.evidence.verdicts import judge
from hacore.core.operations.driver import (
    Config,
    Containment,
    DisruptiveMoveError,
    Inspectable,
    Lockable,
    Migratable,
    MoveFailedError,
    NoSuchServiceError,
    NotProvisionedError,
    ServiceError,
    Starters,
    as_service_error,
    get_duration_s,
)
from hacore.core.protocol.requests import Busy
from hacore.linux import process_search, procfs
from hacore.linux.clock import boot_id, now_s
from hacore.linux.control_group import ControlGroup, find_cgroup, find_root
from hacore.linux.file_access import make_private_directory, replace_private
from hacore.linux.procfs import Process
from hacore.linux.shared_storage import is_local
from hacore.services.execution import is_move_cancelled, wait_until
from hacore.services.execution.helper_process import run
from hacore.services.footprint import Footprint
from hacore.services.service_processes import service_file
from hacore.services.settings import Seconds, TypeSettings
from hacore.services.starters import LIBVIRT_DIR, QEMU_PID_DIR

_NAMED_GLOBALLY = {"rbd", "gluster"}
"""As with iSCSI, their hosts are not compared, because any of several servers leads to the same disk."""
_DEFAULT_PORTS = {"nbd": "10809", "ssh": "22"}


def list_written_disks(domain: Element) -> dict[str, bool]:
    """Return the disks that the guest writes to, each with whether it is declared as shareable.

    Image files are left out, because QEMU locks them.
    """
    disks = filter(_is_writable, domain.findall("devices/disk"))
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


LOCAL_URI, MIGRATE_URI = "qemu:///system", "qemu+ssh://{node}/system"
CALL_TIMEOUT_S = 30.0
END_WAIT_S = 60.0
"""How long a killed guest may take to free its memory, and an aborted migration to notice that its target is lost."""
REPEAT_INTERVAL_S, POLL_INTERVAL_S = 2.0, 0.02
QUERIES_PER_STALL = 8
MIGRATE_OPTIONS = ("--live", "--suspend", "--p2p", "--auto-converge")
"""Without ``--p2p``, libvirt notices a lost target only when TCP does."""
FAILURE_REASONS = {"ioerror", "watchdog", "panicked", "api error"}
UNCONTAINED_DEVICES = ("disk[@type='network']", "disk[@type='vhostuser']", "filesystem", "hostdev", "tpm")
EMULATED_TPM, TPM_DIR = "devices/tpm/backend[@type='emulator']", "/var/lib/libvirt/swtpm"
NVRAM_DIR = "/var/lib/libvirt/qemu/nvram"
CEPH_CONFIG, CEPH_TIMEOUT_S = "/etc/ceph/ceph.conf", 5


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


class _MigrationWatch:
    """Ends the wait for a migration that is cancelled, or that copies no data for ``stall_timeout_s``."""

    def __init__(self, sid: str, config: Config) -> None:
        self._sid, self._config = sid, config
        self._limit_s = LibvirtSettings.get_timeout_s(config, "stall_timeout_s")
        self._progress_s = self._queried_s = now_s()
        self._copied_bytes = 0
        self._prepared_s = now_s() + LibvirtSettings.get_timeout_s(config, "start_timeout_s")
        """Until when the copy need not have begun, because the target starts its QEMU."""
        self.has_interrupted = False
        """Whether the guest was seen paused, or may hang."""

    def check(self) -> None:
        """Raise :class:`ServiceError` if the migration must be aborted."""
        self._check_status()
        if now_s() - self._queried_s < self._limit_s / QUERIES_PER_STALL:
            return
        copied_bytes, self._queried_s = self._read_copied_bytes(), now_s()
        if copied_bytes not in {0, self._copied_bytes}:
            self._copied_bytes, self._progress_s = copied_bytes, now_s()
        elif now_s() - self._progress_s >= self._limit_s and (self._copied_bytes or now_s() >= self._prepared_s):
            self.has_interrupted = True
            advice = "check the guest's storage, and the network between the nodes"
            raise ServiceError(f"{self._sid}: its migration has made no progress for {self._limit_s:g} s; {advice}")

    def _check_status(self) -> None:
        status = _read_status(self._sid, self._config)
        self.has_interrupted |= status.state == "paused"
        if status.job:  # libvirt cannot abort a job that it has not begun yet
            _refuse_if_cancelled(self._sid)

    def _read_copied_bytes(self) -> int:
        """Return how much libvirt has sent; 0 if that is unknown, as while QEMU waits for its disk."""
        name = _get_name(self._sid, self._config)
        with suppress(ServiceError):
            statistics = _virsh(self._sid, "domjobinfo", name, "--rawstats", watch=self._check_status)
            return sum(map(int, re.findall(r"^data_processed\W+(\d+)", statistics, re.MULTILINE)))
        return 0


class LibvirtDriver(Inspectable, Lockable, Migratable):
    """Manages the ``libvirt`` services of one node."""

    usage = (
        "libvirt:NAME  a QEMU guest of libvirt, which migrates live",
        "              file=XML_FILE; domain, migrate_uri, start_timeout_s, migrate_timeout_s, stall_timeout_s",
    )
    can_migrate = True
    is_identified_by_config = True
    stop_timeout_s = 180.0

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        LibvirtSettings.parse(sid, config)
        _get_name(sid, config)

    @staticmethod
    def list_exclusive_uses(sid: str, config: Config) -> list[str]:
        return [f"the guest {_get_name(sid, config)}", normpath(str(config.get("file")))]

    @staticmethod
    def can_continue_elsewhere(sid: str, config: Config) -> bool:
        """Return True: libvirt's daemon continues, and a migration has a part on the target."""
        return True

    # ------------------------------------------------------------------------------------------------------ observing

    def observe(self, sid: str, config: Config) -> Observations:
        """Return QEMU's process and libvirt's last status. Needs neither libvirt's daemon nor the XML file."""
        name, status = _get_name(sid, config), _read_status(sid, config)
        if not (processes := _find_processes(sid, config)):
            if self._read_note(sid).startswith(boot_id()) and has_migrated(name):
                advice = f"when it runs on no other node, delete {self._get_note_path(sid)}"
                return [Unknown(f"it was migrated without hacore; {advice}")]
            return [Processes("")]
        if status.state == "crashed" or status.reason in FAILURE_REASONS:
            return [Report("failed", f"libvirt reports it as {status.state} ({status.reason})")]
        if not self._is_noted(sid, config):
            if status.state == "paused" and status.job in {"", "start", "migration in"}:
                return [Report("failed", "it is paused, because its start or migration was interrupted")]
            if status.state == "running" and not status.job:
                self._write_note(sid, config)
        return [MainProcess(is_alive=True, pid=process.pid) for process in processes]

    def glance(self, sid: str, config: Config) -> Observations:
        """Return QEMU's process, even if the guest is paused."""
        return [_observe_processes(sid, config)]

    def find_lock(self, sid: str, config: Config, released_by: Collection[str]) -> Busy | None:
        """Return a job of libvirt, such as a backup, or a pause that is no failure."""
        status = _read_status(sid, config)
        if not self._is_noted(sid, config) or status.reason in FAILURE_REASONS:
            return None
        if status.job:
            return Busy(status.job.removesuffix(" out"))
        advice = f"run `virsh resume {_get_name(sid, config)}` there"
        return Busy("paused", False, advice, is_paused=True) if status.state == "paused" else None

    def find_control_group(self, sid: str, config: Config) -> Path | None:
        """Return the guest's scope, if libvirt has made one."""
        cgroups = filter(None, (find_cgroup(process.pid) for process in _find_processes(sid, config)))
        return next((path for cgroup in cgroups for path in (cgroup, *cgroup.parents) if path.suffix == ".scope"), None)

    def find_output(self, sid: str, config: Config) -> Path:
        return LOG_DIR / f"{_get_name(sid, config)}.log"

    def read_size(self, sid: str, config: Config) -> tuple[float, int]:
        """Return the size of the running guest, or else that in its file."""
        domain = _read_status(sid, config).domain
        if domain is None or not _find_processes(sid, config):
            domain = _read_file(sid, config)
        unit = next((memory.get("unit", "k") for memory in domain.findall("memory")), "k").lower()
        try:
            base = 1000 if unit[1:] == "b" else 1024
            factor = base ** "bkmgtpe".index(unit[:1])
            return int(domain.findtext("vcpu", "1")), int(domain.findtext("memory", "")) * factor
        except ValueError:
            raise ServiceError(f"{sid}: {config['file']} has no valid <memory> or <vcpu>") from None

    def check_containment(self, sid: str, config: Config) -> Containment:
        domain = _read_status(sid, config).domain
        for device in UNCONTAINED_DEVICES:
            if domain is not None and domain.findall(f"devices/{device}"):
                return Containment(False, f"its device {device} may work on after the end of QEMU")
        return Containment(True, "it consists of a QEMU process that hacore can kill")

    def check_starters(self, sid: str, config: Config) -> Starters:
        """Search for a definition of the guest in libvirt."""
        # Only a defined guest can have autostart or a managed save, or be started by libvirt-guests.
        name = _get_name(sid, config)
        with as_service_error(sid):
            is_defined = (LIBVIRT_DIR / "qemu" / f"{name}.xml").exists()
        fix = f"save it with `virsh dumpxml --inactive --security-info {name}`, and {_advise_undefine(name)}"
        found = (f"libvirt has a definition of {name}; {fix}",) if is_defined else ()
        destroy = ("virsh", "--connect", LOCAL_URI, "destroy", name)
        is_running = found and _find_processes(sid, config)
        return Starters(("libvirt's definitions",), found, (destroy,) if is_running else ())

    def check_prerequisites(self, sid: str, config: Config) -> None:
        """Check that libvirt is installed, that the file describes the guest, and that its secrets are set."""
        if not shutil.which("virsh"):
            raise NotProvisionedError(f"{sid}: virsh is missing; install libvirt-daemon-system and libvirt-clients")
        for secret in _list_secrets(_read_file(sid, config)):
            if not _has_secret(sid, secret):
                advice = "run `virsh secret-define` and `virsh secret-set-value`"
                raise NotProvisionedError(f"{sid}: libvirt lacks the secret {secret}, or its value; {advice}")

    def check_recovery(self, sid: str, config: Config) -> str:
        """Return the first data that another node would miss, find without the last writes, or fail to write."""
        return next(self._list_risks(sid, config), "")

    def _list_risks(self, sid: str, config: Config) -> Iterator[str]:
        domain = _read_file(sid, config)
        live = _read_status(sid, config).domain if _find_processes(sid, config) else None
        if live is not None and (unlisted := _list_images(live) - _list_images(domain)):
            yield f"{sid} writes to {min(unlisted)}, which is not in {config['file']}, so its next boot loses data"
        for disk in domain.findall("devices/disk"):
            if disk.findall("driver[@cache='unsafe']"):
                yield f"{sid} has a disk with cache='unsafe', so a failover loses data"
            if _is_writable(disk) and (path := _find_image(sid, disk)) and is_local(path):
                yield f"{sid} has the local disk {path}, so it cannot be recovered unless its group mounts that"
        has_uefi = domain.findall("os[@firmware='efi']") or domain.findall("os/loader[@type='pflash']")
        nvram = domain.findtext("os/nvram", "").strip() or NVRAM_DIR
        if has_uefi and is_local(nvram):
            yield f"{sid} has its UEFI variables in {nvram}, so a recovery lacks them unless nodes share that"
        risk = _explain_tpm_loss(sid, domain if live is None else live)
        if not risk and domain.findall(EMULATED_TPM) and is_local(TPM_DIR):
            yield f"{sid} has a TPM whose keys are in {TPM_DIR}, so a recovery lacks them unless nodes share that"
        if risk := risk or _explain_ceph_locks(sid, domain):
            yield risk

    # ------------------------------------------------------------------------------------------------------- changing

    def start(self, sid: str, config: Config) -> None:
        if not self._is_stopped(sid, config):
            return
        name, timeout_s = _get_name(sid, config), LibvirtSettings.get_timeout_s(config, "start_timeout_s")
        if risk := _explain_tpm_loss(sid, _read_file(sid, config)):
            raise ServiceError(risk)
        if _read_status(sid, config).state:  # libvirt has not yet noticed the end of the last run
            _try_virsh(sid, "destroy", name)
        _virsh(sid, "create", str(config["file"]), "--paused", timeout_s=timeout_s)
        _virsh(sid, "resume", name)
        self._is_stopped(sid, config)  # notes the new process

    def _is_stopped(self, sid: str, config: Config) -> bool:
        """Whether the guest has ended. Raises :class:`ServiceError` if it neither runs nor has ended."""
        found = judge(sid, self.observe(sid, config))
        if found.state not in {"running", "stopped"}:
            raise ServiceError(found.explain())
        return found.state == "stopped"

    def stop(self, sid: str, config: Config, timeout_s: float | None) -> Observations:
        """Request the shutdown again and again, because a guest that is booting ignores it."""
        if timeout_s is None:
            timeout_s = get_duration_s(config, "stop_timeout_s", self.stop_timeout_s)

        def shut_down() -> bool:
            if not _find_processes(sid, config) or _read_status(sid, config).state in {"paused", "crashed"}:
                return True
            _try_virsh(sid, "shutdown", _get_name(sid, config), timeout_s=min(timeout_s, CALL_TIMEOUT_S))
            return wait_until(lambda: not _find_processes(sid, config), REPEAT_INTERVAL_S, POLL_INTERVAL_S)

        if timeout_s > 0:
            wait_until(shut_down, timeout_s, 0)
        return self.kill(sid, config)

    def kill(self, sid: str, config: Config) -> Observations:
        def kill_processes() -> bool:
            processes = _find_processes(sid, config)
            for process in processes:
                procfs.send_signal(process, signal.SIGKILL)
            return not processes

        with as_service_error(sid):
            if not wait_until(kill_processes, END_WAIT_S, POLL_INTERVAL_S):
                raise ServiceError(f"{sid}: its QEMU has not ended after SIGKILL; check the storage of {self.node}")
        with suppress(OSError, ServiceError):
            self._get_note_path(sid).unlink(missing_ok=True)
            Footprint(self.home, sid, "").forget()
        return [_observe_processes(sid, config)]

    def abort_operation(self, sid: str, config: Config) -> None:
        _virsh(sid, "domjobabort", _get_name(sid, config))

    def migrate(self, sid: str, config: Config, target: str) -> bool:
        """Migrate the guest live, and resume it on ``target``. Raises :class:`MoveFailedError` if it stays here."""
        # A failure is always certain, because the target's QEMU stays paused unless this method returns True.
        name = _get_name(sid, config)
        try:
            uri = LibvirtSettings.get(sid, config, "migrate_uri").replace("{node}", target)
            uuid = _virsh(sid, "domuuid", name)  # a daemon that hangs must not take the migration's whole timeout
            if name in _virsh(sid, "list", "--all", "--persistent", "--name", uri=uri).splitlines():
                raise ServiceError(f"{sid}: libvirt on {target} could start it, too; {_advise_undefine(name)} there")
            self._get_note_path(sid).unlink(missing_ok=True)
        except (ServiceError, OSError) as problem:
            raise MoveFailedError(str(problem)) from problem
        watch = _MigrationWatch(sid, config)
        try:
            if _is_migrating(sid, config):
                raise ServiceError(f"{sid}: its migration was interrupted")
            _refuse_if_cancelled(sid)
            timeout_s = LibvirtSettings.get_timeout_s(config, "migrate_timeout_s")
            _virsh(sid, "migrate", name, uri, *MIGRATE_OPTIONS, timeout_s=timeout_s, watch=watch.check)
        except ServiceError as problem:
            if self._abort_migration(sid, config):
                _try_virsh(sid, "destroy", uuid, uri=uri)
                if watch.has_interrupted or _is_migrating(sid, config):
                    raise DisruptiveMoveError(str(problem)) from problem
                raise MoveFailedError(str(problem)) from problem
        self.kill(sid, config)
        # If this fails, the target's LRM boots the guest again.
        wait_until(lambda: _try_virsh(sid, "resume", uuid, uri=uri), CALL_TIMEOUT_S, REPEAT_INTERVAL_S)
        return True

    def _abort_migration(self, sid: str, config: Config) -> bool:
        """Let the guest continue here; False if the migration has succeeded meanwhile."""
        name = _get_name(sid, config)
        if _is_migrating(sid, config):
            _try_virsh(sid, "domjobabort", name)
            wait_until(lambda: not _is_migrating(sid, config), END_WAIT_S, POLL_INTERVAL_S)
        with as_service_error(sid):
            if has_migrated(name):
                return False
        if _read_status(sid, config).state == "paused":
            _try_virsh(sid, "resume", name)
        return True

    # ------------------------------------------------------------------------------------------------------- the note

    def _get_note_path(self, sid: str) -> Path:
        return service_file(self.home, sid, ".guest")

    def _read_note(self, sid: str) -> str:
        with as_service_error(sid):
            return (procfs.read_file(str(self._get_note_path(sid))) or b"").decode(errors="replace")

    def _is_noted(self, sid: str, config: Config) -> bool:
        return self._read_note(sid) == _identify(sid, config)

    def _write_note(self, sid: str, config: Config) -> None:
        """Note the running process, and claim the guest's scope."""
        # Otherwise the scope would count as a side effect of other services.
        with suppress(OSError, ServiceError):  # a full disk must not affect the guest
            if scope := self.find_control_group(sid, config):
                Footprint(self.home, sid, "").claim(scope.name)
            make_private_directory(self._get_note_path(sid).parent)
            replace_private(self._get_note_path(sid), _identify(sid, config).encode())


def read_disks(sid: str, config: Config) -> dict[str, bool]:
    """Return the disks that the guest's file lets it write to, each with whether it is shareable."""
    return list_written_disks(_read_file(sid, config))


def _get_name(sid: str, config: Config) -> str:
    """Return the guest's name. Raises :class:`ServiceError` if it is invalid."""
    name: str = LibvirtSettings.get(sid, {"domain": sid.partition(":")[2], **config}, "domain")
    return name


def _advise_undefine(name: str) -> str:
    return f"run `virsh undefine --keep-nvram --keep-tpm {name}`"


def _find_processes(sid: str, config: Config) -> list[procfs.Process]:
    with as_service_error(sid):
        return find_processes(_get_name(sid, config))


def _observe_processes(sid: str, config: Config) -> Processes:
    return Processes(", ".join(str(process.pid) for process in _find_processes(sid, config)))


def _identify(sid: str, config: Config) -> str:
    return f"{boot_id()} {[(process.pid, process.start_ticks) for process in _find_processes(sid, config)]}"


def _read_status(sid: str, config: Config) -> GuestStatus:
    with as_service_error(sid):
        return read_status(_get_name(sid, config))


def _is_migrating(sid: str, config: Config) -> bool:
    return _read_status(sid, config).job == "migration out"


def _refuse_if_cancelled(sid: str) -> None:
    if is_move_cancelled():
        raise ServiceError(f"{sid}: its migration was cancelled")


def _list_secrets(domain: Element) -> list[str]:
    """Return the secrets of the guest's devices, each by its UUID or its usage."""
    names = [secret.get("uuid") or secret.get("usage") for secret in domain.findall("devices//secret")]
    names += [encryption.get("secret") for encryption in domain.findall(f"{EMULATED_TPM}/encryption")]
    return sorted({*filter(None, names)})


def _find_secret(sid: str, name: str) -> str:
    """Return the UUID of the secret with this UUID or usage."""
    rows = [line.strip().split(maxsplit=2) for line in _virsh(sid, "secret-list").splitlines()]
    return next((row[0] for row in rows if row[2:] == [name]), name)


def _has_secret(sid: str, name: str) -> bool:
    """Whether libvirt has the secret with this UUID or usage, and its value unless the secret is private."""
    uuid = _find_secret(sid, name)
    try:
        _virsh(sid, "secret-get-value", "--secret", uuid)
    except ServiceError as problem:  # libvirt also refuses to show a private value
        return not re.search("failed to get secret|Secret not found", str(problem))
    return True


def _explain_ceph_locks(sid: str, domain: Element) -> str:
    """Return why the guest may be unable to take the lock of an RBD image from a lost node; "" if it can."""
    for disk in filter(_is_writable, domain.findall("devices/disk")):
        source, auth = disk.find("source[@protocol='rbd']"), disk.find(".//auth")
        if source is None or auth is None:
            continue
        user = f"client.{auth.get('username')}"
        try:
            if not _can_blocklist(sid, source, auth):
                return f"{sid} cannot write after a failover, because Ceph's {user} lacks mon 'profile rbd'"
        except ServiceError as problem:
            return f"{problem}; so check with `ceph auth get {user}` that it has mon 'profile rbd', for a failover"
    return ""


# A user of Ceph cannot read its own rights. But Ceph checks them before it refuses this address, so nothing is changed.
# The program ceph would not send the address.
_BLOCKLIST_PROBE = """
import errno, json, os, rados
request = {"prefix": "osd blocklist", "blocklistop": "add", "addr": "none/0"}
with rados.Rados(**json.loads(os.environ["CONNECTION"])) as cluster:
    print(errno.errorcode.get(-cluster.mon_command(json.dumps(request), b"")[0]))
"""


def _can_blocklist(sid: str, source: Element, auth: Element) -> bool:
    """Whether Ceph lets the disk's user blocklist a client. Raises :class:`ServiceError` if that is unknown."""
    secret = next((it.get("uuid", "") or it.get("usage", "") for it in auth.findall("secret")), "")
    key = _virsh(sid, "secret-get-value", "--secret", _find_secret(sid, secret))
    settings = {"key": key, "client_mount_timeout": str(CEPH_TIMEOUT_S), "rados_mon_op_timeout": str(CEPH_TIMEOUT_S)}
    if monitors := ",".join(map(_format_address, source.findall("host"))):
        settings["mon_host"] = monitors
    default_file = CEPH_CONFIG if Path(CEPH_CONFIG).exists() else None
    file = next((config.get("file", "") for config in source.findall("config")), default_file)
    connection = json.dumps({"rados_id": auth.get("username"), "conffile": file, "conf": settings})
    result = run(sid, ("/usr/bin/python3", "-Ic", _BLOCKLIST_PROBE), CALL_TIMEOUT_S, {"CONNECTION": connection})
    if (answer := result.output.strip()) not in {"EACCES", "EINVAL"}:
        raise ServiceError(f"{sid}: cannot ask Ceph with python3-rados: {result.reason}")
    return answer == "EINVAL"


def _format_address(host: Element) -> str:
    name, port = host.get("name", ""), host.get("port")
    if ":" in name:
        name = f"[{name}]"
    return f"{name}:{port}" if port else name


def _read_file(sid: str, config: Config) -> ElementTree.Element:
    """Parse the XML file, which a helper reads, because its file server may hang."""
    path = str(config.get("file"))
    result = run(sid, ("cat", "--", path), CALL_TIMEOUT_S)
    try:
        domain = ElementTree.fromstring(result.output)  # noqa: S314 - trusted, as it can give the guest any disk
    except ElementTree.ParseError as problem:
        reason = result.reason if result.code else problem
        raise ServiceError(f"{sid}: cannot read {path}: {reason}") from None
    if (name := domain.findtext("name")) != _get_name(sid, config):
        raise NoSuchServiceError(f"{sid}: {path} describes the guest {name}; use --set domain={name}")
    return domain


def _explain_tpm_loss(sid: str, domain: ElementTree.Element) -> str:
    if any(tpm.get("persistent_state") != "yes" for tpm in domain.findall(EMULATED_TPM)):
        return f"{sid} loses its TPM at each stop, unless it has booted with persistent_state='yes' in its <backend>"
    return ""


def _list_images(domain: ElementTree.Element) -> set[str]:
    disks = (disk for disk in domain.findall("devices/disk") if not disk.findall("readonly"))
    sources = (source for disk in disks for source in disk.findall("source"))
    return {path for source in sources if (path := source.get("file") or source.get("dev"))}


def _find_image(sid: str, disk: ElementTree.Element) -> str:
    """Return the file of a disk, also if it is a volume of a pool; "" for other disks, or if libvirt does not know."""
    source = next((source.attrib for source in disk.findall("source")), {})
    with suppress(ServiceError, KeyError):
        path = source.get("file") or _virsh(sid, "vol-path", "--pool", source["pool"], "--vol", source["volume"])
        return "" if path.startswith("/dev/") else path
    return ""


def _virsh(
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


def _try_virsh(sid: str, *arguments: str, uri: str = LOCAL_URI, timeout_s: float = CALL_TIMEOUT_S) -> bool:
    with suppress(ServiceError):
        _virsh(sid, *arguments, uri=uri, timeout_s=timeout_s)
        return True
    return False


LOG_DIR = Path("/var/log/libvirt/qemu")
MAX_HOST_NAME = 64


class GuestStatus(NamedTuple):
    """What libvirt has saved about an active guest, in its own words. All fields are empty if it has saved nothing."""

    state: str = ""
    reason: str = ""
    job: str = ""
    """The operation in progress, such as ``migration out`` or ``backup``."""
    domain: ElementTree.Element | None = None


def find_processes(name: str) -> list[Process]:
    """Return the guest's QEMU. Any user can imitate its command line, so that alone is not enough. Raises OSError."""
    pids = {int(pid) for pid in re.findall(r"\d+", _read(QEMU_PID_DIR / f"{name}.pid"))}
    if root := find_root():  # libvirt removes the file even if the process has not ended
        scopes = root.glob("machine.slice/machine-qemu*.scope")
        pids.update(*(ControlGroup(scope).pids() for scope in scopes if _is_named_after(scope.stem, name)))
    return [
        process for process in map(process_search.find_process, sorted(pids)) if process and _is_qemu(name, process)
    ]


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


def read_status(name: str) -> GuestStatus:
    """Read the file from which libvirt's daemon resumes after a restart. Raises OSError."""
    try:
        status = ElementTree.fromstring(_read(QEMU_PID_DIR / f"{name}.xml"))  # noqa: S314 - a file of root
    except ElementTree.ParseError:
        return GuestStatus()
    job = next((job.get("async", "none") for job in status.findall("job")), "none")
    if job == "none":
        job = ""
    return GuestStatus(status.get("state", ""), status.get("reason", ""), job, status.find("domain"))


def has_migrated(name: str) -> bool:
    """Whether libvirt has ended the guest's last run here because a migration had succeeded. Raises OSError."""
    events = re.findall(r"^\S+ \S+ (starting up|shutting down.*)", _read(LOG_DIR / f"{name}.log"), re.MULTILINE)
    return events[-1:] == ["shutting down, reason=migrated"]


def _read(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except FileNotFoundError:
        return ""
