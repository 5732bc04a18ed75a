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
from functools import partial
from math import inf
from pathlib import Path
from typing import Any, NoReturn, TypeAlias

from msgspec import Struct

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
from hacore.node.config.directory import read_node_names, read_settings, timing_of
from hacore_lab.local.emulated_watchdog import EmulatedWatchdog
from hacore_lab.local.process_kills import kill_descendants, kill_marked, remove_empty_cgroups

NODE_VARIABLE = "HACORE_NODE"
"""The environment variable of all processes of a node that contains the absolute path of the node's directory."""

CLUSTER_SIGNALS = (signal.SIGCHLD, signal.SIGTERM, signal.SIGINT, signal.SIGHUP)
"""The signals that the local cluster's process handles, and that are reset to their defaults for an init."""


class EmulatedHost(Struct):
    """A node's emulated machine. It is being powered off while ``kill`` is set; see :meth:`is_off`."""

    node: str
    path: Path
    watchdog: EmulatedWatchdog
    boot_at_s: float
    """When it boots after it was powered off; infinite if it stays off."""
    pid: int | None = None
    """The pid of its init, until that is reaped."""
    kill: TreeKill | None = None
    waiters: list[Connection] = []
    """Clients that are waiting for it to be off."""

    def is_off(self) -> bool:
        """Whether its init and all processes below it are gone."""
        return not (self.pid or self.kill)

    def stays_off(self) -> bool:
        """Whether it is off or being switched off, and boots only when it is powered on."""
        return self.boot_at_s == inf and bool(self.kill or not self.pid)

    def describe(self) -> Message:
        expires_s = self.watchdog.expires_s
        left_s = expires_s and round(expires_s - now_s(), 3)
        return {"power": "off" if self.is_off() else "on", "pid": self.pid, "watchdog_s": left_s}

    def cut_power(self) -> None:
        """Stop all its processes at once; they are dead when ``kill`` has finished."""
        self.watchdog.power_cycle()
        if self.pid and not self.kill:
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


