"""``hacore notify``: send events by mail, chat, webhook or any other service that Apprise supports."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from hacore.cli.extras import needs_extra

HELP = """Send notifications about cluster events. To enable them, set `notify` in DIR/hacore.toml:

\b
  notify = "hacore -C /etc/hacore notify"

List recipients in DIR/notify.urls, one Apprise URL per line (https://appriseit.com): mail, webhooks and over a hundred
services. The file may contain passwords: chmod 600.

\b
  mailtos://ha:secret@example.org?smtp=mail.example.org&from=ha@example.org&to=ops@example.org
  jsons://example.org/hook

By default, only events that may need action are sent, and a follow-up when they are resolved; --all sends every event.
Requires hacore[notify].

\b
Examples:
  hacore -C /etc/hacore notify --test      send a test message
  hacore -C /etc/hacore notify < events    send events given as JSON lines
"""


@click.command(help=HELP, short_help="Send notifications by mail, chat or webhook.")
@click.option("--all", "everything", is_flag=True, help="Send every event.")
@click.option("--test", is_flag=True, help="Send a test message instead of events.")
@click.pass_obj
def notify(directory: Path, *, everything: bool, test: bool) -> None:
    from hacore.api.notifications import URLS_FILE, select_events, send_notification

    if lines := ["this is a test"] if test else list(select_events(sys.stdin, everything=everything)):
        with needs_extra("notify"):
            send_notification(directory, lines)
    if test:
        click.echo(f"sent to all recipients in {directory / URLS_FILE}")
