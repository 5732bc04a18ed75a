"""The result of an import: a cluster file, and a verdict on each element of the input."""

from __future__ import annotations

import re
import textwrap
from collections import defaultdict
from collections.abc import Iterable, Mapping
from enum import StrEnum, auto

from msgspec import Struct

from hacore.admin.api.file_text import render_entries
from hacore.admin.api.file_words import show_rule, show_service
from hacore.core.documents.redaction import MASK
from hacore.core.documents.secret_detector import is_secret
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.requests import JSON

SECRETS_DIRECTORY = "/etc/hacore/secrets"
CIBSECRET = "lrm://"
"""Stands for a value that Pacemaker keeps outside the CIB."""
LINE_LENGTH = 80
TASK_CODES = {
    *("unmanaged", "kept-down", "no-node", "no-status", "secret", "clone", "init-script", "disk"),
    *("drbd-setup", "drbd-ban", "replicas", "address", "no-nodes", "two-nodes"),
    *("nodes_unknown", "node_unknown", "two_nodes", "onboot", "replicated", "rule_infeasible", "rule_unknown"),
}
"""The differences about which the operator must do something before ``hacore apply``."""
_SELF_CONTAINED_CODES = {"unmanaged", "kept-down", "no-status", "no-nodes", "two-nodes"}
"""Their texts are whole sentences, which need no element as their subject."""
SECTIONS = ("services", "rules", "fence_devices")


class MalformedSourceError(InvalidInputError):
    """An input file cannot be read. The message begins with ``FILE:LINE``, or with the file alone."""


class Fidelity(StrEnum):
    """How much of an element's meaning the cluster file has."""

    TRANSLATED = auto()
    DIFFERENT = auto()
    REFUSED = auto()


class Origin(Struct, frozen=True):
    """An element of the input."""

    element: str
    """Its kind and name, such as ``primitive db``."""
    file: str
    line: int


class Remark(Struct, frozen=True):
    """A verdict on an element. Its texts never quote a value that may be a password."""

    fidelity: Fidelity
    origin: Origin
    entry: tuple[str, ...] = ()
    """What the element has become, such as ``("services", "vm:100")`` or ``("settings",)``."""
    code: str = ""
    """The kind of difference or refusal, for programs."""
    text: str = ""
    alternative: str = ""
    services: tuple[str, ...] = ()
    """The services or members that behave differently."""
    causes: tuple[str, ...] = ()
    """The resources or nodes on which the difference depends."""

    @property
    def is_task(self) -> bool:
        """Whether it belongs on the list of things to do."""
        return self.fidelity is Fidelity.REFUSED or self.code in TASK_CODES


