"""All conversions of stored data from one format to the next. The master runs them, and so does `cluster restore`.

    format 1   hacore 0.3.0. It has stored no number
    format 2   hacore 0.4.0. It has stored none either, and has left the data of format 1 in place
    format 3   hacore 0.5.0

To add a format, append one function to :data:`MIGRATIONS`. It gets the documents by key, and returns those that it
replaces; None deletes one. It follows four rules:

1. It changes nothing that it has converted already. The documents are written one batch after the other, in the
   returned order, and the function is called again after each batch. So a document comes before the one that it makes
   obsolete.
2. It works on JSON, and uses none of today's types, because those will change. It leaves alone what it does not
   recognise: an invalid part must stay, so that an operator can repair it.
3. It expects any document to be absent. A backup has only the configuration.
4. It rewrites no document that a node has written about itself. The revision of such a report shows from which boot
   it is. Each node replaces its own reports after its update.

The daemons keep running meanwhile. So they must understand both formats: see hacore.core.protocol.previous_release.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TypeAlias

from hacore.core.protocol.requests import JSON

Documents: TypeAlias = Mapping[str, JSON]
Migration: TypeAlias = Callable[[Documents], dict[str, JSON]]


def _migrate_to_2(documents: Documents) -> dict[str, JSON]:
    """Convert what 0.4.0 has converted only while reading."""
    writes = {
        "resources": _convert_entries(documents.get("resources"), _convert_reset_if_fenced),
        "rules": _drop_removed_nodes(documents.get("rules"), documents.get("members")),
    }
    if isinstance(status := documents.get("manager/status"), dict) and "crash_loops" in status:
        writes["manager/status"] = status | {"crash_loops": _convert_entries(status["crash_loops"], _add_crash_reason)}
    return writes


_PREFIXES_BEFORE_3 = (
    "addresses/",
    "authority/",
    "disk/",
    "disknames/",
    "mounts/",
    "networks/",
    "pins/",
    "pools/",
    "softdog/",
    "space/",
    "untested_watchdog/",
    "upgraded/",
)
"""The reports that ``findings/NODE`` has replaced, and the marks against hacore 0.2.0."""


def _migrate_to_3(documents: Documents) -> dict[str, JSON]:
    """Drop the field ``lock`` of services, the second text of each crash, and the documents without a reader."""
    writes = {"resources": _convert_entries(documents.get("resources"), lambda entry: _drop_field(entry, "lock"))}
    if isinstance(status := documents.get("manager/status"), dict) and "crash_loops" in status:
        loops = _convert_entries(status["crash_loops"], lambda loop: _drop_field(loop, "first_cause"))
        writes["manager/status"] = status | {"crash_loops": loops}
    return writes | {key: None for key in documents if key.startswith(_PREFIXES_BEFORE_3)}


MIGRATIONS: tuple[Migration, ...] = (_migrate_to_2, _migrate_to_3)
FIRST_FORMAT = 1
FORMAT = FIRST_FORMAT + len(MIGRATIONS)
"""The format that this version writes."""


def list_changes(documents: Documents, number: int) -> dict[str, JSON]:
    """Return the documents that the migration from the format ``number`` to the next one must still write."""
    writes = MIGRATIONS[number - FIRST_FORMAT](documents)
    return {key: value for key, value in writes.items() if value != documents.get(key)}


def migrate(documents: Documents, number: int) -> dict[str, JSON]:
    """Return documents of the format ``number`` in the present format."""
    migrated = dict(documents)
    for step in range(number, FORMAT):
        migrated |= list_changes(migrated, step)
        migrated = {key: value for key, value in migrated.items() if value is not None}
    return migrated


def migrate_file(tables: Documents) -> dict[str, JSON]:
    """Return the tables of a cluster file of any format in the present one. A file has no number.

    In format 1, a check of nodes was a rule. Such a rule stays if the file does not define all its services.
    """
    sections = {name: tables.get(name, {}) for name in ("rules", "services", "every_node")}
    if not all(isinstance(section, dict) for section in sections.values()):
        return dict(tables)
    rules = dict(sections["rules"])
    services = dict(sections["services"])
    entries = dict(sections["every_node"])
    for name, rule in sections["rules"].items():
        match rule:
            case {"check": dict(check), "services": list(sids), **others} if name not in entries:
                if not all(isinstance(sid, str) and _can_add_need(services.get(sid)) for sid in sids):
                    continue
                entries[name] = {**others, "health": {"interval": "10s", "retries": 3, **check}}  # its old defaults
                for sid in sids:
                    services[sid] = services[sid] | {"needs": [*services[sid].get("needs", []), name]}
                del rules[name]
    if rules == sections["rules"]:
        return dict(tables)
    return {**tables, "rules": rules, "services": services, "every_node": entries}


def _can_add_need(service: JSON) -> bool:
    return isinstance(service, dict) and isinstance(service.get("needs", []), list)


def _convert_entries(entries: JSON, convert: Callable[[dict[str, JSON]], JSON]) -> JSON:
    """Return an object of objects with each entry converted."""
    if not isinstance(entries, dict):
        return entries
    return {name: convert(entry) if isinstance(entry, dict) else entry for name, entry in entries.items()}


def _drop_field(entry: dict[str, JSON], field: str) -> dict[str, JSON]:
    return {name: value for name, value in entry.items() if name != field}


def _convert_reset_if_fenced(service: dict[str, JSON]) -> dict[str, JSON]:
    if service.get("reset_if_fenced"):
        service = service | {"if_isolated": "reset"}
    return _drop_field(service, "reset_if_fenced")


def _add_crash_reason(loop: dict[str, JSON]) -> dict[str, JSON]:
    if loop.get("detail") or not isinstance(loop.get("first_cause"), str):
        return loop
    return loop | {"detail": {"code": "other", "subject": "", "text": loop["first_cause"]}}


def _drop_removed_nodes(rules: JSON, members: JSON) -> JSON:
    """Return the rules without the nodes that 0.3.0 has left in them at their removal."""
    if not (isinstance(rules, dict) and isinstance(members, list)):
        return rules
    if not all(isinstance(node, str) for node in members):
        return rules
    remaining = dict(rules)
    for name, rule in rules.items():
        match rule:
            case {"type": "node-affinity", "nodes": dict(nodes)} if nodes:
                kept: JSON = {node: priority for node, priority in nodes.items() if node in members}
                # Without a rule that allows only removed nodes, its services could run anywhere.
                is_needed = rule.get("strict") and not rule.get("disable")
            case {"type": "node-avoidance", "nodes": list(nodes)} if nodes:
                kept = [node for node in nodes if node in members]
                is_needed = False
            case _:
                continue
        if kept:
            remaining[name] = rule | {"nodes": kept}
        elif not is_needed:
            del remaining[name]
    return remaining
