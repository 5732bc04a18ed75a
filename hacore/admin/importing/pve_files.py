"""Reads the configuration files of Proxmox VE.

resources.cfg, rules.cfg and groups.cfg consist of *sections*: a line ``KIND: NAME``, and below it indented lines
``KEY VALUE``. The kinds differ between these files, so their names do not matter.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TypeAlias
from urllib.parse import unquote

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.api.limits import check_service_count
from hacore.admin.importing.remarks import Origin
from hacore.admin.importing.translation import Element, MalformedSourceError, Translation
from hacore.core.protocol.reasons import make_printable
from hacore.linux.user_files import read_user_text, split_lines

GUEST_DIRECTORIES = {"vm": "qemu-server", "ct": "lxc"}
RULE_KINDS = ("node-affinity", "resource-affinity")
_SECTION_KINDS = {*GUEST_DIRECTORIES, *RULE_KINDS, "group"}
_OPTION_LISTS = {"ha", "crs"}
"""The HA settings of datacenter.cfg whose value is ``KEY=VALUE,...``."""
_HA_FILES = ("resources.cfg", "rules.cfg", "groups.cfg", "fence.cfg")
_FILES = (*_HA_FILES, *(f"ha/{name}" for name in _HA_FILES), "datacenter.cfg", "replication.cfg", "corosync.conf")
_Lines: TypeAlias = list[tuple[int, str]]
_TRUE, _FALSE = ("1", "on", "yes", "true"), ("0", "off", "no", "false")


class PveOption(Element):
    """The value of a key. The methods raise MalformedSourceError."""

    text: str

    def to_choice(self, choices: Collection[str]) -> str:
        if self.text not in choices:
            raise self.make_error(f"must be one of {', '.join(choices)}")
        return self.text

    def to_flag(self) -> bool:
        """Return the truth value. A key without a value is true."""
        return replace(self, text=self.text.lower() or "1").to_choice((*_TRUE, *_FALSE)) in _TRUE

    def to_count(self, minimum: int = 0) -> int:
        if not re.fullmatch("[0-9]{1,9}", self.text) or int(self.text) < minimum:
            raise self.make_error(f"must be a whole number, at least {minimum}")
        return int(self.text)

    def to_number(self) -> float:
        if not re.fullmatch(r"[0-9]{1,9}(\.[0-9]*)?|\.[0-9]+", self.text):
            raise self.make_error("must be a number, at least 0")
        return float(self.text)

    def to_comment(self) -> str:
        """Return the text in one line. Proxmox VE stores special characters as in a URL."""
        return make_printable(unquote(self.text))

    def to_list(self) -> list[str]:
        return list(dict.fromkeys(re.findall(r"[^\s,;]+", self.text)))

    def to_priorities(self) -> dict[str, int]:
        """Return the priorities of a list of ``NODE`` or ``NODE:PRIORITY``."""
        parts = [item.partition(":") for item in self.to_list()]
        return {node: replace(self, text=priority or "0").to_count() for node, _, priority in parts}


class PveSection(Element, Struct):
    """A guest, a rule or a group. The translation removes each option that it uses, so that unknown ones remain."""

    kind: str
    name: str
    options: dict[str, PveOption] = {}

    def take(self, key: str, default: str | None = None) -> PveOption:
        """Remove and return an option. Raises MalformedSourceError if it is missing, and has no default."""
        if key in self.options:
            return self.options.pop(key)
        if default is None:
            raise self.make_error(f"the key {key} is missing")
        return PveOption(self.origin, self.result, default)


class PveFiles(Struct):
    """The content of all input files. The methods raise InvalidInputError and OSError."""

    result: Translation
    sections: list[PveSection] = []
    settings: dict[str, PveOption] = {}
    """From datacenter.cfg, by names such as ``max_workers`` and ``crs.ha``."""
    nodes: dict[str, Element] = {}
    """All nodes of the cluster; empty if the input does not list them."""
    node_directories: list[Path] = []
    replicated_numbers: set[str] = set()
    """The numbers of the guests with a replication job."""
    fence_lines: list[Element] = []

    def read(self, paths: Sequence[Path], texts: Mapping[Path, str]) -> None:
        """Read files, and directories such as /etc/pve or /etc/pve/ha."""
        for path in dict.fromkeys(file for given in paths for file in _list_files(given)):
            self._read_file(path, _split_lines(texts[path] if path in texts else read_user_text(path)))
        self.node_directories = [found for path in paths for found in sorted(path.glob("nodes/*/"))]
        if not self.nodes:  # corosync.conf comes first, because a removed node leaves its directory behind
            for path in self.node_directories:
                self.nodes[path.name] = Element(Origin(f"node {path.name}", str(path), 1), self.result)
        if not (self.sections or self.settings):
            raise MalformedSourceError(f"{paths[0]}: found no guests, rules or settings; name /etc/pve, or a CIB")
        families = dict.fromkeys(GUEST_DIRECTORIES, "guest") | dict.fromkeys(RULE_KINDS, "rule")
        seen: dict[tuple[str, str], PveSection] = {}
        for section in self.sections:
            first = seen.setdefault((families.get(section.kind, section.kind), section.name), section)
            if first is not section:
                raise section.make_error(f"is already defined in {first.origin.file}:{first.origin.line}")

    def locate_guest(self, guest: PveSection) -> tuple[str, bool]:
        """Return the guest's node, and whether it starts at boot; "" unless exactly one node has it."""
        name = f"{GUEST_DIRECTORIES[guest.kind]}/{guest.name}.conf"
        owners = {path for path in self.node_directories if path.name in self.nodes and (path / name).exists()}
        if len(owners) != 1:
            return "", False
        [owner] = owners
        current = (b"\n" + (owner / name).read_bytes()).partition(b"\n[")[0]  # snapshots and pending changes follow
        return owner.name, [b"onboot:", b"1"] in map(bytes.split, current.splitlines())

    def _read_file(self, path: Path, lines: _Lines) -> None:
        file = str(path)
        kinds = Counter(line.partition(":")[0] for _, line in lines)
        check_service_count(f"{file} has", sum(kinds[kind] for kind in GUEST_DIRECTORIES))
        if path.name == "corosync.conf":
            self._read_node_list(file, lines)
        elif path.name == "fence.cfg":
            self.fence_lines += [
                Element(Origin("fence device", file, number), self.result) for number, line in lines if line
            ]
        elif path.name == "replication.cfg":
            self.replicated_numbers |= {job.name.partition("-")[0] for job in self._parse_sections(file, lines)}
        elif path.name in _HA_FILES or kinds.keys() & _SECTION_KINDS:
            self.sections += self._parse_sections(file, lines)
        elif path.name.startswith("datacenter") or kinds.keys() & _OPTION_LISTS:
            self._read_settings(file, lines)
        else:
            raise MalformedSourceError(f"{file}:1: neither a file of Proxmox VE HA, nor the XML of `cibadmin --query`")

    def _parse_sections(self, file: str, lines: _Lines) -> Iterator[PveSection]:
        section = None
        for number, line in lines:
            if not line:
                section = None
            elif section:
                if not (option := re.fullmatch(r"\s+([\w-]+)(?:\s+(.*))?", line)):
                    raise MalformedSourceError(f"{file}:{number}: expected an indented `KEY VALUE`, or an empty line")
                key, text = option.groups("")
                self._add_option(section.options, key, Origin(f"{key} of {section.origin.element}", file, number), text)
            elif header := re.fullmatch(r"([\w-]+):\s*([\w.-]+)", line):
                kind, name = header.groups()
                section = PveSection(Origin(f"{kind} {name}", file, number), self.result, kind.lower(), name)
                yield section
            else:
                raise MalformedSourceError(f"{file}:{number}: expected `KIND: NAME`, such as `vm: 100`")

    def _read_settings(self, file: str, lines: _Lines) -> None:
        for number, line in lines:
            if not line:
                continue
            if not (setting := re.fullmatch(r"([\w-]+):\s*(.*)", line)):
                raise MalformedSourceError(f"{file}:{number}: expected `KEY: VALUE`")
            key, text = setting.groups()
            values = [(key, text)]
            if key in _OPTION_LISTS:
                parts = [item.strip().partition("=") for item in text.split(",") if item.strip()]
                values = [(f"{key}.{name}", value) for name, _, value in parts]
            for name, value in values:
                self._add_option(self.settings, name, Origin(f"setting {name}", file, number), value)

    def _read_node_list(self, file: str, lines: _Lines) -> None:
        block = ""
        for number, line in lines:
            key, _, name = "".join(line.split()).partition(":")
            if key.endswith(("{", "}")):
                block = key
            elif (block, key) == ("node{", "name"):
                self.nodes[name] = Element(Origin(f"node {name}", file, number), self.result)

    def _add_option(self, options: dict[str, PveOption], key: str, origin: Origin, text: str) -> None:
        option = PveOption(origin, self.result, text)
        if options.setdefault(key, option) is not option:
            raise option.make_error("is set twice")


def _list_files(path: Path) -> list[Path]:
    return [path / name for name in _FILES if (path / name).exists()] if path.is_dir() else [path]


def _split_lines(text: str) -> _Lines:
    """Return the lines with their numbers, except comments. Only an empty line ends a section, not white space."""
    lines = enumerate(split_lines(text), 1)
    return [(number, line.rstrip()) for number, line in lines if not re.match(r"\s*#|\s+$", line)]
