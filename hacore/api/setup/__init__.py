"""Sets up an empty machine: as the first node of a cluster, as a further node, or as a witness.

This module has the steps that ``hacore create`` and ``hacore join`` share: the machine's units, its watchdog, its etcd
etcd member, and the start of its node. Debian's package etcd-server runs etcd; docs/etcd.md explains the settings.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import NamedTuple, TypeAlias

from hacore.api.doctor import run_checks
from hacore.api.store_access import connect_store, read
from hacore.config.credentials import ETCD_DIRECTORY, ETCD_MEMBER_NAME
from hacore.config.directory import OPERATOR_TIMEOUT_S, POLL_INTERVAL_S
from hacore.config.machine import SYSTEM_DIRECTORY, load_config
from hacore.config.store_backends import EtcdBackend
from hacore.drivers.services.execution import wait_until
from hacore.drivers.stores.etcd import EtcdStore
from hacore.drivers.stores.etcd_admin import EtcdAdmin
from hacore.drivers.stores.etcd_connection import TlsFiles
from hacore.drivers.watchdogs import watchdog_info
from hacore.drivers.watchdogs.watchdog_device import choose_default, is_trusted
from hacore.errors import OperationFailedError, RefusedError, StoreError
from hacore.explain.cluster_view import ClusterView
from hacore.explain.findings import Finding, FindingCode
from hacore.linux.clock import time_of_day_s
from hacore.linux.file_access import replace_file
from hacore.protocol.requests import Snapshot
from hacore.runtime.lease_messages import listener_key

MODULE_FILE = Path("/etc/systemd/system/hacore.service.d/watchdog.conf")
MODULE_SETTINGS = """\
# Written by hacore. /etc/modules-load.d would skip a module that the distribution has blacklisted.
[Service]
ExecStartPre=-modprobe {module}
"""


def check_system(directory: Path) -> None:
    """Raise RefusedError unless this process can set up the units."""
    if os.geteuid() != 0:
        raise RefusedError("setting up a machine needs root; run this with sudo")
    if directory.resolve() != SYSTEM_DIRECTORY.resolve():
        raise RefusedError(f"hacore.service uses {SYSTEM_DIRECTORY}, not {directory}; add -C {SYSTEM_DIRECTORY}")
    if not has_unit("hacore"):
        raise RefusedError("systemd has no hacore.service; install it as docs/deploy.md shows")


def run_systemctl(*words: str) -> bool:
    """Return whether the command succeeds."""
    return _succeeds("systemctl", *words)


def has_unit(name: str) -> bool:
    return run_systemctl("cat", name)


def is_active(unit: str) -> bool:
    return run_systemctl("is-active", unit)


def start_unit(unit: str, *, restart: bool = False) -> None:
    """Start a unit now and at every boot. Raises OperationFailedError."""
    verb = "restart" if restart else "start"
    for words in (("daemon-reload",), ("enable", unit), (verb, unit)):
        if not run_systemctl(*words):
            raise OperationFailedError(
                f"`systemctl {' '.join(words)}` failed; see `journalctl -u {unit}`, then repeat this command"
            )


def load_watchdog_module() -> str:
    """Load the best module that gives this machine a watchdog, now and at each start of hacore, and return its name.

    Returns "" if the machine has a hardware watchdog already, or if no module helps, which the doctor then reports.
    """
    if (watchdog := _find_trusted_watchdog()) and (MODULE_FILE.exists() or not watchdog.is_softdog):
        return ""
    MODULE_FILE.parent.mkdir(parents=True, exist_ok=True)
    for module in watchdog_info.driver_modules(watchdog_info.SYSTEM_ROOT):
        replace_file(MODULE_FILE, MODULE_SETTINGS.format(module=module).encode(), 0o644)  # first: we may be interrupted
        watchdog = _find_trusted_watchdog() if _succeeds("modprobe", module) else None
        if watchdog and (module == "softdog" or not watchdog.is_softdog):
            return module
    MODULE_FILE.unlink()
    return ""


def _find_trusted_watchdog() -> watchdog_info.WatchdogInfo | None:
    watchdog = choose_default(watchdog_info.find_watchdogs(watchdog_info.SYSTEM_ROOT))
    return watchdog if watchdog and is_trusted(watchdog) else None


def _succeeds(*command: str) -> bool:
    with suppress(FileNotFoundError):
        return subprocess.run(command, capture_output=True, check=False).returncode == 0
    return False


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


def is_etcd_configured() -> bool:
    """Whether hacore has written etcd's settings."""
    return _read_settings().startswith(HEADING)


