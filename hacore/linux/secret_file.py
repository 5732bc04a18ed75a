"""Secrets that are not stored in the cluster: a configuration names the file on each node that contains the secret."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import TypeGuard

from hacore.errors import InvalidInputError


class SecretFileError(InvalidInputError):
    """A secret's file cannot be used; the message names it."""


def is_secret_file(value: object) -> TypeGuard[Mapping[str, str]]:
    """Whether a configured value is ``{"file": PATH}``."""
    return isinstance(value, Mapping) and value.keys() == {"file"} and str(value["file"]).startswith("/")


def read_secret(path: str) -> str:
    """Return the only line of the file. Raises SecretFileError."""
    try:
        text = Path(path).read_text().removesuffix("\n")
    except (OSError, ValueError) as problem:
        raise SecretFileError(f"{path}: {getattr(problem, 'strerror', '') or 'not text'}") from None
    if "\n" in text or "\0" in text:
        raise SecretFileError(f"{path}: more than one line")
    return text
