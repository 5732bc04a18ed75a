"""Derive the requirements of a service from its commands and settings, and read their fingerprints on this node.

These functions access the service's files, which may hang. So only the process of an inspection calls them.
"""

from __future__ import annotations

import hashlib
import os
import pwd
import re
import shlex
import shutil
import stat
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from hacore.core.evidence.readiness import Requirement
from hacore.linux import procfs
from hacore.linux.file_access import read_secret
from hacore.services.execution.helper_process import run

SHELL_TIMEOUT_S = 10.0

_PATH = re.compile(r"(?:^|(?<=[\s=,'\"(<]))/[\w.@+-][\w./@+-]*")
_VOLATILE = re.compile(r"/(var/)?(run|proc|sys|lock)(/.*)?|/dev/(std|fd|shm).*|.*\.(pid|sock|socket|lock|state)")
_CONFIGURATION = re.compile(r".*/etc/.+|.*\.(conf|cfg|cnf|ini|toml|ya?ml|xml|env|pem|crt|key|sh|py|pl|rb|js|jar)")
_DEVICE_FILES = ("size", "wwid", "device/wwid", "../wwid", "../device/wwid", "dm/uuid")


def list_named_paths(text: str) -> Iterator[Requirement]:
    """Yield the absolute paths in a command line or a parameter."""
    for path in _PATH.findall(text):
        yield from guess_requirement(path)


def guess_requirement(name: str) -> Iterator[Requirement]:
    """Yield what an absolute path of unknown purpose seems to be; nothing if a running service creates it."""
    path = os.path.normpath(name)
    if _VOLATILE.fullmatch(path):
        return
    if path.endswith(".log"):
        yield Requirement("path", str(Path(path).parent))
    elif shutil.which(path):
        yield Requirement("program", path)
    else:
        yield Requirement("file" if _CONFIGURATION.fullmatch(path) else "path", path)


def list_usual_files(name: str) -> list[Requirement]:
    """Return where a program or a unit with this name usually has its configuration."""
    return [Requirement("file", path) for path in (f"/etc/{name}", f"/etc/{name}.conf", f"/etc/default/{name}")]


def list_secrets(values: Iterable[object]) -> list[Requirement]:
    """Return the files of those settings that are secrets."""
    return [Requirement("secret", value["file"], is_certain=True) for value in values if isinstance(value, dict)]


def list_command_requirements(
    sid: str, command: str | list[str], directory: str = "/", search_path: str | None = None
) -> Iterator[Requirement]:
    """Yield the programs and files of a shell command line, or of a list of arguments."""
    commands = _split_commands(command) if isinstance(command, str) else [command]
    for position, (program, *arguments) in enumerate(commands):
        # A later command may never run, or run in another directory.
        is_certain = position == 0 and "PATH=" not in command
        if re.fullmatch(r"[\w./+-]*/[\w.+-]+", program):
            yield Requirement("program", str(Path(directory, program)), is_certain)
            yield from list_usual_files(Path(program).name)
        elif re.fullmatch(r"\w[\w.+-]*", program) and not _is_builtin(sid, program):
            in_own_path = search_path and shutil.which(program, path=search_path)
            yield Requirement("program", in_own_path or program, is_certain and not search_path)
            yield from list_usual_files(program)
        for argument in arguments:
            yield from list_named_paths(argument)
            if re.fullmatch(r"[\w.][\w./-]*\.\w+", argument):
                yield from guess_requirement(str(Path(directory, argument)))


def _split_commands(line: str) -> list[list[str]]:
    """Return the words of each simple command, without its prefixes and the targets of its output."""
    lexer = shlex.shlex(line.replace("\\\n", ""), posix=True, punctuation_chars="();<>|&\n")
    lexer.whitespace, lexer.whitespace_split, lexer.commenters = " \t", True, ""
    commands: list[list[str]] = [[]]
    for word in lexer:
        if re.fullmatch(r">[>&]?", word):
            lexer.get_token()
        elif word == "()":  # the word before it names a new function
            commands[-1:] = [[":"], []]
        elif re.fullmatch(r"[();|&\n]+", word):
            commands.append([])
        elif commands[-1] or not re.fullmatch(r"exec|if|then|else|while|until|do|[!{\d]|\w+=.*", word):
            commands[-1].append(word)
    return [words for words in commands if words]


def _is_builtin(sid: str, word: str) -> bool:
    return run(sid, ("/bin/sh", "-c", 'command -v "$0"', word), SHELL_TIMEOUT_S).output.strip() == word


def read_fingerprint(requirement: Requirement) -> str | None:
    """Return what is compared between nodes; None if this node lacks it. Raises OSError and SecretFileError."""
    name = requirement.name
    with suppress(FileNotFoundError, NotADirectoryError, KeyError):
        match requirement.kind:
            case "user":
                user = pwd.getpwnam(name)
                return f"{user.pw_uid}:{user.pw_gid}"
            case "secret":
                return hashlib.sha256(read_secret(name).encode()).hexdigest()
            case "program":
                return _digest_script(Path(program)) if (program := shutil.which(name)) else None
            case "value":
                return requirement.value
        return _identify_path(Path(name), reads_content=requirement.kind == "file")
    return None


def _identify_path(path: Path, *, reads_content: bool) -> str:
    about = path.stat()
    if stat.S_ISBLK(about.st_mode):
        return _identify_device(about.st_rdev)
    return _digest(path) if reads_content and stat.S_ISREG(about.st_mode) else ""


def _digest(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()[:16]


def _digest_script(path: Path) -> str:
    with path.open("rb") as file:
        return _digest(path) if file.read(2) == b"#!" else ""


def _identify_device(number: int) -> str:
    """Return the size and the ids of a disk. The disk is not opened, because another node is writing to it."""
    directory, values = f"/sys/dev/block/{os.major(number)}:{os.minor(number)}", []
    for name in _DEVICE_FILES:
        with suppress(OSError):  # a disk without an id
            values.append(procfs.read_bytes(Path(directory, name)))
    return b"".join(values).hex()
