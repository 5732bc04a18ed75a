"""What commands print: aligned text, JSON, and a progress bar."""

from __future__ import annotations

import ast
import inspect
import io
import json
import re
import sys
import textwrap
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import pairwise, repeat, zip_longest
from typing import TYPE_CHECKING, Any

import click
from msgspec import to_builtins

from hacore.admin.cli.json_output import is_json, set_answer
from hacore.admin.cli.terminal import get_unfiltered, style, trust

if TYPE_CHECKING:
    from hacore.admin.explain.problems import ClusterProblem
    from hacore.core.findings.codes import Finding

ERASE_LINE = trust("\033[G\033[K")


def format_columns(rows: Iterable[Sequence[object]]) -> list[str]:
    """Format rows as lines, each column as wide as its widest cell, except the last cell of a row."""
    cells = [[" ".join(str(cell).split()) for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip_longest(*(row[:-1] for row in cells), fillvalue="")]
    return ["  ".join(map(str.ljust, row, [*widths, 0])).rstrip() for row in cells]


def get_width() -> int:
    """Return $COLUMNS, or else the terminal's width. Output to a file or a pipe has no limit, so that grep works."""
    import shutil  # it loads three libraries for compression

    return shutil.get_terminal_size((sys.maxsize, 0)).columns


def wrap(text: str, first: str = "", indent: str | None = None) -> str:
    """Break a paragraph to fit the terminal, but never within a word or a command in backticks, which may be copied.

    ``first`` precedes the first line, and ``indent`` the others; by default, these are aligned with the first.
    """
    indent = " " * len(first) if indent is None else indent
    width = get_width()

    def protect(found: re.Match[str]) -> str:
        return found[0].replace(" ", "\0")

    def protect_command(command: re.Match[str]) -> str:
        return protect(command) if len(indent + command[0]) < width else command[0]

    # The spaces in a quoted word of a command are part of a path or a value, so none is dropped or becomes a line end.
    protected = re.sub(r"`[^`]*`", lambda command: re.sub(r"'[^'\n]*'", protect, command[0]), text)
    protected = re.sub(r"`[^`]*`", protect_command, " ".join(protected.split()))
    wrapper = textwrap.TextWrapper(width, first, indent, break_long_words=False, break_on_hyphens=False)
    return wrapper.fill(protected).replace("\0", " ")


def format_paragraph(text: str, label: str = "") -> str:
    """Wrap a text after its label, and indent all lines but the first a little."""
    return wrap(text, label, "  ")


def format_table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> list[str]:
    """Format rows below a header, without empty columns; nothing if there is no row. Cells may be styled.

    Names are never cut, because they are copied. In a table that is too wide, the longest first cells get a line of
    their own, and what still does not fit continues on the next line.
    """
    used = [column for column in range(len(header)) if any(row[column] for row in rows)]
    if not used:
        return []
    table = [[row[column] for column in used] for row in (header, *rows)]
    sizes = [[len(click.unstyle(cell)) for cell in row] for row in table]
    widths, limit = [max(column) for column in zip(*sizes, strict=True)], get_width()
    room = max(limit - sum(width + 2 for width in widths[1:]), limit // 3)
    widths[0] = max((row[0] for row in sizes if row[0] <= room), default=0)
    lines = []
    for row, row_sizes in zip(table, sizes, strict=True):
        line, start = row[0], 0
        for cell, size, previous_width in zip(row[1:], row_sizes[1:], widths, strict=False):
            start += previous_width + 2
            length = len(click.unstyle(line))
            if cell and length + 2 <= start <= limit - size:
                line += " " * (start - length) + cell
            elif cell:
                lines.append(line)
                line = " " * start + cell if start + size <= limit else wrap(cell, "    ")
        lines.append(line)
    return lines


def format_fields(fields: Iterable[tuple[str, str]], indent: str = "  ", min_width: int = 0) -> list[str]:
    """Format the texts that are not empty, aligned after their labels."""
    shown = [(f"{label}:", text) for label, text in fields if text]
    width = max([min_width, *(len(label) for label, _ in shown)])
    return [wrap(text, f"{indent}{label:{width}}  ") for label, text in shown]


def format_finding(finding: Finding, label: str) -> list[str]:
    """Format a headline after its label, with its cause, what hacore does next, and what to do."""
    fields = [("Cause", finding.cause), ("Next", finding.outlook), ("Do", finding.remedy)]
    return _format_block(label, finding.problem, fields)


def format_problems(problems: Iterable[ClusterProblem]) -> list[str]:
    """Format each problem as a paragraph that begins with its level."""
    lines: list[str] = []
    for problem in problems:
        lines += "", *_format_block(f"{problem.level.upper()}: ", problem.headline, problem.fields)
    return lines[1:]


def _format_block(label: str, headline: str, fields: Iterable[tuple[str, str]]) -> list[str]:
    first = format_paragraph(f"{headline.removesuffix('.')}.", label)
    return [style(first, bold=True), *format_fields(fields, min_width=len("Cause:"))]


def format_value(value: Any) -> str:
    """Format a value as JSON, but text without quotes."""
    return value if isinstance(value, str) else json.dumps(value)


def print_lines(lines: Iterable[str]) -> None:
    click.echo("\n".join(lines))


def print_paragraph(text: str, *, err: bool = False) -> None:
    click.echo(format_paragraph(text), err=err)


def print_step(text: str) -> None:
    print_paragraph(text, err=True)


def print_warning(text: str) -> None:
    print_step(f"warning: {text}")


def print_error(error: Exception, text: str) -> None:
    """Print an error in one paragraph per refusal; the mistakes in a file as a compiler does, each with its line."""
    from hacore.admin.api.file_text import ClusterFileError
    from hacore.admin.api.refusals import SeveralRefusalsError

    lines = [f"hacore: {text}"]
    if isinstance(error, ClusterFileError):
        lines = text.split("\n")
    elif isinstance(error, SeveralRefusalsError):
        lines = [f"hacore: {refusal}" for refusal in text.split("\n")]
    for line in lines:
        print_step(line)


def confirm(question: str, yes: bool = False) -> None:
    """Ask a question, and abort the command unless the answer is yes. ``yes`` is the answer that --yes has given."""
    if not yes:
        click.confirm(wrap(f"{question} [y/N]:"), abort=True, show_default=False, prompt_suffix=" ")


def format_json(value: object) -> str:
    return json.dumps(value, indent=2, default=to_builtins)


def print_answer(answer: object, lines: Iterable[str]) -> None:
    """Set the answer for --json, or else print the lines."""
    set_answer(answer)
    if not is_json():
        print_lines(lines)


def print_warnings(findings: Iterable[Finding]) -> None:
    for text in dict.fromkeys(finding.text for finding in findings):  # two checks may find the same
        print_warning(text)


@contextmanager
def progress_bar(steps: int | None = None) -> Iterator[Callable[[str], None]]:
    """Show a bar on stderr, if that is a terminal. ``steps`` is None if their number is unknown.

    Yields a function that counts one step and shows a text next to the bar.
    """
    file = get_unfiltered(sys.stderr) if sys.stderr.isatty() else io.StringIO()
    with click.progressbar(repeat(""), steps, item_show_func=lambda text: text, width=10, file=file) as bar:
        yield partial(bar.update, 1)
        click.echo(ERASE_LINE, err=True, nl=False)


def field_docs(struct: type) -> dict[str, str]:
    """Return the docstrings of a class's fields or an enum's members, taken from its source."""
    (definition,) = ast.parse(inspect.getsource(struct)).body
    assert isinstance(definition, ast.ClassDef)
    docs = {}
    for above, below in pairwise(definition.body):
        match above, below:
            case (
                ast.AnnAssign(target=ast.Name(id=name)) | ast.Assign(targets=[ast.Name(id=name)]),
                ast.Expr(value=ast.Constant(value=str(text))),
            ):
                docs[name] = " ".join(text.split())
    return docs
