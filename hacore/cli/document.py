"""``hacore document``: show the documents in the store as they are, and repair invalid parts."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import click

from hacore.api.store_access import connect_store, describe_service, read_unchecked
from hacore.cli.output import print_json
from hacore.documents.redaction import mask_document
from hacore.documents.schema import MEMBERS, RESOURCES, STATUS
from hacore.documents.validation import DocumentFilter, InvalidPart, find_invalid_parts, type_of
from hacore.drivers.stores import Store, StoreError
from hacore.drivers.stores.encoding import parse_json
from hacore.manager.change_rules import check_change
from hacore.manager.dry_run import with_documents
from hacore.protocol.requests import JSON, Committed, Document, Snapshot, Unavailable

HELP = """Show the documents in the store as they are, and repair invalid parts.

hacore leaves out what it cannot use in a document: an unreadable setting has its default, and a service with an
unreadable configuration is left alone. `hacore status` lists such parts, with the command that repairs each.

KEY is the document, such as resources. Each PATH is a name or an index in it, from the outside to the inside.

\b
Examples:
  hacore document show
  hacore document show resources proc:web
  hacore document set resources proc:web max_restart 3
  hacore document delete settings scheduler
"""

REMOVED = object()
"""Stands for a value that is to be deleted."""

NEVER_DELETED = frozenset({RESOURCES, STATUS, MEMBERS})
"""Documents that contain what only an operator can know. Without them, services and nodes would be forgotten."""

_path_argument = click.argument("path", nargs=-1)


@click.group(help=HELP, short_help="Show documents as they are, and repair invalid parts.")
def document() -> None:
    pass


@document.command(short_help="Show a document, or a part of it.")
@click.argument("key", required=False)
@_path_argument
@click.option("--secrets", is_flag=True, help="Show environment variables and passwords, too.")
@click.pass_obj
def show(directory: Path, key: str | None, path: tuple[str, ...], secrets: bool) -> None:
    """Show the document KEY, or its part at PATH, as JSON. Without KEY, list all documents."""
    with connect_store(directory) as store:
        seen = read_unchecked(store)
    if key is None:
        click.echo("\n".join(sorted(seen.documents)))
        return
    document = _get_document(seen, key)
    print_json(_get_part(document if secrets else mask_document(key, document), path))


@document.command("set", short_help="Replace a part of a document.")
@click.argument("key")
@_path_argument
@click.argument("value")
@click.pass_obj
def set_part(directory: Path, key: str, path: tuple[str, ...], value: str) -> None:
    """Replace the part of the document KEY at PATH by VALUE: JSON, or text.

    Refused if the document has other invalid parts afterwards than before. Also refused if two services would manage
    the same thing, or if a service or node may not be removed or moved now.
    """
    try:
        parsed = parse_json(value)
    except (ValueError, RecursionError):
        parsed = value
    _change(directory, key, path, parsed)


@document.command(short_help="Delete a part of a document.")
@click.argument("key")
@_path_argument
@click.pass_obj
def delete(directory: Path, key: str, path: tuple[str, ...]) -> None:
    """Delete the part of the document KEY at PATH, or the whole document. A deleted setting has its default.

    The documents resources, members and manager/status can only be replaced, because hacore would forget all services
    or nodes without them.

    If the record of a service is deleted from manager/status, the service is managed like a new one, on its configured
    node. Make sure that it runs on no other node.
    """
    _change(directory, key, path, REMOVED)


def repair_command(snapshot: Snapshot, part: InvalidPart) -> str:
    """Return the command that repairs an invalid part.

    It deletes the part if the document is valid without it. It never deletes what only an operator can know: members,
    the requested state of a service, and services.
    """
    document, path = snapshot[part.key].value, tuple(map(str, part.path))
    if missing := re.search("missing required field `(.+?)`", part.reason):
        return _set_command(part.key, (*path, missing[1]))
    if isinstance(entry := _get_part(document, path), dict):  # its fields may be valid one by one
        fields = ((*path, name) for name in entry)
        path = next((field for field in fields if _can_delete(part.key, document, field)), path)
        is_service = (part.key, path[:-1]) in {(RESOURCES, ()), (STATUS, ("services",))}
    else:
        is_service = False
    only_operators_know = is_service or path[-1:] == ("state",) or (not path and part.key in NEVER_DELETED)
    if only_operators_know or not _can_delete(part.key, document, path):
        return _set_command(part.key, path)
    return f"hacore document delete {shlex.join((part.key, *path))}"


def _set_command(key: str, path: tuple[str, ...]) -> str:
    return f"hacore document set {shlex.join((key, *path))} VALUE"


def _can_delete(key: str, document: JSON, path: tuple[str, ...]) -> bool:
    """Whether the part at ``path`` would no longer be invalid, and nothing else would be."""
    before, after = (_invalid_parts(key, it) for it in (document, _replace(document, path, REMOVED)))
    return len(after) < len(before)


def _get_part(value: JSON, path: tuple[str, ...]) -> JSON:
    for name in path:
        value = value[_index_of(value, name)]
    return value


def _change(directory: Path, key: str, path: tuple[str, ...], value: object) -> None:
    if type_of(key) is None and (path or value is not REMOVED or key.startswith(("lock/", "heartbeat/", "machine/"))):
        raise click.ClickException(
            f"{key} cannot be changed: it is no document of hacore, or only its daemons write it"
        )
    if key in NEVER_DELETED and not path and value is REMOVED:
        raise click.ClickException(f"{key} cannot be deleted as a whole; replace it: `{_set_command(key, ())}`")
    with connect_store(directory) as store:
        seen = read_unchecked(store)
        new = _replace(_get_document(seen, key), path, value)
        if found := _find_new(seen, key, _invalid_parts(key, new)):
            raise click.ClickException(f"nothing was changed, because the result is invalid: {found[0]}")
        _check_rules(seen, key, new)
        _write(store, seen, key, new)
    click.echo(f"{' '.join((key, *path))}: {'deleted' if value is REMOVED else 'replaced'}")


def _check_rules(seen: Snapshot, key: str, value: JSON) -> None:
    """Apply the rules of the other commands, unless the change repairs a whole document."""
    if all(part.path for part in _invalid_parts(key, seen[key].value)):
        before, after = (DocumentFilter().apply(each) for each in (seen, with_documents(seen, {key: value})))
        check_change(before, after, describe_service)


def _write(store: Store, seen: Snapshot, key: str, value: JSON) -> None:
    answer = store.transact({key: seen[key].revision}, {key: value})
    if isinstance(answer, Unavailable):
        raise StoreError(f"the store did not answer: {answer.reason}; see `hacore document show {key}`, then try again")
    if not isinstance(answer, Committed):
        raise StoreError(f"'{key}' was changed meanwhile; nothing was changed, try again")


def _get_document(snapshot: Snapshot, key: str) -> JSON:
    if snapshot[key].revision == 0:
        raise click.ClickException(f"there is no document {key}; run `hacore document show` for a list")
    return snapshot[key].value


def _index_of(value: JSON, name: str) -> str | int:
    """Return the key or index that is written as ``name``."""
    if isinstance(value, dict) and name in value:
        return name
    if isinstance(value, list) and name.isdecimal() and int(name) < len(value):
        return int(name)
    names = value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ()
    raise click.ClickException(f"there is no {name}" + f", only {', '.join(map(str, names))}" * bool(names))


def _replace(value: JSON, path: tuple[str, ...], new: object) -> JSON:
    """Return the value with the part at ``path`` replaced or removed."""
    if not path:
        return None if new is REMOVED else new
    name, *deeper = path
    if isinstance(value, dict) and not deeper and new is not REMOVED:
        return {**value, name: new}
    index = _index_of(value, name)
    part = _replace(value[index], tuple(deeper), new)
    items = list(value.items() if isinstance(value, dict) else enumerate(value))
    changed = {key: part if key == index else it for key, it in items if key != index or deeper or new is not REMOVED}
    return changed if isinstance(value, dict) else [*changed.values()]


def _invalid_parts(key: str, value: JSON) -> tuple[InvalidPart, ...]:
    return find_invalid_parts(Snapshot({key: Document(value, 1)}, 1))


def _find_new(snapshot: Snapshot, key: str, found: tuple[InvalidPart, ...]) -> list[InvalidPart]:
    """Return the invalid parts that the document in the snapshot does not have."""
    before = _invalid_parts(key, snapshot[key].value)
    return [part for part in found if part not in before]
