"""``hacore protocol coverage``: show which parts of the tables occur in simulated runs, a real run, and the models."""

import subprocess
import sys
from pathlib import Path

import click

CHECKOUT = Path(__file__).parents[2]
PAGE = Path("docs/generated/coverage.md")


@click.command(short_help="Show which parts of the tables occur in runs.")
@click.option("--write", is_flag=True, help=f"Update {PAGE}.")
def coverage(*, write: bool) -> None:
    """Show which parts of the tables occur in runs: rows, values of facts, and pairs of consecutive rows.

    The runs are seeds of `hacore sim faults`, small clusters with selected kinds of faults, scenarios of the tests, and
    one `hacore local demo`. This takes about two minutes, and needs a checkout of hacore.
    """
    if not (CHECKOUT / "tools/pages").is_dir():
        raise click.ClickException("the scenarios of the tests are not installed; run `make docs` in a checkout")
    text = subprocess.check_output([sys.executable, "-m", "tools.pages.coverage"], cwd=CHECKOUT, text=True)
    if write:
        (CHECKOUT / PAGE).parent.mkdir(exist_ok=True)
        (CHECKOUT / PAGE).write_text(text)
    else:
        click.echo(text, nl=False)
