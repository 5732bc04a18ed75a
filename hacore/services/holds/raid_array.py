"""Finds out whether udev would assemble a RAID array of mdadm on this node, whichever node uses it.

udev runs ``mdadm --incremental`` for each disk that appears. That has no dry run which also works while the array is
active, so its rules are repeated here. tests/system/vm/test_volumes.py compares them with the real programs.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Collection
from os.path import realpath
from pathlib import Path

from hacore.core.operations.driver import Starters
from hacore.linux import shared_storage
from hacore.linux.file_access import read_attribute, read_head

MDADM_FILES = (Path("/etc/mdadm/mdadm.conf"), Path("/etc/mdadm.conf"))
"""mdadm reads the first that exists, and then the directory with its name and ``.d``."""
_ARRAY = re.compile(r"/dev/md(\d+|/.+)")


def check_arrays_in_file(devices: str, file: str) -> Starters:
    """Search the arrays that the agent mdraid or Raid1 assembles from its file. ``devices`` may be ``auto``."""
    lines = _read_lines("array", Path(file))
    own = [words for words in lines if devices == "auto" or words[0] in devices.split()]
    return _check_array(devices, {identity for words in own for identity in _list_identities(words)})


def check_arrays_below(device: str) -> Starters:
    """Search the array that the device is, or is a partition of."""
    found = _ARRAY.match(realpath(device))
    if not found:
        return Starters(())
    uuid = read_attribute(shared_storage.SYSFS / "block" / Path(found[0]).name / "md/uuid")
    return _check_array(found[0], _list_identities([f"uuid={uuid}"]))


def _check_array(name: str, identities: Collection[str]) -> Starters:
    if advice := _advise(identities):
        conclusion = 'and run `update-initramfs -u`, on every node; see "RAID and LVM" in docs/install.md'
        return Starters((f"udev assembles the array {name}",), advice=(f"{advice}, {conclusion}",))
    return Starters(())


def _advise(identities: Collection[str]) -> str:
    """Return how to keep ``mdadm --incremental`` from assembling an array; "" if it does not (man 5 mdadm.conf)."""
    if not shutil.which("mdadm"):
        return ""
    main = next(filter(Path.exists, MDADM_FILES), MDADM_FILES[0])
    files = [main, *sorted(main.parent.glob(f"{main.name}.d/*.conf"))]
    for file in files:
        for words in _read_lines("array", file):
            if not _list_identities(words).isdisjoint(identities):  # a listed array is assembled whatever AUTO says
                return "" if words[0] == "<ignore>" else f"move it from {file} to a file for the agent mdraid"
    rules = next((words for file in files for words in _read_lines("auto", file)), [])
    first = next((word for word in rules if word.lstrip("+-") in {"all", "1.x", "homehost"}), "+all")
    if first in {"-all", "-1.x"}:
        return ""
    return f"let the agent mdraid assemble it, make `AUTO -all` the only AUTO line in {main}, list local arrays there"


def _list_identities(words: Collection[str]) -> set[str]:
    """Return the name and the UUID in a line of mdadm. The kernel separates the digits of a UUID differently."""
    names = {word for word in words if word.startswith("name=")}
    return names | {re.sub("[-:. ]", "", word) for word in words if word.startswith("uuid=")}


def _read_lines(keyword: str, file: Path) -> list[list[str]]:
    """Return the words after each occurrence of a keyword in a file of mdadm. An indented line continues the last."""
    text = re.sub(r"\n\s*[ \t]", " ", re.sub("#.*", "", read_head(file)))
    lines = ([word if word.startswith("/") else word.lower() for word in line.split()] for line in text.splitlines())
    return [words[1:] for words in lines if words[:1] == [keyword] and words[1:]]
