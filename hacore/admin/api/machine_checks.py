"""Checks this machine: files, clock, watchdog, control groups and the systemd unit."""

from __future__ import annotations

import os
import shlex
import socket
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from hacore import __version__
from hacore.admin.api.watchdog_checks import NEVER_TESTED, RESET_TEST_COMMAND, read_watchdog_status
from hacore.admin.machine.processes import is_active, is_enabled, lock_holder_pid
from hacore.admin.machine.unit_files import NEEDRESTART_DIRECTORY, NEEDRESTART_SOURCE, lacks_needrestart_exception
from hacore.core.documents.document_keys import RESOURCES, SETTINGS
from hacore.core.documents.rules import NodeCheck
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.operations.driver import ServiceError
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux.control_group import find_cgroup
from hacore.linux.external_programs import run_program, try_program
from hacore.linux.netlink import TcpConnection, abort_connection
from hacore.node.config.machine import CONFIG_NAME, URLS_FILE, Config, load_config, state_path
from hacore.node.config.store_backends import EtcdBackend
from hacore.services.registry import SERVICE_TYPES
from hacore.services.unit.every_node import is_started_at_boot

COARSE_CLOCKS = frozenset({"jiffies", "refined-jiffies", "pit"})
CLOCKSOURCE_FILE = Path("/sys/devices/system/clocksource/clocksource0/current_clocksource")
MOUNT_COMMAND = "mkdir -p /sys/fs/cgroup/unified && mount -t cgroup2 cgroup2 /sys/fs/cgroup/unified"
SYSTEMD_DIR = Path("/run/systemd/system")


def check_service_types() -> Iterator[Finding]:
    """Load every installed type of service. The checks of the services report the types that are not installed."""
    for problem in SERVICE_TYPES.load_all()[1]:
        yield WarningCode.SERVICE_UNCHECKED("", problem)


def check_node(directory: Path, node: str) -> Iterator[Finding]:
    """Check all that a node needs from its machine."""
    config, state = load_config(directory), state_path(directory, node)
    node_pid = lock_holder_pid(state / "node.lock")
    yield from _check_secrets(directory, config)
    yield from _check_state_directory(state, config)
    yield from _check_watchdog(directory, node)
    yield from _check_pauses(directory, config)
    yield from _check_kernel(node_pid)
    if not node_pid:
        yield WarningCode.UNIT_INACTIVE("hacore", "hacore is not running", "run `systemctl start hacore`")
    if SYSTEMD_DIR.exists():
        yield from _check_own_unit()
        yield from _check_other_units(config)
    else:
        fix = "start `hacore daemon node` at every boot by other means"
        yield WarningCode.UNIT_INACTIVE("hacore", "systemd is not running", fix)


def _check_secrets(directory: Path, config: Config) -> Iterator[Finding]:
    secrets = [directory / URLS_FILE] if (directory / URLS_FILE).exists() else []
    if isinstance(config.store, EtcdBackend):
        names = (config.store.password_file, config.store.metrics_password_file, config.store.key)
        secrets += [directory / name for name in names if name]
    for path in secrets:
        if not path.exists():
            fix = "create the file, or correct its name in hacore.toml"
            yield WarningCode.CONFIG_INVALID(str(path), f"{path} does not exist", fix)
    yield from check_secret_modes(config, [*secrets, directory / "authority"])


def check_secret_modes(config: Config, paths: Iterable[Path]) -> Iterator[Finding]:
    """Check that these files are closed to other users, as far as they exist."""
    for path in filter(Path.exists, paths):
        if path.stat().st_mode & 0o007 and "readable-files" not in config.accepted_risks:
            problem = f"{path} is accessible to all users"
            yield WarningCode.FILE_EXPOSED(str(path), problem, f"run `chmod o= {shlex.quote(str(path))}`")


def list_secret_files(snapshot: Snapshot, *, only_certain: bool = False) -> list[Path]:
    """Return the files from which services and fence devices read secrets.

    ``only_certain``: only those of variables and parameters, because the XML file of a guest is stored alike.
    """

    def find(value: JSON, counts: bool) -> Iterator[Path]:
        match value:
            case {"file": str(path)} if len(value) == 1 and counts:
                yield Path(os.path.normpath(path))
            case dict():
                for name, item in value.items():
                    yield from find(item, counts or name in {"environment", "parameters"})
            case list():
                for item in value:
                    yield from find(item, counts)

    return sorted({*find([snapshot[RESOURCES].value, snapshot[SETTINGS].value], not only_certain)})


def _check_state_directory(state: Path, config: Config) -> Iterator[Finding]:
    # A user who can write there can impersonate the daemons, so that risk cannot be accepted.
    forbidden = 0o022 if "readable-files" in config.accepted_risks else 0o077
    if state.exists() and (mode := state.stat().st_mode) & forbidden:
        problem = f"{state} is accessible to other users ({mode & 0o777:o})"
        yield WarningCode.FILE_EXPOSED(str(state), problem, f"run `chmod 700 {shlex.quote(str(state))}`")


def _check_watchdog(directory: Path, node: str) -> Iterator[Finding]:
    report = read_watchdog_status(directory)
    if report.problem or not report.uses:
        fix = "see `hacore node watchdog`, and docs/install.md#choose-a-watchdog"
        yield WarningCode.WATCHDOG_UNUSABLE("", report.problem or report.why, fix)
        return
    if report.warning:
        others = [module for module in report.modules if module != "softdog"]
        fix = "give this machine a hardware watchdog; see docs/install.md#choose-a-watchdog"
        if others:
            fix = f"modprobe {' or '.join(others)}, and restart the node"
        yield WarningCode.WATCHDOG_SOFTDOG(report.uses, f"{report.uses}: {report.warning}", fix)
    if not report.tested:
        text = f"{report.uses}: {NEVER_TESTED}; if it cannot, services may run twice"
        fix = f"run `{RESET_TEST_COMMAND}`, while hacore is stopped"
        yield WarningCode.WATCHDOG_UNTESTED(node, text, fix)


