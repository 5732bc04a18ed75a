"""``hacore metrics``: metrics in Prometheus's text format."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import click

from hacore.cli.extras import needs_extra
from hacore.cli.options import open_listener

HELP = """Print metrics of the cluster and of this machine for Prometheus. Needs `pip install hacore[metrics]`.

--listen serves them at http://ADDRESS:PORT/metrics, at most a few seconds old. Every client can read them, and they
name all nodes and services. Without ADDRESS, only this machine can connect.

If the store does not answer, hacore_store_up is 0 and the metrics of the cluster are missing. If no master renews its
lock, hacore_master is 0 for every node, and the states of nodes and services are missing, because only a master keeps
them up to date: alert on max(hacore_master) == 0.

A node is dead if its heartbeat does not change: changes(hacore_heartbeat_revision[5m]) == 0. A lock's token grows
whenever the lock is taken: increase(hacore_lock_token[1h]) counts takeovers, restarts included.
"""


@click.command(help=HELP, short_help="Print or serve metrics for Prometheus.")
@click.option("--listen", metavar="[ADDRESS:]PORT", help="Serve metrics until Ctrl-C; 0.0.0.0:PORT: on all addresses.")
@click.pass_obj
def metrics(directory: Path, listen: str | None) -> None:
    import asyncio

    with needs_extra("metrics"):
        from prometheus_client import generate_latest

    from hacore.api.metrics import ClusterCollector
    from hacore.api.monitor import Monitor
    from hacore.web.metrics_server import MetricsServer

    with closing(Monitor(directory)) as monitor:
        collector = ClusterCollector(monitor, _report)
        if listen is None:
            click.echo(generate_latest(collector), nl=False)
            return
        with open_listener(listen) as listener:
            host, port, *_ = listener.getsockname()
            click.echo(f"serving metrics on {host} port {port}", err=True)
            asyncio.run(MetricsServer(collector, _report).run(listener))


def _report(problem: str) -> None:
    click.echo(f"hacore: {problem}", err=True)
