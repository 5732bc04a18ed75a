"""A mechanism's part of the cluster's model: its fields, timers and events, and what its facts and actions mean.

A variant describes its own mechanisms with :class:`Meaning`, and so does hacore, for example in
:mod:`model_check.models.leases`. model_check/README.md#meanings is the reference.

The decorated functions get the model's state ``c``. Their further parameters are named by domain: ``n`` and ``k`` are
nodes, ``s`` and ``t`` services, ``m`` and ``j`` CRMs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, TypeAlias, TypeVar

from hacore.core.protocol.table import Action, Fact
from model_check.language.expr import BOOL, Count, Domain, Duration, Enum, Expr, LangError, Ref, Timer, Type
from model_check.language.model import ActionBody, Field

Function = TypeVar("Function", bound=Callable[..., Any])
Occasion: TypeAlias = Action | str
"""An action of a table, the name of an event, NODE_ENDS or LRM_ENDS."""
Length: TypeAlias = Duration | str
"""A duration of the mechanism, or the name of one of hacore's: watchdog_s, reset_s, lock_ttl_s or reboot_s."""

NODE_ENDS = "node_ends"
"""Everything on node ``n`` ends: by a crash, a reset, a power-off or a shutdown."""
LRM_ENDS = "lrm_ends"
"""The LRM of node ``n`` loses its memory, alone or with its node."""
FAIR = "world.fair"
"""The tag of an event that happens eventually if it stays possible."""


class FieldDeclaration(NamedTuple):
    """A field, before the configuration has given sizes to its domains and ticks to hacore's durations."""

    name: str
    sentence: str
    over: str
    make_type: Callable[[Mapping[str, Domain], Callable[[Length], Duration]], Type]
    initial: object = None

    def build(self, domains: Mapping[str, Domain], resolve: Callable[[Length], Duration]) -> Field:
        try:
            indices = tuple(domains[letter] for letter in self.over)
            return Field(self.name, self.make_type(domains, resolve), indices, self.initial, self.sentence)
        except KeyError as letter:
            raise LangError(
                f"the field {self.name} has no index {letter}; write a letter per index: n, s or m"
            ) from None


class Effect(NamedTuple):
    """What a mechanism adds to a step."""

    occasion: Occasion
    outcome: str
    body: ActionBody
    can_fail: bool


class WorldEvent(NamedTuple):
    """A step of the environment, with the name of its function."""

    body: ActionBody
    only_with: str
    is_fair: bool


class Leftover(NamedTuple):
    """When that which a node still has of a service can do no harm."""

    sentence: str
    holds: Callable[..., Expr]


class Meaning:
    """What one mechanism adds to the model. The report shows ``sentence`` as an assumption of a variant's proof.

    With ``only_with``, the mechanism is left out of the configurations that lack this event: its facts are false, and
    its fields do not change. The proof has all events.
    """

    def __init__(self, sentence: str, only_with: str = "") -> None:
        self.sentence = sentence
        self.only_with = only_with
        self.fields: list[FieldDeclaration] = []
        self.premises: list[tuple[Sequence[Length], Sequence[Length]]] = []
        self.lengths: list[Length] = []
        """The durations that its timers and premises name."""
        self.facts: list[tuple[Fact, Callable[..., Any]]] = []
        self.effects: list[Effect] = []
        self.events: list[WorldEvent] = []
        self.leftovers: list[Leftover] = []

    # ----------------------------------------------------------------------------------------------------- fields

    def flag(self, name: str, over: str, sentence: str, *, initial: bool = False) -> None:
        """Add a truth value. ``over`` has a letter per index: "ns" gives one value per node and service."""
        self.fields.append(FieldDeclaration(name, sentence, over, lambda *_: BOOL, initial))

    def choice(self, name: str, over: str, sentence: str, values: Iterable[str]) -> None:
        """Add a field that holds one of some names, at first the first one."""
        type_ = Enum(name, tuple(values))
        self.fields.append(FieldDeclaration(name, sentence, over, lambda *_: type_))

    def reference(self, name: str, over: str, sentence: str, to: str) -> None:
        """Add a field that names a node, a service or a CRM, by the letter ``to``. It is None at first."""
        self.fields.append(FieldDeclaration(name, sentence, over, lambda domains, _: Ref(domains[to], none=True)))

    def counter(self, name: str, over: str, sentence: str, limit: int) -> None:
        """Add a number that begins at 0. It stays at ``limit`` in explorations, and has no limit in the proof."""
        self.fields.append(FieldDeclaration(name, sentence, over, lambda *_: Count(limit)))

    def timer(self, name: str, over: str, sentence: str, *reach: Length) -> None:
        """Add a point in time, which has passed at first. It can be set up to the sum of ``reach`` ahead."""

        def make_type(_: object, resolve: Callable[[Length], Duration]) -> Timer:
            return Timer(sum(resolve(length).ticks for length in reach))

        self.fields.append(FieldDeclaration(name, sentence, over, make_type))
        self.lengths += reach

    def assume(self, *longer: Length, at_least: Sequence[Length]) -> None:
        """Let the proof rely on it that the sum of the first durations is at least that of the others."""
        self.premises.append((longer, at_least))
        self.lengths += (*longer, *at_least)

    # -------------------------------------------------------------------------------------------------- decorators

    def fact(self, fact: Fact) -> Callable[[Function], Function]:
        """Declare the function that returns a fact's formula, for the parameters of the fact's table."""

        def declare(function: Function) -> Function:
            self.facts.append((fact, function))
            return function

        return declare

    def on(self, *occasions: Occasion, outcome: str = "", can_fail: bool = True) -> Callable[[Function], Function]:
        """Declare a function that adds its guards and writes to each step of these actions or events.

        For an action, that is each success, or else the one ``outcome``, such as "(unanswered)". An action that has an
        effect outside its process, and none in the model so far, can also fail without an effect, unless ``can_fail``
        is false.
        """

        def declare(function: Function) -> Function:
            self.effects += (Effect(occasion, outcome, function, can_fail) for occasion in occasions)
            return function

        return declare

    def event(self, *, only_with: str = "", is_fair: bool = False) -> Callable[[Function], Function]:
        """Declare a step of the environment, which may happen whenever its guards hold, or never.

        With ``only_with``, it needs that event in the configuration. With ``is_fair``, the liveness properties assume
        that it happens if it stays possible.
        """

        def declare(function: Function) -> Function:
            self.events.append(WorldEvent(function, only_with, is_fair))
            return function

        return declare

    def leftover(self, sentence: str) -> Callable[[Function], Function]:
        """Declare the function that returns whether all that node ``n`` still has of service ``s`` is harmless.

        hacore's properties and invariants then disregard the copy, its writes and its starts. So the variant must
        replace SingleOwner with a property that shows why this does no harm.
        """

        def declare(function: Function) -> Function:
            self.leftovers.append(Leftover(sentence, function))
            return function

        return declare