class LocalCluster(Struct):
    """A local cluster in ``directory``; :meth:`run` runs it.

    A node's init is ``command_for(node)``, started with this process's environment and NODE_VARIABLE. Exit status 0 is
    a clean shutdown, after which the node stays off; after any other exit it boots again ``boot_s`` later. ``on_event``
    is called with each event that is appended to events.jsonl, and must not block. On SIGTERM, SIGINT or SIGHUP the
    inits get SIGTERM, and are killed after ``grace_s``, or at a second signal.
    """

    directory: Path
    nodes: Sequence[str]
    command_for: Callable[[str], list[str]]
    boot_s: float
    on_event: Callable[[Event], None] = lambda _: None
    grace_s: float = 20.0
    _hosts: list[EmulatedHost] = []
    _orphan_kill: TreeKill | None = None
    """Kills the processes that were adopted when an init died. No node boots meanwhile, because only current inits are
    spared."""
    _signal_count: int = 0
    _stop_by_s: float = inf
    _log_fd: int = -1

    def run(self) -> None:
        """Run the cluster until a signal stops it and every node is off.

        Must be called in the main thread of a process without other children. Raises LocalClusterError if another local
        cluster runs here, or if leftover processes of an earlier run cannot be killed.
        """
        directory = self.directory.resolve()
        homes = [directory / "nodes" / node for node in self.nodes]
        make_private_directory(directory)
        with _take_lock(directory), selectors.DefaultSelector() as selector, ExitStack() as stack:
            self._log_fd = open_private(directory / "events.jsonl", os.O_WRONLY | os.O_APPEND)
            stack.callback(os.close, self._log_fd)
            become_subreaper()
            try:
                if killed := kill_marked(NODE_VARIABLE, *map(str, [*directory.glob("nodes/*"), *homes])):
                    self._log_event("leftovers_killed", processes=killed)
            except TimeoutError as problem:
                raise LocalClusterError(f"leftovers of an earlier run: {problem}") from None
            stack.callback(kill_descendants, os.getpid())  # there are none, unless an exception ends the loop
            stack.enter_context(self._handle_signals(selector))
            with suppress(PermissionError):
                set_realtime_priority(reset_on_fork=True)
            for home in homes:
                make_private_directory(home)
                watchdog = EmulatedWatchdog(home / "watchdog.sock", selector)
                stack.callback(watchdog.close)
                self._hosts.append(EmulatedHost(home.name, home, watchdog, now_s()))
            stack.callback(Server(directory / "cluster.sock", selector, self.control, self._remove_waiter).close)
            self._log_event("cluster_up", nodes=self.nodes)
            while self._stop_by_s == inf or self._orphan_kill or not all(host.is_off() for host in self._hosts):
                serve(selector, self._next_due_s())
                self._run_due_tasks(selector)
            self._log_event("cluster_down")

    def _run_due_tasks(self, selector: selectors.BaseSelector) -> None:
        """Do everything that is due."""
        for pid, code in reap():  # also adopted orphans
            for host in self._hosts:
                if host.pid == pid:
                    self._handle_exit(host, code)
        now = now_s()
        if any(host.watchdog.has_expired(now) for host in self._hosts):
            serve(selector, now)  # if this process is late, unread messages may have been sent in time
            self._reset_expired(now)
        self._stop_if_asked(now)
        if self._orphan_kill and self._orphan_kill.step():
            self._orphan_kill = None
        for host in self._hosts:
            if host.kill and host.kill.step() and not host.pid:
                host.kill = None  # only after the init is reaped, otherwise it would seem to have crashed
            if host.is_off() and not self._orphan_kill:
                self._handle_off(host)

    def _next_due_s(self) -> float:
        """Return when the next task is due."""
        if self._orphan_kill or any(host.kill for host in self._hosts):
            return now_s() + KILL_POLL_S
        due_times = [host.boot_at_s if host.is_off() else host.watchdog.expires_s or inf for host in self._hosts]
        return min([self._stop_by_s, *due_times])

    # ------------------------------------------------------------------------------------------------ power and boot

    def _reset_expired(self, now: float) -> None:
        expired = [host for host in self._hosts if host.watchdog.has_expired(now)]
        for host in expired:
            host.boot_at_s = now + self.boot_s
            host.cut_power()
        for host in expired:
            self._log_event("watchdog_reset", node=host.node)

    def _handle_exit(self, host: EmulatedHost, code: int) -> None:
        host.pid = None
        host.watchdog.power_cycle()
        inits = [other.pid for other in self._hosts if other.pid]
        self._orphan_kill = TreeKill(lambda: find_descendants(os.getpid(), inits))
        self._orphan_kill.step()
        if host.kill:
            return  # it was killed by a power-off
        if code == 0:
            self._log_event("node_off", node=host.node)
        else:
            host.boot_at_s = now_s() + self.boot_s
            self._log_event("node_died", node=host.node, code=code)

    def _handle_off(self, host: EmulatedHost) -> None:
        """Answer waiting clients once all processes of a machine are gone, and boot it again if that is due."""
        while host.waiters:
            host.waiters.pop().send({"ok": True})
        remove_empty_cgroups(host.path / "services")  # nothing has stopped the services, and they are gone
        if self._stop_by_s < inf:
            host.boot_at_s = inf
        if host.boot_at_s > now_s():
            return
        try:
            host.boot(self.command_for(host.node))
        except OSError as problem:
            host.boot_at_s = now_s() + self.boot_s
            self._log_event("boot_failed", node=host.node, reason=str(problem))
        else:
            host.boot_at_s = inf
            self._log_event("node_up", node=host.node, pid=host.pid)

    # -------------------------------------------------------------------------------------------------- the operator

    def control(self, client: Connection, request: Message) -> None:
        """Handle one request of an operator. Requests and answers are JSON lines:

        {"do": "status"}: {"nodes": {NODE: {"power": "on" or "off", "pid": of its init or null, "watchdog_s": seconds
        until it expires or null}}, "switched_off": [each node that does not boot by itself]}.
        {"do": "power", "node": NODE, "to": "off"}: {"ok": true} once no process of the node is left; it stays off.
        {"do": "power", "node": NODE, "to": "on"}: {"ok": true}; a node that is off boots after ``boot_s``.
        {"do": "power", "node": NODE, "to": "reset"}: off, {"ok": true}, and on after ``boot_s``. Fails if it is off.

        A request that fails is answered with {"error": REASON}.
        """
        match request:
            case {"do": "status"}:
                nodes = {host.node: host.describe() for host in self._hosts}
                client.send({"nodes": nodes, "switched_off": [host.node for host in self._hosts if host.stays_off()]})
            case {"do": "power", "node": node} if node not in self.nodes:
                client.send({"error": f"there is no node {node} (known: {', '.join(self.nodes)})"})
            case {"do": "power", "node": node, "to": "off" | "on" | "reset" as state}:
                self._switch_power(client, self._hosts[self.nodes.index(node)], state)
            case _:
                client.send({"error": f"unknown request: {json.dumps(request)[:200]}"})

    def _switch_power(self, client: Connection, host: EmulatedHost, state: str) -> None:
        if self._stop_by_s < inf:
            client.send({"error": "the local cluster is shutting down"})
        elif state == "reset" and host.is_off() and host.boot_at_s == inf:
            client.send({"error": f"{host.node} is off; power it on instead"})
        elif state == "on":
            if host.stays_off():
                host.boot_at_s = now_s() + self.boot_s
                self._log_event("power_on", node=host.node)
            client.send({"ok": True})
        else:
            host.waiters.append(client)  # answered in _handle_off, once no process of the node is left
            host.boot_at_s = inf if state == "off" else now_s() + self.boot_s
            host.cut_power()
            self._log_event(f"power_{state}", node=host.node)

    def _remove_waiter(self, client: Connection) -> None:
        for host in self._hosts:
            if client in host.waiters:
                host.waiters.remove(client)

    # ------------------------------------------------------------------------------------------ the cluster's own end

    @contextmanager
    def _handle_signals(self, selector: selectors.BaseSelector) -> Iterator[None]:
        """Let signals wake the event loop, and count all but SIGCHLD as requests to stop."""

        def count(number: int) -> None:
            if number != signal.SIGCHLD:
                self._signal_count += 1

        receiver, sender = socket.socketpair(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        old_wakeup_fd = signal.set_wakeup_fd(sender.fileno(), warn_on_full_buffer=False)
        selector.register(receiver, selectors.EVENT_READ, lambda: receiver.recv(4096))
        with receiver, sender, handle_signals(CLUSTER_SIGNALS, count):
            try:
                yield
            finally:
                signal.set_wakeup_fd(old_wakeup_fd)

    def _stop_if_asked(self, now: float) -> None:
        if self._signal_count and self._stop_by_s == inf:
            self._stop_by_s = now + self.grace_s
            self._log_event("cluster_stopping")
            for host in self._hosts:
                if host.pid:
                    os.kill(host.pid, signal.SIGTERM)  # a child that is not reaped yet, so its pid is not reused
        if self._signal_count > 1 or now >= self._stop_by_s:
            for host in self._hosts:
                host.cut_power()

    def _log_event(self, event: str, **fields: object) -> None:
        entry = {"t": now_s(), "event": event, **fields}
        with suppress(OSError):  # a full disk must not stop the watchdogs
            os.write(self._log_fd, json.dumps(entry).encode() + b"\n")
        self.on_event(entry)


def _take_lock(directory: Path) -> ProcessLock:
    """Take the cluster's lock. Raises LocalClusterError if another process holds it."""
    try:
        return ProcessLock(directory / "cluster.lock")
    except AlreadyRunningError:
        holder = lock_holder_pid(directory / "cluster.lock") or "unknown"
        raise LocalClusterError(f"a local cluster already runs in {directory} (pid {holder})") from None


def run_local_cluster(
    directory: Path, node_count: int, timing: dict[str, Any], boot_s: float, report: Callable[[Event], None]
) -> None:
    """Run the cluster in ``directory`` until a signal stops it. ``node_count`` and ``timing`` apply to a new one only.

    Raises LocalClusterError, TimingError and StoreError.
    """
    create(directory, [f"node{number + 1}" for number in range(node_count)], timing, STORE_START_TIMEOUT_S)
    timing_of(read_settings(directory))  # no node could start with an invalid timing
    make_command = partial(own_command, directory.resolve(), "daemon", "node")
    LocalCluster(directory, read_node_names(directory), make_command, boot_s, report).run()
