"""A machine's configuration, ``DIR/hacore.toml``. Without that file DIR is a local cluster on SQLite.

    node = "alpha"              # this machine's name in the cluster
    state = "/var/lib/hacore"   # sockets, locks and traces of its daemons; without it: DIR/nodes/NODE
    notify = "/usr/local/bin/on-event"   # receives events as JSON lines: docs/operate.md#notifications
    accepted_risks = ["plain-http"]           # what `hacore doctor` must not report as a failure

    [store]                     # where the cluster's documents are
    engine = "sqlite"           # one file, DIR/store.db: for a cluster on one machine

A cluster of several machines has its documents in etcd (docs/install.md#etcd); file names are relative to DIR:

    [store]
    engine = "etcd"
    endpoints = ["https://10.0.0.1:2379", "https://10.0.0.2:2379", "https://10.0.0.3:2379"]
    ca = "ca.pem"               # the authority that signed the members' certificates; only with https
    cert = "client.pem"         # this machine's certificate and key, if etcd requires client certificates
    key = "client.key"
    user = "hacore"             # if etcd requires authentication
    password_file = "password"
    prefix = "/hacore/"         # all keys of this cluster begin with it (default: "/hacore/")

A cluster of Proxmox hosts may have them in Proxmox's own cluster file system (docs/proxmox.md):

    [store]
    engine = "pmxcfs"
    path = "/etc/pve/priv/hacore"   # the default

    [watchdog]                  # the hardware that resets this machine; without it: emulated by `hacore local up`
    device = "auto"             # or "/dev/watchdog0": see hacore node watchdog

Settings that must be the same on all nodes are not in this file, but in the cluster's documents (``hacore export``).
"""

from __future__ import annotations

import errno
import json
import os
import shlex
from collections.abc import Sequence
from importlib import import_module
from ipaddress import ip_address
from pathlib import Path
from typing import Annotated, Literal, TypeAlias

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from hacore.core.errors import InvalidInputError
from hacore.core.protocol.durations import Timing
from hacore.linux.file_access import find_exposed, is_shared
from hacore.linux.user_files import read_user_text, shorten_message
from hacore.node.config.store_backends import STORE_ENGINES, EtcdBackend, StoreBackend
from hacore.node.config.toml_text import parse_toml
from hacore.node.stores import Store
from hacore.node.watchdogs import HardwareWatchdog, watchdog_info
from hacore.node.watchdogs.watchdog_device import LinuxWatchdog, choose_default, open_trusted
from hacore.plugins import PluginError

Risk: TypeAlias = Literal["plain-http", "no-authentication", "readable-files", "paused-vm"]

CONFIG_NAME = "hacore.toml"
URLS_FILE = "notify.urls"
"""Next to hacore.toml: the recipients of notifications."""
DEFAULT_ENGINE = "sqlite"
"""The store of a local cluster. It is a plug-in in ``hacore_lab.local``."""
EMULATED_WATCHDOG = "hacore_lab.local.emulated_watchdog"
SYSTEM_DIRECTORY = Path("/etc/hacore")
"""The directory that the systemd units use."""
TIMING_VARIABLE = "HACORE_TIMING"
"""The timing that the node's main process has read. With it, a daemon restarts even while the store is unavailable."""


class ConfigError(InvalidInputError):
    """An error in the file. The message is one line."""

    def __init__(self, message: str) -> None:
        super().__init__(shorten_message(message))


