"""Finds the output of a service on this machine."""

from __future__ import annotations

import re
from pathlib import Path

from hacore.admin.api.arguments import get_configured
from hacore.admin.api.store_access import Report, connect_store, has_cluster, read
from hacore.core.documents.schema import Resource, check_sid, resources_of
from hacore.core.errors import HacoreError, NotFoundError
from hacore.core.operations.driver import Config, Inspectable, Part
from hacore.node.config.machine import load_config, state_path
from hacore.node.stores import StoreError
from hacore.services.registry import find_driver, list_parts


def find_log_commands(directory: Path, sid: str, *, lines: int, follow: bool, warn: Report) -> list[list[str]]:
    """Return the command lines that print the last ``lines`` of each log, and with ``follow`` also later lines.

    ``warn`` gets the reasons why the output may be incomplete. Raises HacoreError if this machine has no output.
    """
    resource, own_node = _read_resource(directory, sid, warn), load_config(directory).node
    if own_node and resource and resource.node != own_node:
        there = f"ssh {resource.node} hacore -C {directory} logs {sid}"
        warn(f"{sid} is on {resource.node}; for its current output, run `{there}`")
    homes = [state_path(directory, own_node)] if own_node else sorted(directory.glob("nodes/*")) or [directory]
    journal, tail = ["journalctl", "--no-pager", f"--lines={lines}"], ["tail", "-v", "-n", str(lines)]
    if follow:
        journal.append("--follow")
        tail.append("-F")
    parts = list_parts(sid, resource.config) if resource else [Part(check_sid(sid), {})]
    # An address has no output, and `hacore status` shows its errors.
    configs = {part.sid: part.config for part in parts if not (part.is_attached and part.sid.startswith("ip:"))}
    outputs = {part: [_find_output(part, config, home, own_node) for home in homes] for part, config in configs.items()}
    matches = [word for output, *_ in outputs.values() if isinstance(output, str) for word in output.split()]
    commands = []
    if others := "|".join(re.escape(part) for part in outputs if not any(outputs[part])):
        advice = f"a local cluster has no journal; run `grep {sid} {directory}/nodes/*/console.log`"
        if own_node:
            search = [*journal, "--unit=hacore", rf"--grep=\b({others})\b"]
            # journalctl finds the last matches only by searching backwards, and then prints the newest first.
            commands.append(search if follow else ["sh", "-c", '"$@" --reverse | tac', "sh", *search])
        elif any(map(any, outputs.values())):
            warn(advice)
        else:
            raise HacoreError(advice)
    units = [f"--unit={match}" for match in matches if "=" not in match]
    fields = [match for match in matches if "=" in match]
    commands += [[*journal, *filters] for filters in (units, fields) if filters]  # together, both would have to match
    if files := [str(path) for places in outputs.values() for path in _find_log_files(places, follow=follow)]:
        commands.append([*tail, "--", *files])
    if not commands:
        never_started = f"{sid} has not been started on this machine, so it has no output; `hacore why {sid}` shows why"
        raise HacoreError(never_started if resource else f"this machine has no output of {sid}")
    return commands


def _read_resource(directory: Path, sid: str, warn: Report) -> Resource | None:
    """Return the service's configuration; None if it has been removed or the store is down: its logs remain."""
    try:
        with connect_store(directory) as store:
            configured = resources_of(read(store))
    except StoreError as problem:
        if not has_cluster(directory):
            raise
        warn(f"the node of {sid} is unknown: {problem}")
        return None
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
    """Return the logs of a command, the newest last. With ``follow``, also logs that a failover creates."""
    paths = [output for output in outputs if isinstance(output, Path)]
    written = sorted(filter(Path.exists, paths), key=lambda path: path.stat().st_mtime)
    return [*(path for path in paths if follow and path not in written), *written]


def _find_output(sid: str, config: Config, home: Path, node: str) -> Path | str | None:
    kind = find_driver(sid)
    return kind(home.resolve(), node).read_details(sid, config).output if issubclass(kind, Inspectable) else None
