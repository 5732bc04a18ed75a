"""Reads the configuration files of Proxmox VE.

resources.cfg, rules.cfg and groups.cfg consist of *sections*: a line ``KIND: NAME``, and below it indented lines
``KEY VALUE``. The kinds differ between these files, so their names do not matter.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from urllib.parse import unquote

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.importing.translation import MalformedSourceError, Origin

GUEST_DIRECTORIES = {"vm": "qemu-server", "ct": "lxc"}
RULE_KINDS = ("node-affinity", "resource-affinity")
_SECTION_KINDS = {*GUEST_DIRECTORIES, *RULE_KINDS, "group"}
_OPTION_LISTS = {"ha", "crs"}
"""The HA settings of datacenter.cfg whose value is ``KEY=VALUE,...``."""
_HA_FILES = ("resources.cfg", "rules.cfg", "groups.cfg", "fence.cfg")
_FILES = (*_HA_FILES, *(f"ha/{name}" for name in _HA_FILES), "datacenter.cfg", "replication.cfg", "corosync.conf")
_TRUE, _FALSE = ("1", "on", "yes", "true"), ("0", "off", "no", "false")


def make_error(origin: Origin, problem: str) -> MalformedSourceError:
    """Return an error that names the element and its line."""
    return MalformedSourceError(f"{origin.file}:{origin.line}: {origin.element}: {problem}")


class PveOption(Struct, frozen=True):
    """The value of a key. The methods raise MalformedSourceError."""

    origin: Origin
    text: str

    def to_choice(self, choices: Collection[str]) -> str:
        if self.text not in choices:
            raise make_error(self.origin, f"must be one of {', '.join(choices)}")
        return self.text

    def to_flag(self) -> bool:
        """Return the truth value. A key without a value is true."""
        return replace(self, text=self.text.lower() or "1").to_choice((*_TRUE, *_FALSE)) in _TRUE

    def to_count(self, minimum: int = 0) -> int:
        if not re.fullmatch("[0-9]{1,9}", self.text) or int(self.text) < minimum:
            raise make_error(self.origin, f"must be a whole number, at least {minimum}")
        return int(self.text)

    def to_number(self) -> float:
        if not re.fullmatch(r"[0-9]{1,9}(\.[0-9]*)?|\.[0-9]+", self.text):
            raise make_error(self.origin, "must be a number, at least 0")
        return float(self.text)

    def to_comment(self) -> str:
        """Return the text in one line. Proxmox VE stores special characters as in a URL."""
        return "".join(character if character.isprintable() else " " for character in unquote(self.text))

    def to_list(self) -> list[str]:
        return list(dict.fromkeys(re.findall(r"[^\s,;]+", self.text)))

    def to_priorities(self) -> dict[str, int]:
        """Return the priorities of a list of ``NODE`` or ``NODE:PRIORITY``."""
        parts = [item.partition(":") for item in self.to_list()]
        return {node: replace(self, text=priority or "0").to_count() for node, _, priority in parts}


class PveSection(Struct, frozen=True):
    """A guest, a rule or a group. The translation removes each option that it uses, so that unknown ones remain."""

    origin: Origin
    kind: str
    name: str
    options: dict[str, PveOption] = {}

    def take(self, key: str, default: str | None = None) -> PveOption:
        """Remove and return an option. Raises MalformedSourceError if it is missing, and has no default."""
        if key in self.options:
            return self.options.pop(key)
        if default is None:
            raise make_error(self.origin, f"the key {key} is missing")
        return PveOption(self.origin, default)


class GuestFile(Struct, frozen=True):
    """The facts from a guest's own configuration."""

    node: str
    starts_at_boot: bool


class PveFiles(Struct):
    """The content of all input files."""

    sections: list[PveSection] = []
    settings: dict[str, PveOption] = {}
    """From datacenter.cfg, by names such as ``max_workers`` and ``crs.ha``."""
    nodes: dict[str, Origin] = {}
    """All nodes of the cluster; empty if the input does not list them."""
    guests: dict[str, GuestFile] = {}
    """By service id, if exactly one node has the guest."""
    replicated_numbers: set[str] = set()
    """The numbers of the guests with a replication job."""
    fence_lines: list[Origin] = []


def read_pve_files(paths: Sequence[Path], contents: Mapping[Path, bytes]) -> PveFiles:
    """Read files, and directories such as /etc/pve or /etc/pve/ha. Raises MalformedSourceError."""
    files = PveFiles()
    try:
        for path in dict.fromkeys(file for given in paths for file in _list_files(given)):
            _read_file(path, contents[path] if path in contents else path.read_bytes(), files)
        for path in paths:
            _read_node_directories(path / "nodes", files)
    except OSError as problem:
        raise MalformedSourceError(f"{problem.filename}: {problem.strerror}") from None
    if not (files.sections or files.settings):
        raise MalformedSourceError(f"{paths[0]}: found no guests, rules or settings; name /etc/pve, or a CIB")
    _check_names(files.sections)
    return files


def _list_files(path: Path) -> list[Path]:
    return [path / name for name in _FILES if (path / name).exists()] if path.is_dir() else [path]


