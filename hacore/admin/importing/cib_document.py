"""Pacemaker's CIB as a tree that records what has been read.

An element or attribute counts as read only when the importer has asked for it by name, and could parse its value.
:meth:`Cib.refuse_unread` reports all others, so that nothing is dropped silently, whatever the version of the schema.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterable, Iterator
from itertools import count
from pathlib import Path
from typing import TypeVar
from xml.parsers import expat

from msgspec import Struct, field

from hacore.admin.importing.translation import MalformedSourceError, Origin, Translation

INFINITY = 1_000_000
"""The score from which a constraint is mandatory."""
MAX_DEPTH = 50
MAX_NAME_LENGTH = 63
_UNITS_S = {"": 1, "s": 1, "sec": 1, "ms": 0.001, "msec": 0.001, "m": 60, "min": 60, "h": 3600, "hr": 3600}

T = TypeVar("T")


class UntranslatableError(Exception):
    """An element has no equivalent. The arguments are the code, the reason and the alternative."""


def parse_score(text: str) -> int:
    """Return a score, limited to ``INFINITY`` in both directions. Raises ValueError."""
    return max(-INFINITY, min(INFINITY, int(text.upper().replace("INFINITY", str(INFINITY)))))


def add_scores(scores: Iterable[int]) -> int:
    """Return the sum, in which -INFINITY outweighs INFINITY, and that outweighs all finite scores."""
    terms = list(scores)
    finite = max(-INFINITY, min(INFINITY, sum(terms)))
    return next((limit for limit in (-INFINITY, INFINITY) if limit in terms), finite)


def parse_flag(text: str) -> bool:
    """Return a boolean in any of Pacemaker's spellings. Raises ValueError."""
    if text.lower() in {"true", "on", "yes", "y", "1"}:
        return True
    if text.lower() in {"false", "off", "no", "n", "0"}:
        return False
    raise ValueError


def parse_duration_s(text: str) -> float:
    """Return a duration such as ``90``, ``2min`` or ``PT2M``. Raises ValueError."""
    match = re.fullmatch(r"(?:pt)?([0-9]{1,9}) *([a-z]*)", text.strip().lower())
    if not match or match[2] not in _UNITS_S:
        raise ValueError
    return int(match[1]) * _UNITS_S[match[2]]


def match_pattern(pattern: str, names: Iterable[str]) -> list[str]:
    """Return the names that match a regular expression. Refuses one whose evaluation might take very long."""
    is_simple = re.fullmatch(r"!?[\w^$|.*+?()\[\]-]+", pattern) and not re.search(r"\)[*+?]|\(\?|\[\[|--|\|\|", pattern)
    refusal = UntranslatableError("pattern", "its regular expression is not understood", "list the names")
    if not is_simple or re.search(r"([*+?(][^*+?(]*){4}", pattern):
        raise refusal
    try:
        compiled = re.compile(pattern.removeprefix("!"))
    except re.error:
        raise refusal from None
    return [name for name in names if bool(compiled.search(name)) != pattern.startswith("!")]


def clean_name(name: str) -> str:
    """Return the name with only the characters that the id of a service may have."""
    return re.sub(r"[^A-Za-z0-9_.@-]", "_", name).lstrip("_.@-") or "unnamed"


def choose_name(wanted: str, taken: Container[str]) -> str:
    """Return the name, shortened or numbered if necessary."""
    if len(wanted) <= MAX_NAME_LENGTH and wanted not in taken:
        return wanted
    numbered = (f"{wanted[: MAX_NAME_LENGTH - 6]}-{number}" for number in count(2))
    return next(name for name in numbered if name not in taken)


