"""Read the history from the store, and append to it.

The changes of operators are recorded here: when, on which host, by which user, and the difference without secrets.
"""

from __future__ import annotations

import json
import os
import pwd
import socket
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from msgspec import Struct
from msgspec.structs import fields, replace

from hacore.core.documents.disk_records import IDENTITIES
from hacore.core.documents.document_catalog import find_entry
from hacore.core.documents.document_keys import (
    COMMANDS,
    DYNAMIC_STATS,
    MEMBERS,
    NEEDED_MOUNTS,
    RESOURCES,
    RULES,
    SETTINGS,
    UPDATE,
)
from hacore.core.documents.document_types import Lifetime
from hacore.core.documents.instructions import MoveInstruction, NodeInstruction, ServiceInstruction, find_instruction
from hacore.core.documents.redaction import hide_document
from hacore.core.documents.resources import Resource
from hacore.core.documents.secret_detector import is_secret
from hacore.core.documents.secret_masks import MASK, mask_secrets
from hacore.core.documents.settings_document import Settings
from hacore.core.documents.validation import valid_value
from hacore.core.errors import OUTAGE_ADVICE, StoreUnavailableError
from hacore.core.protocol.reasons import Cause
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import HISTORY, Committed, Conflict, Snapshot, Unavailable
from hacore.linux.clock import time_of_day_s
from hacore.node.history.cluster_history import (
    MAX_BYTES,
    TAKEOVER_EVENT,
    ClusterHistory,
    Entry,
    TimeOfDay,
    read_heartbeat_s,
    select_dropped,
    shorten,
)
from hacore.node.stores import Store, StoreError
from hacore.node.stores.encoding import count_bytes

if TYPE_CHECKING:
    from hacore.core.membership.machine_requests import RecordTakeover

MAX_ATTEMPTS = 100
"""How often a write is tried. A conflict means that another writer succeeded."""
MAX_DIFFERENCES = 20
"""How many values of one change are recorded."""
WHOLE_RULE, MAX_RULE_LENGTH = "old and new", 2000
"""A rule is recorded as a whole in this field, because its keys in the cluster file depend on several stored values."""
BOOKKEEPING_FIELDS = frozenset(
    {
        "version",
        "added_versions",
        "searched_version",
        "check_version",
        "proposed_holds",
        "earlier_configs",
        "equal_versions",
        "standby_version",
    }
)
"""The fields of a service that commands write for the daemons."""


class _Document(Struct):
    entries: list[JSON] = []
    dropped_until_s: TimeOfDay = 0.0
    """The time of the latest entry that was dropped."""


def read_history(store: Store) -> ClusterHistory:
    """Return the history. Raises StoreError."""
    snapshot, entries, dropped_until_s = _read(store, HISTORY), [], {}
    for key in MAX_BYTES:
        found, until_s = _parse(snapshot[key].value)
        entries += found
        if until_s:
            dropped_until_s[key] = until_s
    entries.sort(key=lambda entry: (entry.at_s, entry.event != "master_changed"))  # an election before its decisions
    return ClusterHistory(entries, dropped_until_s)


def append(store: Store, key: str, new: Sequence[Entry]) -> None:
    """Append entries to the document ``key``, unless it has them: so this may be repeated. Raises StoreError."""
    for _ in range(MAX_ATTEMPTS):
        seen = _read(store, key)[key]
        entries, dropped_until_s = _parse(seen.value)
        entries += [entry for entry in new if entry not in entries]
        answer = store.transact({key: seen.revision}, {key: _dump_bounded(key, entries, dropped_until_s)})
        if isinstance(answer, Committed):
            return
        if isinstance(answer, Unavailable):
            raise StoreUnavailableError(f"the store did not answer: {answer.reason}")
    raise StoreUnavailableError(f"'{key}' was changed by others {MAX_ATTEMPTS} times in a row")


def _read(store: Store, prefix: str) -> Snapshot:
    answer = store.read((prefix,))
    if isinstance(answer, Unavailable):
        raise StoreUnavailableError(f"the store did not answer: {answer.reason}", OUTAGE_ADVICE)
    return answer


def _parse(value: JSON) -> tuple[list[Entry], float]:
    """Return the valid entries of a document, and the time of the latest dropped one."""
    document, entries = _Document(), []
    with suppress(msgspec.ValidationError):
        document = msgspec.convert(value, _Document)
    for raw in document.entries:
        with suppress(msgspec.ValidationError):
            entries.append(msgspec.convert(raw, Entry))
    return entries, document.dropped_until_s


def _dump_bounded(key: str, entries: Sequence[Entry], dropped_until_s: float) -> JSON:
    values = msgspec.json.decode(msgspec.json.encode(entries))
    dropped = select_dropped(entries, [count_bytes(value) + 1 for value in values], MAX_BYTES[key])
    return {
        "entries": [value for index, value in enumerate(values) if index not in dropped],
        "dropped_until_s": max([dropped_until_s, *(entries[index].at_s for index in dropped)]),
    }


