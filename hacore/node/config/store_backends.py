"""The store backends that ``hacore.toml`` can select: their settings, their timing, and how a store is opened.

The multiplexer loads this module with the configuration, and locks its memory. So the methods import what they need.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, cast

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.errors import InvalidInputError
from hacore.core.protocol.durations import PRESETS, CallTimeout
from hacore.core.protocol.store_requests import Votes
from hacore.linux.user_files import read_user_text
from hacore.node.stores import Store, StoreError
from hacore.plugins import Plugins

if TYPE_CHECKING:
    from hacore.node.stores.etcd import EtcdStore

SYSFS = Path("/sys")


class StoreBackend(Struct, frozen=True, forbid_unknown_fields=True):
    """A kind of store. Its fields are the keys of ``[store]``, and its name as a plug-in is the ``engine``.

    The methods get the cluster's directory, to which the names of files are relative.
    """

    timing: ClassVar[Mapping[str, float]] = {}
    """The timing settings of a new cluster that differ from the defaults."""
    reports_changes: ClassVar[bool] = False
    """Whether a daemon's store calls ``on_change``, so that the daemon need not poll ``has_changed``."""
    aligns_rounds: ClassVar[bool] = False
    """Whether the idle daemons of all nodes take turns, which lets a failover begin sooner. All LRMs then write at the
    same moment, so simultaneous writes must not delay each other."""
    is_local: ClassVar[bool] = False
    """Whether only processes of one machine can use the store, so that all nodes are on that machine."""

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

    def count_votes(self, directory: Path, nodes_by_address: Mapping[str, str]) -> Votes:
        """Return the votes for the quorum; by default the store depends on no node. May wait. Raises StoreError."""
        return Votes()

    def identify_place(self, directory: Path) -> tuple[str, list[str], str]:
        """Return what distinguishes a node from its clones: the firmware's id, the MAC addresses and the directory."""
        from hacore.linux.hardware import read_firmware_id, read_mac_addresses

        return read_firmware_id(SYSFS), read_mac_addresses(SYSFS), str(directory.resolve())


class EtcdBackend(StoreBackend, frozen=True):
    """An etcd cluster, reached through any of its endpoints."""

    endpoints: tuple[str, ...]
    """The URLs of etcd's members, all with https:// or all with http://. If hacore has set etcd up, it updates them."""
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
    """The etcd user of `hacore cluster metrics` and `hacore web`, which reads all but `peers/key`; empty: `user`."""
    metrics_password_file: str = ""
    """The file with that user's password."""
    prefix: str = "/hacore/"
    """All keys of this cluster begin with it."""
    pair: bool = False
    """Whether the cluster is a pair: a copy of what the store says, which hacore keeps up to date."""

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
        return self.open(directory, timeout.shortest_s, adaptive=timeout, on_change=on_change, follows_members=True)

    def open(self, directory: Path, timeout_s: float, **options: Any) -> Store:
        from hacore.core.documents.document_keys import SECRET_KEY
        from hacore.node.stores.etcd import EtcdStore
        from hacore.node.stores.etcd_connection import TlsFiles

        login = (self.user, read_password(directory / self.password_file)) if self.user else None
        ca, cert, key = (directory / name if name else None for name in (self.ca, self.cert, self.key))
        tls = TlsFiles(ca, cert, key) if ca else None
        if self.user and self.user == self.metrics_user:
            options["forbidden_key"] = SECRET_KEY
        try:
            store = EtcdStore(self.endpoints, timeout_s, prefix=self.prefix, tls=tls, login=login, **options)
        except ValueError as problem:
            raise StoreError(str(problem)) from None
        store.gateway.reread_password = lambda: read_password(directory / self.password_file)
        return store

    def count_votes(self, directory: Path, nodes_by_address: Mapping[str, str]) -> Votes:
        from hacore.node.stores.etcd_admin import CALL_TIMEOUT_S, check_voters, count_etcd_votes

        with closing(cast("EtcdStore", self.open(directory, CALL_TIMEOUT_S))) as store:
            return count_etcd_votes(check_voters(store.gateway), nodes_by_address)

    def for_metrics(self) -> EtcdBackend:
        """Return this backend with the user for metrics, if there is one."""
        if not self.metrics_user:
            return self
        return replace(self, user=self.metrics_user, password_file=self.metrics_password_file)


def read_password(path: Path) -> str:
    """Return the password of an etcd user. Unlike other secrets, etcd takes it only as text. Raises StoreError."""
    try:
        return read_user_text(path).rstrip("\n")
    except PermissionError:
        raise StoreError(f"only root may read {path}", "run this with sudo") from None
    except (OSError, InvalidInputError) as problem:
        raise StoreError(f"cannot read {path} ({problem})", "fix the file, or set another one in hacore.toml") from None


STORE_ENGINES = Plugins(
    "hacore.stores",
    StoreBackend,  # type: ignore[type-abstract] # a base
    "engine",
    {"etcd": f"{__name__}:EtcdBackend"},
)
