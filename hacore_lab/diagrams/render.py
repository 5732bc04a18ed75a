"""Write the pages and pictures in ``diagrams/`` from the tables, and check that they are fresh.

Each table has a folder with its page and its pictures. The check compares the text of a page. An SVG depends on the
version of Graphviz, so instead of its content the check compares the hash of the dot source from which it was drawn.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sysconfig
from collections.abc import Collection, Iterable, Iterator, Mapping
from hashlib import sha256
from html import unescape
from pathlib import Path

from hacore.core.errors import HacoreError
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.table import Action, Fact, Row, State, Table
from hacore.node.config.store_backends import EtcdBackend
from hacore_lab.diagrams import dot
from hacore_lab.diagrams.dot import GENERATED_NOTICE, MAX_ROWS_PER_DIAGRAM, STORIES, group_states
from hacore_lab.diagrams.named_guards import find_named_guards, format_guard
from hacore_lab.diagrams.overview import draw_overview
from hacore_lab.diagrams.time_axis import TIMING_TITLE, draw_timing
from model_check.report.changed_rows import find_changes, find_new_names
from model_check.report.svg_style import CHARACTER_WIDTH, FONTS

HEADER = f"<!-- {GENERATED_NOTICE} -->"
ROWS_INTRODUCTION = (
    "The first row of a state whose guard holds fires: `&` and, `|` or, `~` not. A row has at most one effect outside "
    "its process; *the store checks* what must hold in the transaction that carries the effect.\n"
)


def table_page(table: Table) -> str:
    """One table's page: its overview, its theory, its rows state by state, and the words it uses."""
    name = table.name
    lines = [HEADER, f"# The {name} table\n", f"![{name}: overview]({name}.svg)\n", table.theory.strip(), ""]
    marks = {state.name: " *(final)*" for state in table.states if state.final} | {table.initial: " *(initial)*"}
    states = (
        (
            _format_name(table, state),
            state.sentence + marks.get(state.name, ""),
            f"`{state.parent}`" if state.parent else "",
        )
        for state in table.states
    )
    lines += ["## States\n", *markdown_table(("state", "", "is a phase of"), states)]
    lines += ["## Rows\n", ROWS_INTRODUCTION]
    if len(table.rows) <= MAX_ROWS_PER_DIAGRAM:
        lines.append(f"![{name}: all rows]({name}.rows.svg)\n")
    for shown, phases in group_states(table).items():
        lines += _rows_section(table, shown, phases)
    lines += _names_section(table)
    return "\n".join(lines)


def index_page(tables: Iterable[Table], pictures: Mapping[str, str]) -> str:
    """The page that lists all tables, and shows ``pictures``, which has their titles by their paths."""
    rows = [(f"[{table.name}]({table.name}/README.md)", len(table.states), len(table.rows)) for table in tables]
    text = "The daemons decide everything by tables. Each page here is generated from one, and has its pictures.\n"
    listing = markdown_table(("table", "states", "rows"), rows)
    sections = (f"## {title}\n\n![{title}]({path})\n" for path, title in pictures.items())
    return "\n".join((HEADER, "# Tables\n", text, *listing, *sections))


def _rows_section(table: Table, shown: str, states: Iterable[State]) -> Iterator[str]:
    """The rows of a state and of its phases, with their picture if the table is drawn in several."""
    rows = [row for state in states for row in table.by_state[state.name]]
    if not rows:
        return
    yield f"### {shown}\n"
    if len(table.rows) > MAX_ROWS_PER_DIAGRAM:
        yield f"![{table.name}.{shown}]({table.name}.{shown}.svg)\n"
    columns = ("state", "", "row", "guard", "target", "does", "the store checks", "ends round", "why")
    yield from markdown_table(columns, (_row_cells(table, row) for row in rows))


def _row_cells(table: Table, row: Row) -> tuple[object, ...]:
    place = table.by_state[row.state].index(row) + 1
    change = find_changes(table).get(row.id)
    return (
        f"`{row.state}`" if place == 1 else "",
        place,
        f"`{row.id}` **{change}**" if change else f"`{row.id}`",
        f"`{format_guard(table, row.guard)}`",
        "stays" if row.target == row.state else f"`{row.target}`",
        ", ".join(f"`{action}` ({action.scope})" for action in row.do),
        ", ".join(f"`{fact}`" for fact in row.given),
        "yes" if row.ends_round else "",
        row.why,
    )


def _format_name(table: Table, named: State | Fact | Action) -> str:
    return f"`{named.name}` **new**" if named in find_new_names(table) else f"`{named.name}`"


def _names_section(table: Table) -> Iterator[str]:
    if named := find_named_guards(table.name):
        yield "## Named guards\n"
        guards = ((f"`{name}`", f"`{format_guard(table, guard, name)}`") for name, guard in named.items())
        yield from markdown_table(("name", "stands for"), guards)
    yield "## Facts\n"
    facts = ((_format_name(table, fact), fact.source, fact.sentence) for fact in sorted(table.facts, key=str))
    yield from markdown_table(("fact", "who checks it", ""), facts)
    if table.assumptions:
        yield "Of these facts the table assumes:\n"
        yield from (f"- `{guard}`" for guard in table.assumptions)
        yield ""
    yield "## Actions\n"
    actions = (
        (_format_name(table, action), action.scope, action.sentence) for action in sorted(table.actions, key=str)
    )
    yield from markdown_table(("action", "takes effect on", ""), actions)


