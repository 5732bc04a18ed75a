"""This machine's etcd member: its settings and its data, how it joins, and how it is forced to continue alone.

Debian's package etcd-server runs it; docs/etcd.md explains the settings. Each step can be repeated after an
interruption. Steps raise OperationFailedError, StoreError and OSError.
"""

from __future__ import annotations

import fcntl
import os
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from itertools import count
from pathlib import Path
from urllib.parse import urlsplit

from msgspec.structs import replace

from hacore.core.errors import RefusedError, StoreError
from hacore.core.protocol.requests import Snapshot
from hacore.linux.file_access import open_lock_file, replace_file, sync_directory
from hacore.linux.systemd_units import (
    control_unit,
    start_unit,
    stop_unit,
)
from hacore.node.config.directory import OPERATOR_TIMEOUT_S
from hacore.node.config.machine import load_config
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.stores import Store
from hacore.node.stores.etcd_admin import EtcdAdmin, EtcdMember, read_known_members
from hacore.node.stores.etcd_connection import TlsFiles

CLIENT_PORT, PEER_PORT = 2379, 2380
ETCD_DIRECTORY = Path("/etc/etcd")
ETCD_MEMBER_NAME = "hacore-etcd-member"
"""A name in the certificates of etcd's members only. They accept no other certificate on their port for peers, where
etcd asks for no password."""
SETTINGS_FILE = Path("/etc/default/etcd")
DATA_DIRECTORY = Path("/var/lib/etcd/hacore")

HEADING = "# The etcd member of a hacore cluster. hacore does not change this file once the member has started.\n"
SETTINGS = """\
ETCD_NAME={name}
ETCD_DATA_DIR={data}
ETCD_LISTEN_CLIENT_URLS={client_url}
ETCD_ADVERTISE_CLIENT_URLS={client_url}
ETCD_LISTEN_PEER_URLS={peer_url}
ETCD_INITIAL_ADVERTISE_PEER_URLS={peer_url}
ETCD_INITIAL_CLUSTER={cluster}
ETCD_INITIAL_CLUSTER_STATE={state}
ETCD_CERT_FILE={files}/member.pem
ETCD_KEY_FILE={files}/member.key
ETCD_TRUSTED_CA_FILE={files}/ca.pem
ETCD_CLIENT_CERT_AUTH=true
ETCD_PEER_CERT_FILE={files}/member.pem
ETCD_PEER_KEY_FILE={files}/member.key
ETCD_PEER_TRUSTED_CA_FILE={files}/ca.pem
ETCD_PEER_CLIENT_CERT_AUTH=true
ETCD_PEER_CERT_ALLOWED_HOSTNAME={member_name}
ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION=true
ETCD_BCRYPT_COST=4
ETCD_PRE_VOTE=true
ETCD_ELECTION_TIMEOUT=500
ETCD_HEARTBEAT_INTERVAL=50
ETCD_BACKEND_BATCH_INTERVAL=10s
ETCD_AUTO_COMPACTION_MODE=periodic
ETCD_AUTO_COMPACTION_RETENTION=10m
"""
IDENTITY_PREFIXES = ("ETCD_NAME=", "ETCD_LISTEN_CLIENT_U", "ETCD_LISTEN_PEER_", "ETCD_ADVERTISE_", "ETCD_INITIAL_")

STOP_TIMEOUT_S = 3.0
"""The stop of etcd 3.5.16 can hang, and systemd would wait 90 s. A takeover must survive a crash at any step anyway."""

FORCED_PORT = 2381
FORCED_SETTINGS = """\
# hacore is making this member continue alone. If that was interrupted, run `hacore recover`; do not delete this file.
ETCD_FORCE_NEW_CLUSTER=true
# Neither daemons nor the old members must reach it meanwhile.
ETCD_LISTEN_CLIENT_URLS={client_url}
ETCD_PEER_TRUSTED_CA_FILE=
# The database may have entries that the log has dropped. After a snapshot, new members copy the database instead.
ETCD_SNAPSHOT_COUNT=1
"""
MAY_BE_OLD = "# Its data may be old.\n"
DECISION_FILE = ETCD_DIRECTORY / "takeover"
HOLD_FILE, LOCK_FILE = Path("/run/hacore-etcd-held"), Path("/run/hacore-etcd.lock")
CURRENT_FILE = Path("/run/hacore-takeover/current.json")
"""Exists while the member of a pair is current."""

