"""Take the inventory of what services need on this node, for ``hacore drill``. Starts and stops nothing.

The LRM runs this module as a process of ordinary priority, so neither large files nor a dead file server delay it.

An inventory has digests of secrets, and errors that may quote them. Monitors, traces and snapshots of the store must
get neither, and any key in the store would reach a snapshot. So the command and the node agree on a key that only their
processes have, by X25519, and use it once. Neither side is authenticated, because a writer of the store can run any
program as root anyway.
"""

from __future__ import annotations

import os
import re
import signal
import sys
import zlib
from base64 import urlsafe_b64encode
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import msgspec
from cryptography.fernet import Fernet, InvalidToken
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from hacore.core.documents.node_reports import SealedInventory
from hacore.core.documents.schema import Resource
from hacore.core.evidence.readiness import Fingerprint, Inventory, NodeRemark, PartInventory, Readiness, Requirement
from hacore.core.operations.driver import (
    DriverUnavailableError,
    Inspectable,
    NoSuchServiceError,
    NotProvisionedError,
    Part,
    ServiceError,
    UnverifiableError,
)
from hacore.linux.file_access import SecretFileError
from hacore.linux.shared_storage import find_unmounted
from hacore.node.reports.collectors import INSPECTION_VARIABLE, InspectionJob
from hacore.services.execution import CancelledError
from hacore.services.execution.helper_process import HelperTimeoutError
from hacore.services.local_host import LocalHost
from hacore.services.requirements import list_command_requirements, read_fingerprint

MAX_FILES = 1000
"""How many files of one part are compared. That limits the size of the answer in the store."""


class OneTimeKey:
    """One side of a key agreement. A key may open many inventories, but each is sealed with a new one."""

    def __init__(self) -> None:
        self._private = X25519PrivateKey.generate()
        self.public = self._private.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw).hex()

    @classmethod
    def seal(cls, inventory: Inventory, reader: str) -> SealedInventory:
        """Encrypt an inventory for the owner of the public key ``reader``."""
        key = cls()
        return SealedInventory(key.public, key._agree(reader).encrypt(zlib.compress(msgspec.json.encode(inventory))))

    def open(self, sealed: SealedInventory) -> Inventory:
        """Decrypt an inventory. Raises ValueError if it is damaged, or for another key."""
        try:
            text = zlib.decompress(self._agree(sealed.public_key).decrypt(sealed.content))
            return msgspec.json.decode(text, type=Inventory)
        except (InvalidToken, zlib.error, msgspec.DecodeError) as problem:
            raise ValueError(repr(problem)) from None

    def _agree(self, peer: str) -> Fernet:
        shared = self._private.exchange(X25519PublicKey.from_public_bytes(bytes.fromhex(peer)))
        return Fernet(urlsafe_b64encode(HKDF(SHA256(), len(shared), salt=None, info=b"hacore drill").derive(shared)))


def take_inventory(host: LocalHost, services: Mapping[str, Resource], *, is_active: bool) -> Inventory:
    """Return the findings about services that stay together. On their active node, no start is checked."""
    inspections = []
    for sid, resource in services.items():
        for position, part in enumerate(host.list_parts(sid, resource.config)):
            name, has_provider = part.sid.partition(":")[2], position > 0 or len(services) > 1
            is_needed = name not in {*resource.optional_members, *resource.stopped_members}
            inspection = _PartInspection(host, part, has_provider=has_provider, is_needed=is_needed)
            checks = [resource.member_health.get(name, {})]
            if position == 0:
                checks.append(resource.health)
            inspection.list_requirements([check["command"] for check in checks if check.get("command")])
            inspections.append(inspection)
    provided = {path for inspection in inspections for path in inspection.list_provided()}
    for inspection in inspections:
        inspection.examine(provided, is_active=is_active)
    return {inspection.part.sid: inspection.inventory for inspection in inspections}