def markdown_table(columns: Collection[str], rows: Iterable[Iterable[object]]) -> Iterator[str]:
    """A Markdown table and an empty line. A bar within a cell would end it, even between backquotes."""
    yield f"| {' | '.join(columns)} |"
    yield "|" + " --- |" * len(columns)
    for row in rows:
        cells = (str(cell).replace("|", r"\|") for cell in row)
        yield f"| {' | '.join(cells)} |"
    yield ""


GENERATED_SUFFIXES = {".dot", ".svg", ".md"}
"""Up to version 0.3.0, the dot sources were written, too."""


def generate(tables: Collection[Table], directory: Path) -> list[Path]:
    """Bring a directory up to date: write what is missing or stale, remove what is left over. Returns what changed."""
    wanted = expected_files(tables)
    differences = dict(_find_differences(wanted, directory))
    for name in differences:
        path = directory / name
        if name in wanted:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(render_svg(wanted[name]) if path.suffix == ".svg" else wanted[name])
        else:
            path.unlink()
            if not any(path.parent.iterdir()):
                path.parent.rmdir()
    return [directory / name for name in differences]


def stale_files(tables: Collection[Table], directory: Path) -> list[str]:
    """What ``generate`` would change, one line a file."""
    return [f"{name}: {fault}" for name, fault in _find_differences(expected_files(tables), directory)]


def expected_files(tables: Collection[Table]) -> dict[str, str]:
    """Return the text of each page and the dot source of each picture, by the file's path within the directory."""
    files = {}
    for table in tables:
        files[f"{table.name}/README.md"] = table_page(table)
        files[f"{table.name}/{table.name}.svg"] = draw_overview(table)
        files |= {f"{table.name}/{name}.svg": source for name, source in dot.dot_sources(table).items()}
    by_name = {table.name: table for table in tables}
    # The sentences of a story need not be true of a variant.
    rows = {row.id for table in tables if not find_changes(table) for row in table.rows}
    stories = [story for story in STORIES if all(row in rows for _, row, _ in story.steps)]
    titles = {}
    if by_name == TABLES:
        files["timing.svg"] = draw_timing(Timing.from_settings(EtcdBackend.timing))
        titles["timing.svg"] = TIMING_TITLE
    for story in stories:
        path = f"stories/{story.name}.svg"
        files[path] = dot.story_source(story, by_name)
        titles[path] = story.title
    return {"README.md": index_page(tables, titles), **files}


def render_svg(source: str) -> str:
    """Draw dot source. The SVG contains the hash of the source, but not the name and version of Graphviz."""
    command = [find_renderer(), "-Kdot", "-Tsvg"]
    drawn = subprocess.check_output(command, input=source, stderr=subprocess.PIPE, encoding="utf-8")
    return f"<!-- {_stamp(source)} -->\n{_fix_text_widths(drawn[drawn.index('<svg') :])}"


def find_renderer() -> str:
    """Graphviz's own ``dot``, or else ``graphviz-pure``, which pip puts beside the Python that runs this."""
    here = sysconfig.get_path("scripts")
    found = shutil.which("dot") or shutil.which("graphviz-pure") or shutil.which("graphviz-pure", path=here)
    if not found:
        raise HacoreError(
            "found neither Graphviz's dot nor graphviz-pure: pip install '.[diagrams]' in hacore's sources"
        )
    return found


def _fix_text_widths(svg: str) -> str:
    """Make text as wide as the layout assumes, whatever font displays it.

    Browsers stretch each text to its ``textLength``. Other renderers ignore it, but have a fixed-width font.
    """

    def set_length(match: re.Match[str]) -> str:
        attributes, size, text = match.groups()
        length = len(unescape(text)) * float(size) * CHARACTER_WIDTH
        return f'<text {attributes} textLength="{length:.2f}" lengthAdjust="spacingAndGlyphs">{text}</text>'

    svg = re.sub(r' font-family="[^"]*"', "", svg).replace("<svg", f'<svg font-family="{FONTS}"', 1)
    return re.sub(r'<text ([^>]*font-size="([\d.]+)"[^>]*)>([^<]*)</text>', set_length, svg)


def _stamp(source: str) -> str:
    return f"{GENERATED_NOTICE} sha256 of the dot source: {sha256(source.encode()).hexdigest()}"


def _find_differences(wanted: dict[str, str], directory: Path) -> Iterator[tuple[str, str]]:
    """Yield each file to write or to remove, and why."""
    for name, text in sorted(wanted.items()):
        path = directory / name
        if not path.exists():
            yield name, "missing"
        elif not _is_fresh(path, text):
            yield name, "stale"
    for path in sorted([*directory.glob("*.*"), *directory.glob("*/*.*")]):
        name = path.relative_to(directory).as_posix()
        if path.suffix in GENERATED_SUFFIXES and name not in wanted and GENERATED_NOTICE in _read(path):
            yield name, "left over"


def _is_fresh(path: Path, text: str) -> bool:
    return _stamp(text) in _read(path) if path.suffix == ".svg" else _read(path) == text


def _read(path: Path) -> str:
    return path.read_text(errors="replace")
