"""A local cluster: one process that emulates the hardware of several nodes on this machine.

For each node it emulates a power supply and a hardware watchdog. A node is a process, its *init*, and all its
descendants. When a node's watchdog expires, all its processes are stopped and killed at once, including services and
daemonised grandchildren, and nothing else; then the node is powered on again. The nodes' only connection to this
process is the socket of their watchdog.

    DIR/store.db                      the documents, unless hacore.toml selects another store
    DIR/cluster.lock                  locked (man 2 flock) while a local cluster runs here
    DIR/cluster.sock                  the operator's control socket, see LocalCluster.control
    DIR/events.jsonl                  the log, one event per line
    DIR/nodes/NODE/watchdog.sock      the node's hardware watchdog
    DIR/nodes/NODE/console.log        the output of the node's processes

An init is a subreaper, so all its descendants stay below it, and it must reap processes that it did not start. If it
dies, this process adopts the rest of the node, and kills it. If this process is killed, the kernel kills the inits;
what remains has HACORE_NODE in its environment, and is killed at the next start in this directory.

Hardware is never late, so nothing blocks the event loop, and the process runs with real-time priority if permitted.
"""

from __future__ import annotations

import json
import os
import selectors
import signal
import socket
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, NoReturn, TypeAlias

from hacore.admin.api.node_queries import LocalClusterError
from hacore.admin.machine.first_documents import create
from hacore.admin.machine.processes import handle_signals, lock_holder_pid
from hacore.linux.clock import now_s
from hacore.linux.file_access import make_private_directory, open_private
from hacore.linux.file_locks import AlreadyRunningError, ProcessLock
from hacore.linux.own_process import own_command
from hacore.linux.priority import set_realtime_priority
from hacore.linux.procfs import TreeKill, become_subreaper, die_with_parent, find_descendants, reap
from hacore.linux.unix_socket import Connection, Message, Server, serve
from hacore.node.config.directory import read_members, read_settings, timing_of
from hacore_lab.local.emulated_watchdog import EmulatedWatchdog
from hacore_lab.local.process_kills import kill_descendants, kill_marked, remove_empty_cgroups

NODE_VARIABLE = "HACORE_NODE"
"""The environment variable of all processes of a node that contains the absolute path of the node's directory."""

CLUSTER_SIGNALS = (signal.SIGCHLD, signal.SIGTERM, signal.SIGINT, signal.SIGHUP)
"""The signals that the local cluster's process handles, and that are reset to their defaults for an init."""


@dataclass(eq=False, slots=True)
class EmulatedHost:
    """A node's emulated machine. It is being powered off while ``kill`` is set; see :meth:`is_off`."""

    node: str
    path: Path
    watchdog: EmulatedWatchdog
    pid: int | None = None
    """The pid of its init, until that is reaped."""
    kill: TreeKill | None = None
    boot_at_s: float | None = None
    """When it boots after it was powered off. None: it stays off."""
    waiters: list[Connection] = field(default_factory=list)
    """Clients that are waiting for it to be off."""

    def is_off(self) -> bool:
        """Whether its init and all processes below it are gone."""
        return self.pid is None and self.kill is None

    def cut_power(self) -> None:
        """Stop all its processes at once; they are dead when ``kill`` has finished."""
        self.watchdog.power_cycle()
        if self.pid is not None and self.kill is None:
            self.kill = TreeKill.of_tree(self.pid)
            self.kill.step()

    def boot(self, command: list[str]) -> None:
        """Start the init. Raises OSError if the fork fails."""
        cluster_pid = os.getpid()
        old = signal.pthread_sigmask(signal.SIG_BLOCK, CLUSTER_SIGNALS)  # until the child has reset the handlers
        try:
            pid = os.fork()
            if pid == 0:
                _become_init(command, self.path, cluster_pid)
            self.pid = pid
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, old)


