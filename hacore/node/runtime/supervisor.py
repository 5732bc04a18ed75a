"""A node's main process, which systemd starts. It supervises the node's daemons and is the ancestor of its services.

A daemon that has exited is restarted at once, but one that crashes at most once per second. The process is a
subreaper (man 2 prctl), so services stay below it even if the LRM that started them is gone. SIGTERM shuts the node
down: the LRM first, which stops its services or has them moved, depending on the shutdown policy; then the CRM, then
the multiplexer. SIGUSR1 does the same for a reboot. SIGHUP restarts the LRM while services keep running, frozen.
SIGUSR2 restarts everything after a package update: the LRM as for SIGHUP, then CRM and multiplexer, and finally this
process executes the installed version of itself. Its pid does not change, so it remains the parent of its services.
The CRM sends that signal to apply a new timing. If a shutdown interrupts such a restart, the daemons start once more,
because only an LRM stops the frozen services.

After an orderly exit, a daemon stays down while another process holds the lock ``DAEMON.hold``; an update does that for
the LRM. A daemon that has crashed is always restarted: it may have been guarding services.

The reporter is no daemon: it starts after them, is killed after the last LRM, and nothing ever waits for it.

The process starts as :mod:`hacore.node.runtime.joining`. This module uses neither the store nor the configuration.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NoReturn

from hacore import __version__
from hacore.linux.clock import now_s
from hacore.linux.file_access import make_private_directory
from hacore.linux.file_locks import ProcessLock, is_held
from hacore.linux.own_process import SurvivingRecord, list_passed_sockets, own_command
from hacore.linux.priority import raise_priority, set_realtime_priority
from hacore.linux.procfs import become_subreaper, reap
from hacore.linux.systemd_status import SystemdNotifier
from hacore.linux.tasks import Task
from hacore.node.reports.service_logs import keep_logs_capped
from hacore.node.runtime.reporter_process import PULSE_VARIABLE, ReporterProcess
from hacore.node.runtime.spare_process import SpareProcess

DAEMONS = ("watchdog", "crm", "lrm")
"""The daemons in the order in which they are started; they are stopped in reverse order."""
SIGNALS = {signal.SIGHUP: "restart", signal.SIGTERM: "shutdown", signal.SIGUSR1: "reboot"}
"""What each signal requests of a daemon."""
INSTANCE_VARIABLE = "HACORE_INSTANCE"
"""The instance of the machine that the node's main process has registered."""
REQUEST_VARIABLE = "HACORE_REQUEST"
"""Passes the request to an LRM that starts during a shutdown. It would miss a signal, and start services."""
MAX_FINAL_STARTS = 3
"""How often an LRM is started during a shutdown, so that one which keeps crashing does not prevent the shutdown."""
HANDLED_SIGNALS = {signal.SIGTERM, signal.SIGINT, signal.SIGUSR1, signal.SIGUSR2, signal.SIGHUP, signal.SIGCHLD}
RESTART_INTERVAL_S = 1.0
"""The shortest time between two starts of a daemon that crashes."""
HOLD_POLL_INTERVAL_S = 0.2
"""How often to check whether a held daemon may start."""


def _prepare_daemon(*, is_urgent: bool, ignores_requests: bool) -> None:
    """In the child: reset all signals, and let a multiplexer start without delay on a busy machine.

    Services would inherit the signals that are ignored or blocked here, such as SIGQUIT after ``&`` in a script.
    """
    # A request must not kill a daemon that has no handler yet. It is repeated.
    ignored = list(SIGNALS) if ignores_requests else [signal.SIGHUP]
    for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
        signal.signal(number, signal.SIG_IGN if number in ignored else signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, set())
    if is_urgent:
        with suppress(OSError):  # the multiplexer reports it
            set_realtime_priority()


def _report_death(daemon: str, number: int) -> None:
    """Log that a signal has ended a daemon. A thread writes the line, so that a stalled log delays no restart."""
    line = f"daemon {daemon} was killed by signal {number} ({signal.strsignal(number)})\n"
    with suppress(RuntimeError):  # the machine is out of threads
        Task("death report", partial(os.write, 2, line.encode())).start()