class CibElement(Struct, eq=False):
    """An XML element. Direct access to ``attributes`` and ``children`` marks nothing as read."""

    tag: str
    attributes: dict[str, str]
    origin: Origin
    children: list[CibElement] = []
    read_attributes: set[str] = field(default_factory=lambda: {"id", "id-ref"})
    is_read: bool = False
    is_judged: bool = False
    """Whether a verdict covers the element with all its content."""

    @property
    def id(self) -> str:
        return self.attributes.get("id", "")

    def get(self, name: str, default: str = "") -> str:
        """Read an attribute."""
        return self.parse(name, str, default)

    def parse(self, name: str, parser: Callable[[str], T], default: T) -> T:
        """Read an attribute. An invalid one stays unread."""
        try:
            value = parser(self.attributes[name])
        except (KeyError, ValueError):
            return default
        self.read_attributes.add(name)
        return value

    def find(self, *tags: str) -> list[CibElement]:
        """Read the children with these tags."""
        found = [child for child in self.children if child.tag in tags]
        for child in found:
            child.is_read = True
        return found

    def follow(self, tag: str, *deeper: str) -> list[CibElement]:
        """Read the descendants at a path of tags."""
        children = self.find(tag)
        return [found for child in children for found in child.follow(*deeper)] if deeper else children

    def walk(self) -> Iterator[CibElement]:
        """Yield the element and its descendants, without reading them."""
        yield self
        for child in self.children:
            yield from child.walk()

    def list_unread(self) -> Iterator[tuple[CibElement, str]]:
        """Yield each unread attribute with its element, and each unread element with ""."""
        if self.is_judged:
            return
        if not self.is_read:
            yield self, ""
            return
        yield from ((self, name) for name in self.attributes if name not in self.read_attributes)
        for child in self.children:
            yield from child.list_unread()


class NamedValues:
    """The ``nvpair`` elements of several sets, by name. Of those with one name, the first counts."""

    def __init__(self, owners: Iterable[CibElement], *tags: str) -> None:
        self.pairs: dict[str, list[CibElement]] = {}
        self.conditional_names: set[str] = set()
        """The names in the sets that are left unread, because they apply only under a condition."""
        for owner in owners:
            for block in sorted(owner.find(*tags), key=self._rank):
                pairs = [each for each in block.walk() if each.tag == "nvpair"]
                if any(child.tag == "rule" for child in block.children):
                    block.is_read = False
                    self.conditional_names.update(pair.attributes.get("name", "") for pair in pairs)
                    continue
                block.find("attributes")  # a wrapper before Pacemaker 1.0
                for pair in pairs:
                    if pair.attributes.get("value", "#default") == "#default":
                        pair.is_judged = True
                    else:
                        self.pairs.setdefault(pair.get("name"), []).append(pair)

    @staticmethod
    def _rank(block: CibElement) -> tuple[bool, int]:
        return block.id != "cib-bootstrap-options", -block.parse("score", parse_score, 0)

    def get(self, name: str, default: str = "") -> str:
        """Read a value."""
        return self.parse(name, str, default)

    def parse(self, name: str, parser: Callable[[str], T], default: T) -> T:
        """Read a value. An invalid one stays unread."""
        for pair in self.pairs.get(name, ()):
            pair.is_read = True
        values = [pair.parse("value", parser, default) for pair in self.pairs.get(name, ())]
        return values[0] if values else default

    def read_all(self) -> dict[str, str]:
        return {name: self.get(name) for name in self.pairs}

    def locate(self, name: str) -> Origin:
        return self.pairs[name][0].origin


def parse_xml(path: Path, content: bytes) -> CibElement:
    """Return the root. Raises MalformedSourceError, also for a DOCTYPE, so that no entity is expanded or fetched."""
    parser = expat.ParserCreate()
    stack = [CibElement("", {}, Origin("", "", 0))]

    def fail(problem: str) -> None:
        raise MalformedSourceError(
            f"{path}:{parser.CurrentLineNumber}: {problem}; use the output of `cibadmin --query`"
        )

    def begin(tag: str, attributes: dict[str, str]) -> None:
        if len(stack) > MAX_DEPTH:
            fail("the elements are nested too deeply")
        if len(stack) == 1 and tag not in {"cib", "configuration"}:
            fail(f"a CIB begins with <cib>, not with <{tag}>")
        label = f"{tag} {attributes.get('uname', attributes.get('id', ''))}".strip()
        if tag == "nvpair" and stack[-1].tag == "cluster_property_set":
            label = f"property {attributes.get('name', '')}"
        elif tag == "nvpair":
            label = f"{attributes.get('name', tag)} in {stack[-1].origin.element}"
        element = CibElement(tag, attributes, Origin(label, path.name, parser.CurrentLineNumber))
        stack[-1].children.append(element)
        stack.append(element)

    def add_text(text: str) -> None:
        if text.strip():
            stack[-1].attributes["#text"] = ""

    parser.StartElementHandler, parser.EndElementHandler = begin, lambda _: stack.pop()
    parser.CharacterDataHandler = add_text
    parser.StartDoctypeDeclHandler = lambda *_: fail("a CIB has no DOCTYPE")
    try:
        parser.Parse(content, True)
    except MalformedSourceError:
        raise
    except (expat.ExpatError, ValueError, LookupError):  # the last two are about the encoding
        fail(f"invalid XML: {expat.ErrorString(parser.ErrorCode)}")
    return stack[0].children[0]


