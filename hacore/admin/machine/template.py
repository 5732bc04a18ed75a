"""The first, commented ``hacore.toml`` of a machine."""

from __future__ import annotations

import json
import socket
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import urlsplit

from hacore.core.documents.names import check_node
from hacore.core.errors import RefusedError
from hacore.linux.file_access import replace_file
from hacore.node.config.machine import CONFIG_NAME, load_config, parse_config
from hacore.node.config.store_backends import STORE_ENGINES, EtcdBackend

TEMPLATE = """\
# Configuration of this machine. Settings that all nodes share are in the store: see `hacore export`.

node = {node}   # this machine's name in the cluster
state = "/var/lib/hacore"   # sockets, locks and traces of its daemons, for root only
{notify}   # gets all events; for mail and webhooks, write notify.urls: docs/operate.md#notifications
# accepted_risks = ["plain-http", "no-authentication"]   # for a trial without TLS and users: docs/install.md#variants

[store]                     # the same on all nodes
engine = {engine}
{store}
[watchdog]                  # resets this machine if hacore fails: docs/install.md#the-watchdog
device = "auto"             # "auto", or a path such as "/dev/watchdog0": see `hacore node watchdog`
"""

WITNESS_TEMPLATE = """\
# This machine is a witness: it runs a member of etcd, but no node. It lacks the files named below.
# Only `hacore cluster recover` needs them: docs/disasters.md#on-a-witness.

[store]
engine = "etcd"
{store}"""

ETCD_TEMPLATE = """\
endpoints = {endpoints}   # this machine's own member first; hacore keeps this up to date
{secure}
# prefix = "/hacore/"                       # all keys of this cluster begin with it
"""

SECURE_SETTINGS = """\
ca = "ca.pem"                               # these files are in this directory
cert = "client.pem"
key = "client.key"
user = "hacore"                             # the user in etcd
password_file = "password"
metrics_user = "hacore-metrics"             # may only read
metrics_password_file = "metrics-password"\
"""


def format_config(
    directory: Path,
    *,
    node: str | None,
    endpoints: Sequence[str],
    engine: str = "etcd",
    notify: str = "",
) -> str:
    """Return the text of the file for ``directory``. Raises InvalidInputError.

    ``node`` defaults to the host name. ``endpoints`` apply to the engine etcd only.
    """
    node = check_node(node or find_host_name())
    store = _store_settings(engine, endpoints or [f"https://{node}:2379"])
    example = '# notify = "/usr/local/bin/on-event"'
    text = TEMPLATE.format(
        notify=f"notify = {json.dumps(notify, ensure_ascii=False)}" if notify else example,
        node=json.dumps(node),
        engine=json.dumps(engine),
        store=store,
    )
    parse_config(text, directory / CONFIG_NAME)
    return text


def format_witness_config(endpoints: Sequence[str]) -> str:
    """Return the text of the file for a machine that runs only a member of etcd."""
    return WITNESS_TEMPLATE.format(store=_store_settings("etcd", endpoints))


def find_host_name() -> str:
    """Return this machine's name, without its domain."""
    return socket.gethostname().partition(".")[0]


def write_config(directory: Path, text: str) -> Path:
    """Create the file, and return its path. Raises RefusedError if it exists."""
    path = directory / CONFIG_NAME
    if path.exists():
        raise RefusedError(f"{path} already exists and was not changed")
    directory.mkdir(parents=True, exist_ok=True)
    replace_file(path, text.encode(), 0o644)
    return path


def ensure_config(directory: Path, *, node: str | None, endpoints: Sequence[str], engine: str) -> Path | None:
    """Create the file for an existing store, and return its path; None if it exists.

    Raises InvalidInputError. Raises RefusedError if an existing file contradicts the arguments.
    """
    path = directory / CONFIG_NAME
    if not path.exists():
        return write_config(directory, format_config(directory, node=node, endpoints=endpoints, engine=engine))
    config = load_config(directory)
    is_same_kind = isinstance(config.store, STORE_ENGINES.load(engine))
    known = config.store.endpoints if isinstance(config.store, EtcdBackend) else ()
    if not is_same_kind or not {*endpoints} <= {*known} or node not in {None, config.node}:
        raise RefusedError(f"{path} names another store or node, and was not changed; correct it, or delete it")
    return None


def _is_remote(url: str) -> bool:
    """Whether the address in ``url`` is not one of this machine, so that no socket can be bound to it."""
    try:
        with socket.create_server((urlsplit(url).hostname or "", 0)):
            return False
    except OSError:
        return True


def _store_settings(engine: str, endpoints: Sequence[str]) -> str:
    if engine == "etcd":
        secure = SECURE_SETTINGS
        if not any(url.startswith("https://") for url in endpoints):
            secure = "\n".join(f"# {line}" for line in secure.splitlines())
        return ETCD_TEMPLATE.format(endpoints=json.dumps(sorted(endpoints, key=_is_remote)), secure=secure)
    if engine == "pmxcfs":
        return '# path = "/etc/pve/priv/hacore"    # in Proxmox\'s cluster file system\n'
    return ""
