"""``hacore document``: show the documents in the store as they are, and repair invalid parts."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path

import click

from hacore.cli.operations import open_cluster
from hacore.cli.options import json_option
from hacore.cli.output import print_json
from hacore.drivers.stores.encoding import parse_json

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

_path_argument = click.argument("path", nargs=-1)


@click.group(help=HELP, short_help="Show documents as they are, and repair invalid parts.")
def document() -> None:
    pass


@document.command(short_help="Show a document, or a part of it.")
@click.argument("key", required=False)
@_path_argument
@click.option("--secrets", is_flag=True, help="Show environment variables and passwords, too.")
def show(key: str | None, path: tuple[str, ...], secrets: bool) -> None:
    """Show the document KEY, or its part at PATH, as JSON. Without KEY, list all documents."""
    documents = open_cluster().documents()
    if key is None:
        click.echo("\n".join(documents.list_keys()))
    else:
        print_json(documents.read(key, path, secrets=secrets))


@document.command("set", short_help="Replace a part of a document.")
@click.argument("key")
@_path_argument
@click.argument("value")
def set_part(key: str, path: tuple[str, ...], value: str) -> None:
    """Replace the part of the document KEY at PATH by VALUE: JSON, or text.

    Refused if the document has other invalid parts afterwards than before. Also refused if two services would manage
    the same thing, or if a service or node may not be removed or moved now.
    """
    try:
        parsed = parse_json(value)
    except (ValueError, RecursionError):
        parsed = value
    open_cluster().documents().replace(key, path, parsed)
    click.echo(f"{' '.join((key, *path))}: replaced")


@document.command(short_help="Delete a part of a document.")
@click.argument("key")
@_path_argument
def delete(key: str, path: tuple[str, ...]) -> None:
    """Delete the part of the document KEY at PATH, or the whole document. A deleted setting has its default.

    The documents resources, members and manager/status can only be replaced, because hacore would forget all services
    or nodes without them.

    If the record of a service is deleted from manager/status, the service is managed like a new one, on its configured
    node. Make sure that it runs on no other node.
    """
    open_cluster().documents().delete(key, path)
    click.echo(f"{' '.join((key, *path))}: deleted")


@document.command("repair-store", short_help="Repair a store on pmxcfs that has no head, or several.")
@click.option("--off", multiple=True, metavar="NODE", help="Confirm that this node is switched off; may be repeated.")
@json_option
@click.pass_obj
def repair_store(directory: Path, off: tuple[str, ...], as_json: bool) -> None:
    """Repair a store on pmxcfs whose files another program has changed, such as the restore of a backup.

    Run this on one node, and leave hacore running. The damaged files are saved on this node, and the newest intact
    revision is kept. Then the store pauses for 10 s, in which running daemons restore any newer state that they have
    confirmed. A store that is not damaged is left alone.
    """
    from hacore.api import store_repair

    repairs = store_repair.repair_store(directory, off)
    lines = [f"{it.path}: kept revision {it.revision}; the damaged files are in {it.copy}" for it in repairs]
    if as_json:
        print_json([asdict(repair) for repair in repairs])
    else:
        click.echo("\n".join([*lines, "in 10 s, run `hacore status`"]) if lines else "the store is not damaged")
