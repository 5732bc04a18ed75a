"""A watchdog's driver in a file system: /dev/watchdog0 and its sysfs, answering the real ioctls through FUSE.

Below the mount point lie ``dev/watchdog0`` and ``sys/class/watchdog/watchdog0/*``, as below / of a real machine, so the
client's code is the very same. With ``ipmi`` it is ipmi_watchdog, which has ``dev/watchdog`` and parameters of its
module instead. It behaves as the kernel's watchdog core (drivers/watchdog/watchdog_dev.c) does: opening arms it with
the timeout that it has, a second opener gets EBUSY, only a magic letter in the last write before the close disarms it,
and with nowayout not even that. When it expires, it kills the process group whose number was written to ``victim``, as
a machine's reset would, and the file ``expired`` contains the time (``now_s``). ``resets`` lists the times at which it
has killed a victim, and ``state`` shows whether it is armed. A write to the file ``nowayout`` sets that option, as root
may do at any time on a real machine.

    python -m tests.support.fuse_watchdog MOUNTPOINT '{"identity": "iTCO_wdt", "step_s": 2}'
"""

from __future__ import annotations

import ctypes
import errno
import json
import os
import signal
import stat
import struct
import sys
import threading
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import mfusepy

from hacore.linux.clock import now_s
from hacore.linux.priority import set_realtime_priority
from hacore.node.watchdogs import watchdog_device as api

SYSFS = "/sys/class/watchdog/watchdog0"
IPMI_PARAMETERS = "/sys/module/ipmi_watchdog/parameters"


@dataclass
class WatchdogSettings:
    """The properties of the fake watchdog."""

    identity: str = "FUSE watchdog"
    options: int = 0x8180
    """SETTIMEOUT, MAGICCLOSE, KEEPALIVEPING."""
    timeout_s: int = 60
    """The timeout before it is set."""
    min_timeout_s: int = 1
    max_timeout_s: int = 600
    step_s: int = 1
    """Timeouts are rounded up to a multiple of this."""
    nowayout: bool = False
    ipmi: bool = False
    """Whether it behaves as ipmi_watchdog does: without sysfs, and armed by the first feeding only."""
    boot_status: int = 0


