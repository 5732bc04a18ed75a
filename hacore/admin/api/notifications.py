"""Sends messages by mail, chat, webhook or any other service that Apprise supports."""

from __future__ import annotations

import json
import logging
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from msgspec import Struct

from hacore.admin.explain.wording import describe_entry
from hacore.core.documents.notices import Notification
from hacore.core.documents.own_causes import drop_event_output
from hacore.core.errors import NotFoundError, OperationFailedError
from hacore.linux.user_files import read_user_text
from hacore.node.config.machine import URLS_FILE
from hacore.node.history.cluster_history import ClusterHistory, Entry, shorten

_TYPES = {"critical": "failure", "warning": "warning", "resolved": "success", "info": "info"}
"""Apprise's name for each level. Chats and pagers take their colour and their urgency from it."""
_COMMENT_MARKS = ("#", ";")
_SECOND_URL = re.compile(r"[\s,;]\w+://")
_DROPPED_ADDRESS = re.compile(r"(?m)^(Dropped|Dropping|Ignoring) invalid")
"""Only this warning shows that Apprise has loaded a URL without one of its addresses, numbers or channels."""
_CHAT_MARKUP = re.compile(
    r"(?i)(?<![\w/])@(?=[\w&])|@(?=(all|channel|everyone|here|room)\b)|<(?=[!#]|\w+[:/])|\](?=\()"
)
"""Such as @channel, <!here>, <URL|text> and [text](URL). The @ in root@alpha stays, because commands are copied."""


class _Delivery(Struct, frozen=True):
    """The result for one line. It may have several addresses, so a message that is sent can have an error, too."""

    is_sent: bool
    error: str = ""


def describe_events(events: Iterable[str]) -> Iterator[str]:
    """Yield a sentence for each event, given as JSON."""
    for event in map(json.loads, events):
        fields = drop_event_output(event["event"], event["about"])  # the daemon may be of an earlier release
        about = {name: shorten(value) for name, value in fields.items()}
        services = [about.pop("sid")] if "sid" in about else []
        node = about.pop("node", event["node"])
        yield describe_entry(ClusterHistory(), Entry(0.0, event["node"], event["event"], 0, services, node, about))


def send_notification(directory: Path, message: Notification) -> str:
    """Send the message to all recipients in the directory's URLS_FILE. Needs ``hacore[notify]``.

    Returns the errors of the recipients that could not be notified, each with its line; "" if all were. Raises OSError
    and InvalidInputError if the file cannot be read, NotFoundError if it names no recipient, and OperationFailedError
    if none could be notified.
    """
    path = directory / URLS_FILE
    deliveries = {}
    for number, line in enumerate(map(str.strip, read_user_text(path).split("\n")), start=1):
        if line and not line.startswith(_COMMENT_MARKS):
            deliveries[number] = _send_to(line, message)
    if not deliveries:
        raise NotFoundError(f"{path} has no recipients; write one URL per line")
    errors = {number: delivery.error for number, delivery in deliveries.items() if delivery.error}
    text = "; ".join(f"line {number} of {path}: {error}" for number, error in errors.items())
    if not any(delivery.is_sent for delivery in deliveries.values()):
        raise OperationFailedError(f"no recipient could be notified: {text}")
    return text


def _send_to(line: str, message: Notification) -> _Delivery:
    """Send the message to the recipient in one line."""
    import apprise

    if _SECOND_URL.search(line.partition("://")[2]):  # Apprise would send it to the first, with its password
        return _Delivery(False, "the line has more than one URL; write one URL per line")
    # Apprise gets each line by itself, because it drops a whole file for one malformed line.
    config = apprise.AppriseConfig()
    with apprise.LogCapture(level=logging.WARNING, fmt="%(message)s") as log:  # type: ignore[no-untyped-call] # theirs
        config.add_config(line, format="text")
        recipients = list(apprise.Apprise(config))
        has_dropped = _DROPPED_ADDRESS.search(log.getvalue())
    if not recipients:  # Apprise's own message may quote the line, with its password
        advice = "check its scheme and its options, and write the URL without quotes"
        return _Delivery(False, f"Apprise cannot load this recipient; {advice}")
    (recipient,) = recipients
    title = message.title
    body = message.body
    if recipient.protocol != "mailto":
        title = _defuse_markup(title)
        body = _defuse_markup(body)
    kind = apprise.NotifyType(_TYPES[message.level])
    with apprise.LogCapture(level=logging.WARNING, fmt="%(message)s") as log:  # type: ignore[no-untyped-call] # theirs
        # With the format, Apprise escapes the text for a recipient that takes HTML or Markdown.
        if apprise.Apprise(recipient).notify(body, title, notify_type=kind, body_format=apprise.NotifyFormat.TEXT):
            if has_dropped:
                return _Delivery(True, "Apprise has skipped an invalid address in this line; correct or delete it")
            return _Delivery(True)
        return _Delivery(False, " ".join(log.getvalue().split()).removesuffix(".") or "no reason is known")


def _defuse_markup(text: str) -> str:
    """Put an invisible character into each mention and link that a chat would find even in plain text."""
    return _CHAT_MARKUP.sub("\\g<0>\N{ZERO WIDTH SPACE}", text)
