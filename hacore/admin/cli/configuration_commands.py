"""The commands for the configuration as a whole: the cluster file, the rules, and the documents in the store."""

from __future__ import annotations

import shlex
import sys
import tempfile
import tomllib
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path
from typing import Any

import click
from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.api.cluster_file import parse_tables
from hacore.admin.api.file_keys import make_schema
from hacore.admin.api.file_text import ClusterFileError, Mistakes
from hacore.admin.api.file_words import OWN_RULES, store_rule
from hacore.admin.api.redundancy import simulate_failures
from hacore.admin.api.setting_text import SettingText
from hacore.admin.api.write_path import Applied
from hacore.admin.cli.api_calls import Wait, open_cluster, report
from hacore.admin.cli.completion import OptionalService, complete_service
from hacore.admin.cli.json_output import is_json, set_answer, without_json
from hacore.admin.cli.options import (
    AllowDiskRemoval,
    ClusterFile,
    Directory,
    DryRun,
    Restart,
    flag,
    seconds_option,
)
from hacore.admin.cli.output import (
    format_json,
    format_paragraph,
    print_answer,
    print_error,
    print_lines,
    print_paragraph,
    print_warning,
    wrap,
)
from hacore.admin.cli.parameters import argument, command, from_signature, option
from hacore.admin.cli.plan_commands import (
    describe_change,
    dump_redundancy,
    format_change,
    format_plan,
    format_redundancy,
    report_change,
)
from hacore.admin.cli.results import Change
from hacore.admin.cli.service_commands import rule_option, split_names
from hacore.admin.cli.terminal import use_utf8_output
from hacore.core.documents.document_codec import dump
from hacore.core.documents.rule_text import describe_rule
from hacore.core.documents.secret_masks import MASK
from hacore.core.errors import HacoreError, InvalidInputError, RefusedError
from hacore.core.protocol.requests import JSON


@command
def export(
    sid: OptionalService,
    *,
    secrets: bool = option("Show environment variables and passwords, too."),
    schema: bool = option("Print the JSON Schema of the file instead; needs no cluster."),
) -> None:
    """Print the services, rules, fence devices and settings as a TOML file for `hacore apply`.

    \b
    Examples:
      hacore export > cluster.toml
      hacore export proc:web
      hacore export --schema > cluster.schema.json

    With SERVICE, prints only that service and its rules. Keys that have their defaults are left out, except for
    state.

    The file does not state where services run, so it stays the same after a failover. Passwords and environment
    variables are masked, and `hacore apply` refuses a masked value. Secrets that are kept in files on the nodes need no
    mask.
    """
    if schema:
        schema_document = make_schema()
        print_answer(schema_document, [format_json(schema_document)])
        return
    exported = open_cluster().export(sid, secrets=secrets)
    use_utf8_output()
    print_answer(exported.tables, [exported.text.removesuffix("\n")])
    for warning in exported.warnings:
        print_warning(warning)


@command
def apply(
    path: ClusterFile,
    *,
    dry_run: DryRun,
    prune: bool = option("Remove what FILE does not name; such settings get their defaults."),
    stop: bool = option("With --prune: first stop the services that it removes, and wait for that."),
    restart: Restart,
    allow_disk_removal: AllowDiskRemoval,
    wait_s: Wait,
) -> None:
    """Make the services, rules, fence devices and settings agree with FILE, in one transaction.

    \b
    Examples:
      hacore apply cluster.toml --dry-run
      hacore apply cluster.toml --prune --stop --restart now
      ssh root@alpha hacore apply - < cluster.toml

    Lists the differences, and the services that are moved, started, stopped or restarted. Then waits until the services
    in FILE are in their states, and have passed the health checks in FILE. If FILE has a mistake, or a change is
    refused, nothing is written. `hacore export` prints a file to begin with; `-` is stdin.

    An entry in FILE replaces that entry as a whole. But a service without the key state keeps its state, and a new one
    is started. The node of a service counts only when the service is added. Without --stop, --prune removes no service
    that may be running. Without --allow-disk-removal, no service loses a disk.

    Exit codes: 0 applied, or nothing to change (--json has the key changed); 1 nothing was written, unless the message
    states otherwise; 2 usage error.
    """
    if stop and not prune:
        raise click.UsageError("--stop requires --prune")
    timeout_s = None if wait_s == inf else wait_s
    applied = open_cluster().apply(
        path,
        prune=prune,
        stop=stop,
        restart=restart == "now",
        allow_disk_removal=allow_disk_removal,
        timeout_s=timeout_s,
        dry_run=dry_run,
    )
    if not is_json():
        print_lines(format_change(applied, dry_run=dry_run))
    report(applied, None if dry_run else wait_s, answer=describe_change(applied))


