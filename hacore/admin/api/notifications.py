"""Sends events by mail, chat, webhook or any other service that Apprise supports."""

from __future__ import annotations

import json
import logging
import socket
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from hacore.admin.explain.wording import describe_entry
from hacore.core.errors import NotFoundError, OperationFailedError
from hacore.node.history.cluster_history import ClusterHistory, Entry, shorten
from hacore.node.history.event_types import INFO, severity

URLS_FILE = "notify.urls"


def select_events(events: Iterable[str], *, everything: bool = False) -> Iterator[str]:
    """Yield a sentence for each event, given as JSON, that may need action or reports that none is needed now."""
    for event in map(json.loads, events):
        if everything or severity(event["event"], event["about"]) < INFO:
            about = {name: shorten(value) for name, value in event["about"].items()}
            services, node = [about.pop("sid")] if "sid" in about else [], about.pop("node", event["node"])
            yield describe_entry(ClusterHistory(), Entry(0.0, event["node"], event["event"], 0, services, node, about))


def send_notification(directory: Path, lines: Sequence[str]) -> None:
    """Send one message to all recipients in the directory's URLS_FILE. Needs ``hacore[notify]``.

    Raises OSError if the file cannot be read, NotFoundError if it names no recipient, and OperationFailedError if any
    recipient could not be notified.
    """
    import apprise

    urls = directory / URLS_FILE
    urls.read_bytes()  # apprise ignores a file that cannot be read
    config = apprise.AppriseConfig()
    config.add(f"file://{urls.absolute()}?format=text")
    recipients = apprise.Apprise()
    recipients.add(config)
    if not len(recipients):
        raise NotFoundError(f"{urls} has no recipients; write one URL per line")
    more = f" (and {len(lines) - 1} more)" if lines[1:] else ""
    with apprise.LogCapture(level=logging.WARNING, fmt="%(message)s") as errors:  # type: ignore[no-untyped-call] # theirs
        if not recipients.notify(title=f"hacore on {socket.gethostname()}: {lines[0]}{more}", body="\n".join(lines)):
            raise OperationFailedError(f"some notifications failed: {errors.getvalue()}")
