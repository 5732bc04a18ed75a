"""Services of types ``vm`` and ``ct``: virtual machines and containers of Proxmox VE, managed with ``qm`` and ``pct``.

    {"start_timeout_s": 120, "stop_timeout_s": 180, "migrate_timeout_s": 3600, "recover_from_replica": false}

All are optional: ``vm:100`` is the guest 100. hacore's nodes must have the same names as in Proxmox.

Theory of operation. The guest's configuration is a file below the directory of one node, /etc/pve/nodes/NODE, and
Proxmox can start it only there. In a move, the old node hands the file over, also that of a stopped guest; if the guest
has local disks, Proxmox migrates it. A new node takes the file itself only from a node that was fenced while it guarded
the guest. That a node is offline in Proxmox is no evidence, because its guests keep running.

A guest is busy while it has a lock, or one of Proxmox's tasks works on it. Both are needed: a lock may outlive its
task, a reboot takes no lock, and a backup starts the guest again after it has removed its lock.

A guest is down when ``status`` reports it as stopped, no start is in progress, and its control group is empty. On a
node that does not have the file there is no status, and the other two conditions suffice. Any unexpected answer is an
error.
"""

from __future__ import annotations

import json
import math
import re
import signal
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, ClassVar

from msgspec import Struct

from hacore.core.documents.hold_names import GuestName
from hacore.core.documents.lrm_status import STALE_LOCKS
from hacore.core.evidence import verdicts
from hacore.core.evidence.observations import MainProcess, Observations, PendingStart, Processes, Report
from hacore.core.evidence.verdicts import YES, judge_end
from hacore.core.operations.driver import (
    Claiming,
    Config,
    Containment,
    Details,
    Inspectable,
    Killable,
    Lockable,
    Migratable,
    MoveFailedError,
    NodeTies,
    NoSuchServiceError,
    Registered,
    ServiceError,
    Starters,
    Uses,
    as_service_error,
    find_stop_timeout_s,
)
from hacore.core.operations.service import require_end
from hacore.core.protocol.service_results import Busy
from hacore.linux import process_search
from hacore.linux.control_group import find_root
from hacore.linux.process_search import command_line, is_from_trusted_user, list_open_files
from hacore.linux.procfs import Process, is_alive, send_signal
from hacore.services.execution import is_move_cancelled, record_kill, wait_until
from hacore.services.execution.helper_process import (
    MUST_FINISH_VARIABLE,
    HelperTimeoutError,
    run,
)
from hacore.services.settings import Flag, Seconds, TypeSettings

BACKUP_LOG_DIR = "/var/log/vzdump"
TASK_POLL_INTERVAL_S = 0.1
_TITLE = re.compile(r"task UPID:(?:[^:]*:){4}([^:]*):([^:]*):")
_OPERATIONS = {"vzdump": "backup", "qmigrate": "migration", "vzmigrate": "migration", "move_volume": "move"}


class GuestTask(Struct, frozen=True):
    """A running task, and what it does: ``backup``, ``start``, ``rollback``, ..."""

    operation: str
    process: Process


def name_operation(task_type: str) -> str:
    """Return what a type of task does to a guest; "" for those that leave it alone, such as consoles."""
    if task_type in _OPERATIONS:
        return _OPERATIONS[task_type]
    return task_type[2:] if task_type.startswith(("qm", "vz")) else ""


def _find_tasks(sid: str) -> list[GuestTask]:
    """Return the tasks on this node that work on the guest."""
    number, tasks = _guest_id(sid), []
    logs = {f"{BACKUP_LOG_DIR}/qemu-{number}.log", f"{BACKUP_LOG_DIR}/lxc-{number}.log"}
    with as_service_error(sid):
        for process in process_search.processes_newest_first():
            title = _TITLE.match(command_line(process)[0])
            if title and (operation := name_operation(title[1])) and is_from_trusted_user(process):
                is_about_guest = logs & list_open_files(process.pid) if operation == "backup" else title[2] == number
                if is_about_guest:
                    tasks.append(GuestTask(operation, process))
    return tasks


