"""Tables as Markdown pages, with all rows and the meaning of each name."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from hacore.lab.diagrams.dot import GENERATED_NOTICE, MAX_ROWS_PER_DIAGRAM, group_states
from hacore.lab.diagrams.stories import Story
from hacore.protocol.table import Row, State, Table

HEADER = f"<!-- {GENERATED_NOTICE} -->"


def table_page(table: Table) -> str:
    """One table's page: its theory, its picture, its rows state by state, and the words it uses."""
    return "\n".join(
        (
            HEADER,
            f"# The {table.name} table",
            "",
            table.theory.strip(),
            "",
            f"![{table.name}]({table.name}.svg)",
            "",
            "## States",
            "",
            *_states_section(table),
            "## Rows",
            "",
            "The first row of a state whose guard holds fires: `&` and, `|` or, `~` not. A row has at most one effect"
            " outside its process; *the store checks* what must hold in the transaction that carries the effect.",
            "",
            *(line for shown, states in group_states(table).items() for line in _rows_section(table, shown, states)),
            *_names_section(table),
        )
    )


def index_page(tables: Iterable[Table], stories: Iterable[Story]) -> str:
    """The page that lists all tables, and shows the stories."""
    rows = [
        (f"[{table.name}]({table.name}.md)", f"[picture]({table.name}.svg)", len(table.states), len(table.rows))
        for table in tables
    ]
    text = "Everything that the daemons decide is in these tables. The files here are generated from them."
    listing = markdown_table(("table", "", "states", "rows"), rows)
    pictures = (f"## {story.title}\n\n![{story.title}](story.{story.name}.svg)\n" for story in stories)
    return "\n".join((HEADER, "# Tables", "", text, "", *listing, *pictures))


def _states_section(table: Table) -> Iterator[str]:
    yield from markdown_table(
        ("state", "", "operators see"),
        (
            (
                f"`{state.name}`",
                f"{state.sentence}{_state_marks(table, state)}",
                f"`{state.public_name}`" if state.parent else "",
            )
            for state in table.states
        ),
    )


def _state_marks(table: Table, state: State) -> str:
    marks = [text for text, holds in (("initial", state.name == table.initial), ("final", state.final)) if holds]
    return f" *({', '.join(marks)})*" if marks else ""


def _rows_section(table: Table, shown: str, states: Iterable[State]) -> Iterator[str]:
    """The rows of what operators see as one state, with its picture if the table is drawn in several."""
    rows = [row for state in states for row in table.by_state[state.name]]
    if not rows:
        return
    yield from (f"### {shown}", "")
    if len(table.rows) > MAX_ROWS_PER_DIAGRAM:
        yield from (f"![{table.name}.{shown}]({table.name}.{shown}.svg)", "")
    columns = ("state", "", "row", "guard", "target", "does", "the store checks", "ends round", "why")
    yield from markdown_table(columns, (_row_cells(table, row) for row in rows))


def _row_cells(table: Table, row: Row) -> tuple[object, ...]:
    place = table.by_state[row.state].index(row) + 1
    return (
        f"`{row.state}`" if place == 1 else "",
        place,
        f"`{row.id}`",
        f"`{row.guard}`",
        "stays" if row.target == row.state else f"`{row.target}`",
        ", ".join(f"`{action}` ({action.scope})" for action in row.do),
        ", ".join(f"`{fact}`" for fact in row.given),
        "yes" if row.ends_round else "",
        row.why,
    )


def _names_section(table: Table) -> Iterator[str]:
    yield from ("## Facts", "")
    facts = ((f"`{fact}`", fact.source, fact.sentence) for fact in sorted(table.facts, key=str))
    yield from markdown_table(("fact", "who checks it", ""), facts)
    if table.assumptions:
        yield from ("Of these facts the table assumes:", "")
        yield from (f"- `{guard}`" for guard in table.assumptions)
        yield ""
    yield from ("## Actions", "")
    actions = ((f"`{action}`", action.scope, action.sentence) for action in sorted(table.actions, key=str))
    yield from markdown_table(("action", "takes effect on", ""), actions)


def markdown_table(columns: Iterable[str], rows: Iterable[Iterable[object]]) -> Iterator[str]:
    """A Markdown table and an empty line. A bar within a cell would end it, even between backquotes."""
    columns = tuple(columns)
    yield f"| {' | '.join(columns)} |"
    yield f"|{' --- |' * len(columns)}"
    for row in rows:
        yield f"| {' | '.join(str(cell).replace('|', chr(92) + '|') for cell in row)} |"
    yield ""
