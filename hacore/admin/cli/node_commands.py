"""The commands that run on a node for itself: ``daemon``, notifications, and claims of replicas.

Services and daemons wait for these commands, so this module imports little.
"""

from __future__ import annotations

import socket
import sys
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Literal

import click

from hacore.admin.cli.json_output import is_json, set_answer, without_json
from hacore.admin.cli.options import Directory, Yes, needs_extra
from hacore.admin.cli.parameters import command, option
from hacore.core.errors import StoreError
from hacore.linux.own_process import list_passed_sockets

START_PAUSE_S = 1.0


@without_json
@command
def daemon(
    directory: Directory,
    role: Literal["node", "relay", "takeover", "notify", "cleanup"],
    name: str | None,
    *,
    check: bool = option("node: only check whether this version accepts the configuration."),
    leave: bool = option("takeover: give up this machine's vote for its shutdown, and exit."),
    lock: int | None = option("The revision of the node's lock, after a restart in place.", type=int, hidden=True),
) -> None:
    """Run one of hacore's own processes. The systemd units do this.

    \b
    Example:
      hacore daemon node --check

    \b
      node      the watchdog multiplexer, CRM and LRM of the node NAME, which
                defaults to the node in DIR/hacore.toml
      relay     reads the store for the group hacore and the servers, so that
                these need neither root nor credentials
      takeover  continues the store alone when the other machine of a pair is
                verified to be off, and rejoins after its takeover
      notify    sends notifications; the CRM runs it while DIR/notify.urls exists
      cleanup   disables the managed units on this machine, and removes their
                start conditions, before hacore is removed

    SIGTERM shuts a node down according to the shutdown policy, SIGUSR1 does so for a reboot. SIGHUP restarts the LRM,
    SIGUSR2 restarts all daemons with the installed version; services keep running.
    """
    if (check and role != "node") or (leave and role != "takeover"):
        raise click.UsageError("--check requires node, and --leave requires takeover")
    if role == "node":
        _run_node(directory, name, lock, check=check)
    elif role == "relay":
        _run_relay(directory)
    elif role == "notify":
        _run_notify(directory, name)
    elif role == "cleanup":
        _remove_start_conditions()
    else:
        from hacore.node.runtime.takeover_host import run_departure, run_takeover

        (run_departure if leave else run_takeover)(directory)


def _remove_start_conditions() -> None:
    from hacore.services.unit import drop_ins

    if problems := drop_ins.remove_all():
        raise click.ClickException("\n".join(map(str, problems)))


def _run_node(directory: Path, name: str | None, lock: int | None, *, check: bool) -> None:
    from hacore.admin.api.store_checks import check_corosync
    from hacore.admin.cli.output import print_warnings
    from hacore.node.config.machine import CONFIG_NAME, load_config
    from hacore.node.runtime.generation_watch import choose_guard
    from hacore.node.runtime.joining import JoiningSupervisor
    from hacore.node.runtime.programs import PROGRAMS, load_program
    from hacore.services.registry import SERVICE_TYPES

    config = load_config(directory)
    name = name or config.node
    if not name:
        raise click.ClickException(f"no node name in {directory / CONFIG_NAME}; run `hacore daemon node NAME`")
    if check:
        for program in PROGRAMS:
            load_program(program)
        for problem in SERVICE_TYPES.load_all()[1]:  # the daemons run all the same, so the exit code is 0
            click.echo(problem)
        return
    explain_wait = choose_guard(directory, name, is_reload=lock is not None)
    # With a lock, services already run below this process, so it must not exit because of a slow store.
    if lock is None:
        node_names = _await_node_names(directory, name, explain_wait)
        if name not in node_names:
            raise click.ClickException(f"{name} is not a node of this cluster; its nodes: {', '.join(node_names)}")
        # A timing that is too short may interrupt services; a node that refuses to start would run none at all.
        print_warnings(check_corosync(directory))
    JoiningSupervisor(directory, name, is_reload=lock is not None, explain_wait=explain_wait).run(lock)


def _await_node_names(directory: Path, name: str, explain_wait: Callable[[], str]) -> list[str]:
    """Return the nodes of the cluster. Raises StoreError, but only after a due notification was attempted."""
    from hacore.node.config.directory import read_node_names

    while True:
        try:
            return read_node_names(directory)
        except StoreError:
            # systemd's next attempt first waits for etcd, which takes 90 s to give up without a quorum.
            if not _notify_of_failed_start(directory, name):
                raise
        finally:  # a machine that is outdated must record that even if it has no store, or is no node any more
            explain_wait()
        time.sleep(START_PAUSE_S)


def _notify_of_failed_start(directory: Path, name: str) -> bool:
    """Notify if that is due, and return whether it is still to come."""
    from hacore.node.config.machine import URLS_FILE

    if (directory / URLS_FILE).exists():
        from hacore.admin.api.problem_watch import ProblemWatch

        with suppress(OSError, ImportError):  # the store's error matters more
            return ProblemWatch(directory, name).record_failed_start()
    return False


