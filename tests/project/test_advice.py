"""The commands that hacore prints as advice quote their paths and values, because operators copy them."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

SOURCE = Path(__file__).parents[2] / "hacore"
NEEDS_QUOTES = re.compile(r"(path|directory|point|file|devices?|image|unit|job|pool|id_|unit\.name)(\[0\])?\Z")
"""The names of values that may have a space or a backslash. The ids of services and the names of nodes have neither."""


def list_values_in_commands(text: ast.JoinedStr) -> Iterator[str]:
    """Yield the expressions that an f-string puts between backticks."""
    before = ""
    for part in text.values:
        if isinstance(part, ast.Constant):
            before += str(part.value)
        elif isinstance(part, ast.FormattedValue) and before.count("`") % 2:
            yield ast.unparse(part.value)


def test_paths_in_commands_are_quoted() -> None:
    unquoted = [
        f"{path.relative_to(SOURCE)}:{node.lineno}: {value}"
        for path in SOURCE.rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.JoinedStr)
        for value in list_values_in_commands(node)
        if NEEDS_QUOTES.search(value)
    ]
    assert not unquoted, "use shlex.quote"
