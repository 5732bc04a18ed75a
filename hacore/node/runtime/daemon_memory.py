"""Keeps a process with many short threads from growing."""

from contextlib import suppress

from hacore.linux.procfs import call_libc

M_ARENA_MAX = -8
"""See man 3 mallopt."""


def use_one_arena() -> None:
    """Have all threads of this process share one arena of malloc."""
    # With an arena per thread, an LRM grew by 1 MiB every 25 minutes: findings/threads-keep-tables-of-interned-names.sh
    with suppress(AttributeError):  # only glibc has such arenas
        call_libc("mallopt", M_ARENA_MAX, 1)