def signal_tasks(tasks: Collection[GuestTask], number: signal.Signals) -> None:
    """Signal the tasks. After SIGTERM a task cleans up; SIGKILL goes to its commands, too. Raises OSError."""
    pids = {task.process.pid for task in tasks}
    if not pids:
        return
    for process in process_search.processes_newest_first():
        if process.pid in pids or (number == signal.SIGKILL and process.session in pids):
            send_signal(process, number)


def wait_for_tasks(tasks: Collection[GuestTask], within_s: float) -> bool:
    """Return whether the tasks have ended in time."""
    return wait_until(lambda: not any(is_alive(task.process) for task in tasks), within_s, TASK_POLL_INTERVAL_S)


PVE_ROOT = Path("/etc/pve")
"""The cluster file system. It is accessed only by helpers with a timeout, because it hangs when its daemon does."""
CALL_TIMEOUT_S = 15.0
"""How long a query may take. Proxmox's tools wait up to 10 s for a lock."""
KILL_WAIT_S = 30.0
"""How long a forced stop may take."""
ABORT_WAIT_S = 60.0
"""How long a shutdown waits for a task to finish, and then again for it to clean up."""
POLL_INTERVAL_S = 0.5
MIN_GUEST_ID = 100
DISK_KEY = re.compile(r"rootfs|(mp|ide|sata|scsi|virtio|efidisk|tpmstate)\d+")
_NEEDS_NO_VOLUME = re.compile(r"none|.*[:/]vm-\d+-cloudinit(\.\w+)?")
"""What a CD-ROM drive may have without an image. Proxmox creates a missing cloud-init drive at the start."""
REMOVE_LOCK_SCRIPT = r"""sed '/^\[/,$!{/^lock:/d}' "$0" > "$0.tmp.$$" && mv "$0.tmp.$$" "$0" """
"""``qm unlock`` works only on the node that has the file. The sections of snapshots are left as they are."""


class ProxmoxSettings(TypeSettings, frozen=True):
    """The settings of a virtual machine or a container."""

    start_timeout_s: Seconds = 120.0
    migrate_timeout_s: Seconds = 3600.0
    recover_from_replica: Flag = False


class _Drive(Struct, frozen=True):
    """A disk or a CD-ROM of a guest."""

    volume: str
    """``STORAGE:NAME``, or a path."""
    is_cdrom: bool
    is_shared: bool
    is_replicated: bool
    """Whether a replication of the guest includes it."""
    nodes: frozenset[str]
    """The nodes to which its storage is limited; none if it has no limit."""

    @classmethod
    def parse(cls, volume: str, options: Mapping[str, str], storages: Mapping[str, Any]) -> _Drive:
        """Read the options of a drive. ``storages`` has Proxmox's entries by their names."""
        storage = storages.get(volume.partition(":")[0], {})
        return cls(
            volume,
            is_cdrom=options.get("media") == "cdrom",
            is_shared=options.get("shared") == "1" or bool(storage.get("shared")),
            is_replicated=options.get("replicate") != "0" and not volume.startswith("/"),
            nodes=frozenset(re.findall(r"[^,;\s]+", storage.get("nodes", ""))),
        )

    def is_allowed_on(self, node: str) -> bool:
        return not self.nodes or node in self.nodes


def _select_local_disks(drives: Collection[_Drive]) -> dict[str, bool]:
    """Return the disks that are not shared, each with whether it is replicated. Other nodes may have a CD-ROM, too."""
    return {drive.volume: drive.is_replicated for drive in drives if not (drive.is_shared or drive.is_cdrom)}