@command
def import_files(
    paths: tuple[Path, ...] = argument(
        metavar="FILE...", required=True, type=click.Path(path_type=Path, allow_dash=True)
    ),
) -> None:
    """Translate the configuration of Pacemaker or Proxmox VE HA, and print a file for `hacore apply`.

    \b
    Examples:
      cibadmin --query | hacore import - > cluster.toml
      hacore import /etc/pve > cluster.toml

    Needs no cluster, and changes nothing. FILE is a CIB in XML; or Proxmox's resources.cfg, rules.cfg, groups.cfg and
    datacenter.cfg, or their directory; `-` is stdin. The printed file begins with the things to do, such as creating
    files for passwords, and comments state each difference. The last line on stderr counts the services that will be
    protected.

    A CIB's status shows what runs where. The first `hacore apply` changes none of that: a service that Pacemaker does
    not run is imported as stopped, and one that would be moved or stopped as unmanaged. So is one that needs something
    which is not imported: cluster file systems, most clones of OCF agents, promotion other than DRBD's, bundles,
    remote nodes, rule expressions.

    Exit codes: 0 the file is ready; 3 it lists things to do; 4 something that may run will not be protected, or nothing
    will; 1 a FILE cannot be read, and no file is printed; 2 usage error.
    """
    from hacore.admin.importing import translate_files

    result = translate_files(paths)
    tasks, text = result.list_tasks(), result.render()
    lines = [wrap(f"Things to do: {len(tasks)}; see the top of the file.")] if tasks else []
    if result.left_out:
        lines.append(format_paragraph(", ".join(result.left_out), "Not imported: "))
    try:
        with Mistakes() as mistakes:
            redundancy = simulate_failures(parse_tables(tomllib.loads(text), mistakes), mistakes)
        lines += format_redundancy(redundancy)
    except HacoreError as problem:
        redundancy = None
        lines.append(format_paragraph(f"No service will be protected until you correct the file: {problem}"))
    if is_json():
        answer = {
            "file": result.to_tables(),
            "tasks": dump(tasks),
            "unit_files": {name: "\n".join([*unit, ""]) for name, unit in result.unit_files.items()},
            "left_out": result.left_out,
            "protection": redundancy and dump_redundancy(redundancy),
            "remarks": dump(result.list_remarks()),
            "general_differences": result.general_differences,
        }
        set_answer(answer)
    else:
        use_utf8_output()
        click.echo(text, nl=False)
        click.echo("\n".join(lines), err=True)
    if not (redundancy and redundancy.is_met) or redundancy.unmanaged or result.left_out:
        sys.exit(4)
    sys.exit(3 if tasks else 0)


EDIT_HELP = f"""Open the services, rules, fence devices and settings in $VISUAL or $EDITOR, as a cluster file.

\b
Examples:
  hacore edit
  hacore edit --restart now

Then lists the differences and their effects, asks, and applies them in one transaction. Deleted entries are removed,
but no service that may be running. Changes that other commands make meanwhile remain; if one affects a key that you
have changed, too, nothing is written.

Passwords and environment variables appear as `{MASK}` and keep their values unless you replace that. If you rename
their service, or change one of a node's several fence devices, write the value again.

After an error you can edit again. A text that was not applied stays in a private directory, for --resume.

Exit codes: 0 applied, or nothing to change; 1 nothing was written, unless the message states otherwise; 2 usage error.
"""
EDIT_HEADER = f"""\
# Save and quit to see the differences; hacore asks before it applies them. Comments are not stored.
# "{MASK}" keeps a hidden value. `node` counts only for a new service.

"""


