"""Translates the configuration of another HA manager into a cluster file. It needs no cluster, and changes nothing."""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from pathlib import Path

from hacore.admin.importing.pacemaker import translate_cib
from hacore.admin.importing.pve_translator import translate_proxmox
from hacore.admin.importing.translation import MalformedSourceError, Translation

_BEFORE_XML = b" \t\r\n\0\xef\xbb\xbf\xfe\xff"
"""White space, and the bytes of byte order marks."""
STDIN = Path("<stdin>")
_TEXT_FORMATS = {
    rb"^(Cluster Name|Corosync Nodes|Pacemaker Nodes):|^ *Resource: \S+ \(class=": ("pcs config", "pcs cluster cib"),
    rb"^(primitive \S+ \S|node \S+: |property \S+:)": ("crm configure show", "crm configure show xml"),
}
"""By a pattern in its output: a command that prints Pacemaker's configuration as text, and the one for XML."""


def translate_files(paths: Sequence[Path]) -> Translation:
    """Translate one CIB, or the files of Proxmox VE; ``-`` is stdin. Raises MalformedSourceError and OSError."""
    paths = [STDIN if path == Path("-") else path for path in paths]
    files = (path for path in paths if not path.is_dir())
    contents = {path: sys.stdin.buffer.read() if path == STDIN else path.read_bytes() for path in files}
    for path, content in contents.items():
        is_xml = content.lstrip(_BEFORE_XML).startswith(b"<")
        for pattern, (command, for_xml) in _TEXT_FORMATS.items():
            if not is_xml and re.search(pattern, content, re.MULTILINE):
                raise MalformedSourceError(
                    f"{path} is the text of `{command}`, but the import needs XML. Run `cibadmin --query | hacore "
                    f"import -`, or use `{for_xml}`. If Pacemaker is stopped, import /var/lib/pacemaker/cib/cib.xml"
                )
        if is_xml or path.suffix == ".xml":
            if len(paths) > 1:
                raise MalformedSourceError(f"{path}: a CIB describes a whole cluster; run `hacore import {path}`")
            return translate_cib(path, content)
    return translate_proxmox(paths, contents)
