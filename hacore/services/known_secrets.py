"""The secrets of services that this process has seen, so that it can remove them from what programs have printed.

Values are never forgotten, because a running service still has its old password after the file has changed. They are
not kept by service, because a database may print the password of its client.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from urllib.parse import quote

from msgspec.structs import replace

from hacore.core.documents.redaction import MASK
from hacore.core.documents.secret_detector import is_secret
from hacore.core.operations.driver import Config
from hacore.core.protocol.reasons import Reason
from hacore.core.protocol.requests import JSON
from hacore.linux.file_access import SecretFileError, read_secret

MIN_LENGTH = 4
"""A shorter value also occurs in ordinary words, where its masks would give it away."""

_spellings: set[str] = set()


def read(path: str) -> str:
    """Return the secret in a file, and remember it. Raises SecretFileError."""
    secret = read_secret(path)
    _remember(secret)
    _remember(os.fsencode(secret).decode(errors="replace"))  # as output is decoded, if the secret is no UTF-8
    return secret


def remember_files(config: Config) -> None:
    """Remember the secrets in the readable files that a configuration names. This may wait for a disk."""
    for _, value in _list_variables(config):
        if isinstance(value, Mapping) and "file" in value:
            with suppress(SecretFileError):
                read(str(value["file"]))


def remember_values(config: Config) -> None:
    """Remember the variables and parameters of a configuration that look like secrets."""
    for name, value in _list_variables(config):
        if is_secret(name, value):
            _remember(str(value))


def mask(text: str) -> str:
    """Return the text without the secrets. Call this before the text is cut, which could leave a part of one."""
    for spelling in sorted(_spellings.copy(), key=len, reverse=True):  # one secret may contain another
        text = text.replace(spelling, MASK)
    return text


def make_public(reason: Reason) -> Reason:
    """Return the reason without the secrets, and short enough for the store."""
    return replace(reason, text=mask(reason.text), output=mask(reason.output), advice=mask(reason.advice)).shorten()


def _remember(secret: str) -> None:
    """Remember each line as it is, and as it is escaped in a URL, in JSON and in an exception."""
    for line in map(str.strip, secret.splitlines()):
        if len(line) >= MIN_LENGTH:
            in_url = quote(line, safe="", errors="replace")
            _spellings.update((line, in_url, json.dumps(line)[1:-1], repr(line)[1:-1]))


def _list_variables(config: Config) -> Iterator[tuple[str, JSON]]:
    """Yield the names and values in the tables of a configuration, such as ``environment``, also those of its parts."""
    for table in config.values():
        if isinstance(table, Mapping):
            yield from table.items()
            yield from _list_variables(table)
