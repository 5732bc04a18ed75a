"""Which users may access a file: daemons keep theirs private, and root obeys only configuration that root controls.

Secrets are kept in such files instead of in the cluster: a configuration names the file on each node.
"""

from __future__ import annotations

import errno
import os
import stat
from codecs import BOM_UTF8
from contextlib import suppress
from pathlib import Path

from hacore.core.errors import InvalidInputError
from hacore.linux.user_files import UTF8_ADVICE, read_user_bytes


class SecretFileError(InvalidInputError):
    """A secret's file cannot be used; the message names it."""


def read_secret(path: str) -> str:
    """Return the only line of the file, without a byte order mark. Raises SecretFileError.

    A secret need not be text: ``os.fsencode`` returns its bytes, and a program's environment gets exactly these.
    """
    try:
        content = read_user_bytes(Path(path).absolute())
    except OSError as problem:
        raise SecretFileError(f"{path}: {problem.strerror}") from None
    except ValueError as problem:
        raise SecretFileError(str(problem)) from None
    secret = content.removeprefix(BOM_UTF8).rstrip(b"\r\n")
    if b"\0" in secret:
        raise SecretFileError(f"{path}: a secret cannot have a NUL byte; {UTF8_ADVICE}")
    if len(secret.splitlines()) > 1:
        raise SecretFileError(f"{path}: more than one line")
    return os.fsdecode(secret)


def open_private(path: Path | str, flags: int) -> int:
    """Open a file that only this user may access, and create it if it does not exist. Raises OSError.

    Any user who may open a lock file may also hold its lock (man 2 flock). So a file that others can access,
    as after a careless copy, is closed to them.
    """
    try:
        if flags & os.O_EXCL:
            raise FileNotFoundError
        fd = os.open(path, flags)
    except FileNotFoundError:
        fd = os.open(path, flags | os.O_CREAT, 0o600)
    if os.fstat(fd).st_mode & 0o077:
        os.fchmod(fd, 0o600)
    return fd


def open_lock_file(path: Path) -> int:
    """Open a file that is only locked, and create it if it does not exist. Raises OSError.

    After an error of its disk, a file system often becomes read-only. Then the file is opened for reading.
    """
    try:
        return open_private(path, os.O_RDWR)
    except OSError as problem:
        if problem.errno != errno.EROFS:
            raise
        return open_private(path, os.O_RDONLY)


def replace_private(path: Path, content: bytes) -> None:
    """Write a file that only this user may access, as :func:`replace_file` does."""
    replace_file(path, content, 0o600)


def replace_file(path: Path, content: bytes, mode: int, owner: tuple[int, int] | None = None) -> None:
    """Write a file, which has either its old or its new content, also after a power failure. Raises OSError.

    ``owner`` has the ids of its user and its user group.
    """
    new = path.with_name(f"{path.name}.new")
    new.unlink(missing_ok=True)
    with os.fdopen(open_private(new, os.O_WRONLY | os.O_EXCL), "wb") as file:
        if owner:
            os.fchown(file.fileno(), *owner)
        os.fchmod(file.fileno(), mode)
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    new.replace(path)


def sync_directory(path: Path) -> None:
    """Wait until the files that were added to a directory, or removed from it, are so on disk. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def make_private_directory(path: Path) -> None:
    """Create a directory that only this user may access, unless it exists. Raises OSError."""
    if not path.is_dir():  # mkdir waits for the disk even if the directory exists
        path.mkdir(mode=0o700, parents=True, exist_ok=True)


def find_exposed(path: Path) -> Path | None:
    """Return the first part of ``path`` through which users other than this one and root could change the file.

    Covers the file, all directories above it, and the targets of symbolic links. A shared directory such as /tmp is
    safe above the path, but not as the path itself. Parts that do not exist are safe.
    """
    absolute = path.absolute()
    for part in (*reversed(absolute.parents), absolute):
        try:
            status = part.lstat()
        except (FileNotFoundError, NotADirectoryError):
            return None
        if status.st_uid not in {0, os.geteuid()}:
            return part
        if stat.S_ISLNK(status.st_mode):
            if exposed := find_exposed(part.parent / part.readlink()):
                return exposed
        elif _is_writable_by_others(status) and (part == absolute or not is_shared(part)):
            return part
    return None


def is_shared(path: Path) -> bool:
    """Whether this is a directory like /tmp, where users can rename and remove only their own files."""
    return bool(path.stat().st_mode & stat.S_ISVTX)


def _is_writable_by_others(status: os.stat_result) -> bool:
    """Whether users other than root and this one may write, also through a user group of neither."""
    if status.st_mode & stat.S_IWOTH:
        return True
    return bool(status.st_mode & stat.S_IWGRP) and status.st_gid not in {0, os.getegid()}


def read_head(path: Path) -> str:
    """Return the first 64 KiB of a regular file; "" if ``path`` is anything else, or cannot be read."""
    with suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                return file.read(1 << 16).decode(errors="replace")
    return ""


def read_attribute(path: Path) -> str:
    """Return the value in a file of /sys; "" after any error, because a device that is being removed has several."""
    try:
        return os.fsdecode(path.read_bytes()).strip()
    except OSError:
        return ""
