"""Notice at once that a service may have ended, so that its next check need not wait for ``monitor_s``.

A notice is no evidence: only a probe shows whether the service runs. So a missing or a false notice costs only time.
"""

from __future__ import annotations

import os
import select
import threading
from collections.abc import Callable, Collection
from contextlib import suppress

from hacore.linux.pidfd import open_pidfd


class ExitWatcher:
    """Waits in a thread for the main processes of services. ``notify`` gets the service, and must not block."""

    def __init__(self, notify: Callable[[str], None]) -> None:
        self._notify, self._lock = notify, threading.Lock()
        self._poll: select.epoll | None = None
        self._pidfds: dict[str, list[int]] = {}
        """By watched service."""

    def watch(self, sid: str, pids: Collection[int]) -> None:
        """Give one notice when any of the processes has exited. Does nothing if the service is watched already.

        Raises OSError, or RuntimeError if no thread can be started.
        """
        if sid in self._pidfds or not pids:
            return
        with self._lock:
            pidfds = self._pidfds.setdefault(sid, [])
            try:
                for pid in pids:
                    poll = self._poll = self._poll or self._start()
                    pidfds.append(open_pidfd(pid))
                    poll.register(pidfds[-1], select.EPOLLIN)
            except ProcessLookupError:
                self._give_notice(sid)

    def forget(self, sid: str) -> None:
        """Stop watching the service."""
        with self._lock:
            self._close(sid)

    def forget_all(self) -> None:
        """Stop watching all services."""
        for sid in [*self._pidfds]:
            self.forget(sid)

    def _start(self) -> select.epoll:
        poll = select.epoll()
        threading.Thread(target=self._run, args=(poll,), name="exits", daemon=True).start()
        return poll

    def _run(self, poll: select.epoll) -> None:
        while True:
            ready = {pidfd for pidfd, _ in poll.poll()}
            with self._lock:
                for sid in [sid for sid, pidfds in self._pidfds.items() if not ready.isdisjoint(pidfds)]:
                    self._give_notice(sid)

    def _give_notice(self, sid: str) -> None:
        self._close(sid)
        self._notify(sid)

    def _close(self, sid: str) -> None:
        for pidfd in self._pidfds.pop(sid, ()):
            assert self._poll
            with suppress(FileNotFoundError):  # its registration has failed
                self._poll.unregister(pidfd)  # closing is not enough while a new child has a copy
            os.close(pidfd)