class Translation(Struct):
    """The content of a cluster file, with services and rules in their stored format, and the remarks on it."""

    source: str
    """The name of the other manager."""
    nodes: list[str] = []
    node_memory: dict[str, str] = {}
    settings: dict[str, JSON] = {}
    services: dict[str, dict[str, JSON]] = {}
    rules: dict[str, dict[str, JSON]] = {}
    keeps_rule_ids: bool = True
    """Otherwise, a simple rule becomes a key of its service."""
    fence_devices: dict[str, list[dict[str, JSON]]] = {}
    remarks: list[Remark] = []
    left_out: list[str] = []
    """The resources that have become no service, and that hacore will therefore not protect."""
    general_differences: list[str] = []
    """Differences between the two managers that concern no single element. They do not count for ``fidelity``."""

    @property
    def fidelity(self) -> Fidelity:
        """The worst verdict on any element."""
        return max((remark.fidelity for remark in self.remarks), key=list(Fidelity).index, default=Fidelity.TRANSLATED)

    def accept(self, origin: Origin, entry: tuple[str, ...] = (), text: str = "") -> None:
        """Record that an element is translated. Without an entry, ``text`` states why it needs none."""
        self.remarks.append(Remark(Fidelity.TRANSLATED, origin, entry, text=text))

    def differ(
        self,
        origin: Origin,
        entry: tuple[str, ...],
        code: str,
        text: str,
        services: Iterable[str] = (),
        *,
        causes: Iterable[str] = (),
    ) -> None:
        """Record that an element is translated, and how hacore then behaves differently."""
        self.remarks.append(Remark(Fidelity.DIFFERENT, origin, entry, code, text, "", tuple(services), tuple(causes)))

    def add_general_difference(self, text: str) -> None:
        """Record a difference that the file states once, although remarks with this text name each affected service."""
        if text not in self.general_differences:
            self.general_differences.append(text)

    def refuse(self, origin: Origin, code: str, reason: str, alternative: str) -> None:
        """Record that an element is left out."""
        self.remarks.append(Remark(Fidelity.REFUSED, origin, (), code, reason, alternative))

    def extract_secrets(
        self, origin: Origin, entry: tuple[str, ...], owner: str, parameters: Mapping[str, str]
    ) -> dict[str, JSON]:
        """Return the parameters with a reference to a file in place of each password, and record these files."""
        public: dict[str, JSON] = dict(parameters)
        for name, value in parameters.items():
            if value in {CIBSECRET, MASK} or is_secret(name, value):
                path = f"{SECRETS_DIRECTORY}/" + re.sub(r"[^\w.-]", "_", f"{owner}.{name}")
                public[name] = {"file": path}
                self.differ(origin, entry, "secret", f"write the value of {name} into {path} on each node, mode 600")
        return public

    def to_tables(self) -> dict[str, JSON]:
        """Return the content of the cluster file."""
        filled = {key: getattr(self, key) for key in ("node_memory", "settings", *SECTIONS)}
        filled["services"] = {sid: show_service(sid, stored) for sid, stored in self.services.items()}
        filled["rules"] = {id_: show_rule(stored) for id_, stored in self.rules.items()}
        if not self.keeps_rule_ids:
            commented = {remark.entry for remark in self.remarks if remark.text}
            for id_, rule in list(filled["rules"].items()):
                if ("rules", id_) not in commented and _move_to_service(rule, filled["services"]):
                    del filled["rules"][id_]
        return {"nodes": self.nodes, **{key: table for key, table in filled.items() if table}}

    def list_remarks(self) -> list[Remark]:
        """Return each remark once, the worst first. An element with a worse verdict is not also called translated."""
        worse = {each.origin for each in self.remarks if each.fidelity is not Fidelity.TRANSLATED}
        kept = (each for each in self.remarks if each.fidelity is not Fidelity.TRANSLATED or each.origin not in worse)
        return sorted(dict.fromkeys(kept), key=lambda each: -list(Fidelity).index(each.fidelity))

    def list_tasks(self) -> list[Remark]:
        """Return the things to do. A task that concerns several entries, such as a shared password, appears once."""
        return list({(it.origin, it.text): it for it in self.list_remarks() if it.is_task}.values())

    def render(self) -> str:
        """Return the cluster file: the things to do, the entries with their differences, and all other remarks."""
        blocks, tasks = dict(render_entries(self.to_tables())), self.list_tasks()
        heading = [f"# Imported from {self.source}."]
        if tasks:
            heading += ["#", "# TO DO before `hacore apply`:"]
        comments: dict[tuple[str, ...], list[str]] = defaultdict(list)
        for number, task in enumerate(tasks, 1):
            heading += _render_comment(_describe_remark(task), f"{number:2}. ")
            if task.entry in blocks:
                comments[task.entry].append(f"# See TO DO {number}.")
        differences, unneeded = [*self.general_differences], []
        for remark in self.list_remarks():
            if remark.is_task or not remark.text or remark.text in self.general_differences:
                continue
            if remark.fidelity is Fidelity.TRANSLATED:
                unneeded.append(_describe_remark(remark))
            elif remark.entry in blocks:
                comments[remark.entry] += _render_comment(_describe_remark(remark), "Differs: ", "  ")
            else:
                differences.append(_describe_remark(remark))
        paragraphs = [
            heading,
            *([*comments[entry], *lines] for entry, lines in blocks.items()),
            _render_list(f"Other differences from {self.source}:", differences),
            _render_list("These need no entry:", unneeded),
        ]
        return "\n\n".join("\n".join(lines) for lines in paragraphs if lines) + "\n"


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


def _describe_remark(remark: Remark) -> str:
    origin = remark.origin
    subject = f"{origin.element} ({origin.file}:{origin.line})"
    if remark.fidelity is Fidelity.REFUSED:
        return f"{subject} is not imported: {remark.text}. Instead: {remark.alternative}."
    if remark.code in _SELF_CONTAINED_CODES:
        return f"{remark.text}."
    return f"{subject}: {remark.text}."


def _render_list(title: str, items: list[str]) -> list[str]:
    lines = [line for item in items for line in _render_comment(item, " - ")]
    return [f"# {title}", *lines] if lines else []


def _render_comment(text: str, first: str, indent: str = "") -> list[str]:
    """Wrap a text into comment lines. Control characters are replaced, so that no input can end the comment."""
    printable = "".join(character if character.isprintable() else " " for character in text)
    return textwrap.wrap(
        printable,
        LINE_LENGTH,
        initial_indent=f"# {first}",
        subsequent_indent="# " + (indent or " " * len(first)),
        break_long_words=False,
        break_on_hyphens=False,
    )
