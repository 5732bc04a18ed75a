"""A daemon's end of the multiplexer's socket. The protocol is described in :mod:`hacore.drivers.watchdogs.server`.

A registration uses a new connection, which lasts until ``close``. If it ends otherwise, the multiplexer treats the
daemon as dead and lets its deadline pass. So a process that forks without exec must not leave the connection open in
its children, where it would outlive the daemon.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from hacore.linux.clock import now_s
from hacore.linux.unix_socket import Message, SocketClient, connect
from hacore.protocol.requests import NO_ANSWER, Accepted, Refused


class WatchdogClient:
    """A client of the multiplexer at ``path``. Every method returns within ``timeout_s`` and raises nothing.

    If the multiplexer is dead, absent or slow, the answer is ``Refused``.
    """

    def __init__(self, path: Path, timeout_s: float) -> None:
        self._path = path
        self._timeout_s = timeout_s
        self._client: SocketClient | None = None
        self._sent_count = 0

    @property
    def is_open(self) -> bool:
        """Whether this process is registered, or may be."""
        return self._client is not None

    def open(self, deadline_s: float) -> Accepted | Refused:
        """Register with a deadline: the node is reset at ``deadline_s`` (CLOCK_BOOTTIME) unless it is moved before.

        Refused means that this process is not registered.
        """
        return self._register("open", deadline_s)

    def resume(self) -> Accepted | Refused:
        """Register in the place of a client that has vanished; the answer has its deadline.

        After a timeout this process vanishes in turn. It must not send ``close``: that deadline guards services.
        """
        return self._register("resume", None)

    def _register(self, verb: str, deadline_s: float | None) -> Accepted | Refused:
        until_s = now_s() + self._timeout_s
        if self._client is not None:
            if not self._client.is_disconnected():
                return Refused("already open")
            self._disconnect()
        try:
            self._client = SocketClient(connect(self._path, self._timeout_s))
        except OSError as problem:
            return Refused(f"no multiplexer: {_error_text(problem)}")
        answer = self._ask(verb, deadline_s, until_s)
        if isinstance(answer, Refused):
            if answer == NO_ANSWER and verb == "open":
                self._send_close()
            self._disconnect()
        return answer

    def keepalive(self, deadline_s: float) -> Accepted | Refused:
        """Move the deadline. After a Refused because of a timeout, it may have been moved nevertheless."""
        return self._ask("keepalive", deadline_s, now_s() + self._timeout_s)

    def close(self) -> Accepted | Refused:
        """Unregister, which removes the deadline. After a Refused this process may still be registered.

        The connection is closed even if no answer comes in time: the multiplexer receives the ``close`` before the end
        of the connection, and this process may open again.
        """
        answer = self._ask("close", None, now_s() + self._timeout_s)
        if answer == NO_ANSWER:
            self._send_close()  # a multiplexer that was killed may have taken the first one with it
        if isinstance(answer, Accepted) or answer == NO_ANSWER:
            self._disconnect()
        return answer

    def _ask(self, verb: str, deadline_s: float | None, until_s: float) -> Accepted | Refused:
        if self._client is None:
            return Refused("not open")
        self._sent_count += 1
        request: Message = {"n": self._sent_count, "do": verb}
        if deadline_s is not None:
            request["deadline_s"] = deadline_s
        try:
            self._client.send(request, until_s - now_s())
        except (OSError, ValueError) as problem:  # the line may be incomplete, so the connection is unusable
            self._disconnect()
            return Refused(_error_text(problem))
        return self._receive_answer(self._client, until_s)

    def _receive_answer(self, client: SocketClient, until_s: float) -> Accepted | Refused:
        """Return the answer to the last request. Late answers to earlier requests are skipped."""
        while True:
            try:
                answer = client.receive(until_s)
            except TimeoutError:
                return NO_ANSWER
            except OSError as problem:
                self._disconnect()
                return Refused(f"lost the connection to the multiplexer: {_error_text(problem)}")
            if answer.get("n") == self._sent_count:
                if answer.get("ok") is not True:
                    return Refused(str(answer.get("refused")))
                deadline_s = answer.get("deadline_s")
                return Accepted(deadline_s) if isinstance(deadline_s, int | float) else Accepted()

    def _send_close(self) -> None:
        """Send ``close`` without waiting, so that an unanswered request leaves no deadline behind."""
        if self._client is not None:
            with suppress(OSError):
                self._client.send({"n": self._sent_count + 1, "do": "close"}, 0.0)

    def _disconnect(self) -> None:
        if self._client is not None:
            self._client.close()
            self._client = None


def _error_text(problem: Exception) -> str:
    return getattr(problem, "strerror", None) or str(problem) or type(problem).__name__
