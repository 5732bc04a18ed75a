"""Pacemaker's CIB as a tree that records what has been read.

An element or attribute counts as read only when the importer has asked for it by name, and could parse its value.
:meth:`CibElement.refuse_unread` reports all others, so that nothing is dropped silently, whatever the schema.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import TypeVar
from xml.parsers import expat

from msgspec import Struct, field

from hacore.admin.api.limits import MAX_SERVICES
from hacore.admin.importing.remarks import Origin
from hacore.admin.importing.translation import Element, MalformedSourceError, Translation
from hacore.core.documents.secret_detector import is_secret
from hacore.core.documents.secret_masks import MASK
from hacore.core.protocol.requests import JSON

INFINITY = 1_000_000
"""The score from which a constraint is mandatory."""
SECRETS_DIRECTORY = "/etc/hacore/secrets"
CIBSECRET = "lrm://"
"""Stands for a value that Pacemaker keeps outside the CIB."""
CORRECTION_ADVICE = "correct or delete it in a copy of the CIB, and import that; this file is written without it"
OPTION_ADVICE = "hacore runs without it, so give its value directly to any agent or script that reads it from the CIB"
MAX_DEPTH = 50
MAX_NAME_LENGTH = 63
_UNITS_S = {"": 1, "s": 1, "sec": 1, "ms": 0.001, "msec": 0.001, "m": 60, "min": 60, "h": 3600, "hr": 3600}

T = TypeVar("T")


class UntranslatableError(Exception):
    """An element has no equivalent. The arguments are the code, the reason and the alternative."""


def _parse_score(text: str) -> int:
    """Return a score, limited to ``INFINITY`` in both directions. Raises ValueError."""
    return max(-INFINITY, min(INFINITY, int(text.upper().replace("INFINITY", str(INFINITY)))))


def add_scores(scores: list[int]) -> int:
    """Return the sum, in which -INFINITY outweighs INFINITY, and that outweighs all finite scores."""
    if -INFINITY in scores:
        return -INFINITY
    return INFINITY if INFINITY in scores else max(-INFINITY, min(INFINITY, sum(scores)))


def _parse_flag(text: str) -> bool:
    """Return a boolean in any of Pacemaker's spellings. Raises ValueError."""
    if text.lower() in {"true", "on", "yes", "y", "1"}:
        return True
    if text.lower() in {"false", "off", "no", "n", "0"}:
        return False
    raise ValueError


def _parse_duration_s(text: str) -> float:
    """Return a duration such as ``90``, ``2min`` or ``PT2M``. Raises ValueError."""
    match = re.fullmatch(r"(?:pt)?([0-9]{1,9}) *([a-z]*)", text.strip().lower())
    if not match or match[2] not in _UNITS_S:
        raise ValueError
    return int(match[1]) * _UNITS_S[match[2]]


def match_pattern(pattern: str, names: Iterable[str]) -> list[str]:
    """Return the names that match a regular expression. Refuses one whose evaluation might take very long."""
    is_risky = re.search(r"\)[*+?]|\(\?|\[\[|--|\|\||([*+?(][^*+?(]*){4}", pattern)
    if re.fullmatch(r"!?[\w^$|.*+?()\[\]-]+", pattern) and not is_risky:
        with suppress(re.error):
            compiled = re.compile(pattern.removeprefix("!"))
            return [name for name in names if bool(compiled.search(name)) != pattern.startswith("!")]
    raise UntranslatableError("pattern", "its regular expression is not understood", "list the names")


def clean_name(name: str) -> str:
    """Return the name with only the characters that the id of a service may have."""
    return re.sub(r"[^A-Za-z0-9_.@-]", "_", name).lstrip("_.@-") or "unnamed"


def choose_name(wanted: str, taken: Container[str]) -> str:
    """Return the name, shortened or numbered if necessary."""
    if len(wanted) <= MAX_NAME_LENGTH and wanted not in taken:
        return wanted
    numbered = (f"{wanted[: MAX_NAME_LENGTH - 6]}-{number}" for number in count(2))
    return next(name for name in numbered if name not in taken)


class _Values:
    """Texts by name. One that is missing or invalid gives the default, and stays unread."""

    __slots__ = ()

    def parse(self, name: str, parser: Callable[[str], T], default: T) -> T:
        raise NotImplementedError

    def get(self, name: str, default: str = "") -> str:
        return self.parse(name, str, default)

    def read_flag(self, name: str, default: bool = False) -> bool:
        return self.parse(name, _parse_flag, default)

    def read_score(self, name: str, default: int = 0) -> int:
        return self.parse(name, _parse_score, default)

    def read_duration_s(self, name: str, default: float = 0.0) -> float:
        return self.parse(name, _parse_duration_s, default)