# ------------------------------------------------------------------------------------------------- changes of operators


def commit_change(
    store: Store, seen: Snapshot, writes: Mapping[str, JSON], depends_on: tuple[str, ...] = ()
) -> Committed | Conflict | Unavailable:
    """Write documents for an operator, if they and those in ``depends_on`` are as in ``seen``, and record the change.

    The record is a second transaction, because a change must not fail for its record. Raises StoreError.
    """
    answer = store.transact({key: seen[key].revision for key in (*writes, *depends_on)}, writes)
    if isinstance(answer, Committed):
        record_change(store, seen, writes, answer.revision)
    return answer


def record_change(store: Store, seen: Snapshot, writes: Mapping[str, JSON], revision: int) -> None:
    """Record what a transaction has changed in the documents ``seen``. Prints a warning if that fails."""
    base = _make_entry("changed", revision)
    if MEMBERS in writes:  # the entry about the node stands for its deleted reports, too
        writes = {key: value for key, value in writes.items() if not _is_report(key)}
    if RESOURCES in writes:  # likewise, the entry about a service stands for what is recorded of its storage
        writes = {key: value for key, value in writes.items() if key not in {IDENTITIES, NEEDED_MOUNTS}}
    _record(store, [entry for key, value in writes.items() for entry in _describe(base, key, seen[key].value, value)])


def _is_report(key: str) -> bool:
    kind = find_entry(key)
    return kind is not None and kind.lifetime is not Lifetime.PERMANENT


def record_command(store: Store, text: str, node: str) -> None:
    """Record a command about a node that has taken effect without the master's queue. Warns if that fails."""
    _record(store, [replace(_make_entry("command"), node=node, about={"": shorten(text)})])


def record_takeover(store: Store, request: RecordTakeover) -> None:
    """Record an entry for each node without which the store continues, once. Prints a warning if that fails."""
    node, cause, seen = request.node, request.cause, request.seen
    base = _make_entry(TAKEOVER_EVENT, seen.revision)
    base = replace(base, at_s=round(cause.at_s, 3) or base.at_s, host=node or base.host)
    if cause.fault:
        base = replace(base, user="", about={"fault": cause.fault, "finding": shorten(cause.finding)})
        base = replace(base, about=base.about | {"was_off": str(not cause.level)})
    # A takeover is repeated after a crash, when it may have replaced the last heartbeats already.
    with suppress(StoreError):
        if any((it.event, it.at_s) == (base.event, base.at_s) for it in read_history(store).entries):
            return
    others = sorted(set(valid_value(MEMBERS, seen[MEMBERS].value) or ()) - {node})
    _record(store, [replace(base, node=other, since_s=read_heartbeat_s(seen, other)) for other in others])


def _make_entry(event: str, revision: int = 0) -> Entry:
    return Entry(
        round(time_of_day_s(), 3), shorten(socket.gethostname()), event, revision, user=shorten(_find_login_user())
    )


def _record(store: Store, entries: list[Entry]) -> None:
    try:
        if entries:
            append(store, entries[0].document, entries)
    except StoreError as problem:
        print(f"the change was made, but the history may lack it: {problem}", file=sys.stderr)


def _find_login_user() -> str:
    """Return the user who has logged in, also after su or sudo."""
    with suppress(OSError, KeyError, ValueError):
        return pwd.getpwuid(int(Path("/proc/self/loginuid").read_text())).pw_name
    with suppress(KeyError):
        return os.environ.get("SUDO_USER") or pwd.getpwuid(os.getuid()).pw_name
    return str(os.getuid())


def _describe(base: Entry, key: str, old: JSON, new: JSON) -> Iterator[Entry]:
    """Yield an entry for each command, service, rule or member that differs; for other documents, one entry."""
    if key == COMMANDS and (commands := _find_new_commands(old, new)):
        yield from (_describe_command(base, command) for command in commands)
    elif key == MEMBERS and isinstance(old or [], list) and isinstance(new, list):
        for event, nodes, others in (("added", new, old or []), ("removed", old or [], new)):
            for node in (shorten(node) for node in nodes if node not in others):
                yield replace(base, event=event, node=node, about={"": f"the node {node}"})
    elif key in {RESOURCES, RULES} and isinstance(old or {}, dict) and isinstance(new, dict):
        for name in sorted({*(old or {}), *new}):
            yield from _describe_part(base, key, name, (old or {}).get(name), new.get(name))
    elif key == SETTINGS:
        if differences := _list_differences(*_add_defaults(Settings, old or {}, new or {})):
            yield _describe_differences(base, "the settings", differences)
    elif key == UPDATE and isinstance(new or old, dict) and (updated := shorten((new or old).get("node", ""))):
        about = {"": f"the update of {updated}"}
        yield replace(base, event=_choose_event(old, new), node=updated, about=about, code=Cause.NODE_UPDATE)
    elif key != DYNAMIC_STATS:  # measurements, which a tool may write all the time
        differences = _list_differences(old, new, partial(hide_document, key))
        entry = replace(base, event=_choose_event(old, new))
        yield _describe_differences(entry, f"the document {shorten(key)}", differences)


