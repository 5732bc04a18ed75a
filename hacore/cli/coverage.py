"""``hacore protocol coverage``: show which parts of the tables occur in simulated runs, a real run, and the models."""

from pathlib import Path
from tempfile import TemporaryDirectory

import click

from hacore.cli.extras import needs_extra
from hacore.protocol.tables import TABLES

PAGE = Path("docs/generated/coverage.md")


@click.command(short_help="Show which parts of the tables occur in runs.")
@click.option("--write", is_flag=True, help=f"Write {PAGE} instead.")
@needs_extra("check")
def coverage(*, write: bool) -> None:
    """Show which parts of the tables occur in runs: rows, values of facts, and pairs of consecutive rows.

    The runs are seeds of `hacore sim faults`, small clusters with selected kinds of faults, one `hacore local demo`,
    and in a checkout some scenarios of the tests. This takes about two minutes.
    """
    from hacore.lab.local.demo import TIMING, Demo
    from hacore.lab.sim.coverage_page import coverage_page, measure_simulated
    from hacore.lab.trace_check.coverage import Coverage
    from hacore.trace.reader import read_traces
    from model_check.checks.reachability import UNREACHABLE_ROWS, model_rows

    real = Coverage()
    with TemporaryDirectory(prefix="hacore-demo-") as directory:
        Demo(Path(directory), TIMING, lambda _: None).run()
        real.add(read_traces([Path(directory)]))
    text = coverage_page(measure_simulated(), real, model_rows(TABLES), UNREACHABLE_ROWS)
    if write:
        PAGE.parent.mkdir(parents=True, exist_ok=True)
        PAGE.write_text(text)
    else:
        click.echo(text, nl=False)