def reject(element: CibElement, problem: str) -> MalformedSourceError:
    """Return the error for a mistake that Pacemaker would not accept either."""
    origin = element.origin
    return MalformedSourceError(f"{origin.file}:{origin.line}: {origin.element} {problem}; see `crm_verify -V -x FILE`")


def _resolve_references(configuration: CibElement) -> None:
    """Give each element with an ``id-ref`` the content of its target. Rules within rules are refused anyway."""
    elements = list(configuration.walk())
    targets = {(each.tag, each.id): each for each in elements if "id-ref" not in each.attributes}
    levels = {"nvpair": 0, "rule": 1, "instance_attributes": 2, "meta_attributes": 2, "utilization": 2}
    nested = {child for each in elements if each.tag == "rule" for child in each.children}
    references = [each for each in elements if "id-ref" in each.attributes and each not in nested]
    found = {each: targets.get((each.tag, each.attributes["id-ref"])) for each in references}
    for element, target in found.items():
        if target is None or element.children:
            raise reject(element, "has an invalid id-ref")
        if any(levels.get(inner.tag, 3) >= levels.get(target.tag, 3) for inner in target.walk() if inner in found):
            raise reject(element, "has a circular id-ref")
        element.attributes, element.children = target.attributes | element.attributes, target.children


class Cib:
    """A CIB during its translation."""

    def __init__(self, root: CibElement) -> None:
        self.root, self.result = root, Translation("Pacemaker", keeps_rule_ids=False)
        found = [root] if root.tag == "configuration" else root.find("configuration")
        if len(found) != 1:
            raise reject(root, "needs one <configuration>")
        [self.configuration] = found
        _resolve_references(self.configuration)
        root.is_read = True
        root.read_attributes.update(root.attributes)  # the versions of the document, and its last writer
        self.properties = NamedValues(self.configuration.find("crm_config"), "cluster_property_set")
        has_stonith = self.properties.parse("stonith-enabled", parse_flag, True)
        self.has_fencing = self.properties.parse("fencing-enabled", parse_flag, has_stonith)
        self.nodes: dict[str, str] = {}
        """The name of each cluster node in hacore, by its name in Pacemaker."""

    def accept(self, element: CibElement, text: str) -> None:
        """Record why an element needs no translation, whatever it contains."""
        element.is_judged = True
        self.result.accept(element.origin, text=text)

    def refuse(self, element: CibElement, code: str, reason: str, alternative: str) -> None:
        """Record that an element is left out, with all that it contains."""
        element.is_judged = True
        self.result.refuse(element.origin, code, reason, alternative)

    def refuse_unread(self) -> None:
        """Give a verdict to all that has not been read."""
        advice = "if it matters, see `hacore add --help`, `hacore cluster rule --help` and `hacore export`"
        for element, name in dict.fromkeys(self.root.list_unread()):
            if name == "description":
                text = "its description is not copied, because it may contain a password; use the key comment"
                self.result.differ(element.origin, (), "description", text)
            elif name:
                self.result.refuse(element.origin, "unknown", f"its attribute {name} is unknown or invalid", advice)
            elif any(child.tag == "rule" for child in element.children):
                self.refuse(element, "rule", "rule expressions are out of scope", "set fixed values in this file")
            else:
                self.refuse(element, "unknown", "hacore has no equivalent", advice)
