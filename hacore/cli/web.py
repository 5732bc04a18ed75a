"""``hacore web``: serve the status page."""

from __future__ import annotations

from contextlib import ExitStack, suppress
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from pathlib import Path
from typing import Any

import click

from hacore.api.store_access import has_cluster, read_unchecked
from hacore.cli.master_watch import MasterWatch
from hacore.cli.metrics import connect_read_only
from hacore.cli.options import open_listener
from hacore.cli.peers import OUTAGE_WARNING, report_peers
from hacore.cli.status import read_report
from hacore.cli.timing import timing_report
from hacore.documents.schema import settings_of
from hacore.documents.validation import DocumentFilter
from hacore.drivers.stores import Store, StoreError
from hacore.linux.clock import now_s
from hacore.linux.secret_file import read_secret
from hacore.protocol.timing import Timing, TimingError

HELP = """Serve a read-only status page, until Ctrl-C. Needs `pip install hacore[web]`.

The page shows nodes and services, recent events with their explanations, the state machines, failovers and
counterexamples step by step, and the timing. Events and explanations come from the traces on this machine.

By default only this machine can connect. Any other address needs --cert and --password-file, or --proxy. See
docs/web.md.

\b
Examples:
  hacore web                                    http://127.0.0.1:9652/
  hacore web --listen 10.0.0.1:9652 --cert web.crt --key web.key --password-file web-password
  hacore web --listen 10.0.0.1:9652 --proxy 10.0.0.9 --host ha.example.org
  hacore web --trace traces                     with the traces of all nodes, copied to this machine
  hacore protocol check --quick --tables mine.json --json > check.json; hacore web --check check.json
"""

MIN_PASSWORD_LENGTH = 16
"""Wrong guesses are not limited, because a limit would let any client lock operators out."""
MAX_CONNECTIONS = 200
MAX_WATCH_GAP_S = 3.0
"""After a longer time without requests, a changed manager lock does not show that the master is still active."""
FILE = click.Path(exists=True, dir_okay=False, path_type=Path)


@click.command(help=HELP, short_help="Serve a live status page.")
@click.option("--listen", default="127.0.0.1:9652", show_default=True, metavar="[ADDRESS:]PORT", help="Where to serve.")
@click.option("--cert", type=FILE, help="Use TLS, with this certificate chain (PEM).")
@click.option("--key", type=FILE, help="The private key, unless --cert contains it.")
@click.option("--password-file", type=FILE, help="Ask for the password in FILE; any user name is accepted.")
@click.option(
    "--proxy",
    "proxies",
    multiple=True,
    type=ip_network,
    metavar="ADDRESS",
    help="Answer only this proxy, which provides TLS and authentication; may be repeated.",
)
@click.option("--host", "hosts", multiple=True, metavar="NAME", help="Also accept this host name; may be repeated.")
@click.option(
    "--trace",
    "places",
    multiple=True,
    type=click.Path(exists=True, path_type=Path),
    metavar="DIR",
    help="A directory with traces; may be repeated. Default: the traces of -C DIR on this machine.",
)
@click.option("--check", type=FILE, help="Play the counterexamples in this output of `hacore protocol check --json`.")
@click.pass_obj
def web(
    directory: Path,
    *,
    listen: str,
    cert: Path | None,
    key: Path | None,
    password_file: Path | None,
    proxies: tuple[IPv4Network | IPv6Network, ...],
    hosts: tuple[str, ...],
    places: tuple[Path, ...],
    check: Path | None,
) -> None:
    from hacore.config.machine import load_config
    from hacore.web.access import Access
    from hacore.web.playback import read_counterexamples

    try:
        import uvicorn

        from hacore.web.server import Api, create_app
    except ModuleNotFoundError as missing:
        raise click.ClickException(f"{missing.name} is not installed: pip install hacore[web]") from None
    if key and not cert:
        raise click.UsageError("--key needs --cert")
    access = Access(_read_password(password_file) if password_file else "", bool(cert), proxies, hosts)
    config, examples = load_config(directory), read_counterexamples(check) if check else []
    api = Api(StatusReader(directory, config.node).read, places or [Path(config.state or directory)], examples)
    settings = uvicorn.Config(
        create_app(api, access),
        ssl_certfile=cert,
        ssl_keyfile=key,
        proxy_headers=False,  # --proxy is compared with the address of the connection
        limit_concurrency=MAX_CONNECTIONS,
        timeout_graceful_shutdown=1,
        ws="none",
        log_level="warning",
    )
    try:
        settings.load()
    except OSError as problem:
        raise click.ClickException(f"cannot use {cert} for TLS: {problem}; check --cert and --key") from None
    with open_listener(listen) as listener, suppress(KeyboardInterrupt):
        host, port, *_ = listener.getsockname()
        if not ip_address(host).is_loopback and not access.can_leave_loopback:
            raise click.UsageError(f"other machines can reach {listen}; add --cert and --password-file, or --proxy")
        click.echo(f"serving {'https' if cert else 'http'}://{f'[{host}]' if ':' in host else host}:{port}/")
        uvicorn.Server(settings).run([listener])


def _read_password(path: Path) -> str:
    password = read_secret(str(path))
    if len(password) < MIN_PASSWORD_LENGTH:
        raise click.ClickException(
            f"the password in {path} has fewer than {MIN_PASSWORD_LENGTH} characters; "
            f"run `openssl rand -base64 18 > {path}`"
        )
    return password


class StatusReader:
    """Reads the reports of ``hacore status`` and ``hacore timing``, and keeps its connection to the store."""

    def __init__(self, directory: Path, node: str) -> None:
        self._directory, self._node = directory, node
        self._connection = ExitStack()
        self._open: tuple[Store, MasterWatch] | None = None
        self._read_s = 0.0

    def read(self) -> dict[str, Any]:
        """Return ``report`` and ``timing``; or the ``problem``, with the answers of the ``peers``."""
        from hacore.config.machine import ConfigError

        try:
            return {"node": self._node, **self._read_cluster()}
        except ConfigError as problem:
            return {"node": self._node, "problem": str(problem)}
        finally:
            self._read_s = now_s()

    def _read_cluster(self) -> dict[str, Any]:
        try:
            if self._open is None:
                store = self._connection.enter_context(connect_read_only(self._directory))
                self._open = store, MasterWatch(store)
            elif now_s() - self._read_s > MAX_WATCH_GAP_S:
                self._open = self._open[0], MasterWatch(self._open[0])
            store, master_watch = self._open
            return {"report": read_report(master_watch, store, self._directory), "timing": _read_timing(store)}
        except StoreError as problem:
            self._open = None
            self._connection.close()
            if not has_cluster(self._directory):
                return {"problem": str(problem), "has_no_cluster": True, "timing": timing_report(Timing(), {})}
            peers = report_peers(self._directory, None)
            return {"problem": str(problem), "peers": peers, "advice": OUTAGE_WARNING if peers else ""}


def _read_timing(store: Store) -> dict[str, Any] | None:
    """Return the report of the timing; None if the timing is invalid, of which the status warns."""
    from hacore.config.directory import timing_of

    settings = settings_of(DocumentFilter().apply(read_unchecked(store)))
    try:
        return timing_report(timing_of(settings), settings.timing)
    except TimingError:
        return None
