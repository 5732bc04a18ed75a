"""The commands for a disaster: ``recover``, ``backup`` and ``restore``."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

import click
from msgspec import Struct
from msgspec.structs import asdict

from hacore.admin.cli.options import EXISTING_FILE, FILE, Directory, Yes, needs_extra
from hacore.admin.cli.output import confirm, format_paragraph, print_answer, print_paragraph, print_step, print_warning
from hacore.admin.cli.parameters import argument, command, option
from hacore.admin.cli.results import Change
from hacore.admin.cli.setup_commands import parse_node, print_setup, watch_setup

RETURN_WARNING = (
    "The old machines keep their data: if a majority of them boots without reaching a running node of this "
    "cluster, services run twice. Keep them off until they can reach one, or empty them. Always empty those that have "
    "another key: after the key was replaced, or after an earlier restore from the same file."
)
PAIR_RETURN_WARNING = (
    "The other machine rejoins when it reaches this one. Keep this one on until then: otherwise the other may continue "
    "with its old data."
)


@command
def recover(
    directory: Directory, *, address: str | None = option("The new address of this machine's etcd member."), yes: Yes
) -> None:
    """Continue with this machine alone, after the majority of etcd's members is lost for good.

    \b
    Examples:
      hacore cluster recover
      hacore cluster recover --address 10.1.0.1    if all machines have new
                                                   addresses, and this is its own

    You confirm that all other machines are off. If one of them is running but cut off, services run twice and may
    corrupt data. The command is refused while one answers, or its fence device reports on. It can be repeated after an
    interruption.

    The other machines keep their old data. One that boots and reaches this machine remembers that it is outdated, and
    runs no services until it has rejoined. But a majority of them that boots while cut off runs all services a second
    time. So does a machine of a larger cluster that was itself recovered earlier. Keep them off, or connected. If the
    document peers/key was replaced while this machine was away, the others ignore this machine: keep them off.

    This machine may lack the newest changes. So its services are restarted, and replicated data waits for `hacore node
    accept-loss`. Neither applies to a machine of a pair that has been running since its peer failed. If that peer
    has failed while this machine was rejoining, the data from before the rejoin is used, after a warning about its age.

    If several machines have survived, the refusal names the one with the newest data.

    Afterwards, run `hacore node join LOGIN --replace` on new machines. See docs/disasters.md#most-machines-are-lost.
    """
    with needs_extra("tls"):
        from hacore.admin.api.setup.recover import recover_store
    if not yes:
        print_paragraph(f"If another machine is running, services will run twice. {RETURN_WARNING}")
        confirm("Are all others off?")

    def confirm_old_copy(warning: str) -> None:
        print_warning(warning)
        confirm("Continue with that copy?", yes)

    has_changed = watch_setup(directory)
    setup = recover_store(directory, print_step, address=address or "", confirm_old_copy=confirm_old_copy)
    print_setup(setup, has_changed(), "run `hacore node join LOGIN --replace` on a new one")
    print_paragraph(PAIR_RETURN_WARNING if setup.is_pair else RETURN_WARNING)


class BackupChange(Change, frozen=True, kw_only=True):
    """The answer of ``hacore cluster backup``."""

    nodes: list[str]
    services: list[str]
    missing_files: list[str]
    """The files of secrets that the backup lacks."""


class BackupContent(Struct, frozen=True):
    """The answer of ``hacore cluster restore --check``."""

    made_at: datetime
    nodes: list[str]
    commands: list[str]
    """What root runs or installs after a restore."""


@command
def backup(directory: Directory, file: Path = argument(type=FILE)) -> None:
    """Save nodes, services, rules, settings and fence devices in FILE, while services keep running.

    \b
    Example:
      hacore cluster backup /var/backups/cluster.hacore

    FILE also has the secrets that are in use and below DIR, so keep it secret. It has neither the software nor the data
    of your services. An existing file is replaced only if it is a backup.
    """
    with needs_extra("tls"):
        from hacore.admin.api.setup.backup import save_backup
    saved = save_backup(directory, file)
    for path in saved.missing_files:
        if Path(path).is_relative_to(directory.absolute()):
            print_warning(f"the backup lacks {path}, and so does this machine; make the backup on a node that has it")
        else:
            print_warning(f"the backup lacks {path}; save that file yourself, or keep it below {directory}")
    text = f"wrote {file} (nodes: {len(saved.nodes)}, services: {len(saved.services)}); keep a copy outside the cluster"
    print_answer(BackupChange(changed=True, **asdict(saved)), [format_paragraph(text)])


@command
def restore(
    directory: Directory,
    file: Path = argument(type=EXISTING_FILE),
    *,
    nodes: tuple[tuple[str, str], ...] = option(
        "A new address; repeatable.", "--node", type=parse_node, metavar="NAME=ADDRESS"
    ),
    check: bool = option("Only check the file, and show what root would run, including passwords."),
    yes: Yes,
) -> None:
    """Create a new cluster from the backup FILE, with this empty machine as its first node.

    \b
    Examples:
      hacore cluster restore cluster.hacore --check
      hacore cluster restore cluster.hacore
      hacore cluster restore cluster.hacore --node alpha=10.1.0.1 \\
          --node beta=10.1.0.2 --node gamma=10.1.0.3

    Then run `hacore node join` on the other machines. Each service starts when its node has joined.

    You confirm that all old machines are off. If they are running but cut off, services run twice. The command is
    refused while one answers. The new cluster has new certificates and passwords, so an old machine must be emptied
    before it joins. The command can be repeated after an interruption. See docs/disasters.md#backups.

    The new nodes keep contacting the nodes in the backup. One that they reach runs no services any more, and is reset
    if it is running. So keep a trial away from the real cluster. A majority of old machines that boots while cut off
    from the new nodes runs all services a second time. So does a cluster that was restored from this file earlier.
    Machines that have joined or have replaced the document peers/key since the backup count as cut off: keep them off.
    """
    with needs_extra("tls"):
        from hacore.admin.api.setup.backup import read_backup, restore_backup
    if not all(address for _, address in nodes):
        raise click.UsageError("--node needs an address, as in --node alpha=10.0.0.1")
    saved = read_backup(file)
    text = f"{file} was made on {saved.made_at:%Y-%m-%d %H:%M} UTC, and has the nodes {', '.join(saved.nodes)}"
    if check:
        content = BackupContent(saved.made_at, saved.nodes, saved.list_commands())
        commands = [f"  {line}" for line in content.commands or ["nothing"]]
        print_answer(content, [format_paragraph(text), "after a restore, root runs or installs these:", *commands])
        return
    print_step(text)
    if not yes:
        print_paragraph(f"If an old machine is running, services will run twice. {RETURN_WARNING}")
        confirm("Are all off?")
    has_changed = watch_setup(directory)
    setup = restore_backup(directory, saved, dict(nodes), print_step)
    print_setup(setup, has_changed())
    print_paragraph(RETURN_WARNING)