class _PartInspection:
    """Fills the inventory of one part. ``has_provider``: other parts may start first, and provide what it lacks."""

    def __init__(self, host: LocalHost, part: Part, *, has_provider: bool, is_needed: bool) -> None:
        self.part, self.inventory = part, PartInventory(is_needed=is_needed)
        self._host, self._has_provider = host, has_provider
        self._requirements: list[Requirement] = []
        self._provided = set[str]()
        self._needed_disk = ""
        """A path that the part uses, and that another part provides."""

    def list_requirements(self, health_commands: list[str]) -> None:
        with self._remark_on_error():
            self._requirements.extend(self._get_driver().list_requirements(*self.part))
            for command in health_commands:
                self._requirements.extend(list_command_requirements(self.part.sid, command))
            self.inventory.is_complete = True

    def list_provided(self) -> list[str]:
        paths = [it.name for it in self._requirements if it.kind == "provided"]
        return [*map(os.path.normpath, paths), *map(os.path.realpath, paths)]

    def examine(self, provided: set[str], *, is_active: bool) -> None:
        self._provided = provided
        # Of several requirements with one name, the first is examined.
        for requirement in sorted(self._requirements, key=lambda it: (not it.is_certain, it.kind == "path")):
            if requirement.kind != "provided":
                self._examine_requirement(requirement)
        if is_active:
            self._find_risks()
        else:
            self._check_start()

    def _get_driver(self) -> Inspectable:
        if not isinstance(driver := self._host.get_driver(self.part.sid), Inspectable):
            raise UnverifiableError("its type does not list what it needs")
        return driver

    def _examine_requirement(self, requirement: Requirement) -> None:
        label = f"the user {requirement.name}" if requirement.kind == "user" else _make_printable(requirement.name)
        if label in self.inventory.found or label in self.inventory.reported:
            return
        if len(self.inventory.found) >= MAX_FILES:
            self.inventory.is_complete = False
            self._add_remark("unverified", f"it has more than {MAX_FILES} files, so they are not compared")
            return
        try:
            if not self._is_provided(requirement, label):
                self._read(requirement, label)
        except SecretFileError as problem:
            self._report(label, "not_ready", f"cannot read the secret in {problem}")
        except OSError as problem:
            self._report(label, "unverified", f"cannot read {label}: {problem.strerror}")

    def _is_provided(self, requirement: Requirement, label: str) -> bool:
        """Whether the requirement moves with the services. Of a link to such a place, the target is recorded."""
        if not requirement.name.startswith("/"):
            return False
        path, target = Path(requirement.name), Path(os.path.realpath(requirement.name))
        disk = next((it for place in (path, target) for it in sorted(self._provided) if place.is_relative_to(it)), "")
        if disk and disk not in self.list_provided():
            self._needed_disk = disk
        if disk and not path.is_relative_to(disk):
            self.inventory.found[label] = Fingerprint("provided", _make_printable(disk))
        return bool(disk)

    def _read(self, requirement: Requirement, label: str) -> None:
        path = Path(requirement.name)
        if point := find_unmounted(requirement.name):
            self._report(label, "unverified", f"{point} of /etc/fstab is not mounted")
        elif (value := read_fingerprint(requirement)) is not None:
            self.inventory.found[label] = Fingerprint(requirement.kind, value)
            if requirement.kind == "file" and path.is_dir():
                for entry in sorted(path.iterdir()):
                    is_linked_tree = entry.is_symlink() and entry.is_dir()
                    self._examine_requirement(Requirement("path" if is_linked_tree else "file", str(entry)))
        elif requirement.kind == "device" and any(disk.startswith("/dev/") for disk in self._provided):
            self._report(label, "unverified", f"{label} is missing, but another member may activate it")
        elif requirement.is_certain:
            problem = "is missing or not executable" if requirement.kind == "program" else "is missing"
            self._report(label, "not_ready", f"{label} {problem}")
        else:
            self.inventory.absent.add(label)

    def _find_risks(self) -> None:
        was_complete, self.inventory.is_complete = self.inventory.is_complete, False
        with self._remark_on_error():
            for risk in self._get_driver().list_risks(*self.part):
                is_on_own_disk = any(re.search(rf" {re.escape(disk)}[/, ]", risk) for disk in self._provided)
                if not is_on_own_disk:
                    self.inventory.risks.append(_make_printable(risk))
            self.inventory.is_complete = was_complete

    def _check_start(self) -> None:
        with self._remark_on_error():
            if refusal := self._host.get_driver(self.part.sid).check_starters(*self.part).explain(self.part.sid):
                self._add_remark("not_ready", refusal)
        with self._remark_on_error():
            self._get_driver().check_prerequisites(*self.part)
            self._get_driver().check_standby(*self.part, lacks_data=bool(self._needed_disk))
        if self._needed_disk:
            self._add_remark("ready", f"it uses {self._needed_disk}, which moves with it, and which only a move tests")

    @contextmanager
    def _remark_on_error(self) -> Iterator[None]:
        try:
            yield
        except (UnverifiableError, HelperTimeoutError) as problem:
            self._add_remark("unverified", str(problem))
        except (NotProvisionedError, NoSuchServiceError, DriverUnavailableError) as problem:
            self._add_remark("not_ready", str(problem))
        except ServiceError as problem:
            if self._has_provider:
                self._add_remark("unverified", f"{problem}; that may change once the services before it run")
            else:
                self._add_remark("not_ready", str(problem))
        except Exception as problem:  # one driver must not prevent the checks of others
            self._add_remark("unverified", f"its check has failed: {problem!r}")

    def _report(self, label: str, verdict: Readiness, text: str) -> None:
        self.inventory.reported.add(label)
        self._add_remark(verdict, text)

    def _add_remark(self, verdict: Readiness, text: str) -> None:
        prefix = f"{self.part.sid}: "
        remark = NodeRemark(verdict, _make_printable(prefix + text.removeprefix(prefix)))
        if remark not in self.inventory.remarks:
            self.inventory.remarks.append(remark)


def _make_printable(text: str) -> str:
    return text if text.isprintable() else ascii(text)[1:-1]


def _cancel(*_: object) -> None:
    raise CancelledError  # which also kills an agent that hangs


def main() -> None:
    """Print the sealed inventory for the job in the environment."""
    signal.signal(signal.SIGTERM, _cancel)
    job = msgspec.json.decode(os.environ.pop(INSPECTION_VARIABLE), type=InspectionJob)
    try:
        inventory = take_inventory(LocalHost(Path(job.home), job.node), job.services, is_active=job.is_active)
    except ServiceError as problem:  # such as a missing plug-in
        inventory = {min(job.services): PartInventory(remarks=[NodeRemark("not_ready", str(problem))])}
    sys.stdout.buffer.write(msgspec.json.encode(OneTimeKey.seal(inventory, job.public_key)))


if __name__ == "__main__":
    main()