class WatchdogDevice(Struct, frozen=True, forbid_unknown_fields=True):
    """The machine's hardware watchdog: ``auto``, the path of a device, or nothing for the emulated one of a local
    cluster."""

    device: str = ""
    """`auto`, or the device's path, such as `/dev/watchdog0`; empty: the emulated watchdog of a local cluster."""

    def __post_init__(self) -> None:
        if self.device not in {"", "auto"} and not self.device.startswith("/"):
            raise ValueError(f'the watchdog\'s device must be "auto" or an absolute path, not "{self.device}"')

    def open(self, home: Path, timeout_s: float) -> HardwareWatchdog:
        """Open and arm the watchdog of the node that keeps its state in ``home``. Raises OSError with
        the fix."""
        return open_trusted(self.find_path(), timeout_s)

    def resume(self, files: Sequence[int]) -> HardwareWatchdog:
        """Continue with the open files of a multiplexer that has died. Raises OSError if the device does not answer."""
        return LinuxWatchdog.resume(files)

    def describe(self) -> watchdog_info.WatchdogInfo | None:
        """Return what is known of the device; None if it is emulated or missing."""
        if self.device == "auto":
            return choose_default(watchdog_info.find_watchdogs(watchdog_info.SYSTEM_ROOT))
        if self.device and Path(self.device).exists():
            return watchdog_info.describe(Path(self.device))
        return None

    def find_path(self) -> Path:
        """Return the device's path. Raises OSError if there is no watchdog."""
        if self.device != "auto":
            return Path(self.device)
        if watchdog := choose_default(watchdog_info.find_watchdogs(watchdog_info.SYSTEM_ROOT)):
            return watchdog.path
        advice = "this machine has no watchdog device; `hacore node watchdog` lists the modules to load"
        raise OSError(errno.ENODEV, advice, "/dev/watchdog0")


class PeerSettings(Struct, frozen=True, forbid_unknown_fields=True):
    """Where the other nodes reach this one while the store is unavailable."""

    port: Annotated[int, msgspec.Meta(gt=0, lt=65535)] = 9651
    """The CRM's UDP port; the LRM sends from the next one. Firewalls must allow both between all nodes."""
    addresses: tuple[str, ...] = ()
    """This machine's IP addresses, up to 16; empty: those of all its interfaces."""

    def __post_init__(self) -> None:
        for address in self.addresses:
            ip_address(address)


def _create_default_store() -> StoreBackend:
    return STORE_ENGINES.load(DEFAULT_ENGINE)()


class Config(Struct, frozen=True, forbid_unknown_fields=True):
    """The file's content."""

    node: str = ""
    """This machine's name in the cluster."""
    state: str = ""
    """The directory for sockets, locks and traces of the daemons; empty: `nodes/NODE`."""
    notify: str = ""
    """A shell command that gets events as JSON lines on its standard input. Notifications need only notify.urls."""
    accepted_risks: tuple[Risk, ...] = ()
    """Risks that `hacore doctor` does not report: `plain-http`, `no-authentication`, `readable-files`, `paused-vm`."""
    store: StoreBackend = msgspec.field(default_factory=_create_default_store)
    watchdog: WatchdogDevice = msgspec.field(default_factory=WatchdogDevice)
    peers: PeerSettings = msgspec.field(default_factory=PeerSettings)

    @property
    def is_pair(self) -> bool:
        """Whether the cluster was a pair when this machine last read the store. Only the store permits a takeover."""
        return isinstance(self.store, EtcdBackend) and self.store.pair

    @property
    def is_local(self) -> bool:
        """Whether all nodes that use this configuration are on this machine, and so are their peers."""
        return self.store.is_local or not (self.node or self.watchdog.device)


def has_authority(directory: Path) -> bool:
    """Whether the cluster's directory has the certificate authority. This check does not need the extra ``tls``."""
    return (directory / "authority" / "authority.pem").exists()


def load_config(directory: Path) -> Config:
    """Load the configuration of ``directory``. Raises ConfigError."""
    return parse_config(_read_file(directory), directory / CONFIG_NAME)


def load_watchdog(directory: Path) -> WatchdogDevice:
    """Load the watchdog's configuration, without the store's plug-in. Raises ConfigError."""
    configured = _load_without_store(directory).watchdog
    # The emulated one is no plug-in, because the search for entry points would add to the multiplexer's locked memory.
    return configured if configured.device else import_module(EMULATED_WATCHDOG).EmulatedDevice()


def _load_without_store(directory: Path) -> Config:
    return _parse_without_store(_read_file(directory), directory / CONFIG_NAME)[0]


