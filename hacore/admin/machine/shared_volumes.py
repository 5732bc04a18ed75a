"""Finds out whether udev would activate a service's LVM volumes or RAID arrays, whichever node uses them.

udev runs ``vgchange -aay`` and ``mdadm --incremental`` for each disk that appears. Neither has a dry run that also
works while the volume is active, so their rules are repeated here. tests/system/vm/test_autoactivation.py compares them
with the real programs.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Collection, Iterator, Mapping, Sequence
from os.path import realpath
from pathlib import Path
from typing import TypeAlias

from hacore.core.operations.driver import Part
from hacore.linux.file_access import read_head
from hacore.services.execution.helper_process import run
from hacore.services.registry import list_exclusive_uses

LVM_TIMEOUT_S = 20.0
LVM_FIELDS = (
    *("vg_name", "lv_name", "vg_tags", "lv_tags", "devices"),
    *("vg_autoactivation", "autoactivation", "skip_activation"),
)
MDADM_FILES = (Path("/etc/mdadm/mdadm.conf"), Path("/etc/mdadm.conf"))
"""mdadm reads the first that exists, and then the directory with its name and ``.d``."""
GROUP, ARRAY = "the volume group ", "the array "
"""How the exclusive uses of OCF agents begin."""

Volume: TypeAlias = Mapping[str, str]
"""A row of ``lvs``, with the fields LVM_FIELDS."""


def find_autoactivation(services: Mapping[str, Sequence[Part]]) -> Iterator[tuple[str, str, str]]:
    """Yield each volume or array that this machine would activate by itself: its service, its name, and the fix.

    Raises ServiceError if LVM does not answer.
    """
    uses = [
        (sid, use, part)
        for sid, parts in services.items()
        for part in parts
        for use in list_exclusive_uses(part.sid, part.config)
    ]
    assembles_arrays = False
    for sid, use, part in uses:
        if use.startswith(ARRAY):
            assembles_arrays = True
            if fix := _advise_on_array(use.removeprefix(ARRAY), _find_array_file(part)):
                yield sid, use, fix
    disks = [(sid, use) for sid, use, _ in uses if use.startswith((GROUP, "/dev/"))]
    if not disks:
        return
    settings, volumes = _ask_lvm()
    for sid, use in disks:
        used = [volume for volume in volumes if _is_named(volume, use)]
        activated = [volume for volume in used if _is_activated(volume, settings)]
        if activated and (fix := _advise_on_volume(activated[0], use, {name for _, name in disks})):
            yield sid, use, fix
        devices = [realpath(use), *(volume["devices"] for volume in used)]
        if not assembles_arrays and (array := re.search(r"/dev/md(\d+|/[^(]+)", " ".join(devices))):
            fix = 'add a member with the agent mdraid, as under "RAID and LVM" in docs/howto/production.md'
            yield sid, f"{ARRAY}{array[0]}", fix


# ----------------------------------------------------------------------------------------------------------------- LVM


def _ask_lvm() -> tuple[dict[str, str], list[Volume]]:
    """Return the settings that LVM's files change, and the logical volumes.

    LVM does not list a group that this machine cannot see, or that has the system id of another machine.
    """
    if not shutil.which("lvm"):
        return {}, []

    def ask(*words: str) -> str:
        return run("lvm", ["lvm", *words], LVM_TIMEOUT_S).require_success(f"lvm {words[0]}")

    settings = dict(re.findall(r"^\s*(\w+)=(.*)", ask("lvmconfig"), re.MULTILINE))
    report = ask("lvs", "--readonly", "--binary", "--noheadings", "--separator", "|", "--options", ",".join(LVM_FIELDS))
    rows = (line.strip().split("|") for line in report.splitlines())
    return settings, [dict(zip(LVM_FIELDS, row, strict=True)) for row in rows if len(row) == len(LVM_FIELDS)]


def _is_named(volume: Volume, use: str) -> bool:
    """Whether a service uses the volume: by its group, by its path, or by another link such as its UUID."""
    group = volume["vg_name"]
    return use == f"{GROUP}{group}" or realpath(use) == realpath(f"/dev/{group}/{volume['lv_name']}")


def _advise_on_volume(volume: Volume, use: str, all_uses: Collection[str]) -> str:
    """Return how to keep udev from activating a volume; "" if the advice for its group covers that."""
    group = volume["vg_name"]
    if use.startswith(GROUP):
        return f"run `vgchange --setautoactivation n {group}` once"
    if f"{GROUP}{group}" in all_uses:
        return ""
    command = f"lvchange --setautoactivation n {group}/{volume['lv_name']}"
    return f"add a member with the agent LVM-activate, and then run `{command}` once"


def _is_activated(volume: Volume, settings: Mapping[str, str]) -> bool:
    """Whether ``vgchange -aay`` activates the volume when its disks appear (man 7 lvmautoactivation)."""
    tags = f"{volume['vg_tags']},{volume['lv_tags']}".split(",")
    names = {volume["vg_name"], f"{volume['vg_name']}/{volume['lv_name']}", *(f"@{tag}" for tag in tags)}
    lists = (settings[name] for name in ("volume_list", "auto_activation_volume_list") if name in settings)
    is_listed = all(names.intersection(re.findall('"([^"]+)"', text)) for text in lists)
    is_enabled = "0" not in {volume["vg_autoactivation"], volume["autoactivation"], settings.get("event_activation")}
    return is_listed and is_enabled and volume["skip_activation"] == "0"


# ---------------------------------------------------------------------------------------------------------------- RAID


def _find_array_file(part: Part) -> Path:
    """Return the file from which the agent mdraid or Raid1 assembles its arrays."""
    parameters = part.config.get("parameters", {})
    return Path(str(parameters.get("mdadm_conf") or parameters.get("raidconf")))


def _advise_on_array(devices: str, array_file: Path) -> str:
    """Return how to keep ``mdadm --incremental`` from assembling these arrays; "" if it does not (man 5 mdadm.conf)."""
    if not shutil.which("mdadm"):
        return ""
    main = next(filter(Path.exists, MDADM_FILES), MDADM_FILES[0])
    files = [main, *sorted(main.parent.glob(f"{main.name}.d/*.conf"))]
    own = [words for words in _read_lines("array", array_file) if devices == "auto" or words[0] in devices.split()]
    identities = {word for words in own for word in words if word.startswith(("uuid=", "name="))}
    conclusion = "and run `update-initramfs -u`, on every node"
    for file in files:
        for words in _read_lines("array", file):
            if identities.intersection(words):  # a listed array is assembled whatever AUTO says
                advice = f"remove it from {file}, give the agent a file of its own, {conclusion}"
                return "" if words[0] == "<ignore>" else advice
    rules = next((words for file in files for words in _read_lines("auto", file)), [])
    first = next((word for word in rules if word.lstrip("+-") in {"all", "1.x", "homehost"}), "+all")
    if first in {"-all", "-1.x"}:
        return ""
    return f"make `AUTO -all` the only AUTO line in {main}, list the local arrays there, {conclusion}"


def _read_lines(keyword: str, file: Path) -> list[list[str]]:
    """Return the words after each occurrence of a keyword in a file of mdadm. An indented line continues the last."""
    text = re.sub(r"\n\s*[ \t]", " ", re.sub("#.*", "", read_head(file)))
    lines = ([word if word.startswith("/") else word.lower() for word in line.split()] for line in text.splitlines())
    return [words[1:] for words in lines if words[:1] == [keyword] and words[1:]]
