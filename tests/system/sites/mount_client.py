"""The kernel's clients of NFS, SMB and iSCSI, on a machine with the mounts of docs/recipes/files.md."""

from __future__ import annotations

import errno
import re
import shutil
from pathlib import Path

from tests.support.uml_machine import UmlMachine
from tests.system.sites.clients import HttpClient

PORTS = {"nfs": 8000, "smb": 8001, "iscsi": 8002}
"""By mount: where its writer listens."""
RECONNECT_S = {"nfs": 55.0, "smb": 25.0, "iscsi": 25.0}
"""By mount: how long the kernel may take to give its connection up, open a new one, and reclaim the lock.

For NFS, its pauses between attempts grow to half of the lease of 90 s; see nfs4_set_lease_period in Linux.
"""
PREPARE_CLIENT = "echo InitiatorName=iqn.2026-01.org.example:client > etc/iscsi/initiatorname.iscsi\n"


class MountClient(HttpClient):
    """Passes its records to file_writer.py, which holds a lock on the kernel's mount /mnt/``name``."""

    def __init__(self, name: str, service: str, machine: UmlMachine, address: str) -> None:
        super().__init__(name, [service], f"{address}:{PORTS[name]}")
        self.reconnect_s = RECONNECT_S[name]
        self._machine = machine
        self._unit = f"{name}-writer"
        shutil.copy(Path(__file__).with_name("file_writer.py"), machine.shared / f"{name}_writer.py")
        writer = f"python3 /srv/shared/{name}_writer.py /mnt/{name}/records {PORTS[name]}"
        machine.run_ok(f"systemd-run --unit {self._unit} {writer}")

    def list_unexpected_errors(self) -> list[str]:
        """Return the errors with which the client's kernel has refused writes, unless the guide warns of them."""
        journal = self._machine.run_ok(f"journalctl --unit {self._unit} --output cat")
        numbers = set(re.findall(r"\[Errno (\d+)]", journal))
        errors = {errno.errorcode[int(number)] for number in numbers}
        errors -= {"EPIPE", "ECONNRESET"}  # the test closes its connection to the writer when a write takes long
        if self.name == "smb":
            errors -= {"EBADF", "EAGAIN"}
        return sorted(errors)

    def has_lost_lock(self) -> bool:
        """Try a write, and return whether the client's kernel has refused one."""
        self.write_next()
        return "EIO" in self.list_unexpected_errors()