def _run_relay(directory: Path) -> None:
    from hacore.admin.api.status_reader import run_relay

    if not (passed := list_passed_sockets()):
        raise click.UsageError("this command needs a socket from systemd; run `systemctl start hacore-relay.socket`")
    run_relay(directory, socket.socket(fileno=passed[0]))


def _run_notify(directory: Path, name: str | None) -> None:
    from importlib import import_module
    from select import select

    from hacore.admin.api.problem_watch import watch_problems

    def wait_for_end(timeout_s: float) -> bool:
        return bool(select([sys.stdin], [], [], timeout_s)[0])

    if not name:
        raise click.UsageError("hacore starts this process by itself; to try it, run `hacore cluster notify --test`")
    with needs_extra("notify"):  # already now, so that a node which could send nothing never becomes the sender
        import_module("apprise")
    watch_problems(directory, name, wait_for_end)


@command
def notify(
    directory: Directory,
    *,
    everything: bool = option("Send the events that the standard input has as JSON lines.", "--all"),
    test: bool = option("Send a test message."),
) -> None:
    """Test the notifications about problems, which go out by mail, chat or webhook.

    \b
    Example:
      hacore cluster notify --test

    To switch them on, list recipients in DIR/notify.urls on each node, one Apprise URL per line
    (https://appriseit.com). The file may contain passwords: chmod 600.

    \b
      mailtos://ha:secret@example.org?smtp=mail.example.org&to=ops@example.org
      jsons://example.org/hook

    hacore then reports when a problem of `hacore status` has begun, and when it has ended. To get each single event of
    the daemons as well, use this command with --all for the setting `notify` in DIR/hacore.toml. Needs the extra
    `notify`.
    """
    from hacore.admin.api.notifications import describe_events, send_notification
    from hacore.admin.cli.results import Change
    from hacore.core.documents.notices import Notification
    from hacore.node.config.machine import URLS_FILE

    # Without an option, this is the line in hacore.toml that release 0.3.0 has needed. It must send nothing twice.
    if not (test or everything) and sys.stdin.isatty():
        raise click.UsageError("to send a test message, add --test")
    lines = ["this is a test"] if test else []
    if everything and not test:
        lines = list(describe_events(sys.stdin))
    if lines:
        more = f" (and {len(lines) - 1} more)" if lines[1:] else ""
        message = Notification("info", f"hacore on {socket.gethostname()}: {lines[0]}{more}", "\n".join(lines))
        with needs_extra("notify"):
            if failures := send_notification(directory, message):
                raise click.ClickException(f"not all recipients were reached: {failures}")
    set_answer(Change(changed=bool(lines)))
    if test and not is_json():
        click.echo(f"sent to all recipients in {directory / URLS_FILE}")


@command
def accept_loss(name: str, node: str, yes: Yes) -> None:
    """Make the outdated replica of NAME on NODE the only current one. The writes it has missed are lost.

    \b
    Example:
      hacore node accept-loss drbd:r0 node2

    A replica that may have missed a confirmed write is outdated, and its node does not start the service. The replica
    becomes current again by itself, once it is resynchronised.

    Use this only if the current replica is lost for good, or the record is damaged. The service then starts on NODE,
    unless the device refuses its disk: see docs/recipes/postgresql.md#drbd-refuses-the-disk. If the other node returns
    after all, its replica stays outdated until you discard its data, and it is resynchronised.
    """
    from hacore.admin.cli.api_calls import open_cluster
    from hacore.admin.cli.output import confirm, format_paragraph, print_answer
    from hacore.admin.cli.results import Change

    cluster = open_cluster()
    confirm(f"All writes to {name} that {node} has missed will be lost. Continue?", yes)
    cluster.accept_loss(name, node)
    print_answer(Change(changed=True), [format_paragraph(f"{node} now has the only current replica of {name}.")])


@command
def claim(
    directory: Directory,
    name: str,
    *,
    node: str | None = option("This node, if hacore.toml does not name it.", metavar="NODE"),
) -> None:
    """Record this node's replica of NAME as the only current one. The device runs this when it loses its peer.

    \b
    Example:
      hacore node claim drbd:r0

    While the store does not answer, or the record is damaged, this command waits. It needs no running daemons.

    Exit codes: 0 this node may write alone; 1 its replica is outdated, or another node needs the data; 2 usage error.
    """
    from hacore.node.config.directory import OPERATOR_TIMEOUT_S
    from hacore.node.config.machine import load_config
    from hacore.node.runtime import replica_claims

    config = load_config(directory)
    node = config.node or node
    if not node:
        raise click.UsageError(f"no node name in {directory}/hacore.toml; add --node NODE")
    with closing(config.store.open(directory, OPERATOR_TIMEOUT_S)) as store:
        is_changed = replica_claims.claim(store, node, name, lambda reason: click.echo(f"waiting: {reason}", err=True))
    if is_json():  # the device's writes wait for each import
        from hacore.admin.cli.results import Change

        set_answer(Change(changed=is_changed))
