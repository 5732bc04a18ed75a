"""Find and end the tasks of Proxmox VE that work on a guest.

A task is a process with the title ``task UPID:NODE:PID:TICKS:TIME:TYPE:ID:USER:``, in a session of its own. So it
outlives the command that has started it. A backup of several guests has no id, but keeps the log of the current guest
open from before it locks that guest until it has started the guest again.
"""

from __future__ import annotations

import re
import signal
from collections.abc import Collection
from typing import NamedTuple

from hacore.drivers.services.execution.operation import wait_until
from hacore.linux import process_search
from hacore.linux.procfs import Process, is_alive, send_signal

BACKUP_LOG_DIR = "/var/log/vzdump"
POLL_INTERVAL_S = 0.1
_TITLE = re.compile(r"task UPID:(?:[^:]*:){4}([^:]*):([^:]*):")
_OPERATIONS = {"vzdump": "backup", "qmigrate": "migration", "vzmigrate": "migration", "move_volume": "move"}


class Task(NamedTuple):
    """A running task, and what it does: ``backup``, ``start``, ``rollback``, ..."""

    operation: str
    process: Process


def name_operation(task_type: str) -> str:
    """Return what a type of task does to a guest; "" for those that leave it alone, such as consoles."""
    return _OPERATIONS.get(task_type) or (task_type[2:] if task_type.startswith(("qm", "vz")) else "")


def find_tasks(number: str) -> list[Task]:
    """Return the tasks on this node that work on the guest. Raises OSError."""
    logs = {f"{BACKUP_LOG_DIR}/{kind}-{number}.log" for kind in ("qemu", "lxc")}
    tasks = []
    for process in process_search.processes_newest_first():
        title = _TITLE.match(process_search.command_line(process)[0])
        if title and (operation := name_operation(title[1])) and process_search.is_from_trusted_user(process):
            is_backup = operation == "backup"
            if logs & process_search.list_open_files(process.pid) if is_backup else title[2] == number:
                tasks.append(Task(operation, process))
    return tasks


def signal_tasks(tasks: Collection[Task], number: signal.Signals) -> None:
    """Signal the tasks. After SIGTERM a task cleans up; SIGKILL goes to its commands, too. Raises OSError."""
    pids = {task.process.pid for task in tasks}
    for process in process_search.running_processes().values() if pids else ():
        if process.pid in pids or (number == signal.SIGKILL and process.session in pids):
            send_signal(process, number)


def wait_for_tasks(tasks: Collection[Task], within_s: float) -> bool:
    """Return whether the tasks have ended in time."""
    return wait_until(lambda: not any(is_alive(task.process) for task in tasks), within_s, POLL_INTERVAL_S)
