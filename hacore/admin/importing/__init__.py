"""Translates the configuration of another HA manager into a cluster file. It needs no cluster, and changes nothing."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from hacore.admin.importing.pacemaker import translate_cib
from hacore.admin.importing.pve_translator import translate_proxmox
from hacore.admin.importing.translation import MalformedSourceError, Translation

_BEFORE_XML = b" \t\r\n\0\xef\xbb\xbf\xfe\xff"
"""White space, and the bytes of byte order marks."""


def translate_files(paths: Sequence[Path]) -> Translation:
    """Translate one CIB, or the files of Proxmox VE. Raises MalformedSourceError and OSError."""
    for path in paths:
        content = b"" if path.is_dir() else path.read_bytes()
        if path.suffix == ".xml" or content.lstrip(_BEFORE_XML).startswith(b"<"):
            if len(paths) > 1:
                raise MalformedSourceError(f"{path}: a CIB describes a whole cluster; run `hacore import {path}`")
            return translate_cib(path, content)
    return translate_proxmox(paths)
