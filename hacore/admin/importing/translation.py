"""The result of an import: a cluster file, and a verdict on each element of the input."""

from __future__ import annotations

import textwrap
from collections import defaultdict
from collections.abc import Iterable, Mapping

from msgspec import Struct

from hacore.admin.api.file_text import render_entries
from hacore.admin.api.file_words import NEEDS, show_every_node, show_rule, show_service
from hacore.admin.importing.remarks import Fidelity, MergedRemark, Origin, Remark, merge_remarks
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.reasons import make_printable
from hacore.core.protocol.requests import JSON

NODES_ENTRY, SETTINGS_ENTRY = ("nodes",), ("settings",)
LINE_LENGTH = 80


class MalformedSourceError(InvalidInputError):
    """An input file cannot be read. The message begins with ``FILE:LINE``, or with the file alone."""


class Translation(Struct):
    """The content of a cluster file, with services and rules in their stored format, and the remarks on it."""

    source: str
    """The name of the other manager."""
    general_differences: list[str]
    """Differences between the two managers that concern no single element."""
    nodes: list[str] = []
    node_memory: dict[str, str] = {}
    settings: dict[str, JSON] = {}
    services: dict[str, dict[str, JSON]] = {}
    rules: dict[str, dict[str, JSON]] = {}
    keeps_rule_ids: bool = True
    """Otherwise, a simple rule becomes a key of its service."""
    fence_devices: dict[str, list[dict[str, JSON]]] = {}
    unit_files: dict[str, list[str]] = {}
    """By name: the lines of each unit that the operator must create."""
    remarks: list[Remark] = []
    left_out: list[str] = []
    """The resources that have become no service, and that hacore will therefore not protect."""

    def to_tables(self) -> dict[str, JSON]:
        """Return the content of the cluster file."""
        services, rules = {sid: show_service(sid, stored) for sid, stored in self.services.items()}, {}
        commented = {remark.entry for remark in self.remarks if remark.text}
        every_node = {}
        for id_, stored in self.rules.items():
            if stored["type"] == "node-check":
                every_node[id_] = show_every_node(stored)
                for sid in stored["resources"]:
                    services[sid].setdefault(NEEDS, []).append(id_)
                continue
            rule = show_rule(stored)
            if self.keeps_rule_ids or ("rules", id_) in commented or not _move_to_service(rule, services):
                rules[id_] = rule
        filled = {
            "node_memory": self.node_memory,
            "settings": self.settings,
            "every_node": every_node,
            "services": services,
            "rules": rules,
            "fence_devices": self.fence_devices,
        }
        return {"nodes": self.nodes, **{key: table for key, table in filled.items() if table}}

    def list_remarks(self) -> list[MergedRemark]:
        """Return each remark once, the worst first. An element with a worse verdict is not also called translated."""
        remarks = dict.fromkeys(self.remarks)
        refused = [each for each in remarks if each.fidelity is Fidelity.REFUSED]
        worse = refused + [each for each in remarks if each.fidelity is Fidelity.DIFFERENT]
        origins = {each.origin for each in worse}
        return merge_remarks(worse + [each for each in remarks if each.origin not in origins])

    def list_tasks(self) -> list[MergedRemark]:
        """Return the things to do."""
        return [remark for remark in self.list_remarks() if remark.is_task]

    def render(self) -> str:
        """Return the cluster file: the things to do, the entries with their differences, and all other remarks."""
        tasks = self.list_tasks()
        # Remarks name an entry of every_node as the rule in which it is stored.
        blocks = {
            ("rules", *entry[1:]) if entry[0] == "every_node" else entry: lines
            for entry, lines in render_entries(self.to_tables())
        }
        heading = [f"# Imported from {self.source}."]
        if tasks:
            heading += ["#", "# TO DO before `hacore apply`:"]
        numbers: dict[tuple[str, ...], list[str]] = defaultdict(list)
        for number, task in enumerate(tasks, 1):
            heading += _render_comment(task.describe(), f"{number:2}. ")
            for entry in task.entries:
                numbers[entry].append(str(number))
        comments: dict[tuple[str, ...], list[str]] = defaultdict(list)
        for entry, own_numbers in numbers.items():
            comments[entry] += _render_comment(f"See TO DO {', '.join(own_numbers)}.", "")
        differences, unneeded = [*self.general_differences], []
        for remark in self.list_remarks():
            if remark.is_task or not remark.text or remark.text in self.general_differences:
                continue
            if remark.fidelity is Fidelity.TRANSLATED:
                unneeded.append(remark.describe())
            elif remark.entry in blocks and len(remark.entries) == 1:
                comments[remark.entry] += _render_comment(remark.describe(), "Differs: ", "  ")
            else:
                differences.append(remark.describe())
        paragraphs = [
            heading,
            *(_render_unit(name, lines) for name, lines in self.unit_files.items()),
            *([*comments[entry], *lines] for entry, lines in blocks.items()),
            _render_list(f"Other differences from {self.source}:", differences),
            _render_list("These need no entry:", unneeded),
        ]
        return "\n\n".join("\n".join(lines) for lines in paragraphs if lines) + "\n"