def _read_file(directory: Path) -> str:
    if os.geteuid() == 0 and (exposure := find_exposure(directory)):
        raise ConfigError("; ".join(exposure))
    try:
        return read_user_text(directory / CONFIG_NAME)
    except (FileNotFoundError, NotADirectoryError):
        return ""
    except InvalidInputError as problem:
        raise ConfigError(str(problem)) from None


def find_exposure(directory: Path) -> tuple[str, str] | None:
    """Return how other users could change the commands that hacore runs, and how to prevent that; None if they cannot.

    The configuration names commands, and so do the documents of a local cluster.
    """
    for path in (directory, directory / CONFIG_NAME, directory / "store.db"):
        if exposed := find_exposed(path):
            fix = f"use a directory that only root can change: `hacore -C /root/{shlex.quote(directory.name)}`"
            if exposed in {path.absolute(), path.resolve()} and not is_shared(exposed):
                quoted = shlex.quote(str(exposed))
                fix = f"check its content, then run `chown root {quoted} && chmod go-w {quoted}`"
            return f"other users can change {exposed}, and so the commands that hacore runs", fix
    return None


def parse_config(text: str, path: Path) -> Config:
    """Parse ``text``, the current or future content of the file ``path``. Raises ConfigError."""
    config, store = _parse_without_store(text, path)
    if not isinstance(store, dict) or not isinstance(engine := store.pop("engine", None), str):
        raise ConfigError(f'{path}: [store] needs an engine, such as engine = "etcd"')
    try:
        backend = STORE_ENGINES.load(engine)
        _check_keys(store, backend, path, "store")
        return replace(config, store=msgspec.convert(store, backend))
    except (msgspec.ValidationError, PluginError) as problem:
        raise ConfigError(f"{path}: [store]: {problem}") from None


def _parse_without_store(text: str, path: Path) -> tuple[Config, object]:
    """Return the configuration with a placeholder for the store, and the unchecked section ``[store]``."""
    try:  # not with msgspec.toml, which imports the parser on first use: a spare multiplexer must have it before
        content = parse_toml(text)
    except ValueError as problem:
        raise ConfigError(f"{path}: {problem}") from None
    store = content.get("store", {"engine": DEFAULT_ENGINE})
    _check_keys(content, Config, path)
    _check_keys(content.get("watchdog"), WatchdogDevice, path, "watchdog")
    _check_keys(content.get("peers"), PeerSettings, path, "peers")
    try:
        return msgspec.convert({**content, "store": {}}, Config), store
    except msgspec.ValidationError as problem:
        raise ConfigError(f"{path}: {problem}") from None


def _check_keys(table: object, struct: type[Struct], path: Path, section: str = "") -> None:
    """Raise ConfigError for an unknown key. A line that is appended to the file ends up in its last section."""
    if not isinstance(table, dict):
        return
    known = struct.__struct_encode_fields__
    for key in table:
        if key in known:
            continue
        if section and key in Config.__struct_fields__:
            raise ConfigError(f"{path}: {key} does not belong in [{section}]; move its line above the first section")
        place = f" in [{section}]" if section else ""
        raise ConfigError(f"{path}: unknown key {key}{place}; the keys are {', '.join(known)}")


def read_timing() -> Timing:
    """Return the timing that the node's main process has passed to this daemon. Raises ConfigError."""
    if TIMING_VARIABLE not in os.environ:
        raise ConfigError("only a node's main process starts this daemon; run `hacore daemon node`")
    return Timing.from_settings(json.loads(os.environ.pop(TIMING_VARIABLE)))


def open_store(directory: Path, timeout_s: float) -> Store:
    """Open the store of the cluster in ``directory``; each call waits ``timeout_s`` at most. Raises StoreError,
    ConfigError."""
    return load_config(directory).store.open(directory, timeout_s)


def state_path(directory: Path, node: str) -> Path:
    """Return the directory where the daemons of ``node`` keep sockets, locks and traces."""
    state = _load_without_store(directory).state
    return Path(state) if state else directory / "nodes" / node
