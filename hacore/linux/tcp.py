"""Connect to a host that may have several addresses."""

from __future__ import annotations

import socket
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from typing import Any

from hacore.linux.clock import now_s

MIN_TIMEOUT_S = 0.001
"""A timeout of 0 would make the socket non-blocking."""


def connect_to_any(
    addresses: Sequence[Any],
    until_s: float,
    options: Sequence[tuple[int, int, int]] = (),
    handshake: Callable[[socket.socket], socket.socket] | None = None,
) -> socket.socket:
    """Connect to the first of the results of ``getaddrinfo`` that works. Raises the OSError of the last one.

    ``options`` are arguments of ``setsockopt``. The returned socket has the time left until ``until_s`` as its timeout.
    """
    problem = OSError("no address")
    for number, (family, kind, protocol, _, address) in enumerate(addresses):
        # Each address gets only its share of the time, because the first may be silent, as with filtered IPv6.
        share_s = (until_s - now_s()) / (len(addresses) - number)
        try:
            with ExitStack() as on_failure:
                sock = on_failure.enter_context(socket.socket(family, kind, protocol))
                for option in options:
                    sock.setsockopt(*option)
                sock.settimeout(max(share_s, MIN_TIMEOUT_S))
                sock.connect(address)
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                sock.settimeout(max(until_s - now_s(), MIN_TIMEOUT_S))
                if handshake:
                    sock = handshake(sock)
                on_failure.pop_all()
                return sock
        except OSError as error:
            problem = error
    raise problem
