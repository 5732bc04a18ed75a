"""The requests that a daemon may send to its host, and the host's answers.

A daemon's round is a generator: it yields requests and is sent the answers. All input and output goes through these
requests. The runtime answers them from devices, the simulator from its simulated cluster. Each request is a point at
which the process may be paused, killed or cut off, and each request with its answer is one line of the trace. This
module runs such generators; the modules named ``*_requests`` have the requests themselves.

Times are seconds on the node's clock (``hacore.linux.clock.now_s``), which continues while the machine is suspended and
cannot be set. It is never compared with another node's clock.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any, Generic, TypeAlias, TypeVar

from hacore.core.protocol.immutable import Immutable

JSON: TypeAlias = Any
"""The value of a document: anything that ``json`` can write and read back unchanged."""

A = TypeVar("A")


class Request(Immutable, Generic[A]):
    """A request to the host; ``A`` is the type of the answer."""

    def public_fields(self) -> dict[str, Any]:
        """Return the fields without those that are never logged or traced, because they may contain passwords."""
        return {name: getattr(self, name) for name in self.__struct_fields__ if name not in _SECRET_FIELDS}

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.public_fields()})"


_SECRET_FIELDS = {"check", "snapshot", "levels", "devices"}


RequestGenerator: TypeAlias = Generator[Request[Any], Any, A]
"""A part of a round: yields requests, returns ``A``."""


def ask(request: Request[A]) -> RequestGenerator[A]:
    """Yield one request and return its answer, typed."""
    answer: A = yield request
    return answer


Handlers: TypeAlias = dict[type[Request[Any]], Callable[[Any], Any]]
"""The function that answers each type of request."""


def do_nothing(*_: object) -> None:
    """Ignore a notification. This is the default of optional callbacks."""


def run_requests(
    requests: RequestGenerator[A], handlers: Handlers, record: Callable[[Request[Any], object], None] | None = None
) -> A:
    """Answer all requests of a generator, and return its result. ``record`` gets each request with its answer."""
    answer: Any = None
    while True:
        try:
            request = requests.send(answer)
        except StopIteration as end:
            result: A = end.value
            return result
        answer = handlers[type(request)](request)
        if record:
            record(request, answer)