def _check_pauses(directory: Path, config: Config) -> Iterator[Finding]:
    # A fence device does not help: a lock also expires if the device is slow, or fails.
    if "paused-vm" not in config.accepted_risks and try_program("systemd-detect-virt", "--vm"):
        text = "this is a virtual machine: its watchdog pauses with it, so after a pause services may run twice"
        fix = (
            "exclude it from backups and snapshots that suspend it or save its memory; "
            f'then add "paused-vm" to accepted_risks at the top of {directory / CONFIG_NAME}'
        )
        yield WarningCode.WATCHDOG_PAUSES("", text, fix)


def _check_kernel(node_pid: int | None) -> Iterator[Finding]:
    """Check the clock source, the control groups of the node or else of this process, and the abort of connections."""
    source = CLOCKSOURCE_FILE.read_text().strip() if CLOCKSOURCE_FILE.exists() else "unknown"
    if source in COARSE_CLOCKS:
        text = f"the kernel uses the clock source {source}, which stops while interrupts are disabled"
        fix = "find out why no better clock source is used: dmesg | grep -i clocksource"
        yield WarningCode.CLOCK_COARSE("", text, fix)
    pid = node_pid or "self"
    if reason := unavailable_reason(pid):
        text = f"{reason}, so a service may leave processes that hacore does not find"
        as_root = "run `hacore daemon node` as root; in a container, make /sys/fs/cgroup writable"
        yield WarningCode.GROUPS_UNAVAILABLE("", text, as_root if find_cgroup(pid) else MOUNT_COMMAND)
    with suppress(OSError):  # only root can find that out
        if not can_abort_connections():
            text = "the kernel cannot abort TCP connections, so after an outage of storage every stop may fail"
            fix = "boot a kernel with CONFIG_INET_DIAG_DESTROY and the module tcp_diag, such as Debian's"
            yield WarningCode.KERNEL_NO_TCP_ABORT("", text, fix)


def _check_own_unit() -> Iterator[Finding]:
    asked = run_program("systemctl", "show", "hacore", "--property", "UnitFileState,StatusText,Delegate")
    properties = dict(line.split("=", 1) for line in asked.stdout.splitlines())
    if (state := properties.get("UnitFileState")) != "enabled":
        unit = "hacore" if state else Path(sys.prefix) / "lib/systemd/system/hacore.service"
        text = "hacore.service is missing, or not enabled"
        yield WarningCode.UNIT_INACTIVE("hacore", text, f"run `systemctl enable {shlex.quote(str(unit))}`")
    if properties.get("Delegate") == "no":
        text = "hacore.service has no Delegate=yes, so systemd may interfere with the control groups of services"
        yield WarningCode.GROUPS_UNAVAILABLE("", text, "add that line with `systemctl edit hacore`")
    if lacks_needrestart_exception():
        text = "needrestart may restart hacore.service after an upgrade of a library, which stops or moves its services"
        fix = f"run `ln -sf {Path(sys.prefix) / NEEDRESTART_SOURCE} {NEEDRESTART_DIRECTORY}/conf.d/`"
        yield WarningCode.UNIT_RESTARTED("hacore", text, fix)
    # A running node sets its status text to "hacore VERSION ...".
    match properties.get("StatusText", "").split():
        case ["hacore", version, *_] if version != __version__:
            text = f"hacore {version} is running, but {__version__} is installed"
            yield WarningCode.VERSION_DIFFERS("", text, "run `hacore node update --installed`")


def _check_other_units(config: Config) -> Iterator[Finding]:
    if config.is_pair and not is_active("hacore-takeover"):
        text = "hacore-takeover.service is not active, so this machine neither takes over nor rejoins by itself"
        fix = "run `systemctl enable --now hacore-takeover`"
        yield WarningCode.UNIT_INACTIVE("hacore-takeover", text, fix)
    if is_active("pacemaker") or is_enabled("pacemaker"):  # its configuration is not read, so this only warns
        text = "pacemaker.service is active or enabled, so a service that both manage can run twice"
        fix = 'follow steps 2 to 4 of "Move from Pacemaker" in docs/migrate.md, which leave its services running'
        yield WarningCode.AUTOSTART_FOUND("", text, fix)


def check_watched_units(node: str, entries: Mapping[str, NodeCheck]) -> Iterator[Finding]:
    """Check that systemd starts the units of every_node at boot, because hacore does not."""
    for name, entry in entries.items():
        unit = entry.check.unit
        if unit and entry.is_expected_on(node):
            with suppress(ServiceError, OSError):  # the node's own check reports that systemd does not answer
                if not is_started_at_boot(unit):
                    text = f"{unit} is missing or not enabled, so {name} will fail on {node} after a boot"
                    yield WarningCode.UNIT_INACTIVE(unit, text, f"run `systemctl enable --now {shlex.quote(unit)}`")


def can_abort_connections() -> bool:
    """Whether the kernel aborts a connection of this process to itself. Raises PermissionError without root."""
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        address = socket.inet_aton("127.0.0.1")
        try:
            abort_connection(TcpConnection(address, client.getsockname()[1], address, server.getsockname()[1]))
        except PermissionError:
            raise
        except OSError:
            return False
    return True


def unavailable_reason(pid: int | str) -> str:
    """Return why the process may not create control groups; "" if it may, as far as this process can see."""
    cgroup = find_cgroup(pid)
    if cgroup is None:
        return "control groups (cgroups v2) are not mounted"
    return "" if os.access(cgroup, os.W_OK) else f"{cgroup} is not writable"