class NodeSupervisor:
    """Runs the daemons of one node, which keep their state in ``home``."""

    def __init__(self, directory: Path, node: str, home: Path) -> None:
        self.directory, self.node, self.home = directory, node, home
        self.environment = dict(os.environ)
        """For the next program of this process; it still has systemd's variables."""
        self.pids: dict[str, int] = {}
        self.start_at_s: dict[str, float] = dict.fromkeys(DAEMONS, 0.0)
        self.exit_codes: dict[str, int] = {}
        """The exit code of each daemon's last finished process run."""
        self.restart_all = False
        """Whether everything must restart once the LRM is down."""
        self.stop_request = ""
        self.may_leave_services = True
        """Whether services may run after the LRM: it has crashed or was asked to restart, or none has started yet."""
        self.final_starts = 0
        self.record = SurvivingRecord.create()
        """What a killed multiplexer leaves to the next one. This process keeps it, but neither reads nor writes it."""
        self.started_s: dict[str, float] = {}
        self.spare: SpareProcess | None = None
        """Replaces a killed multiplexer."""
        self.reporter = ReporterProcess(partial(self._start, "reporter"))

    @property
    def is_shutting_down(self) -> bool:
        return self.stop_request in {"shutdown", "reboot"}

    @property
    def _needs_daemons(self) -> bool:
        """Whether daemons that are down must start. In a shutdown, they must until an LRM has stopped the services."""
        is_lrm_due = self.may_leave_services and self.final_starts < MAX_FINAL_STARTS
        return not self.stop_request or (self.is_shutting_down and ("lrm" in self.pids or is_lrm_due))

    def run(self, lock: int | None = None) -> None:
        """Run until the node has been shut down. Raises AlreadyRunningError.

        ``lock`` is the descriptor of the node's lock, if this process held it before it executed itself again.
        """
        make_private_directory(self.home)
        signal.pthread_sigmask(signal.SIG_BLOCK, HANDLED_SIGNALS)  # before others can find this process by its lock
        with ProcessLock(self.home / "node.lock", lock) as lock_held:
            self._supervise(lock_held)
            if self.stop_request == "restart":
                self._execute(lock_held, "--lock", str(lock_held.fd))

    def _execute(self, lock: ProcessLock, *options: str) -> NoReturn:
        """Continue as `daemon node` of the installed version. The lock, the children and pending signals stay."""
        os.set_inheritable(lock.fd, True)
        os.execve(sys.executable, own_command(self.directory, "daemon", "node", self.node, *options), self.environment)

    def _supervise(self, lock: ProcessLock) -> None:
        become_subreaper()
        with suppress(OSError):  # the multiplexer reports that CAP_SYS_NICE is missing
            raise_priority()  # a busy service must not delay the renewal of the lock
        signal.signal(signal.SIGCHLD, lambda *_: None)  # sigtimedwait does not return ignored signals
        signal.signal(signal.SIGHUP, signal.SIG_DFL)  # the parent may have set it to be ignored
        Task("service logs", partial(keep_logs_capped, self.home)).start()  # this process lasts as long as the services
        systemd = SystemdNotifier()  # before any daemon starts, because it removes systemd's variables
        while self._needs_daemons or self.pids:
            self._start_daemons(lock)
            systemd.notify(f"hacore {__version__} runs {', '.join(self.pids)}.")
            arrived = signal.sigtimedwait(HANDLED_SIGNALS, self._wait_s())
            self._reap()
            if arrived:
                self._handle_signal(arrived.si_signo)
            self._stop_next()
            if not self._needs_daemons and "lrm" not in self.pids:
                self.reporter.kill()
        if self.spare:
            os.kill(self.spare.pid, signal.SIGKILL)
            os.waitpid(self.spare.pid, 0)

    def _start_daemons(self, lock: ProcessLock) -> None:
        self._start_due()
        self._start_spare()
        if not self.stop_request:
            self.reporter.start_if_due()

    def _start_due(self) -> None:
        for daemon in DAEMONS:
            if not self._needs_daemons or daemon in self.pids or now_s() < self.start_at_s[daemon]:
                continue
            if self._is_held(daemon):
                self.start_at_s[daemon] = now_s() + HOLD_POLL_INTERVAL_S
            elif not (daemon == "watchdog" and self._activate_spare()):
                self._try_to_start(daemon)

    def _try_to_start(self, daemon: str) -> None:
        """Start a daemon, or try again later. If this process failed, all daemons would end, and the node be reset."""
        self.started_s[daemon] = now_s()
        if daemon == "lrm" and self.is_shutting_down:
            self.final_starts += 1
        try:
            self.pids[daemon] = self._start(daemon)
        except OSError:  # the machine is out of processes or memory; the other daemon reports the stall
            self.start_at_s[daemon] = now_s() + RESTART_INTERVAL_S
            return
        if daemon == "lrm":
            self.may_leave_services = False

    def _is_held(self, daemon: str) -> bool:
        """Whether an update keeps the daemon down after its orderly exit."""
        if self.exit_codes.get(daemon) != 0 or self.is_shutting_down:
            return False
        # An update sends the signal before it releases the lock. An LRM that started now would have to restart again.
        return is_held(self.home / f"{daemon}.hold") or signal.SIGUSR2 in signal.sigpending()

    def _start_spare(self) -> None:
        """Start a spare multiplexer if there is none, but not while it would slow down the start of a daemon."""
        if not (self.spare or self.stop_request) and now_s() >= max(self.started_s.values()) + RESTART_INTERVAL_S:
            self.started_s["spare"] = now_s()
            with suppress(OSError):  # the node works without one
                self.spare = SpareProcess(partial(self._start, "watchdog"))

    def _activate_spare(self) -> bool:
        spare, self.spare = self.spare, None
        if not (spare and spare.activate()):
            return False
        self.pids["watchdog"], self.started_s["watchdog"] = spare.pid, spare.started_s
        return True

    def _start(self, daemon: str, spare_input: int | None = None) -> int:
        inherited = self.record.descriptors if daemon == "watchdog" else ()
        options = ["--record", *map(str, inherited)] if inherited else []
        if spare_input is not None:
            options.append("--spare")
        is_urgent = daemon == "watchdog" and spare_input is None
        prepare = partial(_prepare_daemon, is_urgent=is_urgent, ignores_requests=daemon in {"crm", "lrm"})
        descriptors = [*(inherited or list_passed_sockets())]
        environment = dict(os.environ)
        if daemon == "lrm":
            environment[REQUEST_VARIABLE] = self.stop_request
        if daemon in {"lrm", "reporter"}:
            descriptors.append(self.reporter.pulse.descriptor)
            environment[PULSE_VARIABLE] = str(descriptors[-1])
        process = subprocess.Popen(
            own_command(self.directory, "daemon", daemon, self.node, "--parent", str(os.getpid()), *options),
            pass_fds=descriptors,
            env=environment,
            stdin=subprocess.DEVNULL if spare_input is None else spare_input,
            preexec_fn=prepare,  # noqa: PLW1509 - it takes no locks
        )
        process.returncode = 0  # reaped in _reap like all others, not by subprocess
        return process.pid

    def _wait_s(self) -> float:
        start_times = [self.start_at_s[daemon] for daemon in DAEMONS if daemon not in self.pids and self._needs_daemons]
        return max(0.0, min([1.0, *(at_s - now_s() for at_s in start_times)]))

    def _reap(self) -> None:
        for pid, code in reap():
            # A multiplexer dies of a request to stop if that arrives before it has its handlers.
            is_killed = code < 0 and not (self.stop_request and -code in SIGNALS)
            if self.spare and self.spare.pid == pid:
                self.spare.close()
                self.spare = None
                if is_killed:
                    _report_death("watchdog", -code)
            if self.reporter.pid == pid:
                self.reporter.pid = None
                if is_killed:
                    _report_death("reporter", -code)
            for daemon in [name for name, known in self.pids.items() if known == pid]:
                del self.pids[daemon]
                self.exit_codes[daemon] = code
                if is_killed:
                    _report_death(daemon, -code)
                if daemon == "lrm" and (code != 0 or not self.is_shutting_down):
                    self.may_leave_services = True
                self.start_at_s[daemon] = 0.0 if code == 0 else self.started_s[daemon] + RESTART_INTERVAL_S

    def _handle_signal(self, number: int) -> None:
        if number == signal.SIGUSR2 and self.stop_request:
            return  # the LRM would freeze its services, instead of stopping them or having them moved
        if number == signal.SIGUSR2:
            self.restart_all = True
        elif number == signal.SIGHUP and "lrm" in self.pids and not self.stop_request:
            self._signal_daemon("lrm", "restart")
        elif number in {signal.SIGTERM, signal.SIGINT}:
            # For a reboot, systemd sends SIGUSR1 first and then SIGTERM.
            self.stop_request = "reboot" if self.stop_request == "reboot" else "shutdown"
        elif number == signal.SIGUSR1:
            self.stop_request = "reboot"

    def _stop_next(self) -> None:
        """Ask the last running daemon to stop. Repeating the request is harmless."""
        if self.restart_all and "lrm" in self.pids and not self.stop_request:
            self._signal_daemon("lrm", "restart")  # each time, because it ignores requests while it starts
        elif self.restart_all and "lrm" not in self.pids:
            self.restart_all = False
            if not self.exit_codes.get("lrm"):  # otherwise it still held its lock, and restarts to guard its services
                self.stop_request = self.stop_request or "restart"
        if self.stop_request and self.pids and ("lrm" in self.pids or not self._needs_daemons):
            self._signal_daemon([daemon for daemon in DAEMONS if daemon in self.pids][-1], self.stop_request)

    def _signal_daemon(self, daemon: str, request: str) -> None:
        if (daemon, request) == ("lrm", "restart"):
            self.may_leave_services = True
        with suppress(ProcessLookupError):
            os.kill(self.pids[daemon], next(number for number, meaning in SIGNALS.items() if meaning == request))
