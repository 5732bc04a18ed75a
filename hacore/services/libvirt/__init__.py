"""Services of type ``libvirt``: transient QEMU guests, managed with ``virsh``.

    {"file": "/etc/hacore/web.xml", "domain": "web", "migrate_uri": "qemu+ssh://{node}/system",
     "start_timeout_s": 120, "stop_timeout_s": 180, "migrate_timeout_s": 3600, "stall_timeout_s": 120}

Theory of operation. libvirt continues a start or a migration after ``virsh`` has ended. If the target's last answer is
lost, it even resumes the source although the target runs. So each QEMU begins paused, and only the operation that has
created it resumes it: after a migration, when that has succeeded and the kernel shows the end of the source.

Any other such QEMU is never resumed, because the disk may be newer than its memory. A probe reports it as broken, so
it is killed, and the guest boots again. To tell it from a guest that an operator has paused, probes note the process
that they have seen running in the file ``SID.guest``.

What a fault during a migration does to the guest:

- The target, the link, libvirtd or the LRM fails during the copy, or the move is aborted: it continues on the source.
- QEMU ends on the source: it boots there, or continues on the target if the copy was complete.
- The source fails or is isolated, or its LRM or the link fails just before the resumption: it boots on the target.
- The target shuts down: the shutdown waits up to ``lock_ttl_s`` for the guest, which is then recovered from there.
"""

from __future__ import annotations

import shlex
import signal
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from posixpath import normpath