@without_json
@click.command(help=EDIT_HELP)
@from_signature
def edit(
    *,
    kept: Path | None = option(
        "Continue with the text that an earlier run has kept.",
        "--resume",
        type=click.Path(exists=True, file_okay=False, path_type=Path),
        metavar="DIR",
    ),
    restart: Restart,
    allow_disk_removal: AllowDiskRemoval,
    wait_s: Wait,
) -> None:
    cluster = open_cluster()
    text = "" if kept else EDIT_HEADER + cluster.export().text
    directory = kept or Path(tempfile.mkdtemp(prefix="hacore-edit-"))
    files = original, edited = directory / "hacore-original.toml", directory / "hacore-edited.toml"
    for path in files:
        if not kept:
            path.write_text(text, encoding="utf-8")
        elif not path.is_file():
            raise click.UsageError(f"{path} is missing; give --resume the directory that `hacore edit` has printed")
    apply_edits = partial(
        cluster.apply_edits, original, edited, restart=restart == "now", allow_disk_removal=allow_disk_removal
    )
    try:
        applied = _edit_until_applied(edited, apply_edits)
    except BaseException:
        command = shlex.join(("hacore", "-C", str(cluster.directory), "edit", "--resume", str(directory)))
        # A prompt without an answer has left its line open.
        click.echo(f"\nyour text is kept; to continue, run\n  {command}", err=True)
        raise
    with suppress(OSError):  # the editor may have left files of its own
        edited.unlink()
        original.unlink()
        directory.rmdir()
    report(replace(applied, warnings=()), wait_s)  # the preview has shown them


def _edit_until_applied(path: Path, apply_edits: Callable[..., Applied]) -> Applied:
    """Return the change once it is applied or empty. Raises click.Abort, and ClickException if the editor fails."""
    while True:
        click.edit(filename=str(path))
        try:
            shown, preview = path.read_bytes(), apply_edits(dry_run=True)
            report(preview, summary="\n".join(format_change(preview, dry_run=True, is_asking=True)))
            if not (preview.differences or preview.restarts):
                return preview
            if click.confirm("Apply?"):
                if path.read_bytes() != shown:  # a graphical editor may still be open
                    raise RefusedError(f"{path} was saved again after the differences were listed; nothing was changed")
                applied = apply_edits()
                click.echo("applied")
                return applied
        except ClusterFileError as problem:
            print_error(problem, problem.without_path)
        except HacoreError as problem:
            print_error(problem, str(problem))
        click.confirm("Edit again?", default=True, abort=True)


def _parse_preferences(ctx: click.Context, option: click.Parameter, texts: tuple[str, ...]) -> JSON:
    """Return the nodes in their order, or their priorities if one is given."""
    names, priorities = split_names(ctx, option, texts) or [], {}
    for text in names:
        node, _, priority = text.partition("=")
        if ":" in node or (priority and not priority.isdecimal()):
            raise click.BadParameter(f"'{text}': write NODE or NODE=PRIORITY, such as node1=2")
        priorities[node] = int(priority or 0)
    return priorities if "=" in "".join(names) else names


@click.command()
@rule_option(
    "prefer",
    f"{OWN_RULES['prefer']} With NODE=PRIORITY the highest comes first, and nodes can be equal.",
    _parse_preferences,
)
@rule_option("avoid")
@rule_option("after", "Start when these services run, or else after --timeout.")
@rule_option("requires")
@flag("--strict", help="With --prefer, --avoid or --after: make no exception.")
@seconds_option("--timeout", "timeout_s", help="With --after or --requires: the longest wait (default: 5min).")
@flag("--together", help="Run all on the same node; a rule for the nodes of one applies to all.")
@flag("--apart", help="Run each service on a different node.")
@flag("--if-possible", help="With --apart: share a node rather than stay down.")
@click.option("--comment", default="", metavar="TEXT", help="A note, shown by `hacore export`.")
@from_signature
def rule(
    id_: str = argument(metavar="ID"),
    sids: tuple[str, ...] = argument(metavar="SERVICE...", shell_complete=complete_service),
    *,
    remove: bool = option("Remove the rule ID."),
    dry_run: DryRun,
    **options: Any,
) -> None:
    """Add the rule ID for one or more services, or remove it.

    \b
    Examples:
      hacore cluster rule near proc:web proc:db --together
      hacore cluster rule spread proc:web1 proc:web2 --apart --dry-run
      hacore cluster rule big proc:a proc:b --prefer node1,node2 --strict
      hacore cluster rule boot vm:101 --after vm:100 --timeout 2min
      hacore cluster rule spread --remove

    A plain rule for one service needs no ID: see --prefer and --requires in `hacore set --help`. `hacore export` shows
    all rules.

    Running services are moved at once if the rule requires it; the command lists them. A rule is refused if it cannot
    be followed, or if it would switch off another rule.

    With --after, running services are not restarted, and stops are not ordered. With --requires, the services also stop
    when the required one stops, crashes or moves, and start when it runs again; its planned stop waits for theirs.

    For services that need a daemon, a mount or a gateway on their node, see --needs in `hacore set --help`.
    """
    if remove:
        if sids or any(options.values()):
            raise click.UsageError(
                f"--remove takes only the rule's ID: `hacore cluster rule {shlex.quote(id_)} --remove`"
            )
        removed = open_cluster().remove_rule(id_, dry_run=dry_run)
        effects = format_plan(removed.plan, is_preview=False)
        report_change(removed, "\n".join([f"removed {id_}", *effects]), dry_run=dry_run)
        return
    if ":" in id_ and id_ not in sids:
        raise click.UsageError(
            f"the rule's ID comes before the services: `hacore cluster rule ID {shlex.join((id_, *sids))}`"
        )
    try:
        rule = store_rule({"services": list(sids), **options})
    except InvalidInputError as problem:
        raise click.UsageError(str(problem)) from None
    added = open_cluster().add_rule(id_, rule, dry_run=dry_run)
    effects = format_plan(added.plan, is_preview=False)
    report_change(added, "\n".join([f"added {id_}: {describe_rule(rule)}", *effects]), dry_run=dry_run)


