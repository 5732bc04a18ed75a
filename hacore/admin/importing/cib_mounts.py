"""Translates a cloned Filesystem into a mount unit, which systemd runs on every node."""

from __future__ import annotations

import posixpath

from hacore.admin.importing.cib_model import Primitive
from hacore.core.documents.secret_detector import is_secret
from hacore.core.documents.secret_masks import MASK
from hacore.services.systemd import name_mount_unit

NETWORK_FILE_SYSTEMS = {"nfs", "nfs4", "ceph", "cephfs", "glusterfs", "cifs", "smbfs", "smb3", "lustre"}


def can_mount_everywhere(primitive: Primitive) -> bool:
    """Whether it is a Filesystem that many nodes may mount at once. That would destroy ext4 on a shared disk."""
    if primitive.agent != "Filesystem":
        return False
    parameters = primitive.parameters
    is_complete = parameters.get("device") and parameters.get("directory").startswith("/")
    is_local = parameters.get("fstype") == "tmpfs" or not {"bind", "rbind"}.isdisjoint(_list_options(primitive))
    return bool(is_complete) and (is_local or parameters.get("fstype") in NETWORK_FILE_SYSTEMS)


def make_mount_unit(primitive: Primitive) -> tuple[str, list[str]]:
    """Return the name and the lines of the unit file. Passwords among the options are masked."""
    parameters = primitive.parameters
    directory = posixpath.normpath("/" + parameters.get("directory").lstrip("/"))
    fstype = parameters.get("fstype")
    options = [_mask_option(option) for option in _list_options(primitive)]
    # Without nofail, a mount that fails or hangs would delay the start of hacore, which follows all file systems.
    options.append("nofail")
    if fstype in NETWORK_FILE_SYSTEMS:
        options.append("_netdev")
    settings = {
        "What": parameters.get("device"),
        "Where": directory,
        "Type": "ceph" if fstype == "cephfs" else fstype,
        "Options": ",".join(dict.fromkeys(options)),
    }
    lines = [f"{key}={value.replace('%', '%%')}" for key, value in settings.items() if value]
    return name_mount_unit(directory), ["[Mount]", *lines, "[Install]", "WantedBy=multi-user.target"]


def _list_options(primitive: Primitive) -> list[str]:
    return [*filter(None, primitive.parameters.get("options").split(","))]


def _mask_option(option: str) -> str:
    name, _, value = option.partition("=")
    is_file = name in {"secretfile", "credentials"}
    return f"{name}={MASK}" if is_secret(name, value) and not is_file else option
