"""Prepares etcd for a new cluster, and creates its users."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from typing import Literal

from msgspec import Struct

from hacore.admin.machine.processes import is_active
from hacore.admin.machine.unit_files import has_usable_etcd_unit, install_etcd_unit
from hacore.core.documents.document_keys import SECRET_KEY
from hacore.core.errors import RefusedError, StoreError
from hacore.core.membership.etcd_member import DATA_DIRECTORY, ETCD_DIRECTORY, HEADING, SETTINGS_FILE
from hacore.core.membership.machine_requests import CLIENT_PORT, ReadFile
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux.external_programs import try_program
from hacore.node.config.directory import OPERATOR_TIMEOUT_S
from hacore.node.config.store_backends import EtcdBackend, read_password
from hacore.node.runtime.member_host import run_steps
from hacore.node.stores.encoding import leave_out_key, prefix_range
from hacore.node.stores.etcd import EtcdStore
from hacore.node.stores.etcd_admin import Call, EtcdAdmin

PACKAGE_DATA_DIRECTORY = Path("/var/lib/etcd/default")
"""The data of the etcd that the package starts at its installation, on the loopback interface."""


USE_EXISTING_ADVICE = 'to use an existing etcd, see "An existing etcd" in docs/install.md'


def has_etcd_authority_of(directory: Path) -> bool:
    """Whether the etcd member trusts the same authorities as the client in ``directory``."""
    path = Path(ETCD_DIRECTORY, "ca.pem")
    return path.exists() and path.read_bytes() == (directory / "ca.pem").read_bytes()


def prepare_etcd(directory: Path) -> None:
    """Give etcd a unit if it needs one. Raises RefusedError unless etcd is installed, and has no settings or keys."""
    settings = run_steps(directory, iter(ReadFile(SETTINGS_FILE)))
    if settings.startswith(HEADING):
        raise RefusedError(
            f"etcd on this machine belongs to an earlier cluster; if you no longer need {DATA_DIRECTORY}, "
            'remove that etcd as "Removal" in docs/install.md shows, and install it again'
        )
    if any(line.strip() and not line.lstrip().startswith("#") for line in settings.splitlines()):
        raise RefusedError(f"etcd is already configured in {SETTINGS_FILE}, and was not changed; {USE_EXISTING_ADVICE}")
    if Path(DATA_DIRECTORY).exists():
        raise RefusedError(f"{DATA_DIRECTORY} has the data of an earlier cluster; move it away if you do not need it")
    if not has_usable_etcd_unit():
        install_etcd_unit()
    elif (is_active("etcd") or PACKAGE_DATA_DIRECTORY.exists()) and not _has_never_written():
        raise RefusedError(f"the etcd on this machine is in use, and was not changed; {USE_EXISTING_ADVICE}")


def _has_never_written() -> bool:
    """Whether the package's etcd answers without a password, and still has its first revision."""
    with ExitStack() as stack, suppress(StoreError):
        if not is_active("etcd"):
            stack.callback(try_program, "systemctl", "stop", "etcd")
            try_program("systemctl", "start", "etcd")
        store = stack.enter_context(closing(EtcdStore((f"http://127.0.0.1:{CLIENT_PORT}",), OPERATOR_TIMEOUT_S)))
        answer = store.read(("",))
        return isinstance(answer, Snapshot) and answer.revision == 1
    return False


class EtcdUser(Struct, frozen=True):
    """A user, with a role of the same name that has this access to the ranges of keys, each a start and an end."""

    password: str
    access: Literal["READ", "READWRITE"]
    ranges: Sequence[tuple[bytes, bytes]]


def _add_user(call: Call, name: str, user: EtcdUser) -> None:
    if name not in call("auth/user/list", {}).get("users", ()):
        call("auth/user/add", {"name": name, "password": user.password, "options": {}})
    if name not in call("auth/role/list", {}).get("roles", ()):
        call("auth/role/add", {"name": name})
    for start, end in user.ranges:
        keys = {"key": b64encode(start).decode(), "range_end": b64encode(end).decode()}
        call("auth/role/grant", {"name": name, "perm": {"permType": user.access, **keys}})
    call("auth/user/grant", {"user": name, "role": name})


def list_users(backend: EtcdBackend, directory: Path) -> dict[str, EtcdUser]:
    """Return both users of hacore.toml, each with the permissions that it needs. Raises StoreError."""
    keys = prefix_range(backend.prefix)
    readable = leave_out_key(keys, (backend.prefix + SECRET_KEY).encode())
    return {
        backend.user: EtcdUser(_read_new_password(directory / backend.password_file), "READWRITE", [keys]),
        backend.metrics_user: EtcdUser(_read_new_password(directory / backend.metrics_password_file), "READ", readable),
    }


def _read_new_password(path: Path) -> str:
    """Return a password that an etcd user is going to get. Raises StoreError, also for an empty one."""
    if password := read_password(path):
        return password
    raise StoreError(f"the password's file {path} is empty", "write the password into it")


def _can_log_in(password: str, refusal: str, call: Call) -> bool:
    """Whether etcd accepts this password of root. Raises StoreError for another error than ``refusal``."""
    try:
        call("auth/authenticate", {"name": "root", "password": password})
    except StoreError as problem:
        if refusal not in str(problem):
            raise
        return False
    return True


def set_up_users(admin: EtcdAdmin, users: Mapping[str, EtcdUser]) -> None:
    """Create root and these users, and enable authentication. Nothing is changed if it is enabled already."""

    def set_up(call: Call) -> None:
        if _can_log_in(admin.root_password, "authentication is not enabled", call):
            return
        for name, user in {"root": EtcdUser(admin.root_password, "READWRITE", ()), **users}.items():
            _add_user(call, name, user)
        call("auth/enable", {})

    admin.retry("create etcd's users", set_up, logs_in=False)


def change_passwords(admin: EtcdAdmin, users: Mapping[str, EtcdUser], root_password: str) -> None:
    """Give the users their passwords, and then root. ``admin`` has root's old one, which may have been replaced."""

    def change(call: Call) -> None:
        for name, user in users.items():
            call("auth/user/changepw", {"name": name, "password": user.password})
        call("auth/user/changepw", {"name": "root", "password": root_password})

    is_changed = partial(_can_log_in, root_password, "authentication failed")
    if root_password == admin.root_password or not admin.retry("check root's password", is_changed, logs_in=False):
        admin.retry("change etcd's passwords", change)
