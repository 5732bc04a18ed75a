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
    from hacore.runtime.joining import JoiningSupervisor
    from hacore.runtime.programs import PROGRAMS, load_program

    config = load_config(directory)
    name = name or config.node
    if not name:
        raise click.ClickException(f"no node name in {directory / CONFIG_NAME}; run `hacore node NAME`")
    if check:
        for program in PROGRAMS:
            load_program(program)
        for problem in SERVICE_TYPES.load_all()[1]:  # the daemons run all the same, so the exit code is 0
            click.echo(problem)
        return
    # With a lock, services already run below this process, so it must not exit because of a slow store.
    if lock is None and name not in (members := read_members(directory)):
        raise click.ClickException(f"{name} is not a node of this cluster; its nodes: {', '.join(members)}")
    if lock is None:
        # A timing that is too short may interrupt services; a node that refuses to start would run none at all.
        print_warnings(check_corosync(directory))
    JoiningSupervisor(directory, name, is_reload=lock is not None).run(lock)
