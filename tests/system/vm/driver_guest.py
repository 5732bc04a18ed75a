"""The drivers in a guest with a kernel of its own, and with a shared disk that it can lose."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from tests.support.etcd.network import Network
from tests.support.processes import run_command
from tests.support.service_handle import DRIVER, ServiceHandle, parse_answer
from tests.support.uml_machine import UmlMachine

PREPARE = "rm -f etc/systemd/system/multi-user.target.wants/*"
PYTHON = "PYTHONPATH=/srv/hacore PYTHONPYCACHEPREFIX=/var/cache/python python3"
# One process serves all calls, because Python starts slowly here.
START_DRIVERS = f"""
mkdir -p /run/hacore; mkfifo /run/requests /run/answers
({PYTHON} -c {shlex.quote(DRIVER)} /run/hacore alpha || echo) <> /run/requests 1<> /run/answers 2> /run/errors &
"""
CALL = """
echo {request} > /run/requests
read -r answer < /run/answers
test -n "$answer" || {{ cat /run/errors >&2; exit 1; }}
echo "$answer"
"""


class DriverGuest:
    """Calls the drivers of the node alpha directly, without its daemons."""

    def __init__(self, machine: UmlMachine) -> None:
        self.machine = machine
        self.run(START_DRIVERS)

    def run(self, script: str) -> str:
        return self.machine.run_ok(script)

    def call(self, *request: object) -> Any:
        """See :class:`ServiceHandle`."""
        return parse_answer(self.run(CALL.format(request=shlex.quote(json.dumps(request)))))

    def open_disk(self, disk: str) -> ServiceHandle:
        return ServiceHandle(self.call, "disk:data", {"disk": disk})

    def open_agent(self, agent: str, **parameters: str) -> ServiceHandle:
        return ServiceHandle(self.call, "ocf:data", {"agent": f"heartbeat:{agent}", "parameters": parameters})

    def list_held(self, name: str) -> list[str]:
        """Return the name if a service that declares this hold would not count as stopped."""
        return self._evaluate("hacore.services.holds", f"find_held([{name!r}])").split()

    def list_overlaps(self, configs: object) -> list[str]:
        """Return those of the services that share storage with another one."""
        return self._evaluate("hacore.services.disk_overlaps", f"find_overlaps({configs!r})").split()

    def list_pending_writes(self) -> str:
        """Return what keeps the barrier for late writes from passing."""
        return self._evaluate("hacore.services.pending_writes", "observe_storage('disk:data')")

    def _evaluate(self, module: str, call: str) -> str:
        return self.run(f"{PYTHON} -c {shlex.quote(f'import {module}; print(*{module}.{call})')}").strip()


@contextmanager
def boot_guest(root: Path, path: Path) -> Iterator[DriverGuest]:
    """Yield a guest of the Debian in ``root``, whose files are below ``path``."""
    disk = path / "SHARED"
    run_command("truncate", "--size", "160M", disk)
    (path / "shared").mkdir()
    with closing(Network(1)) as net:
        net.add_tap(0)
        prefix = net.command_prefix(0)
        machine = UmlMachine(
            "alpha", path, prefix, root, PREPARE, address=net.address(0), shared=path / "shared", shared_disk=disk
        )
        with closing(machine):
            yield DriverGuest(machine)
    disk.unlink()
