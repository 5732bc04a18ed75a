"""The store backends that ``hacore.toml`` can select: their settings, their timing, and how a store is opened."""

from __future__ import annotations

import math
import re
import subprocess
from abc import abstractmethod
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar

import msgspec
from msgspec.structs import replace

from hacore.core.documents.schema import SECRET_KEY
from hacore.core.protocol.durations import PRESETS, CallTimeout, Timing
from hacore.linux.file_access import make_private_directory
from hacore.node.stores import Store, StoreError
from hacore.plugins import Plugins

NETWORK_OUTAGE_S = 40.0
"""Services of a new cluster survive an outage of the whole network for this long, such as the restart of a switch."""
SYNC_S = 2.6
"""How long pmxcfs does not answer after a node has returned, measured with three nodes."""
QUERY_COMMAND = ("corosync-cmapctl", "runtime.config.totem.")
QUERY_TIMEOUT_S = 5.0


class CorosyncError(Exception):
    """corosync's timeouts cannot be read."""


@dataclass(frozen=True, slots=True)
class CorosyncTimeouts:
    """corosync's timeouts in effect, and the timing that a cluster on pmxcfs needs with them.

    pmxcfs does not answer while corosync forms a new membership. That takes up to the token timeout plus the consensus
    timeout, which both grow with the number of nodes (man 5 corosync.conf, token_coefficient). Peers extend no lease
    while a node is unreachable, so each lease must outlast this pause by itself.
    """

    token_s: float
    consensus_s: float

    @property
    def pause_s(self) -> float:
        """How long pmxcfs may not answer when nodes leave or return."""
        return self.token_s + self.consensus_s + SYNC_S

    def election_s(self, round_s: float) -> float:
        """The setting that covers NETWORK_OUTAGE_S, the pause after it, and a round in which the LRM tries again."""
        return math.ceil(NETWORK_OUTAGE_S + self.pause_s + round_s)

    def tolerated_outage_s(self, timing: Timing) -> float:
        """The longest network outage that kills no service; negative if the pause alone may kill services.

        The last renewal may be a round old when the outage begins, and the next may take a round after the pause.
        """
        return timing.watchdog_s - timing.kill_s - 2 * timing.heartbeat_s - self.pause_s


THREE_NODE_TIMEOUTS = CorosyncTimeouts(token_s=3.65, consensus_s=4.38)
"""The defaults of corosync 3.1 with three nodes."""