class _Guest(Claiming, Inspectable, Killable, Lockable, Migratable, Registered):
    """Base class of virtual machines and containers."""

    settings = (ProxmoxSettings,)
    is_identified_by_config = False
    can_continue_elsewhere = True  # Proxmox's tasks outlive the command, and a migration has a part on the target
    stop_timeout_s: ClassVar[float]
    tool: ClassVar[str]
    config_dir: ClassVar[str]
    """The directory of the configurations, below a node's directory."""
    api_type: ClassVar[str]
    """The type's name in Proxmox's API."""
    start_task: ClassVar[str]
    """The name of Proxmox's task that starts a guest."""
    cgroup: ClassVar[str]
    """The control group of a running guest."""
    default_cores: ClassVar[int] = 0
    locked_shutdown: ClassVar[str]
    """The command that shuts a guest down although it has a lock."""
    migrate_options: ClassVar[tuple[str, ...]] = ()

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        """Raise :class:`ServiceError` for an invalid guest id, an unknown key or an invalid value."""
        ProxmoxSettings.parse(sid, config)
        _guest_id(sid)

    @staticmethod
    def describe_uses(sid: str, config: Config) -> Uses:
        """Return only its hold, because its id identifies a guest."""
        return Uses(holds=[str(GuestName(sid.partition(":")[2]))])

    def check_containment(self, sid: str, config: Config) -> Containment:
        """Never contained. The control group shows the end of the guest, but not that of a backup that will resume it,
        or of writes that QEMU's own storage clients have left in a socket."""
        return Containment(False, "Proxmox's tasks and storage connections are outside its control group")

    def check_starters(self, sid: str, config: Config) -> Starters:
        """Check ``onboot``, which Proxmox shows only on the node that has the guest's configuration."""
        managed = (str(GuestName(_guest_id(sid))),)
        if self._find_node(sid) != self.node:
            return Starters((), managed=managed)
        settings = map(str.split, self._run_tool(sid, CALL_TIMEOUT_S, "config").splitlines())
        if ["onboot:", "1"] not in settings:
            return Starters((), managed=managed)
        advice = f"run {self.tool} set {_guest_id(sid)} --onboot 0"
        return Starters(
            ("Proxmox starts it when its node boots",), advice=(advice,), managed=managed, outlasts_stop=True
        )

    def observe(self, sid: str, config: Config) -> Observations:
        """Return a start in progress, or else the guest's control group and its status. Only ``stopped`` is stopped."""
        if found := self.glance(sid, config):
            return found
        if self._find_node(sid) != self.node:
            return [Processes("")]
        status = self._status(sid)
        return [Processes(""), Report("stopped" if status == "stopped" else "running", f"it is {status}")]

    def _has_ended(self, sid: str, config: Config) -> bool:
        return judge_end(self.observe(sid, config)).answer is YES

    def read_details(self, sid: str, config: Config) -> Details:
        """Return its control group, and the size in its file. Proxmox's tools would take a second to start."""
        try:
            current, root = self._read_config(sid, self.node), find_root()
        except ServiceError:  # the guest is on another node
            return Details()
        found = re.findall(r"^(memory|cores|sockets): (?:current=)?(\d+)", current, re.MULTILINE)
        numbers = {"memory": 512, "cores": self.default_cores, "sockets": 1} | {key: int(text) for key, text in found}
        cgroup = root and root / self.cgroup.format(_guest_id(sid)).removeprefix("/")
        return Details(None, cgroup, (numbers["cores"] * numbers["sockets"], numbers["memory"] << 20))

    def glance(self, sid: str, config: Config) -> Observations:
        """Return a start in progress, or the processes in the guest's control group, without Proxmox's slow tools."""
        number = _guest_id(sid)
        with as_service_error(sid):
            processes = [*process_search.processes_newest_first()]
            if any(self._is_starter(number, process) for process in processes):
                return [PendingStart()]
            if process_search.in_cgroup(processes, self.cgroup.format(number)):
                return [MainProcess(is_alive=True)]
        return []

    def start(self, sid: str, config: Config) -> None:
        """Start the guest, whose configuration must be on this node."""
        if self._has_ended(sid, config):
            self._run_tool(sid, ProxmoxSettings.get_timeout_s(config, "start_timeout_s"), "start")

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        """Shut the guest down, and power it off after the timeout, unless an operation has begun meanwhile."""
        if timeout_s > 0 and not self._has_ended(sid, config):
            with suppress(ServiceError):  # if it fails, the guest is stopped by force below
                self._shut_down(sid, f"{math.ceil(timeout_s)}", timeout_s + CALL_TIMEOUT_S)
        if judge_end(observations := self.observe(sid, config)).answer is YES:
            return observations
        if operation := self._find_operation(sid, self.node):
            raise ServiceError(f"it is not powered off during its {operation}", sid)
        record_kill("the guest had not shut down")
        self._run_tool(sid, KILL_WAIT_S, "stop", "--skiplock", "1")
        wait_until(lambda: self._has_ended(sid, config), KILL_WAIT_S, POLL_INTERVAL_S)
        return [Report("stopped", f"{self.tool} has stopped it"), *self.observe(sid, config)]

    def _shut_down(self, sid: str, seconds: str, limit_s: float) -> None:
        try:
            self._run_tool(sid, limit_s, "shutdown", "--timeout", seconds)
        except ServiceError:
            if "lock" in self._read_settings(sid, self.node) and not self._find_operation(sid, self.node):
                run(sid, self.locked_shutdown.format(_guest_id(sid), seconds).split(), limit_s)

    def kill(self, sid: str, config: Config) -> Observations:
        """Kill the guest's tasks and its control group, then power it off. Raises while Proxmox migrates it."""
        number = _guest_id(sid)
        with as_service_error(sid):
            tasks = _find_tasks(sid)
            signal_tasks([task for task in tasks if task.operation != "migration"], signal.SIGKILL)
            processes = {process.pid: process for process in process_search.processes_newest_first()}
            for pid in process_search.in_cgroup(processes.values(), self.cgroup.format(number)):
                send_signal(processes[pid], signal.SIGKILL)
        for task in tasks:
            if task.operation == "migration" or not wait_for_tasks([task], KILL_WAIT_S):
                raise ServiceError(f"its {task.operation} is still in progress (process {task.process.pid})", sid)
        return self.stop(sid, config, 0)

    def migrate(self, sid: str, config: Config, target: str) -> bool:
        """Migrate the guest; True if its configuration is on ``target`` and no part of it runs here."""
        timeout_s = ProxmoxSettings.get_timeout_s(config, "migrate_timeout_s")
        aborted: list[GuestTask] = []

        def abort_if_cancelled() -> None:
            if is_move_cancelled() and not aborted:  # a second signal could interrupt the task's cleanup
                aborted.extend(task for task in _find_tasks(sid) if task.operation == "migration")
                with as_service_error(sid):
                    signal_tasks(aborted, signal.SIGTERM)

        try:
            # Proxmox would refuse to migrate a guest with a device of the host, which the target may have, too.
            if self._has_ended(sid, config) and self._has_disks_on(sid, self.node, target):
                self._move_config(sid, self.node, target)
            else:
                command = (self.tool, "migrate", _guest_id(sid), target, *self.migrate_options)
                _run_checked(sid, timeout_s, *command, watch=abort_if_cancelled)
        except ServiceError as problem:
            if self.find_lock(sid, config, ()) or self._find_node(sid) != self.node:
                raise
            raise MoveFailedError(problem.reason) from problem
        return self._find_node(sid) == target and self._has_ended(sid, config)

    def _is_starter(self, number: str, process: Process) -> bool:
        """Whether the process is the tool or the Proxmox task that starts the guest."""
        if not is_from_trusted_user(process):
            return False
        arguments = command_line(process)
        is_tool = arguments[-2:] == ["start", number] and Path(arguments[-3:][0]).name == self.tool
        return is_tool or f":{self.start_task}:{number}:" in arguments[0]

    # ---------------------------------------------------------------------------------------------------------- locks

    def find_lock(self, sid: str, config: Config, released_by: Collection[str]) -> Busy | None:
        """See :meth:`Lockable.find_lock`."""
        owner = self._find_node(sid) if released_by else ""
        node = owner if owner in released_by else self.node
        lock = ""
        with suppress(ServiceError):  # the file may be elsewhere, and tasks are found without it
            lock = self._read_settings(sid, node).get("lock", "")
        may_have_task = bool(lock) or node == self.node
        if may_have_task and (operation := self._find_operation(sid, node)):
            with suppress(ServiceError):
                return Busy(operation, is_paused=self._status(sid) != "running")
            return Busy(operation, is_paused=True)
        unlock = f"{self.tool} unlock {_guest_id(sid)}"
        advice = "resume it in Proxmox" if lock == "suspended" else f"no task holds it, so run `{unlock}` on {node}"
        return Busy(lock, is_in_progress=False, advice=advice) if lock else None

    def unlock(self, sid: str, config: Config, is_abort: bool) -> None:
        """End the tasks on this node, or remove the lock in the configuration, on whichever node that is."""
        if is_abort:
            _abort_tasks(sid, _find_tasks(sid))
            return
        owner = self._find_node(sid)
        if lock := self._read_settings(sid, owner).get("lock"):
            if lock not in STALE_LOCKS or self._find_operation(sid, owner):
                raise ServiceError(f"its lock '{lock}' is not known to be stale, so it is not removed", sid)
            _run_checked(sid, CALL_TIMEOUT_S, "sh", "-c", REMOVE_LOCK_SCRIPT, self._config_path(sid, owner))

    def _find_operation(self, sid: str, node: str) -> str:
        """Return what a task on the node does to the guest; "" if none does, or if another node is offline."""
        operations = []
        if node == self.node:
            operations = [task.operation for task in _find_tasks(sid)]
        elif _is_online(sid, node):
            for task in _query(sid, f"/nodes/{node}/tasks", "--source", "active"):
                is_backup_of_many = task["type"] == "vzdump" and not task.get("id")
                if is_backup_of_many or task.get("id") == _guest_id(sid):
                    operations.append(name_operation(task["type"]))
        return next((operation for operation in operations if operation not in {"", "start"}), "")

    # ---------------------------------------------------------------------------------------------------------- disks

    def check_recovery(self, sid: str, config: Config) -> str:
        """See :meth:`Inspectable.check_recovery`."""
        owner = self._find_node(sid)
        if not owner:
            raise NoSuchServiceError(
                "no node has a guest of this type with this id", sid, advice=f"see `{self.tool} list`"
            )
        risks = (
            self._explain_local_disks(sid, config, owner),
            self._explain_local_images(sid, owner),
            self._explain_limited_storages(sid, owner),
        )
        return "; ".join(filter(None, risks))

    def _explain_local_disks(self, sid: str, config: Config, owner: str) -> str:
        disks = self._list_local_disks(sid, owner)
        if not disks:
            return ""
        text = f"{sid} has local disks ({', '.join(disks)})"
        if not (all(disks.values()) and (targets := " or ".join(_list_replica_nodes(sid)))):
            return f"{text}, so it cannot be recovered while {owner} is down"
        if ProxmoxSettings.get(sid, config, "recover_from_replica"):
            return f"{text}, so a recovery on {targets} loses all changes since the last replication"
        return f"{text}, so it is recovered on {targets} only with recover_from_replica=true, which may lose data"

    def _explain_local_images(self, sid: str, owner: str) -> str:
        images = [drive.volume for drive in self._list_drives(sid, owner) if drive.is_cdrom and not drive.is_shared]
        if not images:
            return ""
        return (
            f"{sid} has a local CD-ROM ({', '.join(images)}), so it cannot be migrated, and starts only on nodes that "
            "have it, too; eject it"
        )

    def _explain_limited_storages(self, sid: str, owner: str) -> str:
        for drive in self._list_drives(sid, owner):
            if drive.nodes and (drive.nodes <= {owner} or not drive.nodes.issuperset(_read_members(sid))):
                nodes = ", ".join(sorted(drive.nodes))
                return f"the storage of {drive.volume} is limited to {nodes}, so {sid} cannot start on any other node"
        return ""

    def _list_drives(self, sid: str, node: str) -> list[_Drive]:
        """Return the disks and the CD-ROMs without which the guest does not start."""
        volumes = {}
        for key, value in self._read_settings(sid, node).items():
            options = _parse_options(value)
            volume = options.get("file") or options.get("volume", "")
            is_empty = options.get("media") == "cdrom" and _NEEDS_NO_VOLUME.fullmatch(volume)
            if DISK_KEY.fullmatch(key) and not is_empty:
                volumes[volume] = options
        storages = {entry["storage"]: entry for entry in _query(sid, "/storage")} if volumes else {}
        return [_Drive.parse(volume, options, storages) for volume, options in volumes.items()]

    def _list_local_disks(self, sid: str, node: str) -> dict[str, bool]:
        """Return the volumes and paths that are not shared, each with whether replication includes it."""
        return _select_local_disks(self._list_drives(sid, node))

    def _has_disks_on(self, sid: str, owner: str, node: str) -> bool:
        """Whether all disks of the guest are on storage that ``node`` shares with its ``owner``."""
        drives = self._list_drives(sid, owner)
        return not _select_local_disks(drives) and all(drive.is_allowed_on(node) for drive in drives)

    def _require_disks(self, sid: str, config: Config, owner: str) -> None:
        """Raise :class:`ServiceError` unless this node has the current disks, or a replica may take their place."""
        drives = self._list_drives(sid, owner)
        for drive in drives:
            if not drive.is_allowed_on(self.node):
                advice = "keep the guest on the nodes of that storage, with `hacore set --only-on`"
                raise ServiceError(f"{self.node} does not have the storage of {drive.volume}", sid, advice=advice)
        disks = _select_local_disks(drives)
        if not disks:
            return
        text = f"its disks are on {owner}"
        if _is_online(sid, owner):
            raise ServiceError(
                text, sid, advice=f"to move them, run `{self.tool} migrate {_guest_id(sid)} {self.node}` there"
            )
        if not ProxmoxSettings.get(sid, config, "recover_from_replica"):
            raise ServiceError(f"{text}, which is offline", sid, advice="start that node, or see `hacore doctor`")
        if not (all(disks.values()) and self.node in _list_replica_nodes(sid)):
            raise ServiceError(f"{text}, and are not all replicated to {self.node}", sid)
        for disk in disks:
            content = f"/nodes/{self.node}/storage/{disk.partition(':')[0]}/content"
            if disk not in {entry["volid"] for entry in _query(sid, content, "--vmid", _guest_id(sid))}:
                raise ServiceError(f"{text}, and {self.node} has no replica of {disk}", sid)

    # ----------------------------------------------------------------------------------------------- querying Proxmox

    def _config_path(self, sid: str, node: str) -> str:
        return f"{PVE_ROOT}/nodes/{node}/{self.config_dir}/{_guest_id(sid)}.conf"

    def _read_config(self, sid: str, node: str) -> str:
        """Return the current configuration, without the sections of snapshots and pending changes."""
        return _run_checked(sid, CALL_TIMEOUT_S, "sed", r"/^\[/q", self._config_path(sid, node))

    def _read_settings(self, sid: str, node: str) -> dict[str, str]:
        return dict(re.findall(r"^([\w-]+): *(.*)$", self._read_config(sid, node), re.MULTILINE))

    def _run_tool(self, sid: str, timeout_s: float, command: str, *arguments: str) -> str:
        try:
            return _run_checked(sid, timeout_s, self.tool, command, _guest_id(sid), *arguments)
        except HelperTimeoutError:  # the command's task has survived
            tasks = [task for task in _find_tasks(sid) if task.operation == command]
            signal_tasks(tasks, signal.SIGKILL)
            wait_for_tasks(tasks, KILL_WAIT_S)
            raise

    def _status(self, sid: str) -> str:
        match fields := self._run_tool(sid, CALL_TIMEOUT_S, "status").split():
            case ["status:", status]:
                return status
        raise ServiceError(f"{self.tool} status printed {' '.join(fields)!r}", sid)

    def _find_node(self, sid: str) -> str:
        """Return the node that has the guest's configuration; "" if none has."""
        pattern = f"*/{self.config_dir}/{_guest_id(sid)}.conf"
        find = ("find", f"{PVE_ROOT}/nodes", "-mindepth", "3", "-maxdepth", "3", "-path", pattern)
        nodes = [Path(line).parts[-3] for line in _run_checked(sid, CALL_TIMEOUT_S, *find).splitlines()]
        if len(nodes) > 1:
            raise ServiceError(f"its configuration exists on several nodes: {', '.join(nodes)}", sid)
        return nodes[0] if nodes else ""

    def read_registration(self, sid: str, config: Config, released_by: Collection[str]) -> NodeTies:
        """Return the node that has the configuration, unless it may be taken from there, and what must be moved."""
        owner = self._find_node(sid)
        if owner != self.node:
            holder = verdicts.find_holder(self.node, owner, released_by, partial(self._status_on, sid))
            is_released = bool(owner) and not holder
            return NodeTies(holder, is_left_behind=is_released and self._has_disks_on(sid, owner, self.node))
        disks = self._list_local_disks(sid, self.node)
        for path in disks:
            if path.startswith("/"):
                obstacle = f"{path} cannot be moved; if all nodes share it, give it the option shared=1"
                return NodeTies(has_local_data=True, obstacle=obstacle)
        return NodeTies(has_local_data=True)

    def claim(self, sid: str, config: Config, released_by: Collection[str]) -> None:
        """Move the configuration to this node."""
        owner = self._find_node(sid)
        if owner == self.node:
            return
        if not owner:
            raise ServiceError("no node has a guest with this id", sid)
        if verdicts.find_holder(self.node, owner, released_by, partial(self._status_on, sid)):
            raise ServiceError(f"{owner} has its configuration, and it may run there", sid, advice="see hacore status")
        self._require_disks(sid, config, owner)
        self._move_config(sid, owner, self.node)

    def _move_config(self, sid: str, source: str, target: str) -> None:
        if "lock" in self._read_settings(sid, source):
            raise ServiceError(f"it is locked on {source}", sid)
        if target != self.node and not _is_online(sid, target):  # the guest would wait for that node
            raise ServiceError(f"{target} is offline in Proxmox", sid, advice="see pvecm status")
        paths = self._config_path(sid, source), self._config_path(sid, target)
        _run_checked(sid, CALL_TIMEOUT_S, "mv", "--no-clobber", "--no-target-directory", *paths)
        if self._find_node(sid) != target:
            raise ServiceError(f"could not move its configuration from {source} to {target}", sid)

    def _status_on(self, sid: str, node: str) -> str | None:
        """Return the status of the guest on another node; None if that node is offline."""
        if not _is_online(sid, node):
            return None
        api_path = f"/nodes/{node}/{self.api_type}/{_guest_id(sid)}/status/current"
        return str(_query(sid, api_path, kind=dict).get("status"))