def _find_new_commands(old: JSON, new: JSON) -> list[str]:
    before, after = ((valid_value(COMMANDS, value) or {}).get("queue", []) for value in (old, new))
    return [command["text"] for command in after if command not in before]


def _describe_command(base: Entry, text: str) -> Entry:
    instruction = find_instruction(text)
    services = [instruction.sid] if isinstance(instruction, ServiceInstruction) else []
    node = instruction.node if isinstance(instruction, MoveInstruction | NodeInstruction) else ""
    return replace(base, event="command", services=services, node=node, about={"": shorten(text)})


def _describe_part(base: Entry, key: str, name: str, old: JSON, new: JSON) -> Iterator[Entry]:
    """Yield an entry if the service or the rule ``name`` differs."""
    if old == new:
        return
    if key == RESOURCES:
        old, new = map(_without_bookkeeping, _add_defaults(Resource, old, new))
    if differences := _list_differences(old, new):
        if key == RULES and len(both := json.dumps([mask_secrets(old), mask_secrets(new)])) <= MAX_RULE_LENGTH:
            differences = {WHOLE_RULE: [both]}
        services = [name] if key == RESOURCES else _get_field(new or old, "resources")
        entry = replace(
            base,
            event=_choose_event(old, new),
            services=[shorten(sid) for sid in services[:MAX_DIFFERENCES]] if isinstance(services, list) else [],
        )
        yield _describe_differences(entry, shorten(name if key == RESOURCES else f"the rule {name}"), differences)


def _describe_differences(base: Entry, subject: str, differences: Mapping[str, list[str]]) -> Entry:
    """Return the entry with the differences in ``about``. One with two sides is only named there: see ``values``."""
    about = {"": subject}
    values = {}
    for path, sides in differences.items():
        if len(sides) == 1:
            about[path] = sides[0]
        else:
            about[path] = ""
            values[path] = sides
    return replace(base, about=about, values=values)


def _add_defaults(kind: type[Resource] | type[Settings], old: JSON, new: JSON) -> tuple[JSON, JSON]:
    """Return both sides of a change with the values that documents omit."""
    if not (isinstance(old, dict) and isinstance(new, dict)):
        return old, new
    defaults = {field.name: field.default for field in fields(kind) if isinstance(field.default, str | int | float)}
    return defaults | old, defaults | new


def _choose_event(old: JSON, new: JSON) -> str:
    if old is None:
        return "added"
    return "removed" if new is None else "changed"


def _without_bookkeeping(part: JSON) -> JSON:
    return {name: part[name] for name in part if name not in BOOKKEEPING_FIELDS} if isinstance(part, dict) else part


def _get_field(value: JSON, name: str) -> JSON:
    return value.get(name) if isinstance(value, dict) else None


def _list_differences(old: JSON, new: JSON, hide: Callable[[JSON], JSON] = mask_secrets) -> dict[str, list[str]]:
    """Return the values that differ, by dotted path; only one side if the whole was added or removed."""
    found, differences = list(_find_differences([(old, hide(old)), (new, hide(new))], ())), {}
    for path, before, after in found[:MAX_DIFFERENCES]:
        sides = {"added": [after], "removed": [before], "changed": [before, after]}[_choose_event(old, new)]
        differences[shorten(path or "value")] = [shorten(side) for side in sides]
    if more := found[MAX_DIFFERENCES:]:
        differences["..."] = [f"and {len(more)} more"]
    return differences


def _find_differences(sides: list[tuple[JSON, JSON]], path: tuple[str, ...]) -> Iterator[tuple[str, str, str]]:
    """Yield path, old and new text of each difference. ``sides``: the old and new value, each with its hidden form."""
    (old, _), (new, _) = sides
    if old == new:
        return
    if isinstance(old or {}, dict) and isinstance(new or {}, dict) and (old or new):
        for name in {**(old or {}), **(new or {})}:
            inner = [(_get_field(value, name), _get_field(hidden, name)) for value, hidden in sides]
            yield from _find_differences(inner, (*path, name))
    else:
        yield ".".join(path), _format_value(*sides[0]), _format_value(*sides[1])


def _format_value(value: JSON, hidden: JSON) -> str:
    if value is None:
        return "unset"
    if (hidden != value and not isinstance(hidden, dict | list)) or is_secret("", hidden):
        return MASK
    return hidden if isinstance(hidden, str) and hidden.split() == [hidden] else json.dumps(hidden)