def _become_init(command: list[str], path: Path, cluster_pid: int) -> NoReturn:
    """In the child: create a session, open the console log, and exec the init. Exits with 127 if that fails."""
    try:
        os.setsid()
        die_with_parent(cluster_pid)
        become_subreaper()
        console = open_private(path / "console.log", os.O_WRONLY | os.O_APPEND)
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os.dup2(console, 1)
        os.dup2(console, 2)
        for number in (*CLUSTER_SIGNALS, signal.SIGPIPE):  # Python ignores SIGPIPE, and exec would preserve that
            signal.signal(number, signal.SIG_DFL)
        signal.signal(signal.SIGHUP, signal.SIG_IGN)  # a restart request must not kill an init without a handler yet
        signal.pthread_sigmask(signal.SIG_UNBLOCK, CLUSTER_SIGNALS)
        os.execvpe(command[0], command, {**os.environ, NODE_VARIABLE: str(path)})
    except BaseException as problem:
        os.write(2, f"{command}: {problem}\n".encode())
    finally:
        os._exit(127)


Event: TypeAlias = dict[str, Any]

KILL_POLL_S = 0.002
STORE_START_TIMEOUT_S = 30.0
"""How long to wait for a store whose etcd members have just been started."""


class LocalCluster:
    """A local cluster in ``directory``; :meth:`run` runs it.

    A node's init is ``command_for(node)``, started with this process's environment and NODE_VARIABLE. Exit status 0 is
    a clean shutdown, after which the node stays off; after any other exit it boots again ``boot_s`` later. ``on_event``
    is called with each event that is appended to events.jsonl, and must not block. On SIGTERM, SIGINT or SIGHUP the
    inits get SIGTERM, and are killed after ``grace_s``, or at a second signal.
    """

    def __init__(
        self,
        directory: Path,
        nodes: Sequence[str],
        command_for: Callable[[str], list[str]],
        boot_s: float,
        on_event: Callable[[Event], None] = lambda _: None,
        *,
        grace_s: float = 20.0,
    ) -> None:
        self._directory = directory.resolve()
        self._nodes = nodes
        self._command_for = command_for
        self._boot_s = boot_s
        self._on_event = on_event
        self._grace_s = grace_s
        self._hosts: dict[str, EmulatedHost] = {}
        self._orphan_kill: TreeKill | None = None
        """Kills the processes that were adopted when an init died. No node boots meanwhile, because only current inits
        are spared."""
        self._signal_count = 0
        self._stop_by_s: float | None = None
        self._log_fd = -1

    def run(self) -> None:
        """Run the cluster until a signal stops it and every node is off.

        Must be called in the main thread of a process without other children. Raises LocalClusterError if another local
        cluster runs here, or if leftover processes of an earlier run cannot be killed.
        """
        make_private_directory(self._directory)
        with _take_lock(self._directory), ExitStack() as stack:
            self._log_fd = open_private(self._directory / "events.jsonl", os.O_WRONLY | os.O_APPEND)
            stack.callback(os.close, self._log_fd)
            become_subreaper()
            self._kill_leftovers()
            stack.callback(kill_descendants, os.getpid())  # there are none, unless an exception ends the loop
            selector = stack.enter_context(selectors.DefaultSelector())
            stack.enter_context(self._handle_signals(selector))
            with suppress(PermissionError):
                set_realtime_priority(reset_on_fork=True)
            for node in self._nodes:
                path = self._directory / "nodes" / node
                make_private_directory(path)
                watchdog = EmulatedWatchdog(path / "watchdog.sock", selector)
                stack.callback(watchdog.close)
                self._hosts[node] = EmulatedHost(node, path, watchdog, boot_at_s=now_s())
            server = Server(self._directory / "cluster.sock", selector, self.control, self._remove_waiter)
            stack.callback(server.close)
            self._log_event("cluster_up", nodes=list(self._nodes))
            while not self._is_over():
                serve(selector, self._next_due_s())
                self._run_due_tasks(selector)
            self._log_event("cluster_down")

    def _run_due_tasks(self, selector: selectors.BaseSelector) -> None:
        """Do everything that is due."""
        self._reap()
        now = now_s()
        if any(host.watchdog.has_expired(now) for host in self._hosts.values()):
            serve(selector, now)  # if this process is late, unread messages may have been sent in time
            self._reset_expired(now)
        self._stop_if_asked(now)
        if self._orphan_kill is not None and self._orphan_kill.step():
            self._orphan_kill = None
        for host in self._hosts.values():
            if host.kill is not None and host.kill.step() and host.pid is None:
                host.kill = None  # only after the init is reaped, otherwise it would seem to have crashed
            if host.is_off() and self._orphan_kill is None:
                self._handle_off(host)

    def _next_due_s(self) -> float:
        """Return when the next task is due."""
        hosts = self._hosts.values()
        if self._orphan_kill is not None or any(host.kill is not None for host in hosts):
            return now_s() + KILL_POLL_S
        due_times = [host.watchdog.expires_s for host in hosts]
        due_times += [host.boot_at_s for host in hosts if host.is_off()]
        due_times.append(self._stop_by_s)
        return min((at_s for at_s in due_times if at_s is not None), default=float("inf"))

    # ------------------------------------------------------------------------------------------ power and boot

    def _reset_expired(self, now: float) -> None:
        expired = [host for host in self._hosts.values() if host.watchdog.has_expired(now)]
        for host in expired:
            host.boot_at_s = now + self._boot_s
            host.cut_power()
        for host in expired:
            self._log_event("watchdog_reset", node=host.node)

    def _reap(self) -> None:
        """Reap inits and adopted orphans that have exited."""
        for pid, code in reap():
            for host in self._hosts.values():
                if host.pid == pid:
                    self._handle_exit(host, code)

    def _handle_exit(self, host: EmulatedHost, code: int) -> None:
        host.pid = None
        host.watchdog.power_cycle()
        inits = [other.pid for other in self._hosts.values() if other.pid is not None]
        self._orphan_kill = TreeKill(lambda: find_descendants(os.getpid(), inits))
        self._orphan_kill.step()
        if host.kill is not None:
            return  # it was killed by a power-off
        if code == 0:
            self._log_event("node_off", node=host.node)
        else:
            host.boot_at_s = now_s() + self._boot_s
            self._log_event("node_died", node=host.node, code=code)

    def _handle_off(self, host: EmulatedHost) -> None:
        """Answer waiting clients once all processes of a machine are gone, and boot it again if that is due."""
        for client in host.waiters[:]:
            client.send({"ok": True})
        host.waiters.clear()
        remove_empty_cgroups(host.path / "services")  # nothing has stopped the services, and they are gone
        if self._stop_by_s is not None:
            host.boot_at_s = None
        if host.boot_at_s is not None and host.boot_at_s <= now_s():
            self._boot(host)

    def _boot(self, host: EmulatedHost) -> None:
        host.boot_at_s = None
        command = self._command_for(host.node)
        try:
            host.boot(command)
        except OSError as problem:
            host.boot_at_s = now_s() + self._boot_s
            self._log_event("boot_failed", node=host.node, reason=str(problem))
        else:
            self._log_event("node_up", node=host.node, pid=host.pid)

    # ------------------------------------------------------------------------------------------------- the operator

    def control(self, client: Connection, request: Message) -> None:
        """Handle one request of an operator. Requests and answers are JSON lines:

        {"do": "status"}: {"nodes": {NODE: {"power": "on" or "off", "pid": of its init or null, "watchdog_s": seconds
        until it expires or null}}}.
        {"do": "power", "node": NODE, "to": "off"}: {"ok": true} once no process of the node is left; it stays off.
        {"do": "power", "node": NODE, "to": "on"}: {"ok": true}; a node that is off boots after ``boot_s``.
        {"do": "power", "node": NODE, "to": "reset"}: off, {"ok": true}, and on after ``boot_s``. Fails if it is off.

        A request that fails is answered with {"error": REASON}.
        """
        match request:
            case {"do": "status"}:
                client.send({"nodes": {node: self._status(host) for node, host in self._hosts.items()}})
            case {"do": "power", "node": str(node), "to": "off" | "on" | "reset" as state}:
                if host := self._hosts.get(node):
                    self._switch_power(client, host, state)
                else:
                    client.send({"error": f"there is no node {node} (known: {', '.join(self._hosts)})"})
            case _:
                client.send({"error": f"unknown request: {json.dumps(request)[:200]}"})

    def _status(self, host: EmulatedHost) -> Message:
        expires_s = host.watchdog.expires_s
        return {
            "power": "off" if host.is_off() else "on",
            "pid": host.pid,
            "watchdog_s": None if expires_s is None else round(expires_s - now_s(), 3),
        }

    def _switch_power(self, client: Connection, host: EmulatedHost, state: str) -> None:
        is_on = not host.is_off()
        if self._stop_by_s is not None:
            client.send({"error": "the local cluster is shutting down"})
        elif state == "reset" and not is_on and host.boot_at_s is None:
            client.send({"error": f"{host.node} is off; power it on instead"})
        elif state == "on":
            if host.boot_at_s is None and (host.pid is None or host.kill is not None):
                host.boot_at_s = now_s() + self._boot_s
                self._log_event("power_on", node=host.node)
            client.send({"ok": True})
        else:
            host.waiters.append(client)  # answered in _handle_off, once no process of the node is left
            host.boot_at_s = None if state == "off" else now_s() + self._boot_s
            host.cut_power()
            self._log_event(f"power_{state}", node=host.node)

    def _remove_waiter(self, client: Connection) -> None:
        for host in self._hosts.values():
            if client in host.waiters:
                host.waiters.remove(client)

    # ------------------------------------------------------------------------------------------ start and stop of the
    # cluster

    def _kill_leftovers(self) -> None:
        names = {path.name for path in (self._directory / "nodes").glob("*")} | set(self._nodes)
        try:
            killed = kill_marked(NODE_VARIABLE, *(str(self._directory / "nodes" / name) for name in names))
        except TimeoutError as problem:
            raise LocalClusterError(f"leftovers of an earlier run: {problem}") from None
        if killed:
            self._log_event("leftovers_killed", processes=killed)

    @contextmanager
    def _handle_signals(self, selector: selectors.BaseSelector) -> Iterator[None]:
        """Let signals wake the event loop, and count all but SIGCHLD as requests to stop."""

        def count(number: int) -> None:
            if number != signal.SIGCHLD:
                self._signal_count += 1

        receiver, sender = socket.socketpair()
        receiver.setblocking(False)
        sender.setblocking(False)
        old_wakeup_fd = signal.set_wakeup_fd(sender.fileno(), warn_on_full_buffer=False)
        selector.register(receiver, selectors.EVENT_READ, lambda: receiver.recv(4096))
        with receiver, sender, handle_signals(CLUSTER_SIGNALS, count):
            try:
                yield
            finally:
                signal.set_wakeup_fd(old_wakeup_fd)

    def _stop_if_asked(self, now: float) -> None:
        if self._signal_count and self._stop_by_s is None:
            self._stop_by_s = now + self._grace_s
            self._log_event("cluster_stopping")
            for host in self._hosts.values():
                if host.pid is not None:
                    os.kill(host.pid, signal.SIGTERM)  # a child that is not reaped yet, so its pid is not reused
        if self._signal_count > 1 or (self._stop_by_s is not None and now >= self._stop_by_s):
            for host in self._hosts.values():
                host.cut_power()

    def _is_over(self) -> bool:
        all_off = all(host.is_off() for host in self._hosts.values())
        return self._stop_by_s is not None and all_off and self._orphan_kill is None

    def _log_event(self, event: str, **fields: object) -> None:
        entry: Event = {"t": now_s(), "event": event, **fields}
        with suppress(OSError):  # a full disk must not stop the watchdogs
            os.write(self._log_fd, json.dumps(entry).encode() + b"\n")
        self._on_event(entry)


def _take_lock(directory: Path) -> ProcessLock:
    """Take the cluster's lock. Raises LocalClusterError if another process holds it."""
    try:
        return ProcessLock(directory / "cluster.lock")
    except AlreadyRunningError:
        holder = lock_holder_pid(directory / "cluster.lock") or "unknown"
        raise LocalClusterError(f"a local cluster already runs in {directory} (pid {holder})") from None


def run_local_cluster(
    directory: Path, node_count: int, timing: dict[str, Any], boot_s: float, report: Callable[[dict[str, Any]], None]
) -> None:
    """Run the cluster in ``directory`` until a signal stops it. ``node_count`` and ``timing`` apply to a new one only.

    Raises LocalClusterError, TimingError and StoreError.
    """
    create(directory, [f"node{number + 1}" for number in range(node_count)], timing, STORE_START_TIMEOUT_S)
    timing_of(read_settings(directory))  # no node could start with an invalid timing
    nodes = read_members(directory)
    make_command = partial(own_command, directory.resolve(), "daemon", "node")
    LocalCluster(directory, nodes, make_command, boot_s, report).run()
