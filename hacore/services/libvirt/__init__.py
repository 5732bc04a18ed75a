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

import signal
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from posixpath import normpath

from hacore.core.evidence.observations import MainProcess, Observations, Processes, Report, Unknown
from hacore.core.evidence.verdicts import judge
from hacore.core.operations.driver import (
    Config,
    Containment,
    Details,
    DisruptiveMoveError,
    Inspectable,
    Killable,
    Lockable,
    Migratable,
    MoveFailedError,
    ServiceError,
    Starters,
    Uses,
    as_service_error,
)
from hacore.core.protocol.requests import Busy
from hacore.linux import procfs
from hacore.linux.clock import boot_id
from hacore.linux.control_group import find_cgroup
from hacore.linux.file_access import make_private_directory, replace_private
from hacore.services.engines import LIBVIRT_DIR
from hacore.services.execution import wait_until
from hacore.services.libvirt import guest_advice
from hacore.services.libvirt.guest import (
    CALL_TIMEOUT_S,
    LOCAL_URI,
    LOG_DIR,
    LibvirtSettings,
    call_virsh,
    explain_tpm_loss,
    find_processes,
    get_name,
    has_migrated,
    read_definition,
    read_status,
)
from hacore.services.libvirt.migration_watch import MigrationWatch, refuse_if_cancelled
from hacore.services.service_processes import service_file

END_WAIT_S = 60.0
"""How long a killed guest may take to free its memory, and an aborted migration to notice that its target is lost."""
REPEAT_INTERVAL_S, POLL_INTERVAL_S = 2.0, 0.02
MIGRATE_OPTIONS = ("--live", "--suspend", "--p2p", "--auto-converge")
"""Without ``--p2p``, libvirt notices a lost target only when TCP does."""
FAILURE_REASONS = {"ioerror", "watchdog", "panicked", "api error"}
UNCONTAINED_DEVICES = ("disk[@type='network']", "disk[@type='vhostuser']", "filesystem", "hostdev", "tpm")


