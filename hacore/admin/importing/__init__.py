"""Translates the configuration of another HA manager into a cluster file. It needs no cluster, and changes nothing."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from pathlib import Path

from hacore.admin.importing.pacemaker import translate_cib
from hacore.admin.importing.pve_translator import translate_proxmox
from hacore.admin.importing.translation import MalformedSourceError, Translation
from hacore.core.errors import InvalidInputError
from hacore.linux.user_files import (
    MAX_GENERATED_BYTES,
    check_size,
    decode_text,
    name_file,
    read_user_bytes,
    shorten_message,
)

_BEFORE_XML = b" \t\r\n\0\xef\xbb\xbf\xfe\xff"
"""White space, and the bytes of byte order marks."""
_TEXT_FORMATS = {
    r"^(Cluster Name|Corosync Nodes|Pacemaker Nodes):|^ *Resource: \S+ \(class=": ("pcs config", "pcs cluster cib"),
    r"^(primitive \S+ \S|node \S+: |property \S+:)": ("crm configure show", "crm configure show xml"),
}
"""By a pattern in its output: a command that prints Pacemaker's configuration as text, and the one for XML."""


def translate_files(paths: Sequence[Path]) -> Translation:
    """Translate one CIB, or the files of Proxmox VE; ``-`` is stdin. Raises MalformedSourceError and OSError."""
    try:
        return _translate(paths)
    except InvalidInputError as problem:
        raise MalformedSourceError(shorten_message(str(problem))) from None


def _translate(paths: Sequence[Path]) -> Translation:
    named = [Path(name_file(path)) for path in paths]
    texts: dict[Path, str] = {}
    for path, name in zip(paths, named, strict=True):
        if path.is_dir():
            continue
        content = read_user_bytes(path, MAX_GENERATED_BYTES)
        if content.lstrip(_BEFORE_XML).startswith(b"<"):
            return _translate_xml(name, content, paths)
        check_size(content, str(name))
        texts[name] = decode_text(content, str(name))
        _refuse_pacemaker_text(name, texts[name])
        if path.suffix == ".xml":
            return _translate_xml(name, content, paths)
    return translate_proxmox(named, texts)


def _translate_xml(path: Path, content: bytes, paths: Sequence[Path]) -> Translation:
    if len(paths) > 1:
        advice = f"run `hacore import {shlex.quote(str(path))}`"
        raise MalformedSourceError(f"{path}: a CIB describes a whole cluster; {advice}")
    return translate_cib(path, content)


def _refuse_pacemaker_text(path: Path, text: str) -> None:
    for pattern, (command, for_xml) in _TEXT_FORMATS.items():
        if re.search(pattern, text, re.MULTILINE):
            raise MalformedSourceError(
                f"{path} is the text of `{command}`, but the import needs XML. Run `cibadmin --query | hacore "
                f"import -`, or use `{for_xml}`. If Pacemaker is stopped, import /var/lib/pacemaker/cib/cib.xml"
            )
