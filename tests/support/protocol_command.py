"""Run ``hacore protocol`` in this process."""

from click.testing import CliRunner, Result

from hacore.admin.cli import main


def run_protocol(*words: object) -> Result:
    return CliRunner().invoke(main, ["protocol", *map(str, words)])
