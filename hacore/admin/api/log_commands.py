"""Finds the output of a service, on this machine or on another node.

Logs can contain secrets, so they never pass through the store, and no daemon serves them. The operator's own login to
the other node, usually by ssh, decides who may read them.
"""

from __future__ import annotations

import os
import re
import shlex
import subprocess
from contextlib import ExitStack
from pathlib import Path

from hacore.admin.api.arguments import get_configured, require_node
from hacore.admin.api.status_reader import connect_reader
from hacore.admin.api.store_access import Report, has_cluster, read
from hacore.core.documents.names import check_node, check_sid
from hacore.core.documents.resources import Resource, resources_of
from hacore.core.errors import HacoreError, NotFoundError, OperationFailedError
from hacore.core.operations.driver import Config, Inspectable, Part
from hacore.node.config.machine import load_config, state_path
from hacore.node.reports.service_logs import locate_older_part
from hacore.node.stores import StoreError
from hacore.services.registry import find_driver, list_parts

ASKED_NODE_VARIABLE = "HACORE_LOGS_OF"
"""Names the node that another one has meant to reach, so that a request is never passed on.

Release 0.3.0 would refuse an option for that, but it ignores a variable.
"""


class ServiceLogs:
    """The logs of one service on ``node``; by default on the service's node, or on all nodes of a local cluster.

    ``warn`` gets the reasons why the output may be incomplete. Raises HacoreError.
    """

    def __init__(self, directory: Path, sid: str, node: str | None, warn: Report) -> None:
        self._directory = directory
        self._sid = sid
        self._warn = warn
        self._own_node = load_config(directory).node
        if asked := os.environ.get(ASKED_NODE_VARIABLE):
            if asked != self._own_node:
                raise OperationFailedError(f"the machine that was reached is not {asked}; correct --via")
            node = asked
        self._resource = _read_resource(directory, sid, node, warn)
        if not node and self._own_node:
            node = self._resource.node if self._resource else self._own_node
        self.node = check_node(node) if node else ""
        """Empty for all nodes of a local cluster."""

    @property
    def is_remote(self) -> bool:
        """Whether the logs are on another machine."""
        return self._own_node not in {"", self.node}

    def copy(self, via: str, write: Report, *, lines: int, follow: bool) -> int:
        """Pass each line of the logs to ``write``, and return the exit code of their reader. Raises HacoreError.

        The command prefix ``via`` reaches another machine.
        """
        if self.is_remote:
            self._fetch(via, write, lines=lines, follow=follow)
            return 0
        commands = [["setpriv", "--pdeathsig=TERM", *words] for words in self.list_commands(lines=lines, follow=follow)]
        if follow:
            return _copy_output(commands, write)
        exit_codes = [_copy_output([command], write) for command in commands]
        return exit_codes[-1]

    def _fetch(self, via: str, write: Report, *, lines: int, follow: bool) -> None:
        words = ["hacore", "-C", str(self._directory.resolve()), "logs", self._sid, f"--lines={lines}"]
        if follow:
            words.append("--follow")
        prefix = shlex.split(via.replace("{node}", self.node))
        remote = shlex.join(["env", f"{ASKED_NODE_VARIABLE}={self.node}", *words])
        try:
            exit_code = _copy_output([[*prefix, remote]], write)
        except OSError as problem:
            cause = f"{prefix[0]}: {problem.strerror}"
        else:
            if not exit_code:
                return
            cause = f"`{shlex.join(prefix)}` has exited with {exit_code}"
        raise OperationFailedError(
            f"cannot get the output of {self._sid} from {self.node}: {cause}; run this command there, or add --via. "
            f"For what this machine has logged, add --node {self._own_node}"
        )

    def list_commands(self, *, lines: int, follow: bool) -> list[list[str]]:
        """Return the command lines that print the last ``lines`` of each log here, and with ``follow`` later ones.

        Raises HacoreError if this machine has no output.
        """
        directory, sid, resource, own_node = self._directory, self._sid, self._resource, self._own_node
        homes = [state_path(directory, self.node)] if self.node else sorted(directory.glob("nodes/*")) or [directory]
        journal, tail = ["journalctl", "--no-pager", f"--lines={lines}"], ["tail", "-v", "-n", str(lines)]
        if follow:
            journal.append("--follow")
            tail.append("-F")
        parts = list_parts(sid, resource.config) if resource else [Part(check_sid(sid), {})]
        # An address has no output, and `hacore status` shows its errors.
        configs = {part.sid: part.config for part in parts if not (part.is_attached and part.sid.startswith("ip:"))}
        outputs = {
            part: [_find_output(part, config, home, own_node) for home in homes] for part, config in configs.items()
        }
        matches = [word for output, *_ in outputs.values() if isinstance(output, str) for word in output.split()]
        commands = []
        if others := "|".join(re.escape(part) for part in outputs if not any(outputs[part])):
            search_text = shlex.join(("grep", sid, str(directory)))
            advice = f"a local cluster has no journal; run `{search_text}/nodes/*/console.log`"
            if own_node:
                search = [*journal, "--unit=hacore", rf"--grep=\b({others})\b"]
                # journalctl finds the last matches only by searching backwards, and then prints the newest first.
                commands.append(search if follow else ["sh", "-c", '"$@" --reverse | tac', "sh", *search])
            elif any(map(any, outputs.values())):
                self._warn(advice)
            else:
                raise HacoreError(advice)
        units = [f"--unit={match}" for match in matches if "=" not in match]
        fields = [match for match in matches if "=" in match]
        commands += [
            [*journal, *filters] for filters in (units, fields) if filters
        ]  # together, both would have to match
        if files := [str(path) for places in outputs.values() for path in _find_log_files(places, follow=follow)]:
            commands.append([*tail, "--", *files])
        if not commands:
            place = self.node or "this machine"
            never_started = f"{sid} has not been started on {place}, so it has no output; `hacore why {sid}` shows why"
            raise HacoreError(never_started if resource else f"{place} has no output of {sid}")
        return commands