class CibElement(Element, _Values, Struct):
    """An XML element. Direct access to ``attributes`` and ``children`` marks nothing as read."""

    tag: str
    attributes: dict[str, str]
    children: list[CibElement] = []
    read_attributes: set[str] = field(default_factory=lambda: {"id", "id-ref"})
    is_read: bool = False
    is_judged: bool = False
    """Whether a verdict covers the element with all its content."""

    @property
    def id(self) -> str:
        return self.attributes.get("id", "")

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

    def dismiss(self, text: str) -> None:
        """Record why it needs no translation, whatever it contains."""
        self.is_judged = True
        self.accept(text=text)

    def leave_out(self, code: str, reason: str, alternative: str) -> None:
        """Refuse it with all that it contains."""
        self.is_judged = True
        self.refuse(code, reason, alternative)

    def refuse_unread(self) -> None:
        """Give a verdict to all in it that has not been read."""
        for element, name in dict.fromkeys(self.list_unread()):
            if name == "description":
                text = "its description is not copied, because it may contain a password; use the key comment"
                element.differ("description", text)
            elif element.tag == "nvpair" and name == "value":
                option = element.attributes.get("name")
                element.refuse("unknown", f"the value of {option} is invalid", CORRECTION_ADVICE)
            elif name:
                element.refuse("unknown", f"its attribute {name} is unknown or invalid", CORRECTION_ADVICE)
            elif element.find("rule"):
                element.refuse("rule", "rule expressions are out of scope", "set fixed values in this file")
            elif element.tag == "nvpair":
                element.refuse("unknown", f"hacore has no option {element.attributes.get('name')}", OPTION_ADVICE)
            else:
                element.refuse("unknown", f"hacore has no equivalent of <{element.tag}> here", OPTION_ADVICE)

    def extract_secrets(self, entry: tuple[str, ...], owner: str, parameters: Mapping[str, str]) -> dict[str, JSON]:
        """Return its parameters with a reference to a file in place of each password, and record these files."""
        public: dict[str, JSON] = dict(parameters)
        for name, value in parameters.items():
            if value in {CIBSECRET, MASK} or is_secret(name, value):
                path = f"{SECRETS_DIRECTORY}/" + re.sub(r"[^\w.-]", "_", f"{owner}.{name}")
                public[name] = {"file": path}
                self.differ("secret", f"write the value of {name} into {path} on each node, mode 600", entry)
        return public

    def reject(self, problem: str) -> MalformedSourceError:
        """Return the error for a mistake that Pacemaker would not accept either."""
        return self.make_error(f"{problem}; see `crm_verify -V -x FILE`")


class NamedValues(_Values):
    """The ``nvpair`` elements of several sets, by name. Of those with one name, the first counts."""

    def __init__(self, owners: Iterable[CibElement], *tags: str) -> None:
        self.pairs: dict[str, list[CibElement]] = {}
        self.conditional_names: set[str] = set()
        """The names in the sets that are left unread, because they apply only under a condition."""
        for owner in owners:
            for block in sorted(
                owner.find(*tags), key=lambda it: (it.id != "cib-bootstrap-options", -it.read_score("score"))
            ):
                pairs = [each for each in block.walk() if each.tag == "nvpair"]
                if block.find("rule"):
                    block.is_read = False
                    self.conditional_names.update(pair.attributes.get("name", "") for pair in pairs)
                    continue
                block.find("attributes")  # a wrapper before Pacemaker 1.0
                for pair in pairs:
                    if pair.attributes.get("value", "#default") == "#default":
                        pair.is_judged = True
                    else:
                        self.pairs.setdefault(pair.get("name"), []).append(pair)

    def parse(self, name: str, parser: Callable[[str], T], default: T) -> T:
        """Read a value. An invalid one stays unread."""
        values = []
        for pair in self.pairs.get(name, ()):
            pair.is_read = True
            values.append(pair.parse("value", parser, default))
        return values[0] if values else default

    def read_all(self) -> dict[str, str]:
        return {name: self.get(name) for name in self.pairs}


def parse_xml(path: Path, content: bytes, result: Translation) -> CibElement:
    """Return the root. Raises MalformedSourceError, also for a DOCTYPE, so that no entity is expanded or fetched."""
    parser = expat.ParserCreate()
    stack = [CibElement(Origin("", "", 0), result, "", {})]
    primitives = count(1)

    def fail(problem: str) -> None:
        raise MalformedSourceError(
            f"{path}:{parser.CurrentLineNumber}: {problem}; use the output of `cibadmin --query`, saved as UTF-8"
        )

    def begin(tag: str, attributes: dict[str, str]) -> None:
        if len(stack) > MAX_DEPTH:
            fail("the elements are nested too deeply")
        if tag == "primitive" and next(primitives) > MAX_SERVICES:
            raise MalformedSourceError(f"{path} has more resources than the limit of {MAX_SERVICES:,}")
        if len(stack) == 1 and tag not in {"cib", "configuration"}:
            fail(f"a CIB begins with <cib>, not with <{tag}>")
        label = f"{tag} {attributes.get('uname', attributes.get('id', ''))}".strip()
        if tag == "nvpair" and stack[-1].tag == "cluster_property_set":
            label = f"property {attributes.get('name', '')}"
        elif tag == "nvpair":
            label = f"{attributes.get('name', tag)} in {stack[-1].origin.element}"
        element = CibElement(Origin(label, path.name, parser.CurrentLineNumber), result, tag, attributes)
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


def resolve_references(configuration: CibElement) -> None:
    """Give each element with an ``id-ref`` the content of its target. Rules within rules are refused anyway."""
    elements = list(configuration.walk())
    targets = {(each.tag, each.id): each for each in elements if "id-ref" not in each.attributes}
    levels = {"nvpair": 0, "rule": 1, "instance_attributes": 2, "meta_attributes": 2, "utilization": 2}
    nested = {child for each in elements if each.tag == "rule" for child in each.children}
    references = [each for each in elements if "id-ref" in each.attributes and each not in nested]
    found = {each: targets.get((each.tag, each.attributes["id-ref"])) for each in references}
    for element, target in found.items():
        if target is None or element.children:
            raise element.reject("has an invalid id-ref")
        if any(levels.get(inner.tag, 3) >= levels.get(target.tag, 3) for inner in target.walk() if inner in found):
            raise element.reject("has a circular id-ref")
        element.attributes, element.children = target.attributes | element.attributes, target.children