from hacore.core.documents.hold_names import GuestName
from hacore.core.evidence.observations import MainProcess, Observations, Processes, Report, Unknown
from hacore.core.evidence.verdicts import judge
from hacore.core.operations.driver import (
    Config,
    Containment,
    DataSources,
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
from hacore.core.protocol.service_results import Busy
from hacore.linux import procfs
from hacore.linux.clock import boot_id
from hacore.linux.control_group import find_cgroup
from hacore.services.engines import LIBVIRT_DIR
from hacore.services.execution import record_kill, wait_until
from hacore.services.libvirt import guest_advice
from hacore.services.libvirt.guest import (
    CALL_TIMEOUT_S,
    LOCAL_URI,
    LibvirtGuest,
    LibvirtSettings,
    explain_tpm_loss,
)
from hacore.services.libvirt.migration_watch import MigrationWatch, refuse_if_cancelled
from hacore.services.service_processes import service_file, write_service_file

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
        LibvirtGuest(sid, config)  # checks the default of its name

    @staticmethod
    def describe_uses(sid: str, config: Config) -> Uses:
        guest = LibvirtGuest(sid, config)
        return Uses([f"the guest {guest.name}", normpath(guest.file)], holds=[str(GuestName(guest.name))])

    # ------------------------------------------------------------------------------------------------------ observing

    def observe(self, sid: str, config: Config) -> Observations:
        """Return QEMU's process and libvirt's last status. Needs neither libvirt's daemon nor the XML file."""
        guest, note = LibvirtGuest(sid, config), self._locate_note(sid)
        status = guest.read_status()
        if not (processes := guest.find_processes()):
            if procfs.read_text(note).startswith(boot_id()) and guest.has_migrated():
                return [Unknown("it was migrated without hacore", f"when it runs on no other node, delete {note}")]
            return [Processes("")]
        if status.state == "crashed" or status.reason in FAILURE_REASONS:
            return [Report("failed", f"libvirt reports it as {status.state} ({status.reason})")]
        if procfs.read_text(note) != _identify(guest):
            if status.state == "paused" and status.job in {"", "start", "migration in"}:
                return [Report("failed", "it is paused, because its start or migration was interrupted")]
            if status.state == "running" and not status.job:
                with suppress(OSError, ServiceError):  # a full disk must not affect the guest
                    write_service_file(note, _identify(guest).encode())
        return [MainProcess(is_alive=True, pid=process.pid) for process in processes]

    def glance(self, sid: str, config: Config) -> Observations:
        """Return QEMU's process, even if the guest is paused."""
        return [Processes(", ".join(str(process.pid) for process in LibvirtGuest(sid, config).find_processes()))]

    def find_lock(self, sid: str, config: Config, released_by: Collection[str]) -> Busy | None:
        """Return a job of libvirt, such as a backup, or a pause that is no failure."""
        guest = LibvirtGuest(sid, config)
        status = guest.read_status()
        with as_service_error(sid):
            if procfs.read_text(self._locate_note(sid)) != _identify(guest) or status.reason in FAILURE_REASONS:
                return None
        if status.job:
            return Busy(status.job.removesuffix(" out"))
        remedy = f"run `virsh resume {shlex.quote(guest.name)}` there"
        return Busy("paused", False, remedy, is_paused=True) if status.state == "paused" else None

    def read_details(self, sid: str, config: Config) -> Details:
        """Return the guest's log, its size, and its scope if libvirt has made one."""
        guest, size = LibvirtGuest(sid, config), None
        with suppress(ServiceError):  # the file may be on a disk of the group
            size = guest_advice.read_size(guest)
        cgroups = filter(None, (find_cgroup(process.pid) for process in guest.find_processes()))
        scopes = (path for cgroup in cgroups for path in (cgroup, *cgroup.parents) if path.suffix == ".scope")
        return Details(guest.log, next(scopes, None), size)

    def check_containment(self, sid: str, config: Config) -> Containment:
        domain = LibvirtGuest(sid, config).read_status().domain
        for device in UNCONTAINED_DEVICES:
            if domain is not None and domain.findall(f"devices/{device}"):
                return Containment(False, f"its device {device} may work on after the end of QEMU")
        return Containment(True, "it consists of a QEMU process that hacore can kill")

    def check_starters(self, sid: str, config: Config) -> Starters:
        """Search for a definition of the guest in libvirt."""
        # Only a defined guest can have autostart or a managed save, or be started by libvirt-guests.
        guest = LibvirtGuest(sid, config)
        name = guest.name
        managed = (str(GuestName(name)),)
        if not (LIBVIRT_DIR / f"qemu/{name}.xml").exists():
            return Starters((), managed=managed)
        dump = f"virsh dumpxml --inactive --security-info {shlex.quote(name)}"
        fix = f"save it with `{dump}`, and {_advise_undefine(name)}"
        stops = (("virsh", "--connect", LOCAL_URI, "destroy", name),) if guest.find_processes() else ()
        return Starters((f"libvirt has a definition of {name}",), stops, (), managed, outlasts_stop=True, advice=(fix,))

    def check_prerequisites(self, sid: str, config: Config) -> None:
        guest_advice.check_installation(LibvirtGuest(sid, config))

    def list_prerequisite_files(self, sid: str, config: Config) -> Sequence[str]:
        return LibvirtGuest(sid, config).file, str(LIBVIRT_DIR / "secrets"), "/usr/bin/virsh"

    def read_data_sources(self, sid: str, config: Config) -> DataSources:
        return DataSources(guest_advice.list_image_files(LibvirtGuest(sid, config)))

    def check_recovery(self, sid: str, config: Config) -> str:
        return next(guest_advice.list_risks(LibvirtGuest(sid, config)), "")

    # ------------------------------------------------------------------------------------------------------- changing

    def start(self, sid: str, config: Config) -> None:
        if not self._is_stopped(sid, config):
            return
        guest = LibvirtGuest(sid, config)
        if risk := explain_tpm_loss(sid, guest.read_definition()):
            raise ServiceError(risk)
        if guest.read_status().state:  # libvirt has not yet noticed the end of the last run
            guest.try_virsh("destroy", guest.name)
        timeout_s = guest.get_timeout_s("start_timeout_s")
        guest.call_virsh("create", guest.file, "--paused", timeout_s=timeout_s, is_abortable=True)
        guest.call_virsh("resume", guest.name)
        self._is_stopped(sid, config)  # notes the new process

    def _is_stopped(self, sid: str, config: Config) -> bool:
        """Whether the guest has ended. Raises :class:`ServiceError` if it neither runs nor has ended."""
        found = judge(sid, self.observe(sid, config))
        if found.state not in {"running", "stopped"}:
            raise ServiceError(found.explain_failure())
        return found.state == "stopped"

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        """Request the shutdown again and again, because a guest that is booting ignores it."""
        guest = LibvirtGuest(sid, config)

        def shut_down() -> bool:
            if not guest.find_processes() or guest.read_status().state in {"paused", "crashed"}:
                return True
            guest.try_virsh("shutdown", guest.name, timeout_s=min(timeout_s, CALL_TIMEOUT_S))
            return wait_until(lambda: not guest.find_processes(), REPEAT_INTERVAL_S, POLL_INTERVAL_S)

        if timeout_s > 0:
            wait_until(shut_down, timeout_s, 0)
        if guest.find_processes():
            record_kill("the guest had not shut down")
        return self.kill(sid, config)

    def kill(self, sid: str, config: Config) -> Observations:
        def kill_processes() -> bool:
            processes = LibvirtGuest(sid, config).find_processes()
            procfs.signal_all(processes, signal.SIGKILL)
            return not processes

        with as_service_error(sid):
            if not wait_until(kill_processes, END_WAIT_S, POLL_INTERVAL_S):
                raise ServiceError(
                    "its QEMU has not ended after SIGKILL", sid, advice=f"check the storage of {self.node}"
                )
        with suppress(OSError):
            self._locate_note(sid).unlink()
        return self.glance(sid, config)

    def unlock(self, sid: str, config: Config, is_abort: bool) -> None:
        """Abort libvirt's job. Only an operator may resume a paused guest."""
        guest = LibvirtGuest(sid, config)
        if is_abort and guest.read_status().job:
            guest.call_virsh("domjobabort", guest.name)
        else:
            super().unlock(sid, config, is_abort)

    def migrate(self, sid: str, config: Config, target: str) -> bool:
        """Migrate the guest live, and resume it on ``target``. Raises :class:`MoveFailedError` if it stays here."""
        # A failure is always certain, because the target's QEMU stays paused unless this method returns True.
        guest = LibvirtGuest(sid, config)
        name = guest.name
        try:
            uri = LibvirtSettings.get(sid, config, "migrate_uri").replace("{node}", target)
            uuid = guest.call_virsh("domuuid", name)  # a daemon that hangs must not take the migration's whole timeout
            if name in guest.call_virsh("list", "--all", "--persistent", "--name", uri=uri).splitlines():
                raise ServiceError(
                    f"libvirt on {target} could start it, too", sid, advice=f"{_advise_undefine(name)} there"
                )
            self._locate_note(sid).unlink(missing_ok=True)
        except OSError as problem:
            raise MoveFailedError(str(problem), sid) from problem
        except ServiceError as problem:
            raise MoveFailedError(problem.reason) from problem
        watch = MigrationWatch(guest)
        try:
            if guest.is_migrating():
                raise ServiceError("its migration was interrupted", sid)
            refuse_if_cancelled(sid)
            timeout_s = guest.get_timeout_s("migrate_timeout_s")
            guest.call_virsh("migrate", name, uri, *MIGRATE_OPTIONS, timeout_s=timeout_s, watch=watch.check)
        except ServiceError as problem:
            if _abort_migration(guest):
                guest.try_virsh("destroy", uuid, uri=uri)
                error = DisruptiveMoveError if watch.has_interrupted or guest.is_migrating() else MoveFailedError
                raise error(problem.reason) from problem
        self.kill(sid, config)
        # If this fails, the target's LRM boots the guest again.
        wait_until(lambda: guest.try_virsh("resume", uuid, uri=uri), CALL_TIMEOUT_S, REPEAT_INTERVAL_S)
        return True

    def _locate_note(self, sid: str) -> Path:
        return service_file(self.home, sid, ".guest")


def _abort_migration(guest: LibvirtGuest) -> bool:
    """Let the guest continue here; False if the migration has succeeded meanwhile."""
    if guest.is_migrating():
        guest.try_virsh("domjobabort", guest.name)
        wait_until(lambda: not guest.is_migrating(), END_WAIT_S, POLL_INTERVAL_S)
    if guest.has_migrated():
        return False
    if guest.read_status().state == "paused":
        guest.try_virsh("resume", guest.name)
    return True


def _advise_undefine(name: str) -> str:
    return f"run `virsh undefine --keep-nvram --keep-tpm {shlex.quote(name)}`"


def _identify(guest: LibvirtGuest) -> str:
    """Return the note for the processes that the guest has now."""
    return f"{boot_id()} {[(process.pid, process.start_ticks) for process in guest.find_processes()]}"
