"""Results of checks as one self-contained HTML page, in the style of ``hacore web``, with a player."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from importlib.resources import files

from jinja2 import Environment, PackageLoader, StrictUndefined

from hacore.core.errors import HacoreError
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from model_check.report import formats
from model_check.report.diagrams import Diagrams
from model_check.report.outcome import Check, worst_verdict
from model_check.report.playback import play_violations

STATIC = files("hacore") / "admin" / "web" / "static"
REPORT = files("model_check") / "report"
STYLES = (STATIC / "page.css", REPORT / "player.css")
SCRIPTS = (STATIC / "dom.js", REPORT / "diagram.js", REPORT / "player.js")
"""They become one module, so each can use the functions of those before it."""
TEMPLATES = Environment(loader=PackageLoader("model_check", "report"), autoescape=True, undefined=StrictUndefined)


def as_html(
    checks: Sequence[Check],
    metadata: formats.Metadata | None = None,
    tables: Mapping[str, Table] = TABLES,
    simulated: Mapping[str, int] | None = None,
) -> str:
    """Return the page. ``simulated``: how often each row fired in simulated runs."""
    failed = [check for check in checks if check.verdict]
    diagrams = Diagrams(tables, _draw(tables) if any(check.violations for check in failed) else {})
    playbacks = [list(play_violations(f"{check.group} {check.name}", check.violations, diagrams)) for check in failed]
    shown = {frame.diagram for of_check in playbacks for playback in of_check for frame in playback.frames}
    rows = {row for check in checks for row, count in check.fired.items() if count}
    page = TEMPLATES.get_template("report.html").render(
        formats=formats,
        checks=checks,
        failed=failed,
        verdict=worst_verdict(checks),
        metadata=metadata or {},
        tables=tables.values(),
        fired={row: [check.fired[row] for check in checks if check.fired.get(row)] for row in rows},
        unknown_rows=sorted(row for row in rows if not diagrams.find_row(row)),
        simulated=simulated,
        playbacks=[list(map(asdict, of_check)) for of_check in playbacks],
        drawings={name: diagrams.annotate(name) for name in shown & diagrams.drawings.keys()},
        style="".join(path.read_text("utf-8") for path in STYLES),
        script="".join(path.read_text("utf-8") for path in SCRIPTS),
    )
    return formats.clean_xml(page)


def _draw(tables: Mapping[str, Table]) -> dict[str, str]:
    """Draw the tables, which may differ from hacore's own. Returns nothing if Graphviz is not installed."""
    try:
        from hacore_lab.diagrams import dot, render  # noqa: PLC0415 - another extra

        sources = {name: source for table in tables.values() for name, source in dot.dot_sources(table).items()}
        return {name: render.render_svg(source) for name, source in sources.items()}
    except (ModuleNotFoundError, HacoreError):
        return {}
