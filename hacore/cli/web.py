"""``hacore web``: serve the status page."""

from __future__ import annotations

from contextlib import suppress
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from pathlib import Path

import click

from hacore.cli.extras import needs_extra
from hacore.cli.options import open_listener, places_option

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
@places_option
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
    from hacore.api.monitor import Monitor
    from hacore.web.access import Access, read_password
    from hacore.web.playback import read_counterexamples

    with needs_extra("web"):
        from hacore.web.server import PageData, create_server
    if key and not cert:
        raise click.UsageError("--key needs --cert")
    access = Access(read_password(password_file) if password_file else "", bool(cert), proxies, hosts)
    data = PageData(Monitor(directory), places, read_counterexamples(check) if check else [])
    server = create_server(data, access, cert, key)
    with open_listener(listen) as listener, suppress(KeyboardInterrupt):
        host, port, *_ = listener.getsockname()
        if not ip_address(host).is_loopback and not access.can_leave_loopback:
            raise click.UsageError(f"other machines can reach {listen}; add --cert and --password-file, or --proxy")
        click.echo(f"serving {'https' if cert else 'http'}://{f'[{host}]' if ':' in host else host}:{port}/")
        server.run([listener])
