"""Checks this machine: files, clock, watchdog, control groups and the systemd unit."""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from hacore import __version__
from hacore.admin.api.notifications import URLS_FILE
from hacore.admin.api.watchdog_checks import NEVER_TESTED, RESET_TEST_COMMAND, read_watchdog_status
from hacore.admin.explain.findings import Finding, fail, ok, warn
from hacore.admin.explain.findings import FindingCode as Code
from hacore.core.protocol.durations import Timing
from hacore.linux.clock import now_s
from hacore.linux.control_group import find_cgroup
from hacore.linux.file_locks import lock_holder_pid
from hacore.linux.netlink import TcpConnection, abort_connection
from hacore.linux.systemd_units import is_active, is_enabled
from hacore.node.config.machine import Config, Risk, load_config, state_path
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.reports.collectors import MIN_FREE_MIB
from hacore.services.registry import SERVICE_TYPES

COARSE_CLOCKS = frozenset({"jiffies", "refined-jiffies", "pit"})
CLOCKSOURCE_FILE = Path("/sys/devices/system/clocksource/clocksource0/current_clocksource")
MOUNT_COMMAND = "mkdir -p /sys/fs/cgroup/unified && mount -t cgroup2 cgroup2 /sys/fs/cgroup/unified"
DELEGATE_FILE = Path("/etc/systemd/system/hacore.service.d/delegate.conf")
SYSTEMD_DIR = Path("/run/systemd/system")
CHRONY_FILES = (Path("/etc/chrony/chrony.conf"), Path("/etc/chrony.conf"))
CHRONY_RATE_PPM = 83333.333
"""By how much chronyd may change the rate of CLOCK_BOOTTIME by default (man 5 chrony.conf, maxslewrate)."""
NEEDRESTART_DIR = Path("/etc/needrestart/conf.d")


def check_service_types() -> Iterator[Finding]:
    """Load every installed type of service. The checks of the services report the types that are not installed."""
    for problem in SERVICE_TYPES.load_all()[1]:
        text, _, fix = problem.rpartition("; ")
        yield fail(Code.PLUGIN_BROKEN, text, fix)


def check_files(directory: Path, node: str) -> Iterator[Finding]:
    config = load_config(directory)
    secrets = [directory / URLS_FILE] if (directory / URLS_FILE).exists() else []
    if isinstance(config.store, EtcdBackend):
        names = (config.store.password_file, config.store.metrics_password_file, config.store.key)
        secrets += [directory / name for name in names if name]
    for path in secrets:
        yield _check_secret(path, config)
    state = state_path(directory, node)
    if not state.exists():
        yield ok("state", f"{state} is created at the first start of the node")
    elif (mode := state.stat().st_mode) & 0o022:
        text = f"{state} is writable by other users ({mode & 0o777:o})"
        yield fail(Code.STATE_WRITABLE, f"{text}, who could impersonate the daemons", f"chmod 700 {state}")
    elif mode & 0o055:
        text = f"{state} is accessible to other users ({mode & 0o777:o})"
        yield unless_accepted("readable-files", config, fail(Code.STATE_READABLE, text, f"chmod 700 {state}"))
    else:
        yield ok("state", f"{state} is accessible to its owner only")


