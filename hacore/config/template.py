"""The first, commented ``hacore.toml`` of a machine."""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import urlsplit

from hacore.config.machine import CONFIG_NAME, parse_config
from hacore.errors import RefusedError
from hacore.protocol.names import check_node

TEMPLATE = """\
# Configuration of this machine. Settings that all nodes share are in the store: see `hacore settings`.

node = {node}   # this machine's name in the cluster
state = {state}   # sockets, locks and traces of its daemons, for root only
# notify = "hacore -C {directory} notify"   # mail and webhooks, or another command for events: docs/deploy.md
# accepted_risks = ["plain-http", "no-authentication"]   # for a trial without TLS and users: docs/deploy.md

[store]                     # the same on all nodes
engine = {engine}
{store}
[watchdog]                  # resets this machine if hacore fails: docs/watchdog.md
device = {watchdog}             # "auto", or a path such as "/dev/watchdog0": see `hacore watchdog status`
"""

ETCD_TEMPLATE = """\
endpoints = {endpoints}   # this machine's own member first
{secure}
# prefix = "/hacore/"                       # all keys of this cluster begin with it
"""

SECURE_SETTINGS = """\
ca = "ca.pem"                               # these files are in this directory: `hacore init --tls`
cert = "client.pem"
key = "client.key"
user = "hacore"                             # the user in etcd
password_file = "password"
metrics_user = "hacore-metrics"             # may only read
metrics_password_file = "metrics-password"\
"""


def format_config(
    directory: Path, *, node: str | None, engine: str, endpoints: Sequence[str], watchdog: str, state: str
) -> str:
    """Return the text of the file for ``directory``. Raises InvalidInputError.

    ``node`` defaults to the host name. ``endpoints`` apply to the engine etcd only.
    """
    node = check_node(node or socket.gethostname().partition(".")[0])
    text = TEMPLATE.format(
        directory=directory.absolute(),
        node=json.dumps(node),
        state=json.dumps(state),
        engine=json.dumps(engine),
        store=_store_settings(engine, sorted(endpoints, key=_is_remote) or [f"https://{node}:2379"]),
        watchdog=json.dumps(watchdog),
    )
    parse_config(text, directory / CONFIG_NAME)
    return text


def write_config(directory: Path, text: str) -> Path:
    """Create the file, and return its path. Raises RefusedError if it exists."""
    path = directory / CONFIG_NAME
    directory.mkdir(parents=True, exist_ok=True)
    try:
        file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
    except FileExistsError:
        raise RefusedError(f"{path} already exists and was not changed") from None
    with os.fdopen(file, "w") as output:
        output.write(text)
    return path


def _is_remote(url: str) -> bool:
    """Whether the address in ``url`` is not one of this machine, so that no socket can be bound to it."""
    try:
        with socket.create_server((urlsplit(url).hostname or "", 0)):
            return False
    except OSError:
        return True


def _store_settings(engine: str, endpoints: list[str]) -> str:
    if engine == "etcd":
        secure = SECURE_SETTINGS
        if not any(url.startswith("https://") for url in endpoints):
            secure = "\n".join(f"# {line}" for line in secure.splitlines())
        return ETCD_TEMPLATE.format(endpoints=json.dumps(endpoints), secure=secure)
    if engine == "pmxcfs":
        return '# path = "/etc/pve/priv/hacore"    # in Proxmox\'s cluster file system\n'
    return ""
