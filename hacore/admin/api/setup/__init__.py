"""Sets up an empty machine: as the first node of a cluster, as a further node, or as a witness.

This module has the steps that ``cluster create`` and ``node join`` share, besides those of its etcd member.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec import Struct

from hacore.admin.api.doctor import run_checks
from hacore.admin.api.machine_checks import list_secret_files
from hacore.admin.api.node_queries import ask_peers
from hacore.admin.api.store_access import Report, connect_store, read
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.etcd_findings import FAULT_TOLERANT_ETCD_MEMBERS
from hacore.admin.machine.first_documents import POLL_INTERVAL_S
from hacore.admin.machine.processes import is_active
from hacore.admin.machine.template import format_config, write_config
from hacore.admin.machine.unit_files import install_own_units
from hacore.admin.machine.watchdog_tools import driver_modules
from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY, RULES, SETTINGS, machine_key
from hacore.core.documents.node_list import PAIR_SIZE
from hacore.core.documents.resources import resources_of
from hacore.core.documents.shape import ETCD_KEY
from hacore.core.documents.stored_format import list_outdated_nodes
from hacore.core.errors import HacoreError, OperationFailedError, RefusedError, StoreError
from hacore.core.findings.codes import Finding, WarningCode, refuse_failures
from hacore.core.membership.etcd_member import ETCD_DIRECTORY
from hacore.core.membership.unit_control import start_unit
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux.clock import time_of_day_s
from hacore.linux.external_programs import run_program, try_program
from hacore.linux.file_access import make_private_directory, replace_file, replace_private
from hacore.node.config.machine import CONFIG_NAME, SYSTEM_DIRECTORY, URLS_FILE, has_authority, load_config
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.runtime.member_host import run_steps
from hacore.node.watchdogs import watchdog_info
from hacore.node.watchdogs.watchdog_device import choose_default, is_trusted
from hacore.services.execution import poll, wait_until

MODULE_FILE = Path("/etc/systemd/system/hacore.service.d/watchdog.conf")
MODULE_SETTINGS = """\
# Written by hacore. /etc/modules-load.d would skip a module that the distribution has blacklisted.
[Service]
ExecStartPre=-modprobe {module}
"""


def prepare_system(directory: Path) -> None:
    """Install hacore's units if systemd lacks them. Raises RefusedError unless this process can set up the units."""
    if os.geteuid() != 0:
        raise RefusedError("setting up a machine needs root; run this with sudo")
    if directory.resolve() != SYSTEM_DIRECTORY.resolve():
        raise RefusedError(f"hacore.service uses {SYSTEM_DIRECTORY}, not {directory}; add -C {SYSTEM_DIRECTORY}")
    if not try_program("systemctl", "cat", "hacore"):
        install_own_units()


def load_watchdog_module() -> str:
    """Load the best module that gives this machine a watchdog, now and at each start of hacore, and return its name.

    Returns "" if the machine has a hardware watchdog already, or if no module helps, which the doctor then reports.
    """
    if (watchdog := _find_trusted_watchdog()) and (MODULE_FILE.exists() or not watchdog.is_softdog):
        return ""
    MODULE_FILE.parent.mkdir(parents=True, exist_ok=True)
    for module in driver_modules(watchdog_info.SYSTEM_ROOT):
        replace_file(MODULE_FILE, MODULE_SETTINGS.format(module=module).encode(), 0o644)  # first: we may be interrupted
        watchdog = _find_trusted_watchdog() if try_program("modprobe", module) else None
        if watchdog and (module == "softdog" or not watchdog.is_softdog):
            return module
    MODULE_FILE.unlink()
    return ""


def _find_trusted_watchdog() -> watchdog_info.WatchdogInfo | None:
    watchdog = choose_default(watchdog_info.find_watchdogs(watchdog_info.SYSTEM_ROOT))
    return watchdog if watchdog and is_trusted(watchdog) else None


START_TIMEOUT_S, ANSWER_TIMEOUT_S, RETRY_INTERVAL_S = 120.0, 20.0, 2.0


class Setup(Struct, frozen=True):
    """A machine that has been set up. A witness has no ``node``; an existing store has no ``etcd_members``."""

    node: str | None
    etcd_members: list[str]
    warnings: list[Finding]
    is_pair: bool = False

    @property
    def lacks_machines(self) -> bool:
        """Whether more machines must join before the store survives the loss of one."""
        needed = PAIR_SIZE if self.is_pair else FAULT_TOLERANT_ETCD_MEMBERS
        return 0 < len(self.etcd_members) < needed


class CommonSettings(Struct, frozen=True):
    """What all machines need besides the store and the certificates. Invitations and backups have it."""

    notify: str = ""
    secrets: dict[str, bytes] = {}
    """The content of files, by their paths in the cluster's directory."""

    def __post_init__(self) -> None:
        if any(Path(name).is_absolute() or ".." in Path(name).parts for name in self.secrets):
            raise ValueError("it has a file outside the cluster's directory")
        if any("\0" in name or str(Path(name)) in {".", CONFIG_NAME} for name in self.secrets):
            raise ValueError("it has a file that cannot be a secret")

    @classmethod
    def read(cls, directory: Path, snapshot: Snapshot) -> CommonSettings:
        """Return this machine's settings, with the secrets that are in use and in ``directory``."""
        config, home = load_config(directory), directory.absolute()
        used = (home / URLS_FILE, *list_secret_files(snapshot))
        own = (path for path in used if path.is_relative_to(home) and path.is_file())
        return cls(config.notify, {str(path.relative_to(home)): path.read_bytes() for path in own})

    def install(self, directory: Path, node: str, endpoints: Sequence[str]) -> None:
        """Write the secrets and a node's hacore.toml, as far as they do not exist."""
        for name, content in self.secrets.items():
            if not (path := directory / name).exists():
                make_private_directory(path.parent)
                replace_private(path, content)
        if not (directory / CONFIG_NAME).exists():
            write_config(directory, format_config(directory, node=node, endpoints=endpoints, notify=self.notify))


