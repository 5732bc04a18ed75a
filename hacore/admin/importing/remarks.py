"""The verdicts on the elements of an input, and how those that repeat each other become one."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Sequence
from enum import StrEnum, auto
from typing import Any

from msgspec import Struct
from msgspec.structs import asdict

TASK_CODES = {
    *("unmanaged", "kept-down", "no-node", "no-status", "secret", "clone", "init-script", "disk", "leftover"),
    *("drbd-setup", "drbd-ban", "replicas", "address", "no-nodes", "two-nodes", "broken-agent"),
    *("nodes_unknown", "node_unknown", "two_nodes", "onboot", "replicated", "rule_infeasible", "rule_unknown"),
}
"""The differences about which the operator must do something before ``hacore apply``."""
_SELF_CONTAINED_CODES = {"unmanaged", "kept-down", "no-status", "no-nodes", "two-nodes"}
"""Their texts are whole sentences, which need no element as their subject."""
MIN_PATTERN_USES = 3
"""Fewer texts that differ only in a name stay apart, because their commands and paths can then be copied."""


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

    def __str__(self) -> str:
        return f"{self.element} ({self.file}:{self.line})"


class Remark(Struct, frozen=True):
    """A verdict on an element. Its texts never quote a value that may be a password."""

    fidelity: Fidelity
    origin: Origin
    entry: tuple[str, ...] = ()
    """What the element has become or belongs to, such as ``("services", "vm:100")`` or ``("settings",)``."""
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

    @property
    def sid(self) -> str:
        """The service that is its entry; "" for any other entry."""
        return self.entry[1] if self.entry[:1] == ("services",) else ""


class MergedRemark(Remark, frozen=True, kw_only=True):
    """One remark for all elements with the same verdict. ``origin`` and ``entry`` are those of the first element."""

    origins: tuple[Origin, ...]
    entries: tuple[tuple[str, ...], ...]
    subjects: tuple[str, ...]
    """The services, or else the elements, as the file names them."""

    def describe(self) -> str:
        """Return the sentences for the file."""
        is_refused = self.fidelity is Fidelity.REFUSED
        if len(self.origins) > 1:
            count = f"{len(self.origins)} times"
            verdict = f"{count}: {self.text}"
            if is_refused:
                verdict = f"Not imported, {count}: {self.text}. Instead: {self.alternative}"
            return f"{verdict}. This applies to: {', '.join(self.subjects)}."
        if is_refused:
            return f"{self.origin} is not imported: {self.text}. Instead: {self.alternative}."
        if self.code in _SELF_CONTAINED_CODES:
            return f"{self.text}."
        return f"{self.origin}: {self.text}."


def merge_remarks(remarks: Sequence[Remark]) -> list[MergedRemark]:
    """Return each remark once, in the order of their first uses.

    Texts that differ only in the name of their own service or element become one, with SERVICE or NAME in its place.
    A verdict without a text stays by itself, because it only records which entry an element has become.
    """
    patterns = [_hide_own_names(remark) for remark in remarks]
    wordings = Counter(pattern for pattern, _ in {*zip(patterns, (remark.text for remark in remarks), strict=True)})
    alike: dict[tuple[str, object], list[Remark]] = defaultdict(list)
    for remark, pattern in zip(remarks, patterns, strict=True):
        text = pattern if wordings[pattern] >= MIN_PATTERN_USES else remark.text
        verdict = (remark.fidelity, remark.code, remark.alternative) if text else remark
        alike[text, verdict].append(remark)
    return [_merge(text, repeats) for (text, _), repeats in alike.items()]


def _hide_own_names(remark: Remark) -> str:
    """Return the text with placeholders for the remark's own service, and for the name of its element."""
    text = remark.text
    for name, placeholder in ((remark.sid, "SERVICE"), (remark.origin.element.rpartition(" ")[2], "NAME")):
        if name and name in text:
            text = re.sub(rf"(?<![\w-]){re.escape(name)}(?![\w-])", placeholder, text)
    return text


def _merge(text: str, repeats: Sequence[Remark]) -> MergedRemark:
    services: list[str] = []
    for remark in repeats:
        services += remark.services or filter(None, [remark.sid])
    merged: dict[str, Any] = {
        "text": text,
        "services": tuple(dict.fromkeys(services)),
        "causes": tuple(dict.fromkeys(cause for remark in repeats for cause in remark.causes)),
    }
    return MergedRemark(
        **asdict(repeats[0]) | merged,
        origins=tuple(dict.fromkeys(remark.origin for remark in repeats)),
        entries=tuple(dict.fromkeys(remark.entry for remark in repeats if remark.entry)),
        subjects=tuple(dict.fromkeys(map(_name_subject, repeats))),
    )


def _name_subject(remark: Remark) -> str:
    if remark.sid.startswith("group:"):
        return f"{remark.sid} ({remark.origin.element})"
    return remark.sid or str(remark.origin)