def _split_lines(content: bytes) -> list[tuple[int, str]]:
    """Return the lines with their numbers, except comments. Only an empty line ends a section, not white space."""
    lines = enumerate(re.split("\r?\n", content.decode("utf-8-sig", errors="replace")), 1)
    return [(number, line.rstrip()) for number, line in lines if not re.match(r"\s*#|\s+$", line)]


def _read_file(path: Path, content: bytes, files: PveFiles) -> None:
    lines = _split_lines(content)
    kinds = {line.partition(":")[0] for _, line in lines if line}
    if path.name == "corosync.conf":
        files.nodes.update(_parse_node_list(path, lines))
    elif path.name == "fence.cfg":
        files.fence_lines += [Origin("fence device", str(path), number) for number, line in lines if line]
    elif path.name == "replication.cfg":
        files.replicated_numbers |= {job.name.partition("-")[0] for job in _parse_sections(path, lines)}
    elif path.name in _HA_FILES or kinds & _SECTION_KINDS:
        files.sections += _parse_sections(path, lines)
    elif path.name.startswith("datacenter") or kinds & _OPTION_LISTS:
        for key, option in _parse_settings(path, lines):
            _add_option(files.settings, key, option)
    else:
        raise MalformedSourceError(f"{path}:1: neither a file of Proxmox VE HA, nor the XML of `cibadmin --query`")


def _parse_sections(path: Path, lines: list[tuple[int, str]]) -> list[PveSection]:
    sections: list[PveSection] = []
    section = None
    for number, line in lines:
        if not line:
            section = None
        elif section:
            if not (option := re.fullmatch(r"\s+([\w-]+)(?:\s+(.*))?", line)):
                raise MalformedSourceError(f"{path}:{number}: expected an indented `KEY VALUE`, or an empty line")
            origin = Origin(f"{option[1]} of {section.origin.element}", str(path), number)
            _add_option(section.options, option[1], PveOption(origin, option[2] or ""))
        elif header := re.fullmatch(r"([\w-]+):\s*([\w.-]+)", line):
            section = PveSection(Origin(f"{header[1]} {header[2]}", str(path), number), header[1].lower(), header[2])
            sections.append(section)
        else:
            raise MalformedSourceError(f"{path}:{number}: expected `KIND: NAME`, such as `vm: 100`")
    return sections


def _parse_settings(path: Path, lines: list[tuple[int, str]]) -> Iterator[tuple[str, PveOption]]:
    for number, line in lines:
        if not line:
            continue
        if not (setting := re.fullmatch(r"([\w-]+):\s*(.*)", line)):
            raise MalformedSourceError(f"{path}:{number}: expected `KEY: VALUE`")
        key, text = setting.groups()
        values = [(key, text)]
        if key in _OPTION_LISTS:
            parts = [item.strip().partition("=") for item in text.split(",") if item.strip()]
            values = [(f"{key}.{name}", value) for name, _, value in parts]
        for name, value in values:
            yield name, PveOption(Origin(f"setting {name}", str(path), number), value)


def _parse_node_list(path: Path, lines: list[tuple[int, str]]) -> Iterator[tuple[str, Origin]]:
    block = ""
    for number, line in lines:
        key, _, name = "".join(line.split()).partition(":")
        if key.endswith(("{", "}")):
            block = key
        elif (block, key) == ("node{", "name"):
            yield name, Origin(f"node {name}", str(path), number)


def _add_option(options: dict[str, PveOption], key: str, option: PveOption) -> None:
    if key in options:
        raise make_error(option.origin, "is set twice")
    options[key] = option


def _check_names(sections: list[PveSection]) -> None:
    """Raise MalformedSourceError unless the names are unique among the guests, the rules and the groups."""
    families = dict.fromkeys(GUEST_DIRECTORIES, "guest") | dict.fromkeys(RULE_KINDS, "rule")
    seen: dict[tuple[str, str], PveSection] = {}
    for section in sections:
        first = seen.setdefault((families.get(section.kind, section.kind), section.name), section)
        if first is not section:
            raise make_error(section.origin, f"is already defined in {first.origin.file}:{first.origin.line}")


def _read_node_directories(parent: Path, files: PveFiles) -> None:
    directories = sorted(path for path in parent.glob("*") if path.is_dir())
    if not files.nodes:  # corosync.conf comes first, because a removed node leaves its directory behind
        files.nodes = {path.name: Origin(f"node {path.name}", str(path), 1) for path in directories}
    for section in files.sections:
        if section.kind in GUEST_DIRECTORIES:
            name = f"{GUEST_DIRECTORIES[section.kind]}/{section.name}.conf"
            owners = [path for path in directories if path.name in files.nodes and (path / name).exists()]
            if len(owners) == 1:
                files.guests[f"{section.kind}:{section.name}"] = GuestFile(
                    owners[0].name, _has_onboot(owners[0] / name)
                )


def _has_onboot(path: Path) -> bool:
    for _, line in _split_lines(path.read_bytes()):
        if line.startswith("["):  # snapshots and pending changes follow
            break
        if line.split() == ["onboot:", "1"]:
            return True
    return False