def _copy_output(commands: list[list[str]], write: Report) -> int:
    """Run the commands at the same time, and return the exit code of the last one. Raises OSError.

    They do not get the terminal, because a log may have control sequences.
    """
    reading_end, writing_end = os.pipe()
    with ExitStack() as stack:
        output = stack.enter_context(os.fdopen(reading_end, errors="backslashreplace", newline="\n"))
        with os.fdopen(writing_end, "wb") as pipe:
            for command in commands:
                process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=pipe))
                stack.callback(process.terminate)
        for line in output:
            write(line)
        return process.wait()


def _read_resource(directory: Path, sid: str, node: str | None, warn: Report) -> Resource | None:
    """Return the service's configuration; None if it has been removed or the store is down: its logs remain."""
    try:
        with connect_reader(directory) as store:
            snapshot = read(store)
    except StoreError as problem:
        if not has_cluster(directory):
            raise
        warn(f"the node of {sid} is unknown: {problem}")
        return None
    if node:
        require_node(snapshot, node)
    configured = resources_of(snapshot)
    for owner, group in configured.items():
        if sid != owner and sid in group.list_part_ids(owner):
            return Resource(group.node, config=group.config.get(sid.partition(":")[2], {}))
    try:
        return get_configured(configured, sid)
    except NotFoundError as problem:
        if ":" not in sid:
            raise
        warn(str(problem))
        return None


def _find_log_files(outputs: list[Path | str | None], *, follow: bool) -> list[Path]:
    """Return the logs of a command, the newest last, each after the part that was cut off it.

    With ``follow``, also logs that a failover creates.
    """
    paths = [output for output in outputs if isinstance(output, Path)]
    written = sorted(filter(Path.exists, paths), key=lambda path: path.stat().st_mtime)
    if follow:  # without the older parts, which each cut writes again
        return [*(path for path in paths if path not in written), *written]
    return [part for path in written for part in (locate_older_part(path), path) if part.exists()]


def _find_output(sid: str, config: Config, home: Path, node: str) -> Path | str | None:
    kind = find_driver(sid)
    return kind(home.resolve(), node).read_details(sid, config).output if issubclass(kind, Inspectable) else None
