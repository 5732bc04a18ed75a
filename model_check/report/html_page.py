"""Results of checks as one self-contained HTML page, in the style of ``hacore web``."""

from collections.abc import Mapping, Sequence
from functools import partial
from importlib.resources import files

from jinja2 import Environment, PackageLoader, StrictUndefined

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from model_check.report import formats
from model_check.report.outcome import Check, worst_verdict
from model_check.report.sequence_diagram import draw_counterexample

STYLE = files("hacore") / "admin" / "web" / "static" / "page.css"
TEMPLATES = Environment(loader=PackageLoader("model_check", "report"), autoescape=True, undefined=StrictUndefined)


def as_html(
    checks: Sequence[Check],
    metadata: formats.Metadata,
    tables: Mapping[str, Table] = TABLES,
    old: Mapping[str, Table] | None = None,
    unchecked_rows: Sequence[str] = (),
) -> str:
    """Return the page. ``old``: in a rolling upgrade."""
    rows = {row for check in checks for row, count in check.fired.items() if count}
    page = TEMPLATES.get_template("report.html").render(
        formats=formats,
        draw=partial(draw_counterexample, tables=tables, old=old),
        checks=checks,
        unchecked_rows=unchecked_rows,
        failed=[check for check in checks if check.verdict],
        verdict=worst_verdict(checks),
        metadata=metadata,
        tables=tables.values(),
        fired={row: [check.fired[row] for check in checks if check.fired.get(row)] for row in rows},
        unknown_rows=sorted(rows.difference(*(table.by_id for table in tables.values()))),
        style=STYLE.read_text("utf-8"),
    )
    return formats.clean_xml(page)