def check_free_space(directory: Path, node: str) -> Iterator[Finding]:
    state = state_path(directory, node)
    for path in filter(Path.exists, (state, state / "trace")):
        if (free_mib := shutil.disk_usage(path).free // 2**20) < MIN_FREE_MIB:
            text = f"{path} has {free_mib} MiB free; on a full disk, traces are dropped and starts of services may fail"
            yield warn(Code.DISK_LOW, text, f"free at least {MIN_FREE_MIB} MiB: df -h {path}")
            return


def _check_secret(path: Path, config: Config) -> Finding:
    try:
        mode = path.stat().st_mode
    except OSError as problem:
        return fail(
            Code.SECRET_MISSING, f"{path}: {problem.strerror}", "create the file, or correct its name in hacore.toml"
        )
    if mode & 0o007:
        text = f"{path} is accessible to all users ({mode & 0o777:o})"
        return unless_accepted("readable-files", config, fail(Code.SECRET_READABLE, text, f"chmod o= {path}"))
    return ok("secret", f"{path} is not accessible to all users")


def check_clock() -> Iterator[Finding]:
    source = CLOCKSOURCE_FILE.read_text().strip() if CLOCKSOURCE_FILE.exists() else "unknown"
    if source in COARSE_CLOCKS:
        text = f"the kernel uses the clock source {source}, which stops while interrupts are disabled"
        yield fail(Code.CLOCK_COARSE, text, "find out why no better clock source is used: dmesg | grep -i clocksource")
    else:
        yield ok("clock", f"CLOCK_BOOTTIME is {now_s():.0f} s, clock source {source}")


def check_clock_rate(timing: Timing) -> Iterator[Finding]:
    """Check that chronyd corrects the clock slowly enough. Other time daemons change its rate by at most 500 ppm."""
    for path in filter(Path.exists, CHRONY_FILES):
        texts = [file.read_text() for file in (path, *sorted(path.parent.glob("conf.d/*.conf")))]
        limits = re.findall(r"^\s*maxslewrate\s+([\d.]+)", "\n".join(texts), re.MULTILINE | re.IGNORECASE)
        rate_ppm = float(limits[-1]) if limits else CHRONY_RATE_PPM
        if rate_ppm > timing.drift * 1e6:
            text = f"chronyd may change the clock's rate by {rate_ppm / 1e4:.2g} %, so locks may expire too early"
            yield warn(Code.CLOCK_RATE, text, f"echo 'maxslewrate 400' >> {path} && systemctl restart chronyd")


def check_watchdog(directory: Path) -> Iterator[Finding]:
    report = read_watchdog_status(directory)
    if report.problem:
        yield fail(Code.WATCHDOG_UNUSABLE, report.problem, "see hacore watchdog status, and docs/watchdog.md")
        return
    if report.uses is None:
        yield fail(
            Code.WATCHDOG_EMULATED, report.why, 'real nodes need `device = "auto"` in section [watchdog] of hacore.toml'
        )
        return
    if report.warning:
        others = [module for module in report.modules if module != "softdog"]
        first = f"modprobe {' or '.join(others)}, and restart the node; or else, " if others else ""
        fix = f"{first}make the kernel reboot after a panic: sysctl kernel.panic=5 kernel.panic_on_oops=1"
        yield warn(Code.WATCHDOG_SOFTDOG, f"{report.uses}, {report.why}: {report.warning}", fix)
    else:
        yield ok("watchdog", f"{report.uses}, {report.why}; it supports the timeout hardware_s")
    if report.tested:
        yield ok("watchdog", f"{report.uses}: {report.tested}")
    else:
        yield warn(
            Code.WATCHDOG_UNTESTED, f"{report.uses}: {NEVER_TESTED}", f"{RESET_TEST_COMMAND}, while hacore is stopped"
        )


def check_control_groups(directory: Path, node: str) -> Finding:
    """Check whether the node, or this process if the node is not running, can put services into control groups."""
    pid = lock_holder_pid(state_path(directory, node) / "node.lock") or "self"
    if reason := unavailable_reason(pid):
        text = f"{reason}, so a service may leave processes that hacore does not find"
        as_root = "run `hacore node` as root; in a container, make /sys/fs/cgroup writable"
        return warn(Code.GROUPS_UNAVAILABLE, text, as_root if find_cgroup(pid) else MOUNT_COMMAND)
    return ok("groups", "each service has a control group of its own")


def check_connection_aborts() -> Iterator[Finding]:
    """Check that a stop can discard the unsent data of closed TCP connections. Only root can find that out."""
    with suppress(OSError):
        if not can_abort_connections():
            text = "the kernel cannot abort TCP connections, so after an outage of storage every stop may fail"
            fix = "boot a kernel with CONFIG_INET_DIAG_DESTROY and the module tcp_diag, such as Debian's"
            yield warn(Code.KERNEL_NO_TCP_ABORT, text, fix)


def check_unit(directory: Path, node: str) -> Iterator[Finding]:
    if lock_holder_pid(state_path(directory, node) / "node.lock") is None:
        yield warn(Code.NODE_STOPPED, f"`hacore node {node}` is not running", "systemctl start hacore")
    else:
        yield ok("node", f"`hacore node {node}` is running")
    if not SYSTEMD_DIR.exists():
        yield warn(Code.UNIT_NO_SYSTEMD, "systemd is not running", "start `hacore node` at every boot by other means")
        return
    ask = ["systemctl", "show", "hacore", "--property", "UnitFileState,NeedDaemonReload,StatusText,Delegate"]
    asked = subprocess.run(ask, capture_output=True, text=True, check=False)
    properties = dict(line.split("=", 1) for line in asked.stdout.splitlines())
    if (state := properties.get("UnitFileState")) == "enabled":
        yield ok("unit", "hacore.service is enabled")
    else:
        unit = "hacore" if state else Path(sys.prefix) / "lib/systemd/system/hacore.service"
        text = f"hacore.service is {state}" if state else "hacore.service is missing"
        yield warn(Code.UNIT_DISABLED, text, f"systemctl enable {unit}")
    if properties.get("NeedDaemonReload") == "yes":
        yield warn(Code.UNIT_CHANGED, "the unit file has changed since systemd read it", "systemctl daemon-reload")
    if properties.get("Delegate") == "no":
        text = "hacore.service has no Delegate=yes, so systemd may interfere with the control groups of services"
        write = f"printf '[Service]\\nDelegate=yes\\n' > {DELEGATE_FILE}"
        yield warn(
            Code.UNIT_NO_DELEGATION, text, f"mkdir -p {DELEGATE_FILE.parent} && {write} && systemctl daemon-reload"
        )
    if NEEDRESTART_DIR.exists() and not (NEEDRESTART_DIR / "hacore.conf").exists():
        text = "needrestart may restart hacore after library upgrades, which stops or moves services"
        yield warn(
            Code.UNIT_NEEDRESTART,
            text,
            f"echo '$nrconf{{override_rc}}{{qr(^hacore)}} = 0;' > {NEEDRESTART_DIR}/hacore.conf",
        )
    if (runs := properties.get("StatusText", "")).startswith("hacore ") and runs.split()[1] != __version__:
        text = f"{' '.join(runs.split()[:2])} is running, but {__version__} is installed"
        yield warn(Code.VERSION_DIFFERS, text, "hacore update --installed (services keep running)")


def check_takeover_unit(directory: Path) -> Iterator[Finding]:
    """On a machine of a pair, check that the unit runs which takes over and rejoins."""
    if not load_config(directory).is_pair:
        return
    if SYSTEMD_DIR.exists() and is_active("hacore-takeover"):
        yield ok("takeover", "hacore-takeover.service is active")
    else:
        text = "hacore-takeover.service is not active, so this machine neither takes over nor rejoins by itself"
        yield warn(Code.TAKEOVER_INACTIVE, text, "systemctl enable --now hacore-takeover")


def unless_accepted(risk: Risk, config: Config, failure: Finding) -> Finding:
    """Return the failure, or that its risk is accepted in hacore.toml."""
    if risk in config.accepted_risks:
        return ok(failure.subject, f"{failure.text}; accepted in hacore.toml")
    return failure


def check_pacemaker() -> Iterator[Finding]:
    """Check that Pacemaker neither runs nor starts at boot. Its configuration is not read, so this only warns."""
    if not SYSTEMD_DIR.exists():
        return
    if is_active("pacemaker") or is_enabled("pacemaker"):
        text = "pacemaker.service is active or enabled, so a service that both manage can run twice"
        fix = "follow steps 2 to 4 of docs/howto/move-from-pacemaker.md, which leave its services running"
        yield warn(Code.PACEMAKER_FOUND, text, fix)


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
