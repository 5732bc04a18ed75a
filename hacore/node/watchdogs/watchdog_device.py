"""A Linux watchdog, /dev/watchdogN (Documentation/watchdog/watchdog-api.rst in the kernel), and which one to trust.

Opening it arms it with its current timeout; hacore's timeout is set right afterwards, before anything relies on it. The
timeout is a whole number of seconds, which a driver may round. Every call returns at once: drivers wait for nothing but
the device, and if that hangs while the watchdog is armed, the machine is reset.

Watchdogs that lack what hacore relies on are rejected:

- without magic close: the kernel would disarm the watchdog when the process that opened it dies;
- with an alarm only, instead of a reset;
- with *nowayout*: it cannot be disarmed, so every orderly exit of the multiplexer would reset the machine;
- left armed by an earlier process of this boot, see :func:`_take_lock`;
- without a description, so that some of this cannot be checked before opening them.

Drivers differ from the documentation in the ways that :mod:`hacore.node.watchdogs.watchdog_info` lists.

A watchdog can accept every call, count down, and yet never reset the machine. Only a test shows that, except for the
few cases that :func:`distrust_reason` checks.
"""

from __future__ import annotations

import errno
import fcntl
import os
import re
import shlex
import struct
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from hacore.linux.clock import boot_id
from hacore.linux.file_access import read_attribute
from hacore.node.watchdogs.watchdog_info import (
    SOFTDOG_IDENTITY,
    SOFTDOG_WARNING,
    WatchdogInfo,
    describe,
    driver_of,
)

_READ, _WRITE = 2, 1


def _ioctl_number(direction: int, number: int, size: int) -> int:
    """Return an ioctl's number, composed as in include/uapi/asm-generic/ioctl.h."""
    return direction << 30 | size << 16 | ord("W") << 8 | number


INFO = struct.Struct("=II32s")
"""struct watchdog_info: options, firmware version, identity."""

# include/uapi/linux/watchdog.h
GETSUPPORT = _ioctl_number(_READ, 0, INFO.size)
GETBOOTSTATUS = _ioctl_number(_READ, 2, 4)
KEEPALIVE = _ioctl_number(_READ, 5, 4)
SETTIMEOUT = _ioctl_number(_READ | _WRITE, 6, 4)
GETTIMEOUT = _ioctl_number(_READ, 7, 4)
GETPRETIMEOUT = _ioctl_number(_READ, 9, 4)
GETTIMELEFT = _ioctl_number(_READ, 10, 4)

ALARMONLY = 0x0400
REQUIRED_OPTIONS = {0x0080: "to set its timeout", 0x0100: "magic close", 0x8000: "to be fed by ioctl"}

SETTING_HINT = (
    "stop the cluster and set another timeout or a shorter pause: hacore cluster set timing.watchdog_timeout=N"
)


def unusable_reason(watchdog: WatchdogInfo, timeout_s: float) -> str:
    """Return why a watchdog cannot be used, checked before opening it, and how to fix that; "" if it can be."""
    shortest_s, longest_s = watchdog.min_timeout_s or 1, watchdog.max_timeout_s
    if watchdog.nowayout is None:
        return (
            "the kernel does not show whether it is armed, has nowayout set, or has any hardware, as with ib700wdt; "
            "use a watchdog that /sys/class/watchdog describes, or ipmi_watchdog"
        )
    if watchdog.nowayout:
        return "it has nowayout set, so it could not be disarmed; load its module with nowayout=0"
    if timeout_s != int(timeout_s):
        return f"Linux watchdogs need a whole number of seconds, not {timeout_s:g} s; {SETTING_HINT}"
    if timeout_s < shortest_s or (longest_s and timeout_s > longest_s):
        bounds = f"from {shortest_s} to {longest_s}" if longest_s else f"at least {shortest_s}"
        twice = driver_of(watchdog.identity).timeouts_to_reset > 1
        why = f", because {watchdog.identity} resets the machine only after twice its own timeout" if twice else ""
        return f"its timeout can be {bounds} s, not {timeout_s:g} s{why}; {SETTING_HINT}"
    return ""