class FakeWatchdog(mfusepy.Operations):  # type: ignore[misc]
    """One watchdog and the files that show it."""

    use_ns = True

    def __init__(self, settings: WatchdogSettings) -> None:
        self.settings = settings
        self.device = "/dev/watchdog" if settings.ipmi else "/dev/watchdog0"
        self.timeout_s = settings.timeout_s
        self.is_open = self.has_magic_close = False
        self.expires_s: float | None = None
        self.expired_s: float | None = None
        self.victim = 0
        self.resets_s: list[float] = []
        self.changed = threading.Condition()
        threading.Thread(target=self.run_timer, daemon=True).start()

    # ------------------------------------------------------------------------------------------------- the timer

    def run_timer(self) -> None:
        with self.changed:
            while True:
                left_s = None if self.expires_s is None else self.expires_s - now_s()
                if left_s is not None and left_s <= 0:
                    self.expired_s, self.expires_s = now_s(), None
                    with suppress(ProcessLookupError):
                        if self.victim:
                            os.killpg(self.victim, signal.SIGKILL)
                            self.resets_s.append(self.expired_s)
                            self.victim = 0
                self.changed.wait(left_s)

    def ping(self) -> None:
        with self.changed:
            self.expires_s = now_s() + self.timeout_s
            self.changed.notify()

    # ------------------------------------------------------------------------------------------------- the files

    def file_texts(self) -> dict[str, str]:
        """Return the content of every file but the device."""
        settings = self.settings
        state = "inactive" if self.expires_s is None else "active"
        shown = {
            "identity": settings.identity,
            "state": state,
            "nowayout": str(int(settings.nowayout)),
            "timeout": str(self.timeout_s),
            "min_timeout": str(settings.min_timeout_s),
            "max_timeout": str(settings.max_timeout_s),
        }
        directory = SYSFS
        if settings.ipmi:
            directory, shown = IPMI_PARAMETERS, {"nowayout": "NY"[settings.nowayout], "action": "reset"}
        files = {f"{directory}/{name}": text for name, text in shown.items()}
        files |= {"/nowayout": "", "/victim": str(self.victim), "/expired": str(self.expired_s or ""), "/state": state}
        files["/resets"] = " ".join(map(str, self.resets_s))
        return {path: f"{text}\n" for path, text in files.items()}

    def getattr(self, path: str, fh: int | None = None) -> dict[str, Any]:
        files = [self.device, *self.file_texts()]
        if path in files:
            return {"st_mode": stat.S_IFREG | 0o600, "st_nlink": 1, "st_size": 0}
        if path == "/" or any(file.startswith(f"{path}/") for file in files):
            return {"st_mode": stat.S_IFDIR | 0o755, "st_nlink": 2}
        raise mfusepy.FuseOSError(errno.ENOENT)

    def readdir(self, path: str, fh: int) -> list[str]:
        below = path.rstrip("/") + "/"
        inside = {
            file.removeprefix(below).split("/")[0]
            for file in [self.device, *self.file_texts()]
            if file.startswith(below)
        }
        return [".", "..", *sorted(inside)]

    def open(self, path: str, flags: int) -> int:
        if path == self.device:
            if self.is_open:
                raise mfusepy.FuseOSError(errno.EBUSY)
            self.is_open, self.has_magic_close = True, False
            if not self.settings.ipmi:
                self.ping()
        return 0

    def truncate(self, path: str, length: int, fh: int | None = None) -> None:
        pass

    def read(self, path: str, size: int, offset: int, fh: int) -> bytes:
        return self.file_texts()[path].encode()[offset : offset + size]

    def write(self, path: str, data: bytes, offset: int, fh: int) -> int:
        if path == self.device:
            self.has_magic_close = b"V" in data
            self.ping()
        elif path == "/nowayout":
            self.settings.nowayout = True
        elif path == "/victim":
            self.victim = int(data)
        return len(data)

    def flush(self, path: str, fh: int) -> None:
        """Handle the magic close of a descriptor: its process waits for this, unlike for :meth:`release`."""
        if path == self.device and self.has_magic_close:
            self.is_open = False
            if not self.settings.nowayout:
                with self.changed:
                    self.expires_s = None

    def release(self, path: str, fh: int) -> None:
        """Handle the last close without magic: like the kernel, feed it once more ("watchdog did not stop!")."""
        if path == self.device and self.is_open:
            self.is_open = False
            self.ping()

    # ------------------------------------------------------------------------------------------------ the ioctls

    def ioctl(self, path: str, cmd: int, arg: Any, fh: int, flags: int, data: Any) -> int:  # noqa: PLR0917 - as FUSE has it
        cmd &= 0xFFFFFFFF
        if path != self.device:
            raise mfusepy.FuseOSError(errno.ENOTTY)
        if cmd == api.GETSUPPORT:
            info = api.INFO.pack(self.settings.options, 1, self.settings.identity.encode())
            ctypes.memmove(data, info, len(info))
        elif cmd == api.KEEPALIVE:
            self.ping()
        elif cmd == api.SETTIMEOUT:
            self.set_timeout(struct.unpack("=i", ctypes.string_at(data, 4))[0])
            ctypes.memmove(data, struct.pack("=i", self.timeout_s), 4)
        else:
            ctypes.memmove(data, struct.pack("=i", self.read_number(cmd)), 4)
        return 0

    def set_timeout(self, seconds: int) -> None:
        settings = self.settings
        if not settings.min_timeout_s <= seconds <= settings.max_timeout_s:
            raise mfusepy.FuseOSError(errno.EINVAL)
        self.timeout_s = -(-seconds // settings.step_s) * settings.step_s
        if self.expires_s is not None:
            self.ping()

    def read_number(self, cmd: int) -> int:
        if cmd == api.GETTIMEOUT:
            return self.timeout_s
        if cmd == api.GETTIMELEFT and self.expires_s is not None:
            return int(self.expires_s - now_s())
        if cmd == api.GETBOOTSTATUS:
            return self.settings.boot_status
        raise mfusepy.FuseOSError(errno.EOPNOTSUPP)


if __name__ == "__main__":
    with suppress(OSError):
        set_realtime_priority()  # hardware is never late; otherwise feeding it would be
    with suppress(RuntimeError):  # raised if a signal ends it
        mfusepy.FUSE(
            FakeWatchdog(WatchdogSettings(**json.loads(sys.argv[2]))),
            sys.argv[1],
            foreground=True,
            nothreads=True,
            direct_io=True,
            attr_timeout=0,
            entry_timeout=0,
            fsname="hacore-test-watchdog",
        )
