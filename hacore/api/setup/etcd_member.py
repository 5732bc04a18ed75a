"""This machine's member of etcd, which Debian's package etcd-server runs. docs/etcd.md explains its settings."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from hacore.api.setup.system import has_unit, is_active, run_systemctl, start_unit
from hacore.config.credentials import ETCD_DIRECTORY, MEMBER_NAME
from hacore.config.directory import OPERATOR_TIMEOUT_S
from hacore.drivers.stores import StoreError
from hacore.drivers.stores.etcd import EtcdStore
from hacore.errors import RefusedError
from hacore.linux.file_access import replace_file
from hacore.protocol.requests import Snapshot

CLIENT_PORT, PEER_PORT = 2379, 2380
SETTINGS_FILE = Path("/etc/default/etcd")
DATA_DIRECTORY = Path("/var/lib/etcd/hacore")
PACKAGE_DATA_DIRECTORY = Path("/var/lib/etcd/default")
"""The data of the etcd that the package starts at its installation, on the loopback interface."""
USE_EXISTING_ADVICE = 'to use an existing etcd, see "An existing etcd" in docs/deploy.md'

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
UNIT_FILE = Path("/etc/systemd/system/etcd.service.d/hacore.conf")
UNIT_SETTINGS = b"""\
# Written by hacore. etcd exits if its address is not up yet, and the package's unit would not start it again.
[Unit]
After=network-online.target
StartLimitIntervalSec=0

[Service]
Restart=always
RestartSec=2
"""


def format_url(address: str, port: int) -> str:
    return f"https://[{address}]:{port}" if ":" in address else f"https://{address}:{port}"


def is_configured() -> bool:
    """Whether hacore has written etcd's settings."""
    return _read_settings().startswith(HEADING)


def has_data() -> bool:
    """Whether the member has started before. etcd creates its log last, and atomically."""
    return (DATA_DIRECTORY / "member" / "wal").exists()


def has_authority_of(directory: Path) -> bool:
    """Whether the member trusts the same authorities as the client in ``directory``."""
    path = ETCD_DIRECTORY / "ca.pem"
    return path.exists() and path.read_bytes() == (directory / "ca.pem").read_bytes()


def check_unused() -> None:
    """Raise RefusedError unless etcd is installed, and has neither settings nor keys."""
    if not has_unit("etcd"):
        raise RefusedError("etcd is not installed; run `apt-get install etcd-server etcd-client`")
    if is_configured():
        raise RefusedError(
            f"etcd on this machine belongs to an earlier cluster; if you no longer need {DATA_DIRECTORY}, "
            "run `apt-get purge etcd-server`, and install that package again"
        )
    if any(line.strip() and not line.lstrip().startswith("#") for line in _read_settings().splitlines()):
        raise RefusedError(f"etcd is already configured in {SETTINGS_FILE}, and was not changed; {USE_EXISTING_ADVICE}")
    if DATA_DIRECTORY.exists():
        raise RefusedError(f"{DATA_DIRECTORY} has the data of an earlier cluster; move it away if you do not need it")
    if (is_active("etcd") or PACKAGE_DATA_DIRECTORY.exists()) and not _has_never_written():
        raise RefusedError(f"the etcd on this machine is in use, and was not changed; {USE_EXISTING_ADVICE}")


def start(name: str, address: str, peer_urls: Mapping[str, str]) -> None:
    """Start the member of the cluster with these members, by name. If it is the only one, it creates the cluster.

    Raises OperationFailedError.
    """
    is_new = not has_data()
    if is_new:
        settings = SETTINGS.format(
            name=name,
            data=DATA_DIRECTORY,
            client_url=format_url(address, CLIENT_PORT),
            peer_url=format_url(address, PEER_PORT),
            cluster=",".join(f"{member}={url}" for member, url in peer_urls.items()),
            state="new" if len(peer_urls) == 1 else "existing",
            files=ETCD_DIRECTORY,
            member_name=MEMBER_NAME,
        )
        replace_file(SETTINGS_FILE, (HEADING + settings).encode(), 0o644)
    UNIT_FILE.parent.mkdir(parents=True, exist_ok=True)
    replace_file(UNIT_FILE, UNIT_SETTINGS, 0o644)
    start_unit("etcd", restart=is_new)
    if not has_joined():  # otherwise the first member would create an empty cluster if it ever lost its data
        replace_file(SETTINGS_FILE, _read_settings().replace("_STATE=new", "_STATE=existing").encode(), 0o644)


def has_joined() -> bool:
    """Whether the settings are those of a member of an existing cluster."""
    return "_STATE=existing" in _read_settings()


def _read_settings() -> str:
    return SETTINGS_FILE.read_text() if SETTINGS_FILE.exists() else ""


def _has_never_written() -> bool:
    """Whether the package's etcd answers without a password, and still has its first revision."""
    with ExitStack() as stack, suppress(StoreError):
        if not is_active("etcd"):
            stack.callback(run_systemctl, "stop", "etcd")
            run_systemctl("start", "etcd")
        store = stack.enter_context(closing(EtcdStore((f"http://127.0.0.1:{CLIENT_PORT}",), OPERATOR_TIMEOUT_S)))
        answer = store.read(("",))
        return isinstance(answer, Snapshot) and answer.revision == 1
    return False
