"""Arrange the guards of all instances as a decision tree, so that common conditions are evaluated once.

A model may have a thousand instances, and most of their guards begin alike: *the daemon of node 1 is in this state*. So
guards are split into conjuncts, and the conjunct that most instances share is evaluated first, for all of them.
Conjuncts that compare one slot with constants become a single switch. The same is then done inside and beside it.

:func:`place_shared` decides where an expression that is used more than once is best computed: in the innermost block
that contains all its uses. A block is identified by the path that leads to it.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import TypeAlias

from model_check.language.expr import TRUE, Expr
from model_check.language.ground import GroundModel, conjuncts
from model_check.language.state_encoding import Instance

Path: TypeAlias = tuple[tuple[int, ...], ...]
"""From the root: the position of the node in each block, and for a switch also the case."""


@dataclass(frozen=True, eq=False)
class Fire:
    """An instance, and the conjuncts of its guard that remain to be tested."""

    instance: Instance
    guards: tuple[Expr, ...]


@dataclass(frozen=True, eq=False)
class Test:
    condition: Expr
    body: Block


@dataclass(frozen=True, eq=False)
class Switch:
    """A switch over the codes of one slot."""

    var: Expr
    cases: Mapping[int, Block]


Node: TypeAlias = Fire | Test | Switch
Block: TypeAlias = tuple[Node, ...]
Item: TypeAlias = tuple[Instance, tuple[Expr, ...]]


def build_decision_tree(ground: GroundModel) -> Block:
    """Arrange all instances of a model."""
    return _build_block(
        [
            (instance, tuple(part for part in dict.fromkeys(conjuncts(instance.guard)) if part is not TRUE))
            for instance in ground.instances
        ]
    )


def _build_block(items: list[Item]) -> Block:
    nodes: list[Node] = []
    while items:
        common = Counter(question for _, parts in items for question in dict.fromkeys(map(_question, parts)))
        question, number = max(common.items(), key=lambda pair: pair[1], default=(None, 0))
        if question is None or number == 1:
            return (*nodes, *(Fire(*item) for item in items))
        nodes.append(_build_node(question, [item for item in items if _has_question(item, question)]))
        items = [item for item in items if not _has_question(item, question)]
    return tuple(nodes)


def _build_node(question: Expr, items: list[Item]) -> Node:
    answers: dict[int, Expr] = {}
    inner: dict[int, list[Item]] = defaultdict(list)
    for instance, parts in items:
        answer = next(part for part in parts if _question(part) is question)
        answers[_answer_code(answer)] = answer
        inner[_answer_code(answer)].append((instance, tuple(part for part in parts if part is not answer)))
    if len(inner) == 1:
        ((code, rest),) = inner.items()
        return Test(answers[code], _build_block(rest))
    return Switch(question, {code: _build_block(rest) for code, rest in inner.items()})


def _has_question(item: Item, question: Expr) -> bool:
    return any(_question(part) is question for part in item[1])


def _question(part: Expr) -> Expr:
    """Return the variable that a conjunct compares with a constant, or else the conjunct."""
    compares = part.op == "not" or (part.op == "equal" and part.args[1].op == "const")
    inner: Expr = part.args[0] if compares else part
    return inner if inner.op == "var" else part


def _answer_code(answer: Expr) -> int:
    """Return the code with which a conjunct compares its variable."""
    compares = answer.op == "equal" and answer.args[1].op == "const"
    return int(answer.args[1].args[0] if compares else answer.op != "not")


def count_instances(block: Block) -> int:
    """Count the instances in a block."""
    return sum(
        1 if isinstance(node, Fire) else sum(count_instances(inner) for _, inner in child_blocks(0, node))
        for node in block
    )


def child_blocks(at: int, node: Node) -> Iterator[tuple[tuple[int, ...], Block]]:
    """Return the blocks of a node, each with the last part of its path."""
    match node:
        case Test(body=body):
            yield (at,), body
        case Switch(cases=cases):
            for code, body in cases.items():
                yield (at, code), body


def split(block: Block, max_instances: int) -> Iterator[Block]:
    """Split a block into blocks of at most ``max_instances`` instances.

    Conditions around several parts are evaluated again in each.
    """
    part: Block = ()
    for node in _split(block, max_instances):
        if count_instances((*part, node)) > max_instances:
            yield part
            part = ()
        part = (*part, node)
    yield part


def _split(block: Block, max_instances: int) -> Iterator[Node]:
    for node in block:
        match node:
            case Test(condition=condition, body=body) if count_instances((node,)) > max_instances:
                yield from (Test(condition, part) for part in split(body, max_instances))
            case Switch(var=var, cases=cases) if count_instances((node,)) > max_instances:
                group: dict[int, Block] = {}
                for code, part in ((code, part) for code, body in cases.items() for part in split(body, max_instances)):
                    if code in group or count_instances((Switch(var, group), *part)) > max_instances:
                        yield Switch(var, group)
                        group = {}
                    group[code] = part
                yield Switch(var, group)
            case _:
                yield node


# --------------------------------------------------------------------------------------------- shared expressions


def find_uses(block: Block, path: Path = ()) -> Iterator[tuple[Expr, Path]]:
    """Return every expression that a block evaluates, with the block's path. Updates form a block of their own."""
    for at, node in enumerate(block):
        match node:
            case Fire(instance=instance, guards=rest):
                yield from ((part, path) for part in rest)
                yield from ((value, (*path, (at,))) for value in instance.updates.values())
            case Test(condition=condition):
                yield condition, path
            case Switch(var=var):
                yield var, path
        for step, body in child_blocks(at, node):
            yield from find_uses(body, (*path, step))


def place_shared(uses: Iterable[tuple[Expr, Path]]) -> dict[Path, list[Expr]]:
    """Return for each block the expressions to compute in it because they are used more than once; inner ones first."""
    place: dict[Expr, Path] = {}
    times = Counter[Expr]()

    def use(expr: Expr, path: Path) -> None:
        place[expr] = _common_prefix(place[expr], path) if expr in place else path
        times[expr] += 1

    for expr, path in uses:
        use(expr, path)
    for expr in sorted(
        _all_subexpressions(place), key=lambda expr: -expr.id
    ):  # parts are older than what they are parts of
        for part in subexpressions(expr):
            use(part, place[expr])
    found: dict[Path, list[Expr]] = defaultdict(list)
    for expr in sorted(place, key=lambda expr: expr.id):
        if times[expr] > 1 and expr.op != "const":
            found[place[expr]].append(expr)
    return found


def subexpressions(expr: Expr) -> Iterator[Expr]:
    return (arg for arg in expr.args if isinstance(arg, Expr))


def _common_prefix(one: Path, other: Path) -> Path:
    length = next((at for at, (a, b) in enumerate(zip(one, other, strict=False)) if a != b), min(len(one), len(other)))
    return one[:length]


def _all_subexpressions(roots: Iterable[Expr]) -> set[Expr]:
    known, ahead = set(roots), list(roots)
    while ahead:
        for part in subexpressions(ahead.pop()):
            if part not in known:
                known.add(part)
                ahead.append(part)
    return known