UNIT_FILE = Path("/etc/systemd/system/etcd.service.d/hacore.conf")
UNIT_SETTINGS = f"""\
# Written by hacore. etcd exits if its address is not up yet, and the package's unit would not start it again.
[Unit]
After=network-online.target
StartLimitIntervalSec=0
ConditionPathExists=!{HOLD_FILE}

[Service]
Restart=always
RestartSec=2
EnvironmentFile=-{DECISION_FILE}
"""


def format_url(address: str, port: int) -> str:
    return f"https://[{address}]:{port}" if ":" in address else f"https://{address}:{port}"


def is_etcd_configured() -> bool:
    """Whether hacore has written etcd's settings."""
    return read_settings_file().startswith(HEADING)


def has_etcd_data() -> bool:
    """Whether the etcd member has started before. etcd creates its log last, and atomically."""
    return (DATA_DIRECTORY / "member" / "wal").exists()


def start_etcd_member(name: str, address: str, peer_urls: Mapping[str, str]) -> None:
    """Start this machine's etcd member among ``peer_urls``, by name. If it is the only one, it creates the cluster.

    Raises OperationFailedError.
    """
    is_new = not has_etcd_data()
    if is_new:
        settings = SETTINGS.format(
            name=name,
            data=DATA_DIRECTORY,
            client_url=format_url(address, CLIENT_PORT),
            peer_url=format_url(address, PEER_PORT),
            cluster=",".join(f"{peer}={url}" for peer, url in peer_urls.items()),
            state="new" if len(peer_urls) == 1 else "existing",
            files=ETCD_DIRECTORY,
            member_name=ETCD_MEMBER_NAME,
        )
        replace_file(SETTINGS_FILE, _keep_changed_settings(settings).encode(), 0o644)
    install_unit_settings()
    start_unit("etcd", restart=is_new)
    if not has_etcd_joined():  # otherwise the first etcd member would create an empty cluster if it ever lost its data
        replace_file(SETTINGS_FILE, read_settings_file().replace("_STATE=new", "_STATE=existing").encode(), 0o644)


def _keep_changed_settings(settings: str) -> str:
    """Return the new file. A member that joins again gets only new URLs, and so keeps an operator's changes."""
    if not is_etcd_configured():
        return HEADING + settings
    kept = [line for line in read_settings_file().splitlines() if not line.startswith(IDENTITY_PREFIXES)]
    return "\n".join([*kept, *(line for line in settings.splitlines() if line.startswith(IDENTITY_PREFIXES)), ""])


def install_unit_settings() -> None:
    """Write the drop-in of etcd's unit. It takes effect when systemd reloads its units."""
    UNIT_FILE.parent.mkdir(parents=True, exist_ok=True)
    replace_file(UNIT_FILE, UNIT_SETTINGS.encode(), 0o644)
    sync_directory(UNIT_FILE.parent)


def has_etcd_joined() -> bool:
    """Whether the settings are those of an etcd member of an existing cluster."""
    return "_STATE=existing" in read_settings_file()


def read_settings_file() -> str:
    return SETTINGS_FILE.read_text() if SETTINGS_FILE.exists() else ""


# ------------------------------------------------------------------------------------------------ asking members


def load_backend(directory: Path) -> EtcdBackend:
    """Return the store in hacore.toml. Raises RefusedError unless it is etcd."""
    backend = load_config(directory).store
    if not isinstance(backend, EtcdBackend):
        raise RefusedError(f"{directory} has no cluster on etcd; see `hacore create --help`")
    return backend


def find_host(url: str) -> str:
    return urlsplit(url).hostname or ""


def read_setting(name: str) -> str:
    """Return one of the member's settings; "" if hacore has set up no member."""
    lines = read_settings_file().splitlines() if is_etcd_configured() else []
    return dict(line.partition("=")[::2] for line in lines).get(name, "")


def read_own_address() -> str:
    return find_host(read_setting("ETCD_INITIAL_ADVERTISE_PEER_URLS"))


def read_root_password(directory: Path) -> str:
    """Return the password of etcd's user root, which is kept with the authority. Raises OSError."""
    return (directory / "authority" / "root-password").read_text().rstrip("\n")


def open_admin(directory: Path, endpoints: Sequence[str], root_password: str = "") -> EtcdAdmin:
    """Return the administration of etcd, with the files that :mod:`hacore.admin.machine.credentials` installs."""
    tls = TlsFiles(*(directory / name for name in ("ca.pem", "client.pem", "client.key")))
    return EtcdAdmin(endpoints, tls, root_password or read_root_password(directory))