class LinuxWatchdog:
    """An open and armed /dev/watchdogN; a :class:`hacore.node.watchdogs.HardwareWatchdog`. Created by
    :meth:`open`."""

    def __init__(self, info: WatchdogInfo, fd: int, identity: str, lock: int) -> None:
        self._path, self._fd, self._lock = info.path, fd, lock
        self.identity = identity
        self._driver = driver_of(identity)
        self._shortest_timeout_s = (info.min_timeout_s or 1) // self._driver.timeouts_to_reset
        """The shortest one that the driver accepts."""
        self.driver_timeout_s = 0
        """The timeout as read back from the driver."""

    @classmethod
    def open(cls, path: Path, timeout_s: float) -> LinuxWatchdog:
        """Open and arm the watchdog at ``path``: it resets the machine ``timeout_s`` after it was last fed, or earlier.

        Raises OSError with a message for operators, and leaves it disarmed: EBUSY if it is open or was left armed,
        EINVAL if it does not support this timeout, ENOTSUP if it lacks a feature that hacore relies on, or the system's
        error.
        """
        path.stat()
        info = describe(path)
        if reason := unusable_reason(info, timeout_s):
            raise OSError(errno.EINVAL, reason, str(path))
        lock = _take_lock(info)
        try:
            fd = os.open(info.path, os.O_WRONLY | os.O_CLOEXEC)
            options, identity = _read_support(fd, path)
        except BaseException:
            _release_lock(lock)
            raise
        watchdog = cls(info, fd, identity, lock)
        try:
            if reason := _explain_unsuitable(info, identity, options):
                raise watchdog._error(errno.ENOTSUP, f"{reason}; use another watchdog")
            watchdog.set_timeout(timeout_s)
            watchdog.feed()  # some drivers are armed by this only
        except BaseException:
            watchdog.close()
            raise
        return watchdog

    @classmethod
    def resume(cls, files: Sequence[int]) -> LinuxWatchdog:
        """Continue with the :attr:`files` of a process that has died. Raises OSError if the device does not answer."""
        fd, lock = files
        path = Path(f"/proc/self/fd/{fd}").readlink()
        _, identity = _read_support(fd, path)
        watchdog = cls(describe(path), fd, identity, lock)
        watchdog.driver_timeout_s = watchdog._ioctl(GETTIMEOUT)
        return watchdog

    @property
    def files(self) -> tuple[int, ...]:
        """See :attr:`hacore.node.watchdogs.HardwareWatchdog.files`."""
        return (self._fd, self._lock)

    @property
    def timeout_s(self) -> int:
        """The machine is reset at the latest this long after the last feeding."""
        return self.driver_timeout_s * self._driver.timeouts_to_reset

    @property
    def description(self) -> str:
        """A description for operators."""
        warning = f"; WARNING: {SOFTDOG_WARNING}" if self.identity == SOFTDOG_IDENTITY else ""
        return f"{self._path} ({self.identity}), timeout {self.timeout_s} s{warning}"

    def feed(self) -> None:
        """See :meth:`hacore.node.watchdogs.HardwareWatchdog.feed`."""
        self._ioctl(KEEPALIVE)

    def set_timeout(self, timeout_s: float) -> None:
        """See :meth:`hacore.node.watchdogs.HardwareWatchdog.set_timeout`.

        The driver may round it down, but not up, nor to less than half: that would cause needless resets.
        """
        seconds = int(timeout_s)
        try:
            self._ioctl(SETTIMEOUT, seconds // self._driver.timeouts_to_reset)
        except OSError as problem:
            if problem.errno != errno.EINVAL:
                raise
            raise self._error(
                errno.EINVAL, f"{self.identity} does not support a timeout of {seconds} s; {SETTING_HINT}"
            ) from None
        self.driver_timeout_s = self._ioctl(GETTIMEOUT)
        if not seconds / 2 <= self.timeout_s <= seconds:
            raise self._error(
                errno.EINVAL, f"{self.identity} uses {self.timeout_s} s instead of {seconds} s; {SETTING_HINT}"
            )

    def shorten_timeout(self) -> None:
        """See :meth:`hacore.node.watchdogs.HardwareWatchdog.shorten_timeout`."""
        self._ioctl(SETTIMEOUT, self._shortest_timeout_s)

    def close(self) -> None:
        """See :meth:`hacore.node.watchdogs.HardwareWatchdog.close`."""
        if self._fd >= 0:
            fd, self._fd = self._fd, -1
            try:
                os.write(fd, b"V")
            finally:
                os.close(fd)
            after = describe(self._path)
            if after.active or (after.active is None and after.nowayout):
                raise self._error(
                    errno.EBUSY, "it was closed but is still armed (nowayout?), and will reset the machine"
                )
            _release_lock(self._lock)

    def _error(self, code: int, what: str) -> OSError:
        return OSError(code, what, str(self._path))

    def query(self, request: int) -> int | None:
        """Return the answer to an ioctl such as GETTIMELEFT; None if the driver does not support it."""
        with suppress(OSError):
            return self._ioctl(request)
        return None

    def _ioctl(self, request: int, value: int = 0) -> int:
        if self._fd < 0:
            raise self._error(errno.EBADF, "the watchdog is closed")
        result: int = struct.unpack("=i", fcntl.ioctl(self._fd, request, struct.pack("=i", value)))[0]
        return result


def _explain_unsuitable(info: WatchdogInfo, identity: str, options: int) -> str:
    """Return why the identity and the options that an open watchdog reports rule it out; "" if they do not."""
    if identity != info.identity:
        return f"it belongs to {identity}, not to {info.identity}"
    if not driver_of(identity).reports_options:
        return ""
    if missing := [what for bit, what in REQUIRED_OPTIONS.items() if not options & bit]:
        return f"{identity} does not support {' and '.join(missing)}"
    return f"{identity} only raises an alarm, but does not reset the machine" if options & ALARMONLY else ""


def _read_support(fd: int, path: Path) -> tuple[int, str]:
    """Return the watchdog's options and identity. Closes a device that is not a watchdog, without writing to it."""
    try:
        options, _, identity = INFO.unpack(fcntl.ioctl(fd, GETSUPPORT, bytes(INFO.size)))
    except OSError:
        os.close(fd)
        raise OSError(errno.ENOTSUP, "it is not a watchdog device", str(path)) from None
    return options, identity.split(b"\0")[0].decode(errors="replace")


def _take_lock(info: WatchdogInfo) -> int:
    """Lock the watchdog's file, and return its descriptor. Raises OSError with EBUSY if it is open or was left armed.

    The file /run/hacore/NAME is locked (man 2 flock) while a process has the watchdog open, and contains the boot id
    while it is armed. NAME is the kernel's name of the device, so links and aliases share the file. The kernel's own
    ``state`` in sysfs is preferred: it covers other programs, and a process that died before it opened the device. For
    drivers without sysfs (ipmi_watchdog) there is only the file.
    """
    path = info.path
    mark = f"{boot_id()}\n".encode()
    lock_path = info.root / "run" / "hacore" / path.name
    lock_path.parent.mkdir(parents=True, exist_ok=True)
    file = os.open(lock_path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise OSError(errno.EBUSY, "another hacore process has it open", str(path)) from None
        armed = os.pread(file, len(mark), 0) == mark if info.active is None else info.active
        if armed:
            raise OSError(errno.EBUSY, "an earlier process left it armed; reboot the machine", str(path))
        os.pwrite(file, mark, 0)
    except BaseException:
        os.close(file)
        raise
    return file


def _release_lock(file: int) -> None:
    """Mark the watchdog as disarmed, and unlock it."""
    os.truncate(file, 0)
    os.close(file)


HARMFUL_SOFTDOG_OPTION = re.compile(r"soft_noboot=1|soft_reboot_cmd=(?!<not set>)\S+")
KERNEL_RECORD_SIZE = 8192
"""A buffer for any record of /dev/kmsg (Documentation/ABI/testing/dev-kmsg in the kernel's source)."""


def distrust_reason(watchdog: WatchdogInfo) -> str:
    """Return why the watchdog is not trusted to reset this machine, and how to fix that; "" if it is trusted."""
    test_hint = f"test it: hacore node watchdog --reset {shlex.quote(str(watchdog.path))}"
    if option := _find_harmful_option(watchdog):
        return f"with its module's option {option} it does not reset the machine in time; load it without this option"
    if watchdog.reset_test and not watchdog.reset_test.has_passed:
        return f"its last test ended with {watchdog.reset_test}; use another watchdog, or fix this one and {test_hint}"
    must_be_tested = driver_of(watchdog.identity).must_be_tested_in_vm and _is_virtual_machine(watchdog.root)
    if must_be_tested and not watchdog.reset_test:
        return (
            f"the {watchdog.identity} of some virtual machines never resets them; "
            f"add an i6300esb to this machine and run modprobe i6300esb, or {test_hint}"
        )
    return ""


def is_trusted(watchdog: WatchdogInfo) -> bool:
    """Whether the kernel describes the watchdog, and nothing is known against it."""
    return watchdog.nowayout is not None and not distrust_reason(watchdog)


def choose_default(watchdogs: list[WatchdogInfo]) -> WatchdogInfo | None:
    """Return the watchdog that ``device = "auto"`` selects: preferably one that was seen to reset this machine, then
    hardware, then softdog. One that is not trusted is chosen only if there is no other."""

    def rank(watchdog: WatchdogInfo) -> tuple[bool, bool, bool]:
        # After a panic of Linux 6.1, an i6300esb reset the machine in time, but softdog never did.
        return not is_trusted(watchdog), watchdog.reset_test is None, watchdog.is_softdog

    return min(watchdogs, key=rank, default=None)


def open_trusted(path: Path, timeout_s: float) -> LinuxWatchdog:
    """Open and arm a watchdog as :meth:`LinuxWatchdog.open` does. Raises OSError also if it is not trusted."""
    if reason := distrust_reason(describe(path)):
        raise OSError(errno.ENOTSUP, reason, str(path))
    return LinuxWatchdog.open(path, timeout_s)


def _is_virtual_machine(root: Path) -> bool:
    return re.search(r"^flags\s*:.*\bhypervisor\b", read_attribute(root / "proc/cpuinfo"), re.MULTILINE) is not None


def _find_harmful_option(watchdog: WatchdogInfo) -> str:
    """Return the option of the driver's module that keeps the watchdog from resetting the machine."""
    if watchdog.driver == "ipmi_watchdog":
        action = read_attribute(watchdog.root / "sys/module/ipmi_watchdog/parameters/action")
        return "action=none" if action == "none" else ""
    if watchdog.is_softdog:  # its options are in the kernel's log only, from which they disappear at some time
        _, found, options = "".join(_read_kernel_log(watchdog.root)).rpartition("softdog: initialized.")
        if found and (option := HARMFUL_SOFTDOG_OPTION.search(options)):
            return option[0]
    return ""


def _read_kernel_log(root: Path) -> Iterator[str]:
    """Yield the records of the kernel's log, as far as this user may read them."""
    try:
        log = os.open(root / "dev" / "kmsg", os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return
    try:
        while True:
            try:
                record = os.read(log, KERNEL_RECORD_SIZE)
            except BrokenPipeError:  # it was overwritten in the meantime
                continue
            except BlockingIOError:
                return
            if not record:
                return
            yield record.decode(errors="replace")
    finally:
        os.close(log)
