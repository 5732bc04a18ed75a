"""File descriptors that refer to processes (man 2 pidfd_open, man 2 pidfd_send_signal; Linux 5.3).

Python has these calls only if it was compiled with recent kernel headers. conda-forge's builds of 3.11 to 3.14 lack
them even where the running kernel has them, so the system calls are made by their numbers there.
"""

import ctypes
import os
import signal

_SYS_PIDFD_SEND_SIGNAL = 424  # include/uapi/asm-generic/unistd.h; the same on all architectures but Alpha and MIPS
_SYS_PIDFD_OPEN = 434
_LIBC = ctypes.CDLL(None, use_errno=True)


def open_pidfd(pid: int) -> int:
    """Return a descriptor that becomes readable when the process ends. Raises ProcessLookupError if there is none."""
    return os.pidfd_open(pid) if hasattr(os, "pidfd_open") else _call_kernel(_SYS_PIDFD_OPEN, pid, 0)


def signal_pidfd(pidfd: int, number: int) -> None:
    """Signal the descriptor's process. Raises ProcessLookupError if it has been reaped, or PermissionError."""
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, number)
    else:
        _call_kernel(_SYS_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def _call_kernel(*arguments: int) -> int:
    result: int = _LIBC.syscall(*map(ctypes.c_long, arguments))
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result
