"""The disks in the XML file of a libvirt guest, named so that different spellings of one source are equal."""

from __future__ import annotations

import re
from collections.abc import Iterator
from posixpath import normpath
from xml.etree.ElementTree import Element

_NAMED_GLOBALLY = {"rbd", "gluster"}
"""As with iSCSI, their hosts are not compared, because any of several servers leads to the same disk."""
_DEFAULT_PORTS = {"nbd": "10809", "ssh": "22"}


def list_written_disks(domain: Element) -> dict[str, bool]:
    """Return the disks that the guest writes to, each with whether it is declared as shareable.

    Image files are left out, because QEMU locks them.
    """
    disks = [it for it in domain.findall("devices/disk") if it.get("device") != "cdrom" and not it.findall("readonly")]
    return {
        name: bool(disk.findall("shareable"))
        for disk in disks
        for source in disk.findall("source")
        for name in _name_source(source)
    }


def _name_source(source: Element) -> Iterator[str]:
    protocol, name = source.get("protocol"), source.get("name", "").strip("/")
    if device := source.get("dev"):
        yield normpath(device)
    elif volume := source.get("volume"):
        yield f"the volume {volume} of the pool {source.get('pool')}"
    elif protocol == "iscsi":
        target, _, lun = name.lower().partition("/")
        yield f"iscsi:{target}/{re.sub('^0+', '', lun) or 0}"
    elif protocol in _NAMED_GLOBALLY:
        yield f"{protocol}:{name}"
    elif protocol:
        for host in source.findall("host"):
            port = host.get("port") or _DEFAULT_PORTS.get(protocol)
            server = host.get("socket") or ":".join(filter(None, (host.get("name", "").lower(), port)))
            yield f"{protocol}://{server}/{name}"