class DocumentList(Struct, frozen=True):
    """The answer of ``hacore cluster document``."""

    keys: list[str]


class DocumentPart(Struct, frozen=True):
    """The answer of ``hacore cluster document KEY``."""

    value: Any


@command
def document(
    key: str | None,
    path: tuple[str, ...],
    *,
    value: str | None = option("Replace the part by this JSON or text.", "--set", metavar="VALUE"),
    delete: bool = option("Delete the part. A deleted setting has its default."),
    secrets: bool = option("Show environment variables and passwords, too."),
) -> None:
    """Show what the store contains, as JSON, or repair an invalid part of it.

    \b
    Examples:
      hacore cluster document                       list all documents
      hacore cluster document resources proc:web
      hacore cluster document resources proc:web max_restart --set 3
      hacore cluster document settings scheduler --delete

    KEY is the document. Each PATH is a name or an index in it, from the outside to the inside.

    hacore leaves out what it cannot use in a document: an unreadable setting has its default, and a service with an
    unreadable configuration is left alone. `hacore status` lists such parts, with the command that repairs each. A
    change is refused if it makes another part invalid, or if the other commands would refuse it.

    The documents resources, members and manager/status can only be replaced as a whole, not deleted. If the record of a
    service is deleted from manager/status, the service is managed like a new one, on its configured node. Make sure
    that it runs on no other node.
    """
    if delete and value is not None:
        raise click.UsageError("give either --set or --delete")
    if key is None and (delete or value is not None):
        raise click.UsageError("--set and --delete require KEY")
    documents = open_cluster().documents()
    if key is None:
        keys = documents.list_keys()
        print_answer(DocumentList(keys), keys)
    elif delete:
        print_answer(Change(changed=documents.delete(key, path)), [f"{' '.join((key, *path))}: deleted"])
    elif value is None:
        part = documents.read(key, path, secrets=secrets)
        print_answer(DocumentPart(part), [format_json(part)])
    else:
        has_changed = documents.replace(key, path, SettingText(value))
        print_answer(Change(changed=has_changed), [f"{' '.join((key, *path))}: replaced"])


@command
def repair_store(
    directory: Directory,
    *,
    off: tuple[str, ...] = option("On pmxcfs: confirm that this node is off; repeatable.", metavar="NODE"),
) -> None:
    """Make room in a full etcd, or repair a store on pmxcfs whose files another program has changed.

    \b
    Example:
      hacore cluster repair

    Run this on one node, and leave hacore running. A store that needs no repair is left alone.

    On etcd, old versions are dropped, one member after the other is defragmented, and the alarm NOSPACE is ended.

    On pmxcfs, the damaged files are saved on this node, and the newest intact version is kept. Then the store pauses
    for 10 s, in which running daemons restore any newer state that they have confirmed.
    """
    from hacore.admin.api import repairs

    is_repaired = False
    for line in repairs.repair_store(directory, off):
        print_paragraph(line)
        is_repaired = True
        set_answer(Change(changed=True))  # a later step may fail
    conclusion = "in 10 s, run `hacore status`" if is_repaired else "the store is not damaged"
    print_answer(Change(changed=is_repaired), [conclusion])
