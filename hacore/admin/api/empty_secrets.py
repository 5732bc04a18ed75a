"""Refuses a change that names an empty or unusable file as a secret: the program would have no password, or not start.

Only this machine's files are read. A missing one is no mistake, because this machine need not be a node.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from itertools import chain
from pathlib import Path

from hacore.admin.api.configuration import Configuration, Draft
from hacore.admin.api.file_text import Mistakes
from hacore.core.documents.document_codec import dump
from hacore.core.errors import RefusedError
from hacore.core.protocol.requests import JSON
from hacore.linux.file_access import SecretFileError, read_secret


def refuse_empty_secrets(draft: Draft, mistakes: Mistakes) -> None:
    """Raise RefusedError if a service or a node's fence device gets a new secret that is empty or unusable."""
    for section, owner, path in sorted(_list_secrets(draft) - _list_secrets(draft.old)):
        with mistakes.at(section, owner):
            if problem := _find_problem(path):
                raise RefusedError.about(owner, problem)


def _list_secrets(configuration: Configuration) -> set[tuple[str, str, str]]:
    """Return each file of a secret, after the section of the cluster file and the entry that names it."""
    found = set()
    for sid, resource in configuration.services.items():
        found |= {("services", sid, path) for path in _find_files(resource.config)}
    for node, levels in configuration.settings.fencing.items():
        for device in chain.from_iterable(levels):
            found |= {("fence_devices", node, path) for path in _find_files(dump(device))}
    return found


def _find_files(table: Mapping[str, JSON]) -> Iterator[str]:
    """Yield the files of the variables and parameters in these settings, also of those of a group's members."""
    for key, inner in table.items():
        if not isinstance(inner, Mapping):
            continue
        if key in {"environment", "parameters"}:
            for value in inner.values():
                match value:
                    case {"file": str(path)}:
                        yield path
        yield from _find_files(inner)


def _find_problem(path: str) -> str:
    """Return why the file cannot serve as a secret; "" if it can, or if this user cannot read it here."""
    file = Path(path)
    if not os.access(file, os.R_OK):
        return ""
    if not (file.is_file() or file.is_dir() or file.samefile(os.devnull)):  # a pipe or a terminal would block
        return ""
    try:
        secret = read_secret(path)
    except SecretFileError as problem:
        return str(problem)
    if not os.fsencode(secret).strip():
        return f"the secret's file {path} is empty; write the secret into it"
    return ""
