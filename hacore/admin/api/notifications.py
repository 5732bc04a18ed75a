"""Sends messages by mail, chat, webhook or any other service that Apprise supports."""

from __future__ import annotations

import json
import logging
from collections.abc import Iterable, Iterator
from pathlib import Path

from hacore.admin.explain.wording import describe_entry
from hacore.core.documents.notices import Notification
from hacore.core.errors import NotFoundError, OperationFailedError
from hacore.node.config.machine import URLS_FILE
from hacore.node.history.cluster_history import ClusterHistory, Entry, shorten

_TYPES = {"critical": "failure", "warning": "warning", "resolved": "success", "info": "info"}
"""Apprise's name for each level. Chats and pagers take their colour and their urgency from it."""


def describe_events(events: Iterable[str]) -> Iterator[str]:
    """Yield a sentence for each event, given as JSON."""
    for event in map(json.loads, events):
        about = {name: shorten(value) for name, value in event["about"].items()}
        services = [about.pop("sid")] if "sid" in about else []
        node = about.pop("node", event["node"])
        yield describe_entry(ClusterHistory(), Entry(0.0, event["node"], event["event"], 0, services, node, about))


def send_notification(directory: Path, message: Notification) -> str:
    """Send the message to all recipients in the directory's URLS_FILE. Needs ``hacore[notify]``.

    Returns the errors of the recipients that could not be notified; "" if all were. Raises OSError if the file cannot
    be read, NotFoundError if it names no recipient, and OperationFailedError if none could be notified.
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
    kind = apprise.NotifyType(_TYPES[message.level])
    with apprise.LogCapture(level=logging.WARNING, fmt="%(message)s") as log:  # type: ignore[no-untyped-call] # theirs
        results = [
            apprise.Apprise(target).notify(message.body, message.title, notify_type=kind) for target in recipients
        ]
        errors = " ".join(log.getvalue().split()) or "no reason is known"
    if not any(results):
        raise OperationFailedError(f"no recipient could be notified: {errors}")
    return "" if all(results) else errors