class VmDriver(_Guest):
    """Manages the ``vm`` services of one node."""

    usage = (
        "vm:NUMBER       a virtual machine of Proxmox VE",
        "  start_timeout, migrate_timeout, recover_from_replica",
    )
    can_migrate = True
    default_cores = 1
    stop_timeout_s = 180.0
    migrate_options = ("--online", "1", "--with-local-disks", "1")
    locked_shutdown = "qm shutdown {} --timeout {} --skiplock 1"
    tool, config_dir, api_type, start_task, cgroup = "qm", "qemu-server", "qemu", "qmstart", "/qemu.slice/{}.scope"


class CtDriver(_Guest):
    """Manages the ``ct`` services of one node."""

    usage = (
        "ct:NUMBER       a container of Proxmox VE",
        "  start_timeout, migrate_timeout, recover_from_replica",
    )
    can_migrate = False
    stop_timeout_s = 60.0
    locked_shutdown = "lxc-stop --name {} --timeout {} --nokill"
    tool, config_dir, api_type, start_task, cgroup = "pct", "lxc", "lxc", "vzstart", "/lxc/{}"

    def migrate(self, sid: str, config: Config, target: str) -> bool:
        """Stop the container and move it; the LRM of the target starts it there."""
        require_end(sid, self.stop(sid, config, find_stop_timeout_s(self, config)))
        return super().migrate(sid, config, target)


