"""Watchdogs: the hardware, and the multiplexer's socket through which a node's daemons share it.

A hardware watchdog resets the machine when it is no longer fed. Only one process can open it: the multiplexer, which
feeds it as long as no client's deadline has passed, and so turns one timeout for the machine into one deadline per
client.
"""

from typing import Protocol


class HardwareWatchdog(Protocol):
    """A hardware watchdog that has been opened, and thereby armed.

    It resets the machine once its timeout has passed since it was opened or last fed. Only :meth:`close` disarms it: if
    its process just dies, it keeps running. If no other process has its :attr:`files` then, it is fed once more as the
    kernel closes them. The semantics are those of /dev/watchdog
    (Documentation/watchdog/watchdog-api.rst in the kernel's source), with one exception: it cannot be opened if an
    earlier process of this boot left it armed. Otherwise, opening and closing it properly would disarm a watchdog that
    the earlier process's clients still rely on.
    """

    @property
    def description(self) -> str:
        """A description for operators."""

    @property
    def files(self) -> tuple[int, ...]:
        """The descriptors with which another process can use it. While one has them open, :meth:`close` disarms
        nothing."""

    def feed(self) -> None:
        """Restart the timeout from the moment of this call. Never waits long.

        Raises OSError if the hardware cannot be reached; the old timeout then continues.
        """

    def set_timeout(self, timeout_s: float) -> None:
        """Set the time from a feeding to the reset, at most. It begins now, as if the watchdog was fed.

        Raises OSError if the hardware cannot be reached, or does not support this timeout; its timeout is then unknown.
        """

    def shorten_timeout(self) -> None:
        """Set the shortest possible timeout. It begins now, as if the watchdog was fed.

        Raises OSError if the hardware cannot be reached; the old timeout then continues.
        """

    def close(self) -> None:
        """Disarm the watchdog (magic close) and release it for other processes. May be repeated.

        Raises OSError if the hardware cannot be reached; the watchdog is then still armed.
        """