class LibvirtDriver(Inspectable, Killable, Lockable, Migratable):
    """Manages the ``libvirt`` services of one node."""

    usage = (
        "libvirt:NAME    a QEMU guest of libvirt, which migrates live",
        "  file=XML_FILE; domain, migrate_uri, start_timeout, migrate_timeout,",
        "  stall_timeout",
    )
    can_migrate = True
    can_continue_elsewhere = True  # libvirt's daemon continues, and a migration has a part on the target
    settings = (LibvirtSettings,)
    is_identified_by_config = True
    stop_timeout_s = 180.0

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        LibvirtSettings.parse(sid, config)
        get_name(sid, config)

    @staticmethod
    def describe_uses(sid: str, config: Config) -> Uses:
        return Uses([f"the guest {get_name(sid, config)}", normpath(str(config.get("file")))])

    # ------------------------------------------------------------------------------------------------------ observing

    def observe(self, sid: str, config: Config) -> Observations:
        """Return QEMU's process and libvirt's last status. Needs neither libvirt's daemon nor the XML file."""
        name, status = get_name(sid, config), read_status(sid, config)
        if not (processes := find_processes(sid, config)):
            if self._read_note(sid).startswith(boot_id()) and has_migrated(name):
                remedy = f"when it runs on no other node, delete {self._get_note_path(sid)}"
                return [Unknown(f"it was migrated without hacore; {remedy}")]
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
        status = read_status(sid, config)
        if not self._is_noted(sid, config) or status.reason in FAILURE_REASONS:
            return None
        if status.job:
            return Busy(status.job.removesuffix(" out"))
        remedy = f"run `virsh resume {get_name(sid, config)}` there"
        return Busy("paused", False, remedy, is_paused=True) if status.state == "paused" else None

    def read_details(self, sid: str, config: Config) -> Details:
        size = None
        with suppress(ServiceError):  # the file may be on a disk of the group
            size = guest_advice.read_size(sid, config)
        return Details(LOG_DIR / f"{get_name(sid, config)}.log", _find_scope(sid, config), size)

    def check_containment(self, sid: str, config: Config) -> Containment:
        domain = read_status(sid, config).domain
        for device in UNCONTAINED_DEVICES:
            if domain is not None and domain.findall(f"devices/{device}"):
                return Containment(False, f"its device {device} may work on after the end of QEMU")
        return Containment(True, "it consists of a QEMU process that hacore can kill")

    def check_starters(self, sid: str, config: Config) -> Starters:
        """Search for a definition of the guest in libvirt."""
        # Only a defined guest can have autostart or a managed save, or be started by libvirt-guests.
        name = get_name(sid, config)
        with as_service_error(sid):
            is_defined = (LIBVIRT_DIR / "qemu" / f"{name}.xml").exists()
        fix = f"save it with `virsh dumpxml --inactive --security-info {name}`, and {_advise_undefine(name)}"
        found = (f"libvirt has a definition of {name}; {fix}",) if is_defined else ()
        destroy = ("virsh", "--connect", LOCAL_URI, "destroy", name)
        is_running = found and find_processes(sid, config)
        return Starters(found, (destroy,) if is_running else (), (), (f"guest:{name}",), outlasts_stop=is_defined)

    def check_prerequisites(self, sid: str, config: Config) -> None:
        guest_advice.check_installation(sid, config)

    def check_recovery(self, sid: str, config: Config) -> str:
        return next(guest_advice.list_risks(sid, config), "")

    # ------------------------------------------------------------------------------------------------------- changing

    def start(self, sid: str, config: Config) -> None:
        if not self._is_stopped(sid, config):
            return
        name, timeout_s = get_name(sid, config), LibvirtSettings.get_timeout_s(config, "start_timeout_s")
        if risk := explain_tpm_loss(sid, read_definition(sid, config)):
            raise ServiceError(risk)
        if read_status(sid, config).state:  # libvirt has not yet noticed the end of the last run
            _try_virsh(sid, "destroy", name)
        call_virsh(sid, "create", str(config["file"]), "--paused", timeout_s=timeout_s)
        call_virsh(sid, "resume", name)
        self._is_stopped(sid, config)  # notes the new process

    def _is_stopped(self, sid: str, config: Config) -> bool:
        """Whether the guest has ended. Raises :class:`ServiceError` if it neither runs nor has ended."""
        found = judge(sid, self.observe(sid, config))
        if found.state not in {"running", "stopped"}:
            raise ServiceError(found.explain())
        return found.state == "stopped"

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        """Request the shutdown again and again, because a guest that is booting ignores it."""

        def shut_down() -> bool:
            if not find_processes(sid, config) or read_status(sid, config).state in {"paused", "crashed"}:
                return True
            _try_virsh(sid, "shutdown", get_name(sid, config), timeout_s=min(timeout_s, CALL_TIMEOUT_S))
            return wait_until(lambda: not find_processes(sid, config), REPEAT_INTERVAL_S, POLL_INTERVAL_S)

        if timeout_s > 0:
            wait_until(shut_down, timeout_s, 0)
        return self.kill(sid, config)

    def kill(self, sid: str, config: Config) -> Observations:
        def kill_processes() -> bool:
            processes = find_processes(sid, config)
            for process in processes:
                procfs.send_signal(process, signal.SIGKILL)
            return not processes

        with as_service_error(sid):
            if not wait_until(kill_processes, END_WAIT_S, POLL_INTERVAL_S):
                raise ServiceError(f"{sid}: its QEMU has not ended after SIGKILL; check the storage of {self.node}")
        with suppress(OSError):
            self._get_note_path(sid).unlink(missing_ok=True)
        return [_observe_processes(sid, config)]

    def unlock(self, sid: str, config: Config, is_abort: bool) -> None:
        """Abort libvirt's job. Only an operator may resume a paused guest."""
        if is_abort and read_status(sid, config).job:
            call_virsh(sid, "domjobabort", get_name(sid, config))
        else:
            super().unlock(sid, config, is_abort)

    def migrate(self, sid: str, config: Config, target: str) -> bool:
        """Migrate the guest live, and resume it on ``target``. Raises :class:`MoveFailedError` if it stays here."""
        # A failure is always certain, because the target's QEMU stays paused unless this method returns True.
        name = get_name(sid, config)
        try:
            uri = LibvirtSettings.get(sid, config, "migrate_uri").replace("{node}", target)
            uuid = call_virsh(sid, "domuuid", name)  # a daemon that hangs must not take the migration's whole timeout
            if name in call_virsh(sid, "list", "--all", "--persistent", "--name", uri=uri).splitlines():
                raise ServiceError(f"{sid}: libvirt on {target} could start it, too; {_advise_undefine(name)} there")
            self._get_note_path(sid).unlink(missing_ok=True)
        except (ServiceError, OSError) as problem:
            raise MoveFailedError(str(problem)) from problem
        watch = MigrationWatch(sid, config)
        try:
            if _is_migrating(sid, config):
                raise ServiceError(f"{sid}: its migration was interrupted")
            refuse_if_cancelled(sid)
            timeout_s = LibvirtSettings.get_timeout_s(config, "migrate_timeout_s")
            call_virsh(sid, "migrate", name, uri, *MIGRATE_OPTIONS, timeout_s=timeout_s, watch=watch.check)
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
        name = get_name(sid, config)
        if _is_migrating(sid, config):
            _try_virsh(sid, "domjobabort", name)
            wait_until(lambda: not _is_migrating(sid, config), END_WAIT_S, POLL_INTERVAL_S)
        with as_service_error(sid):
            if has_migrated(name):
                return False
        if read_status(sid, config).state == "paused":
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
        """Note the running process."""
        with suppress(OSError, ServiceError):  # a full disk must not affect the guest
            make_private_directory(self._get_note_path(sid).parent)
            replace_private(self._get_note_path(sid), _identify(sid, config).encode())


def _advise_undefine(name: str) -> str:
    return f"run `virsh undefine --keep-nvram --keep-tpm {name}`"


def _observe_processes(sid: str, config: Config) -> Processes:
    return Processes(", ".join(str(process.pid) for process in find_processes(sid, config)))


def _identify(sid: str, config: Config) -> str:
    return f"{boot_id()} {[(process.pid, process.start_ticks) for process in find_processes(sid, config)]}"


def _is_migrating(sid: str, config: Config) -> bool:
    return read_status(sid, config).job == "migration out"


def _try_virsh(sid: str, *arguments: str, uri: str = LOCAL_URI, timeout_s: float = CALL_TIMEOUT_S) -> bool:
    with suppress(ServiceError):
        call_virsh(sid, *arguments, uri=uri, timeout_s=timeout_s)
        return True
    return False


def _find_scope(sid: str, config: Config) -> Path | None:
    """Return the guest's scope, if libvirt has made one."""
    cgroups = filter(None, (find_cgroup(process.pid) for process in find_processes(sid, config)))
    return next((path for cgroup in cgroups for path in (cgroup, *cgroup.parents) if path.suffix == ".scope"), None)