def _guest_id(sid: str) -> str:
    number = sid.partition(":")[2]
    if not number.isdecimal() or str(int(number)) != number or int(number) < MIN_GUEST_ID:
        raise ServiceError(f"the id of a Proxmox guest is a number from {MIN_GUEST_ID}, such as vm:100", sid)
    return number


def _parse_options(value: str) -> dict[str, str]:
    return dict(part.partition("=")[::2] if "=" in part else ("file", part) for part in value.split(","))


def _run_checked(sid: str, timeout_s: float, *command: str, watch: Callable[[], None] = lambda: None) -> str:
    starts_task = command[1] in {"start", "migrate"}
    variables = {"LC_ALL": "C.UTF-8", MUST_FINISH_VARIABLE: f"{starts_task:d}"}
    result = run(sid, command, timeout_s, variables, watch=watch, is_abortable=command[1] == "start")
    return result.require_success(" ".join(command[:2]), sid)


def _abort_tasks(sid: str, tasks: list[GuestTask]) -> None:
    """Abort a backup as ``vzdump --stop`` does. Other tasks may finish first, because their abort does harm."""
    backups = [task for task in tasks if task.operation == "backup"]
    with as_service_error(sid):
        for chosen, number in ((backups, signal.SIGTERM), (tasks, signal.SIGTERM), (tasks, signal.SIGKILL)):
            signal_tasks(chosen, number)
            if wait_for_tasks(tasks, ABORT_WAIT_S):
                return
    raise ServiceError(f"its {tasks[0].operation} cannot be ended (process {tasks[0].process.pid})", sid)


