"""``hacore node``: run the daemons of one node."""

from __future__ import annotations

from pathlib import Path

import click


@click.command(short_help="Run a node's daemons (the systemd unit does this).")
@click.argument("name", required=False)
@click.option("--check", is_flag=True, help="Only check whether this version accepts the configuration.")
@click.option("--lock", type=int, hidden=True, help="The revision of the node's lock, after a restart in place.")
@click.pass_obj
def node(directory: Path, name: str | None, check: bool, lock: int | None) -> None:
    """Run the daemons of node NAME: watchdog multiplexer, CRM and LRM, restarting them when they exit.

    NAME defaults to the node in DIR/hacore.toml. On real machines, the systemd unit runs this command.

    SIGTERM shuts the node down according to the shutdown policy, SIGUSR1 does so for a reboot. SIGHUP restarts the LRM,
    SIGUSR2 restarts all daemons with the installed version; services keep running.
    """
    from hacore.api.doctor.stores import check_corosync
    from hacore.cli.doctor import print_warnings
    from hacore.config.directory import read_members
    from hacore.config.machine import CONFIG_NAME, load_config
    from hacore.drivers.services.registry import SERVICE_TYPES
    from hacore.runtime.node import NodeSupervisor

    config = load_config(directory)
    name = name or config.node
    if not name:
        raise click.ClickException(f"no node name in {directory / CONFIG_NAME}; run `hacore node NAME`")
    if check:
        for problem in SERVICE_TYPES.load_all()[1]:  # the daemons run all the same, so the exit code is 0
            click.echo(problem)
        return
    # With a lock, services already run below this process, so it must not exit because of a slow store.
    if lock is None and name not in (members := read_members(directory)):
        raise click.ClickException(f"{name} is not a node of this cluster; its nodes: {', '.join(members)}")
    if lock is None:
        # A timing that is too short may interrupt services; a node that refuses to start would run none at all.
        print_warnings(check_corosync(directory))
    NodeSupervisor(directory, name).run(lock)


@click.command(hidden=True)
@click.argument("kind", type=click.Choice(["watchdog", "crm", "lrm"]))
@click.argument("name")
@click.option("--init", "init_pid", default=0, help="PID of the parent; this process exits with it.")
@click.option("--record", type=(int, int), help="The descriptors of the multiplexer's record, which the parent keeps.")
@click.option("--spare", is_flag=True, help="Load the program, and start only when a byte arrives on standard input.")
@click.pass_obj
def daemon(
    directory: Path, kind: str, name: str, *, init_pid: int, record: tuple[int, int] | None, spare: bool
) -> None:
    """Run one daemon of a node; `hacore node` starts all of them."""
    from hacore.runtime.daemon import run_daemon
    from hacore.runtime.standby_mux import wait_until_needed

    if not spare or wait_until_needed():
        run_daemon(kind, directory, name, init_pid, record)