def open_member(directory: Path, address: str, timeout_s: float, port: int = CLIENT_PORT) -> Store:
    """Open the store through one member only."""
    return replace(load_backend(directory), endpoints=(format_url(address, port),)).open(directory, timeout_s)


def has_quorum(directory: Path, address: str) -> bool:
    """Whether the member at this address confirms a call."""
    with suppress(StoreError), closing(open_member(directory, address, OPERATOR_TIMEOUT_S)) as store:
        return isinstance(store.read(()), Snapshot)
    return False


def ask_for_members(address: str) -> list[EtcdMember]:
    """Return the members that the one at this address has on record, also without a quorum; none if it is silent."""
    tls = TlsFiles(*(ETCD_DIRECTORY / name for name in ("ca.pem", "member.pem", "member.key")))
    return read_known_members(format_url(address, PEER_PORT), tls, OPERATOR_TIMEOUT_S)


def is_only_voter(address: str) -> bool:
    return [find_host(member.peer_url) for member in ask_for_members(address) if not member.is_learner] == [address]


def find_member(members: list[EtcdMember], address: str) -> EtcdMember | None:
    return next((member for member in members if member.peer_url == format_url(address, PEER_PORT)), None)


# ------------------------------------------------------------------------------------------------------- joining


@contextmanager
def lock_member() -> Iterator[None]:
    """Wait until no other command or takeover changes the member, and exclude them meanwhile."""
    with os.fdopen(open_lock_file(LOCK_FILE)) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def add_member(admin: EtcdAdmin, name: str, address: str) -> None:
    """Add the member as a learner, start it, and promote it."""
    # A member that has lost its data must get a new id: under the old one, it could vote twice in an election.
    peer_url = format_url(address, PEER_PORT)
    if not has_etcd_data() and (old := find_member(admin.list_members(), address)) and old.name:
        admin.remove(old.id)
    others = [member for member in admin.add_learner(peer_url) if member.peer_url != peer_url]
    start_etcd_member(name, address, {other.name or other.id: other.peer_url for other in others} | {name: peer_url})
    admin.promote(peer_url)


def put_data_aside(*, is_outdated: bool = False) -> Path:
    """Stop the member, rename its data, and return the new name. Of merely outdated data, only the last is kept."""
    CURRENT_FILE.unlink(missing_ok=True)
    stop_unit("etcd", STOP_TIMEOUT_S)
    clear_decision()  # first, because a forced start without data could create an empty cluster
    HOLD_FILE.unlink(missing_ok=True)
    if is_outdated:
        aside = DATA_DIRECTORY.with_suffix(".outdated")
        shutil.rmtree(aside, ignore_errors=True)
    else:
        numbered = (DATA_DIRECTORY.with_suffix(f".old{number}") for number in count(1))
        aside = next(path for path in numbered if not path.exists())
    DATA_DIRECTORY.rename(aside)
    sync_directory(aside.parent)
    return aside


# ----------------------------------------------------------------------------- the actions of the takeover table


def hold_member() -> None:
    HOLD_FILE.touch()
    stop_unit("etcd", STOP_TIMEOUT_S)


def release_member() -> None:
    sync_directory(DECISION_FILE.parent)  # the last step may have been interrupted before this
    HOLD_FILE.unlink(missing_ok=True)
    control_unit("start", "etcd", "--no-block")  # the start ends only with a quorum


def record_decision(*, may_be_old: bool) -> None:
    """Make each start force the member. ``may_be_old``: its data may lack confirmed writes."""
    text = FORCED_SETTINGS.format(client_url=format_url(read_own_address(), FORCED_PORT))
    if may_be_old:
        text += MAY_BE_OLD
    replace_file(DECISION_FILE, text.encode(), 0o644)
    sync_directory(DECISION_FILE.parent)


def may_be_old() -> bool:
    """Whether the recorded decision is to continue with data that may lack confirmed writes."""
    return MAY_BE_OLD in DECISION_FILE.read_text()


def force_member() -> None:
    sync_directory(DECISION_FILE.parent)  # the last step may have been interrupted before this
    HOLD_FILE.unlink(missing_ok=True)
    control_unit("start", "etcd")


def clear_decision() -> None:
    DECISION_FILE.unlink(missing_ok=True)
    sync_directory(DECISION_FILE.parent)
