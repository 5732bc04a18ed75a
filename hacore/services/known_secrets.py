"""The secrets of services that this process has seen, so that it can remove them from what programs have printed.

Values are never forgotten, because a running service still has its old password after the file has changed. They are
not kept by service, because a database may print the password of its client.
"""

from __future__ import annotations

import json
import os
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from pathlib import Path
from urllib.parse import quote, quote_plus

from msgspec.structs import replace

from hacore.core.documents.secret_detector import find_inner_secrets, find_secret_arguments, is_secret
from hacore.core.documents.secret_masks import MASK
from hacore.core.operations.driver import Config
from hacore.core.protocol.reasons import Reason
from hacore.linux.file_access import SecretFileError, read_head, read_secret
from hacore.linux.tasks import BackgroundTask

MIN_LENGTH = 4
"""A shorter value also occurs in ordinary words, where its masks would give it away."""
_ELLIPSES = ("...", "\N{HORIZONTAL ELLIPSIS}")
_NAME = r"(?<![\w@.:/-])[\w@.:/-]*\w"
"""A word, a path, or the name of a unit or a service."""
_UNIT_NAME = r"\w[\w@.-]*\.(service|socket|timer|target|path|mount|automount|slice|scope)"

_spellings: dict[str, bool] = {}
"""Each with whether all of it is secret. A URL with a password is masked as a whole, but its ends are public."""
_seen_files: set[str] = set()


def read(path: str) -> str:
    """Return the secret in a file, and remember it. Raises SecretFileError."""
    secret = read_secret(path)
    _remember_value(os.fsencode(secret).decode(errors="replace"))  # as output is decoded, if the secret is no UTF-8
    _remember_value(secret)
    return secret


def remember_files(config: Config) -> None:
    """Remember the secrets in the readable files that a configuration names. This may wait for a disk."""
    for path in _list_files(config):
        _try_reading(path)


def remember_config(config: Config) -> None:
    """Remember the secrets in the commands, variables and parameters of a configuration. Never waits.

    A file is read once, in the background, because an earlier LRM may have started the service with its secret.
    """
    _remember_table(config)
    for path in set(_list_files(config)) - _seen_files:
        task = BackgroundTask(partial(_try_reading, path), "read a secret")
        task.start()
        if task.has_started:
            _seen_files.add(path)


def remember_command(command: str | Sequence[str]) -> None:
    """Remember the secrets in a shell's command line, or in the words of a command."""
    secrets = find_inner_secrets(command, has_shell=True) if isinstance(command, str) else _search(tuple(command))
    for secret in secrets:
        _remember(secret)


def remember_variable(name: str, value: str) -> None:
    """Remember a variable or a parameter if it looks like a secret, or contains one."""
    if is_secret(name, value):
        _remember_value(value)


def remember_environment_file(path: Path) -> None:
    """Remember the variables in a file of a unit that look like secrets. This may wait for a disk."""
    for name, _quote, value in re.findall(r"""(?m)^\s*(\w+)\s*=[ \t]*(["']?)(.*?)\2\s*$""", read_head(path)):
        remember_variable(name, value)


def mask(text: str) -> str:
    """Return the text without the secrets. Call this before the text is cut, which could leave a part of one."""
    for spelling in sorted(_spellings.copy(), key=len, reverse=True):  # one secret may contain another
        text = text.replace(spelling, MASK)
    return text


def mask_output(output: str) -> str:
    """Return some lines of a program without the secrets, and without the parts of one at either end of a line.

    Programs shorten their messages, the journal splits long lines, and a log may be read while it is written.
    """
    return "\n".join(map(_mask_ends, mask(output).split("\n")))


def make_public(reason: Reason) -> Reason:
    """Return the reason without the secrets, and short enough for the store.

    A password such as "postgres" may be part of a name. A mask there would give the password away, and make the advice
    useless. So the text and the advice keep the names that hacore has put into them.
    """
    names = _find_public_names(reason)
    # The text may quote a program, so a password that is a whole word in it is always masked.
    text = _mask_outside(reason.text, names - _spellings.copy().keys(), reason.subject)
    advice = _mask_outside(reason.advice, names | {reason.subject.partition(":")[2]}, reason.subject)
    return replace(reason, text=text, output=mask_output(reason.output), advice=advice).shorten()