def read_timeouts() -> CorosyncTimeouts:
    """Read the timeouts of the corosync that runs on this machine. Raises CorosyncError."""
    try:
        done = subprocess.run(QUERY_COMMAND, capture_output=True, text=True, timeout=QUERY_TIMEOUT_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as problem:
        raise CorosyncError(f"cannot read corosync's timeouts: {problem}") from None
    values_ms = dict(re.findall(r"^runtime\.config\.totem\.(\w+) \(u32\) = (\d+)$", done.stdout, re.MULTILINE))
    if not {"token", "consensus"} <= values_ms.keys():
        reason = done.stderr.strip() or "corosync reports none"
        raise CorosyncError(f"cannot read corosync's timeouts: {reason}")
    return CorosyncTimeouts(int(values_ms["token"]) / 1000, int(values_ms["consensus"]) / 1000)


if TYPE_CHECKING:
    from hacore.node.stores.etcd_admin import EtcdUser

MAKE_TIMEOUT_S = 10.0


class StoreBackend(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A kind of store. Its fields are the keys of ``[store]``, and the name of its entry point is the ``engine``.

    The methods get the cluster's directory, to which the names of files are relative.
    """

    timing: ClassVar[Mapping[str, float]] = {}
    """The timing settings of a new cluster that differ from the defaults."""
    reports_changes: ClassVar[bool] = False
    """Whether a daemon's store calls ``on_change``, so that the daemon need not poll ``has_changed``."""
    aligns_rounds: ClassVar[bool] = False
    """Whether the idle daemons of all nodes take turns, which lets a failover begin sooner. All LRMs then write at the
    same moment, so simultaneous writes must not delay each other."""

    @abstractmethod
    def open(self, directory: Path, timeout_s: float) -> Store:
        """Open the store; each of its calls waits at most ``timeout_s``. Raises StoreError."""

    def open_for_daemon(self, directory: Path, timeout: CallTimeout, on_change: Callable[[], None]) -> Store:
        """Open the store with a timeout that may grow while the store is slow. By default it does not.

        With ``reports_changes``, a thread calls ``on_change`` whenever ``has_changed`` may have become true.
        """
        return self.open(directory, timeout.shortest_s)

    def make(self, directory: Path) -> None:
        """Create the store if it does not exist, unless it is set up separately. Raises StoreError."""

    def exists(self, directory: Path) -> bool:
        """Whether there is a store. Also true if that cannot be determined without a call to it."""
        return True


class SqliteBackend(StoreBackend, frozen=True):
    """One file in the cluster's directory."""

    def make(self, directory: Path) -> None:
        from hacore.node.stores.sqlite import SqliteStore

        if not (directory / "store.db").exists():
            make_private_directory(directory)
            SqliteStore.create(directory / "store.db")

    def open(self, directory: Path, timeout_s: float) -> Store:
        from hacore.node.stores.sqlite import SqliteStore

        return SqliteStore(directory / "store.db", timeout_s)

    def exists(self, directory: Path) -> bool:
        try:
            (directory / "store.db").stat()
        except (FileNotFoundError, NotADirectoryError):
            return False
        except OSError:  # opening the store will report it
            pass
        return True


class EtcdBackend(StoreBackend, frozen=True):
    """An etcd cluster, reached through any of its endpoints."""

    endpoints: tuple[str, ...]
    """The URLs of etcd's members, all with https:// or all with http://."""
    ca: str = ""
    """The file with the certificate of the authority that signed the members' certificates; required with https."""
    cert: str = ""
    """The file with this machine's certificate, if etcd requires one."""
    key: str = ""
    """The file with the certificate's key."""
    user: str = ""
    """The etcd user, if etcd has authentication enabled."""
    password_file: str = ""
    """The file with the user's password."""
    metrics_user: str = ""
    """The etcd user of `hacore metrics` and `hacore web`, which reads all but `peers/key`; empty: `user`."""
    metrics_password_file: str = ""
    """The file with that user's password."""
    prefix: str = "/hacore/"
    """All keys of this cluster begin with it."""
    pair: bool = False
    """Whether the cluster has only two machines, of which either may take over. Only `hacore create` may set this."""

    timing: ClassVar[Mapping[str, float]] = {
        "round_s": 0.5,
        "call_timeout_s": 0.2,
        "hardware_s": 1.0,
        "election_s": 2.45,
        **PRESETS["default"],
    }
    """A call takes some milliseconds on a healthy network and healthy disks; while calls are slower, their
    timeout grows. With etcd's defaults an election takes 1 to 2 s, and then a call must find the new leader. Hardware
    watchdogs count whole seconds."""
    reports_changes: ClassVar[bool] = True
    aligns_rounds: ClassVar[bool] = True

    def __post_init__(self) -> None:
        secure = {url.startswith("https://") for url in self.endpoints}
        if len(secure) != 1:
            raise ValueError("endpoints: list the members of etcd, either all with https:// or all with http://")
        if secure != {bool(self.ca)}:
            raise ValueError("ca: set the file of the CA certificate if the endpoints use https, and only then")
        if bool(self.cert) != bool(self.key) or (self.cert and not self.ca):
            raise ValueError("cert and key: set both or neither, and only with https endpoints")
        if bool(self.user) != bool(self.password_file):
            raise ValueError("user and password_file: set both or neither")
        if bool(self.metrics_user) != bool(self.metrics_password_file):
            raise ValueError("metrics_user and metrics_password_file: set both or neither")
        if not self.prefix.endswith("/"):
            raise ValueError("prefix: must end with a slash")

    def open_for_daemon(self, directory: Path, timeout: CallTimeout, on_change: Callable[[], None]) -> Store:
        return self.open(directory, timeout.shortest_s, adaptive=timeout, on_change=on_change)

    def open(self, directory: Path, timeout_s: float, **options: Any) -> Store:
        from hacore.node.stores.etcd import EtcdStore
        from hacore.node.stores.etcd_connection import TlsFiles

        login = (self.user, _read_password(directory / self.password_file)) if self.user else None
        ca, cert, key = (directory / name if name else None for name in (self.ca, self.cert, self.key))
        tls = TlsFiles(ca, cert, key) if ca else None
        if self.user and self.user == self.metrics_user:
            options["forbidden_key"] = SECRET_KEY
        else:
            options["needs_barriers"] = self.pair
        try:
            return EtcdStore(self.endpoints, timeout_s, prefix=self.prefix, tls=tls, login=login, **options)
        except ValueError as problem:
            raise StoreError(str(problem)) from None

    def list_users(self, directory: Path) -> dict[str, EtcdUser]:
        """Return both users, each with the permissions that it needs. Raises StoreError."""
        from hacore.node.stores.encoding import leave_out_key, prefix_range
        from hacore.node.stores.etcd_admin import EtcdUser

        keys = prefix_range(self.prefix)
        readable = leave_out_key(keys, (self.prefix + SECRET_KEY).encode())
        return {
            self.user: EtcdUser(_read_password(directory / self.password_file), "READWRITE", [keys]),
            self.metrics_user: EtcdUser(_read_password(directory / self.metrics_password_file), "READ", readable),
        }

    def for_metrics(self) -> EtcdBackend:
        """Return this backend with the user for metrics, if there is one."""
        if not self.metrics_user:
            return self
        return replace(self, user=self.metrics_user, password_file=self.metrics_password_file)


class PmxcfsBackend(StoreBackend, frozen=True):
    """A directory of Proxmox's cluster file system."""

    path: str = "/etc/pve/priv/hacore"
    """The directory in Proxmox's cluster file system."""

    timing: ClassVar[Mapping[str, float]] = {
        "round_s": 5.0,
        "call_timeout_s": 2.0,
        "hardware_s": 5.0,
        "election_s": THREE_NODE_TIMEOUTS.election_s(round_s=5.0),
        "offline_s": 20.0,
        "isolation_s": 60.0,
    }
    """`hacore create` derives election_s from the running corosync. Calls time out long before pmxcfs answers again,
    because a late write does no harm. offline_s can be shorter than election_s, because a CRM does not count the time
    in which it cannot read. Rounds are long because each writes to the disks of all nodes."""

    def make(self, directory: Path) -> None:
        from hacore.node.stores.pmxcfs import PmxcfsStore

        PmxcfsStore.create(Path(self.path), MAKE_TIMEOUT_S)

    def open(self, directory: Path, timeout_s: float) -> Store:
        from hacore.node.stores.pmxcfs import PmxcfsStore

        return PmxcfsStore(Path(self.path), timeout_s)


def _read_password(path: Path) -> str:
    try:
        return path.read_text().rstrip("\n")
    except (OSError, UnicodeDecodeError) as problem:
        raise StoreError(f"cannot read {path} ({problem}); fix the file, or set another one in hacore.toml") from None


STORE_ENGINES = Plugins("hacore.stores", StoreBackend, "engine")  # type: ignore[type-abstract] # a base
