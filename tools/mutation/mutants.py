"""The mutants of a module: one small change in the body of a function, method or lambda.

The operators are mutmut's, and those that omit a safeguard, which mutmut lacks. mutmut's own search is not used,
because it skips decorated methods and lambdas outside functions: our actions and facts.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from itertools import accumulate
from typing import NamedTuple

import libcst as cst
from libcst.metadata import MetadataWrapper, WhitespaceInclusivePositionProvider
from mutmut.mutation.mutators import mutation_operators

OPERATOR_NAMES = {"number", "name", "keyword", "operator", "operator.unary", "assignment.augmented", "lambda"}
"""Most of mutmut's others change the wording of messages, or are type errors, which would inflate the score."""
OPERATORS = [(kind, mutate) for kind, name, mutate in mutation_operators if name in OPERATOR_NAMES]
OPPOSITES = {"min": "max", "max": "min", "any": "all", "all": "any"}
CONTEXT_LENGTH = 30
"""How many characters of its line a mutant's name has on each side of the change."""

to_code = cst.Module([]).code_for_node


class Mutant(NamedTuple):
    """A function with one change. Its ``name`` has no line number, so it outlasts changes of other lines."""

    function: str
    name: str
    line: int
    source: str
    """Of the function alone, because compiling its whole module would take longer than the tests."""
    original_source: str


def find_functions(
    node: cst.CSTNode, scope: tuple[str, ...] = ()
) -> Iterator[tuple[str, cst.FunctionDef | cst.Lambda]]:
    """Yield the outermost functions and lambdas, with their names. A lambda is named after its key."""
    match node:
        case cst.FunctionDef():
            yield ".".join((*scope, node.name.value)), node
        case cst.Lambda():
            yield ".".join(scope), node
        case cst.ClassDef():
            yield from find_functions(node.body, (*scope, node.name.value))
        case cst.DictElement():
            yield from find_functions(node.value, (*scope, re.findall(r"\w*", to_code(node.key))[-2] or "lambda"))
        case _:
            for child in node.children:
                yield from find_functions(child, scope)


def force_conditions(node: cst.CSTNode) -> Iterator[tuple[cst.CSTNode, str]]:
    """Yield the conditions of the node, each with a replacement that is always true or always false."""
    match node:
        case cst.BooleanOperation():
            neutral = str(isinstance(node.operator, cst.And))
            yield from ((it, neutral) for it in (node.left, node.right) if not isinstance(it, cst.BooleanOperation))
        case cst.If(test=test) | cst.IfExp(test=test) | cst.CompIf(test=test) | cst.Return(cst.Comparison() as test):
            if ":=" in (code := to_code(test)):  # the variable is still needed
                yield from ((test, f"({code}) or True"), (test, f"({code}) and False"))
            else:
                yield from ((test, "True"), (test, "False"))
        case cst.Lambda():
            yield node.body, "True"


def omit_parts(node: cst.CSTNode) -> Iterator[tuple[cst.CSTNode, str]]:
    """Yield parts of the node, each with a replacement that omits a term, an element, a limit or an effect."""
    match node:
        case cst.BinaryOperation(operator=cst.Add() | cst.Subtract() | cst.BitOr() | cst.BitAnd()):
            yield node, f"({to_code(node.left)})"
            if not isinstance(node.operator, cst.Subtract):
                yield node, f"({to_code(node.right)})"
        case cst.Set(elements=[_, _, *_]):
            yield from ((element, "") for element in node.elements)
        case cst.StarredElement() | cst.StarredDictElement():
            yield node.value, "{}"
        case cst.Arg(keyword=cst.Name()):
            yield node, ""
        case cst.Call(func=cst.Name(value=name)) if name in OPPOSITES:
            yield node.func, OPPOSITES[name]
            if len(node.args) > 1 and not any(argument.keyword or argument.star for argument in node.args):
                yield from ((node, f"({to_code(argument.value)})") for argument in node.args)
        case cst.Assign(targets=[cst.AssignTarget(cst.Name())]) | cst.Expr(cst.SimpleString()):
            pass  # a missing variable is a NameError, and a docstring has no effect
        case cst.Assign() | cst.AugAssign() | cst.Expr() | cst.Del() | cst.Raise():
            yield node, f"if False: {to_code(node)}"  # with `pass`, a generator could become a plain function


def list_changes(node: cst.CSTNode) -> Iterator[tuple[cst.CSTNode, str]]:
    """Yield the node and those below it, with each of their replacements."""
    match node:
        case cst.Annotation() | cst.Assert() | cst.FormattedString() | cst.AssignTarget(cst.Tuple()):
            return
    for kind, mutate in OPERATORS:
        if isinstance(node, kind):
            yield from ((node, to_code(changed)) for changed in mutate(node))
    yield from force_conditions(node)
    yield from omit_parts(node)
    for child in node.children:
        yield from list_changes(child)


def describe_change(before: str, old: str, new: str, after: str) -> str:
    """Return the words that differ within their line, as in ``if a «< → <=» b:``."""
    unindented = (re.sub(r"\n +", "\n", text) for text in (old, new))  # generated code has lost its indentation
    removed, added = (re.findall(r"[\w.]+|[-+|<>=!]+|\s+|.", text) for text in unindented)
    while removed and added and removed[-1] == added[-1]:
        after = removed.pop() + after
        added.pop()
    while removed and added and removed[0] == added[0]:
        before += removed.pop(0)
        added.pop(0)
    left = before.rpartition("\n")[2][-CONTEXT_LENGTH:]
    right = after.partition("\n")[0].partition("  #")[0][:CONTEXT_LENGTH]
    return " ".join(f"{left}«{''.join(removed)} → {''.join(added)}»{right}".split())


def list_mutants(source: str) -> Iterator[Mutant]:
    """Yield the mutants of a module's source, function by function."""
    wrapper = MetadataWrapper(cst.parse_module(source), unsafe_skip_copy=True)
    positions = wrapper.resolve(WhitespaceInclusivePositionProvider)
    line_starts = [0, *accumulate(map(len, source.splitlines(keepends=True)))]
    counts: Counter[str] = Counter()

    def locate(node: cst.CSTNode) -> list[int]:
        return [line_starts[it.line - 1] + it.column for it in (positions[node].start, positions[node].end)]

    for function, definition in find_functions(wrapper.module):
        first, last = locate(definition)
        is_lambda = isinstance(definition, cst.Lambda)
        header = "class _:\n" if "." in function and not is_lambda else ""  # for super()
        original = header + source[first:last]
        sources = {original}
        changes = list_changes(definition if is_lambda else definition.body)
        for node, new in changes:
            start, end = locate(node)
            before, after = source[first:start], source[end:last]
            changed = header + before + new + after
            if changed in sources:
                continue
            sources.add(changed)
            name = f"{function}: {describe_change(before, source[start:end], new, after)}"
            counts[name] += 1
            if counts[name] > 1:
                name += f" ({counts[name]})"
            yield Mutant(function, name, positions[node].start.line, changed, original)