def _find_public_names(reason: Reason) -> set[str]:
    """Return the subject, its units in the text, and the units, paths and ordinary words in the advice."""
    names = {reason.subject}
    own_name = reason.subject.partition(":")[2]
    for name in re.findall(_NAME, reason.text):
        if own_name and own_name in name and re.fullmatch(_UNIT_NAME, name):
            names.add(name)
    for name in re.findall(_NAME, reason.advice):
        has_whole_secret = any(word in _spellings for word in re.findall(r"[a-z]+", name))
        if name.startswith("/") or re.fullmatch(_UNIT_NAME, name) or not has_whole_secret:
            names.add(name)
    return names


def _mask_outside(text: str, names: set[str], subject: str) -> str:
    """Mask the secrets. Only one that is a lowercase word, or part of the public subject, may stay within ``names``."""
    for spelling in sorted(_spellings.copy(), key=len, reverse=True):
        is_in_subject = spelling in subject and re.fullmatch(_NAME, spelling)
        if not (is_in_subject or re.fullmatch(r"[a-z]+", spelling)):
            text = text.replace(spelling, MASK)
    return re.sub(_NAME, lambda found: found[0] if found[0] in names else mask(found[0]), text)


def _mask_ends(line: str) -> str:
    """Mask the end of a secret with which the line begins, and the beginning of one with which it ends."""
    text = line
    for ellipsis in _ELLIPSES:
        text = text.removeprefix(ellipsis).removesuffix(ellipsis)
    if len(text) < MIN_LENGTH:
        return line
    secrets = [spelling for spelling, is_all_secret in _spellings.copy().items() if is_all_secret]
    head = max((_measure_overlap(secret, text) for secret in secrets), default=0)
    tail = max((_measure_overlap(text, secret) for secret in secrets), default=0)
    masked = text[head : len(text) - tail]
    if head:
        masked = MASK + masked
    if tail:
        masked += MASK
    return line.replace(text, masked, 1)


def _measure_overlap(left: str, right: str) -> int:
    """Return the length of the longest end of ``left`` with which ``right`` begins; 0 if that is too short."""
    position = max(0, len(left) - len(right))
    while (position := left.find(right[:MIN_LENGTH], position)) >= 0:
        if right.startswith(left[position:]):
            return len(left) - position
        position += 1
    return 0


_search = lru_cache(maxsize=4096)(find_secret_arguments)


def _try_reading(path: str) -> None:
    with suppress(SecretFileError):
        read(path)


def _remember_table(table: Config) -> None:
    for name, value in table.items():
        if isinstance(value, Mapping):
            _remember_table(value)
        elif isinstance(value, list | tuple):
            remember_command([str(word) for word in value])
        elif name == "command":  # as a whole, its harmless lines would be masked, too
            remember_command(str(value))
        elif isinstance(value, str | int | float):
            remember_variable(name, str(value))


def _list_files(table: Config) -> Iterator[str]:
    """Yield the files with the secrets of a configuration, also those of its parts."""
    for variables in table.values():
        if isinstance(variables, Mapping):
            yield from (str(value["file"]) for value in variables.values() if _is_file(value))
            yield from _list_files(variables)


def _is_file(value: object) -> bool:
    return isinstance(value, Mapping) and "file" in value


def _remember_value(value: str) -> None:
    """Remember a value, and the secrets within it. A program may print only the password of a URL."""
    inner = find_inner_secrets(value, has_shell=False)
    _remember(value, is_all_secret=not inner)
    for secret in inner:
        _remember(secret)


def _remember(secret: str, *, is_all_secret: bool = True) -> None:
    """Remember each line as it is, and as it is escaped in a URL, in JSON, in an exception and in a shell's trace."""
    for line in map(str.strip, secret.splitlines()):
        if len(line) >= MIN_LENGTH:
            in_urls = quote(line, safe="", errors="replace"), quote_plus(line, errors="replace")
            in_json = json.dumps(line)[1:-1], json.dumps(line, ensure_ascii=False)[1:-1]
            in_shells = line.replace("'", "'\\''"), line.replace("'", shlex.quote("'")[1:-1])
            for spelling in (line, *in_urls, *in_json, repr(line)[1:-1], *in_shells):
                _spellings.setdefault(spelling, is_all_secret)