def has_etcd_data() -> bool:
    """Whether the etcd member has started before. etcd creates its log last, and atomically."""
    return (DATA_DIRECTORY / "member" / "wal").exists()


def has_etcd_authority_of(directory: Path) -> bool:
    """Whether the etcd member trusts the same authorities as the client in ``directory``."""
    path = ETCD_DIRECTORY / "ca.pem"
    return path.exists() and path.read_bytes() == (directory / "ca.pem").read_bytes()


def check_etcd_unused() -> None:
    """Raise RefusedError unless etcd is installed, and has neither settings nor keys."""
    if not has_unit("etcd"):
        raise RefusedError("etcd is not installed; run `apt-get install etcd-server etcd-client`")
    if is_etcd_configured():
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
        replace_file(SETTINGS_FILE, (HEADING + settings).encode(), 0o644)
    UNIT_FILE.parent.mkdir(parents=True, exist_ok=True)
    replace_file(UNIT_FILE, UNIT_SETTINGS, 0o644)
    start_unit("etcd", restart=is_new)
    if not has_etcd_joined():  # otherwise the first etcd member would create an empty cluster if it ever lost its data
        replace_file(SETTINGS_FILE, _read_settings().replace("_STATE=new", "_STATE=existing").encode(), 0o644)


def has_etcd_joined() -> bool:
    """Whether the settings are those of an etcd member of an existing cluster."""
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


Report: TypeAlias = Callable[[str], object]

START_TIMEOUT_S = 120.0
FAULT_TOLERANT_ETCD_MEMBERS = 3
"""The fewest members of etcd that keep their quorum without one of them."""
ABOUT_OTHER_MACHINES = {FindingCode.ETCD_MEMBER_DOWN, FindingCode.PEERS_NO_ADDRESS}
"""Warnings that are expected until all machines have joined."""


class Setup(NamedTuple):
    """A machine that has been set up. A witness has no ``node``; an existing store has no ``etcd_members``."""

    node: str | None
    etcd_members: list[str]
    warnings: list[Finding]


def open_admin(directory: Path, endpoints: list[str], root_password: str) -> EtcdAdmin:
    """Return the administration of etcd, with the certificates that :mod:`hacore.config.credentials` installs."""
    return EtcdAdmin(
        endpoints, TlsFiles(*(directory / name for name in ("ca.pem", "client.pem", "client.key"))), root_password
    )


def start_node(directory: Path, etcd_members: list[str], report: Report) -> Setup:
    """Start this machine's node, and wait until it is online. Raises RefusedError if a check of the doctor fails."""
    config = load_config(directory)
    if config.watchdog.device == "auto" and not is_active("hacore") and (module := load_watchdog_module()):
        report(f"loaded the watchdog's kernel module {module}")
    report("running the doctor")
    if failures := [f"{found.text}; {found.fix}" for found in run_checks(directory) if found.level == "fail"]:
        raise RefusedError(f"{'. '.join(failures)}. Then repeat this command")
    report("starting hacore")
    start_unit("hacore")
    if not wait_until(lambda: has_joined(directory, config.node), START_TIMEOUT_S, POLL_INTERVAL_S):
        raise OperationFailedError(f"{config.node} is not online after {START_TIMEOUT_S:g} s; see journalctl -u hacore")
    return summarise(directory, etcd_members)


def summarise(directory: Path, etcd_members: list[str]) -> Setup:
    """Return the result for this machine, with the findings of the doctor."""
    config = load_config(directory)
    is_incomplete = isinstance(config.store, EtcdBackend) and len(etcd_members) < len(config.store.endpoints)
    expected = ABOUT_OTHER_MACHINES if is_incomplete else set()
    warnings = [found for found in run_checks(directory) if found.level != "ok" and found.code not in expected]
    return Setup(config.node or None, sorted(etcd_members), warnings)


def has_joined(directory: Path, node: str) -> bool:
    """Whether the node is online, and its CRM has published the addresses that the doctor checks."""
    with suppress(StoreError), connect_store(directory) as store:
        snapshot = read(store)
        return ClusterView(snapshot, time_of_day_s()).is_online(node) and snapshot[listener_key(node)].revision > 0
    return False