def read_origin(directory: Path) -> str:
    """Return the command that has set this machine up, which alone may be repeated; "" for `hacore cluster create`."""
    path = directory / "origin"
    return path.read_text() if path.exists() else ""


def write_origin(directory: Path, origin: str) -> None:
    replace_private(directory / "origin", origin.encode())


def is_working_node(directory: Path) -> bool:
    """Whether this machine is a node that is online, and whose certificate and password the store accepts."""
    if not (has_authority(directory) and is_active("hacore")):
        return False
    node = load_config(directory).node
    return await_documents(directory, lambda seen: ClusterView(seen, time_of_day_s()).is_online(node), 0.0)


def read_setup_state(directory: Path) -> list[object]:
    """Return values of which at least one changes if a step of the set-up has an effect on machine or cluster.

    The steps are repeatable, and most of them do not report whether they were needed.
    """
    state: list[object] = []
    certificates = (directory / "client.pem", Path(ETCD_DIRECTORY, "member.pem"))
    for path in (directory / "origin", directory / CONFIG_NAME, *certificates):
        with suppress(OSError):
            state.append(path.read_bytes())
    # Each start of a unit has another id.
    state.append(
        run_program("systemctl", "show", "--property=InvocationID", "etcd", "hacore", "hacore-takeover").stdout
    )
    with suppress(HacoreError, OSError), connect_store(directory) as store:
        seen = read(store)
        keys = (MEMBERS, SETTINGS, RULES, ETCD_KEY, PAIR_KEY, machine_key(load_config(directory).node))
        state += [seen[key].value for key in keys]
        state.append(sorted(resources_of(seen)))
    return state


def finish_patiently(finish: Callable[[], Setup]) -> Setup:
    """Repeat a command's last steps while the store is slow, as it is on a busy machine whose member has just started.

    Raises OperationFailedError instead of the store's error, which may claim that nothing was changed.
    """
    for _ in poll(START_TIMEOUT_S, RETRY_INTERVAL_S):
        try:
            return finish()
        except StoreError as error:
            problem = error.problem
    raise OperationFailedError(f"the set-up is not complete: {problem}; repeat this command")


def start_node(directory: Path, etcd_members: list[str], report: Report) -> Setup:
    """Start this machine's node, and wait until it is online. Raises RefusedError if a check of the doctor fails."""
    config = load_config(directory)
    if config.watchdog.device == "auto" and not is_active("hacore") and (module := load_watchdog_module()):
        report(f"loaded the watchdog's kernel module {module}")
    if config.is_pair:
        run_steps(directory, start_unit("hacore-takeover"))
    report("running the doctor")
    try:
        # The device of a dead machine must not keep its successor from joining. The result has the warning.
        refuse_failures(it for it in run_checks(directory) if it.code is not WarningCode.FENCE_DEVICE_FAILED)
    except RefusedError as problem:
        raise RefusedError(f"{problem}. Then repeat this command") from None
    start_daemons(directory, report)
    return summarise(directory, etcd_members)


def start_daemons(directory: Path, report: Report) -> None:
    """Start this machine's node without any checks, and wait until it is online. Raises OperationFailedError."""
    config = load_config(directory)
    if not is_active("hacore"):
        report("starting hacore")
    run_steps(directory, start_unit("hacore"))
    if not await_documents(directory, lambda seen: ClusterView(seen, time_of_day_s()).is_online(config.node)):
        raise OperationFailedError(f"{config.node} is not online after {START_TIMEOUT_S:g} s; see journalctl -u hacore")
    # In a mixed cluster, a node that has not reported its format would keep the next command from using new settings.
    await_documents(directory, lambda seen: config.node not in list_outdated_nodes(seen), ANSWER_TIMEOUT_S)
    # The first CRM publishes its address before the key for pings, and answers only once it has read that key back.
    # If it never answers, the doctor reports that.
    await_documents(directory, partial(has_answered, directory, config.node), ANSWER_TIMEOUT_S)


def summarise(directory: Path, etcd_members: list[str]) -> Setup:
    """Return the result for this machine, with the warnings of the doctor."""
    config = load_config(directory)
    # An existing store has no members here, and none of them is still to join.
    is_incomplete = isinstance(config.store, EtcdBackend) and 0 < len(etcd_members) < len(config.store.endpoints)
    warnings = list(run_checks(directory))
    if is_incomplete:
        warnings = [found for found in warnings if not found.code.traits.is_expected_in_setup]
    return Setup(config.node or None, sorted(etcd_members), warnings, config.is_pair)


def has_answered(directory: Path, node: str, snapshot: Snapshot) -> bool:
    """Ping the node's CRM as the doctor does, and return whether it has answered."""
    peer = ask_peers(directory, snapshot).get(node)
    return bool(peer and peer.addresses)


def await_documents(
    directory: Path, is_reached: Callable[[Snapshot], object], timeout_s: float = START_TIMEOUT_S
) -> bool:
    """Wait until the documents meet a condition, also while the store does not answer; False after ``timeout_s``."""

    def check() -> bool:
        with suppress(StoreError), connect_store(directory) as store:
            return bool(is_reached(read(store)))
        return False

    return wait_until(check, timeout_s, POLL_INTERVAL_S)
