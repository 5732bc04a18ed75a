"""Clients outside the cluster. Each writes numbered records, and remembers which ones the service has confirmed."""

from __future__ import annotations

import subprocess
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from itertools import count

from tests.support.processes import try_command
from tests.system.guides.postgresql_workload import PSQL

REQUEST_TIMEOUT_S = 2
READ_TIMEOUT_S = 30


class Client(ABC):
    """A client that is served only while all of ``services`` work."""

    reconnect_s = 3.0
    """How long it may take to notice that the services are back."""

    def __init__(self, name: str, services: Sequence[str]) -> None:
        self.name = name
        self.services = services
        self.confirmed: set[int] = set()
        self._numbers = count(1)

    def write_next(self) -> bool:
        """Write a new record, and return whether the service has confirmed it."""
        number = next(self._numbers)
        if not self.write(number):
            return False
        self.confirmed.add(number)
        return True

    def take_lost(self) -> set[int]:
        """Return the confirmed records that the service lacks, and forget them, so that each counts once."""
        lost = self.confirmed - self.read()
        self.confirmed -= lost
        return lost

    @abstractmethod
    def write(self, number: int) -> bool:
        """Send a record, and return within a few seconds whether the service has confirmed it."""

    @abstractmethod
    def read(self) -> set[int]:
        """Return the records that the service has stored. Raises an error if it does not answer."""


class HttpClient(Client):
    """Posts numbers to a server that answers with stored numbers. Each request has a connection of its own."""

    def __init__(self, name: str, services: Sequence[str], address: str, path: str = "/") -> None:
        super().__init__(name, services)
        self._address = address
        self._path = path

    def write(self, number: int) -> bool:
        with suppress(OSError, HTTPException):
            return number in self._request("POST", str(number), REQUEST_TIMEOUT_S)
        return False

    def read(self) -> set[int]:
        return self._request("GET", None, READ_TIMEOUT_S)

    def _request(self, method: str, body: str | None, timeout_s: float) -> set[int]:
        with closing(HTTPConnection(self._address, timeout=timeout_s)) as connection:
            connection.request(method, self._path, body)
            response = connection.getresponse()
            if response.status != HTTPStatus.OK:
                raise HTTPException(response.reason)
            return {int(word) for word in response.read().split() if word.isdigit()}


class SqlClient(Client):
    """Inserts rows with psql. Their ids are negative, because the application uses the same table."""

    def __init__(self, name: str, services: Sequence[str], address: str) -> None:
        super().__init__(name, services)
        self._psql = (PSQL, "-XAtq", f"host={address} user=shop password=change-me sslmode=disable", "-c")

    def write(self, number: int) -> bool:
        with suppress(subprocess.TimeoutExpired):
            done = try_command(*self._psql, f"INSERT INTO orders VALUES (-{number})", timeout=REQUEST_TIMEOUT_S)
            return done.returncode == 0
        return False

    def read(self) -> set[int]:
        rows = subprocess.check_output([*self._psql, "SELECT -id FROM orders"], timeout=READ_TIMEOUT_S)
        return set(map(int, rows.split()))
