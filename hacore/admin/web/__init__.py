"""The read-only HTTP servers. This file limits their clients: which are answered, and how often they cause a read."""

from __future__ import annotations

import asyncio
import hmac
import os
import shlex
from base64 import b64decode
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from ipaddress import IPv4Network, IPv6Network, ip_address
from pathlib import Path
from typing import Generic, TypeVar
from urllib.parse import urlsplit

from msgspec import Struct

from hacore.core.documents.decoders import prepare_decoders
from hacore.core.errors import InvalidInputError
from hacore.linux.clock import now_s
from hacore.linux.file_access import read_secret

MIN_PASSWORD_LENGTH = 16
"""Wrong guesses are not limited, because a limit would let any client lock operators out."""


class Access(Struct, frozen=True):
    """The conditions for reading the page."""

    password: str = ""
    has_tls: bool = False
    proxies: Collection[IPv4Network | IPv6Network] = ()
    """If there are any, only they may connect."""
    hosts: Collection[str] = ()
    """The names under which the page is served, besides localhost and IP addresses."""

    __repr__ = object.__repr__  # without the password

    @property
    def can_leave_loopback(self) -> bool:
        return bool(self.proxies or (self.has_tls and self.password))

    def find_refusal(self, client: str, path: str, headers: Mapping[str, str]) -> tuple[HTTPStatus, str] | None:
        """Return the status and the reason with which a request is refused; None if it is allowed."""
        if self.proxies and not any(ip_address(client) in proxy for proxy in self.proxies):
            return HTTPStatus.FORBIDDEN, "only the proxy may connect; see --proxy in `hacore web --help`"
        if not (self.has_tls and self.password) and not self._is_own_host(headers.get("host", "")):
            return HTTPStatus.MISDIRECTED_REQUEST, "unknown host name; run `hacore web` with --host NAME"
        if path != "/" and headers.get("sec-fetch-site") in {"cross-site", "same-site"}:
            return HTTPStatus.FORBIDDEN, "other sites may only link to this page"
        if self.password and not self._has_password(headers.get("authorization", "")):
            return HTTPStatus.UNAUTHORIZED, "enter the password of --password-file, with any user name"
        return None

    def _is_own_host(self, host: str) -> bool:
        """Whether no other site can have this name. A site can point its own name at this machine: DNS rebinding."""
        try:
            name = urlsplit(f"//{host}").hostname or ""
            if name not in {"localhost", *map(str.lower, self.hosts)}:
                ip_address(name)
        except ValueError:
            return False
        return True

    def _has_password(self, authorization: str) -> bool:
        """Whether the header has the password, by HTTP basic authentication (RFC 7617)."""
        scheme, _, encoded = authorization.partition(" ")
        try:
            password = b64decode(encoded).partition(b":")[2]
        except ValueError:
            return False
        return scheme.lower() == "basic" and hmac.compare_digest(password, os.fsencode(self.password))


def read_password(path: Path) -> str:
    """Return the password in a file. Raises InvalidInputError if the password is short, or cannot be read."""
    password = read_secret(str(path))
    if len(password) < MIN_PASSWORD_LENGTH:
        raise InvalidInputError(
            f"the password in {path} has fewer than {MIN_PASSWORD_LENGTH} characters; "
            f"run `openssl rand -base64 18 > {shlex.quote(str(path))}`"
        )
    return password


A = TypeVar("A")


class Cached(Generic[A]):
    """Calls a blocking function in a thread of its own, and keeps the result for ``keep_s``."""

    def __init__(self, read: Callable[[], A], keep_s: float) -> None:
        prepare_decoders()
        self._read, self._keep_s = read, keep_s
        self._thread, self._expires_s = ThreadPoolExecutor(1), 0.0
        self._value: A

    async def get(self) -> A:
        return await asyncio.wrap_future(self._thread.submit(self._current))

    def _current(self) -> A:
        if now_s() >= self._expires_s:
            self._value = self._read()
            self._expires_s = now_s() + self._keep_s
        return self._value
