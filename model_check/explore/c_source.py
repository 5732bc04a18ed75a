"""Generate C source for a ground model: straight-line functions over packed states, included in ``search.c.in``.

Guards are evaluated in the order of :mod:`model_check.explore.decision_tree`. Compile time grows faster than the length
of a function, while expressions shared by several functions are computed in each, so functions are of medium length.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path as File

from model_check.explore.decision_tree import (
    Block,
    Fire,
    Node,
    Path,
    Switch,
    Test,
    build_decision_tree,
    find_uses,
    place_shared,
    split,
)
from model_check.language.expr import Expr
from model_check.language.ground import GroundModel
from model_check.language.state_encoding import Instance

MAX_INSTANCES = 150
"""Instances per function, at most."""
ALL_ONES = (1 << 64) - 1
TEMPLATE = File(__file__).with_name("search.c.in")


def generate_source(ground: GroundModel, sometimes: Sequence[Expr] = ()) -> str:
    """Return the program that explores the model, and notes which of the formulas ``sometimes`` hold in some state."""
    text = FunctionWriter(ground)
    model = "\n".join(
        (
            *text.write_expand(),
            *text.write_checks("static int broken(const u64 *s, const uint8_t *wanted)", *_invariant_checks(ground)),
            *text.write_checks("static void witness(const u64 *s, uint8_t *seen)", *_sometimes_checks(sometimes)),
        )
    )
    numbers = {
        "WORDS": ground.word_count,
        "INSTANCES": len(ground.instances),
        "INVARIANTS": len(ground.invariants),
        "SOMETIMES": len(sometimes),
    }
    program = TEMPLATE.read_text()
    for name, number in numbers.items():
        program = program.replace(f"@{name}@", str(number))
    return program.replace("@MODEL@", model)


def _invariant_checks(ground: GroundModel) -> tuple[list[tuple[str, Expr, str]], str]:
    rows = [
        (f"wanted[{number}] && !", expr, f"return {number};") for number, expr in enumerate(ground.invariants.values())
    ]
    return rows, "return -1;"


def _sometimes_checks(sometimes: Sequence[Expr]) -> tuple[list[tuple[str, Expr, str]], str]:
    return [(f"!seen[{number}] && ", expr, f"seen[{number}] = 1;") for number, expr in enumerate(sometimes)], ""


class ExpressionWriter:
    """Writes expressions. Those that have been computed before are written as variables."""

    def __init__(self, ground: GroundModel) -> None:
        self.ground = ground
        self.variables: dict[Expr, str] = {}

    def declare(self, exprs: Iterable[Expr]) -> Iterator[str]:
        for expr in exprs:
            text = self.to_c(expr)
            self.variables[expr] = f"t{len(self.variables)}"
            yield f"const int {self.variables[expr]} = {text};"

    def to_c(self, expr: Expr) -> str:  # noqa: PLR0911 - one case per operator
        args = expr.args
        if expr in self.variables:
            return self.variables[expr]
        match expr.op:
            case "const":
                return str(args[0])
            case "var":
                return self._slot(args[0])
            case "plus":
                return f"({self.to_c(args[0])} + {args[1]})"
            case "not":
                return f"!{self.to_c(args[0])}"
            case "ite":
                return f"({self.to_c(args[0])} ? {self.to_c(args[1])} : {self.to_c(args[2])})"
        sign = {"and": "&", "or": "|", "equal": "==", "less": "<"}[expr.op]
        return f"({self.to_c(args[0])} {sign} {self.to_c(args[1])})"

    def _slot(self, number: int) -> str:
        slot = self.ground.slots[number]
        return f"(int)(w{slot.word} >> {slot.shift} & {(1 << slot.bits) - 1})" if slot.bits else "0"


class FunctionWriter:
    """Writes the C functions of one model."""

    def __init__(self, ground: GroundModel) -> None:
        self.ground = ground

    def write_expand(self) -> Iterator[str]:
        """Write the function that appends all successors of a state to ``out`` and returns its new end."""
        blocks = list(split(build_decision_tree(self.ground), MAX_INSTANCES))
        for number, block in enumerate(blocks):
            body = self._write_block(block, (), place_shared(find_uses(block)), ExpressionWriter(self.ground))
            yield from self._write_expander(f"expand_{number}", body)
        calls = (f"out = expand_{number}(s, out, fired);" for number in range(len(blocks)))
        yield from self._write_expander("expand", calls)

    def write_checks(self, head: str, rows: list[tuple[str, Expr, str]], last: str) -> Iterator[str]:
        """Write a function that tests one formula after the other."""
        names = ExpressionWriter(self.ground)
        yield f"{head} {{"
        if rows:
            yield self._declare_words()
            yield from (f"  {line}" for line in names.declare(place_shared((expr, ()) for _, expr, _ in rows)[()]))
        yield from (f"  if ({before}{names.to_c(expr)}) {then}" for before, expr, then in rows)
        yield f"  {last}"
        yield "}"

    def _declare_words(self) -> str:
        return f"  const u64 {', '.join(f'w{word} = s[{word}]' for word in range(self.ground.word_count))};"

    def _write_expander(self, name: str, body: Iterable[str]) -> Iterator[str]:
        yield f"static __attribute__((noinline)) u64 *{name}(const u64 *s, u64 *out, u64 *fired) {{"
        yield self._declare_words()
        yield from body
        yield "  return out;"
        yield "}"

    # ---------------------------------------------------------------------------------------------------- blocks

    def _write_block(
        self, block: Block, path: Path, found: Mapping[Path, list[Expr]], names: ExpressionWriter
    ) -> Iterator[str]:
        yield from names.declare(found.get(path, ()))
        for at, node in enumerate(block):
            yield from self._write_node(node, (*path, (at,)), found, names)

    def _write_node(
        self, node: Node, path: Path, found: Mapping[Path, list[Expr]], names: ExpressionWriter
    ) -> Iterator[str]:
        match node:
            case Fire(instance=instance, guards=rest):
                yield f"{_if_clause(names, rest)}{{ /* {instance.name} */"
                yield from names.declare(found.get(path, ()))
                yield from self._write_fire(instance, names)
                yield "}"
            case Test(condition=condition, body=body):
                yield f"if ({names.to_c(condition)}) {{"
                yield from self._write_block(body, path, found, names)
                yield "}"
            case Switch(var=var, cases=cases):
                yield f"switch ({names.to_c(var)}) {{"
                for code, body in cases.items():
                    yield f"case {code}: {{"
                    yield from self._write_block(body, (*path[:-1], (*path[-1], code)), found, names)
                    yield "} break;"
                yield "}"

    def _write_fire(self, instance: Instance, names: ExpressionWriter) -> Iterator[str]:
        yield f"fired[{instance.number}]++;"
        for word in range(self.ground.word_count):
            kept, terms = ALL_ONES, list[str]()
            for number, value in instance.updates.items():
                slot = self.ground.slots[number]
                if slot.word == word:
                    kept &= ~(((1 << slot.bits) - 1) << slot.shift)
                    terms.append(f" | (u64)({names.to_c(value)}) << {slot.shift}")
            mask = "" if kept == ALL_ONES else f" & {kept:#x}u"
            yield f"out[{word}] = w{word}{mask}{''.join(terms)};"
        yield f"out += {self.ground.word_count};"


def _if_clause(names: ExpressionWriter, rest: tuple[Expr, ...]) -> str:
    return f"if ({' && '.join(names.to_c(part) for part in rest)}) " if rest else ""