class Element(Struct, eq=False):
    """An element of the input, which adds the verdicts on it to the result."""

    origin: Origin
    result: Translation

    def accept(self, entry: tuple[str, ...] = (), text: str = "") -> None:
        """Record that it is translated. Without an entry, ``text`` states why it needs none."""
        self.result.remarks.append(Remark(Fidelity.TRANSLATED, self.origin, entry, text=text))

    def differ(
        self,
        code: str,
        text: str,
        entry: tuple[str, ...] = (),
        services: Iterable[str] = (),
        causes: Iterable[str] = (),
    ) -> None:
        """Record that it is translated, and how hacore then behaves differently."""
        remark = Remark(Fidelity.DIFFERENT, self.origin, entry, code, text, "", tuple(services), tuple(causes))
        self.result.remarks.append(remark)

    def refuse(self, code: str, reason: str, alternative: str, entry: tuple[str, ...] = ()) -> None:
        """Record that its meaning is lost, or a part of it."""
        self.result.remarks.append(Remark(Fidelity.REFUSED, self.origin, entry, code, reason, alternative))

    def make_error(self, problem: str) -> MalformedSourceError:
        """Return an error that names the element and its line."""
        return MalformedSourceError(f"{self.origin.file}:{self.origin.line}: {self.origin.element}: {problem}")


def _move_to_service(rule: Mapping[str, JSON], services: Mapping[str, dict[str, JSON]]) -> bool:
    """Write a rule into the table of its first service, if a key there means the same. Return whether one does."""
    (sid, *others), details = rule["services"], {key: value for key, value in rule.items() if key != "services"}
    match details:
        case {"prefer": dict(scores), **rest} if not (rest or others) and len({*scores.values()}) == len(scores):
            key, names = "prefer", sorted(scores, key=scores.__getitem__, reverse=True)
        case {"avoid": names, "strict": True, **rest} if not (rest or others):
            key = "never_on"
        case _ if [*details] in (["requires"], ["after"]) and not others:
            [(key, names)] = details.items()
        case _ if [*details] in (["together"], ["apart"]):
            [key], names = details, others
        case _:
            return False
    if key in services[sid]:
        return False
    services[sid][key] = names
    return True


def _render_unit(name: str, lines: list[str]) -> list[str]:
    """Return the comment with a unit file. Its lines are not wrapped, so that they can be copied."""
    return [f"# /etc/systemd/system/{name}:", *(f"#     {make_printable(line)}" for line in lines)]


def _render_list(title: str, items: list[str]) -> list[str]:
    lines = [line for item in items for line in _render_comment(item, " - ")]
    return [f"# {title}", *lines] if lines else []


def _render_comment(text: str, first: str, indent: str = "") -> list[str]:
    return textwrap.wrap(
        make_printable(text),
        LINE_LENGTH,
        initial_indent=f"# {first}",
        subsequent_indent="# " + (indent or " " * len(first)),
        break_long_words=False,
        break_on_hyphens=False,
    )