def _query(sid: str, path: str, *options: str, kind: type = list) -> Any:
    """Return an answer of Proxmox's API."""
    return _run_json(sid, kind, "pvesh", "get", path, *options, "--output-format", "json")


def _list_replica_nodes(sid: str) -> list[str]:
    jobs = (job for job in _query(sid, "/cluster/replication") if str(job["guest"]) == _guest_id(sid))
    return [job["target"] for job in jobs if not (job.get("disable") or job.get("remove_job"))]


def _run_json(sid: str, kind: type, *command: str) -> Any:
    """Run a helper, and return the JSON object or array that it prints."""
    with suppress(json.JSONDecodeError):
        answer = json.loads(_run_checked(sid, CALL_TIMEOUT_S, *command))
        if isinstance(answer, kind):
            return answer
    expected = "object" if kind is dict else "array"
    raise ServiceError(f"{' '.join(command)} did not print a JSON {expected}", sid)


def _is_online(sid: str, node: str) -> bool:
    """Whether the node is online in the quorate part of the cluster. Raises :class:`ServiceError` without quorum."""
    return bool(_read_members(sid).get(node, {}).get("online") == 1)


def _read_members(sid: str) -> dict[str, Any]:
    """Return the entry of each node of the Proxmox cluster. Raises :class:`ServiceError` without quorum."""
    match _run_json(sid, dict, "cat", f"{PVE_ROOT}/.members"):
        case {"cluster": {"quorate": 1}, "nodelist": dict(nodes)}:
            return nodes
    raise ServiceError("this node has no quorum in the Proxmox cluster", sid, advice="see pvecm status")
