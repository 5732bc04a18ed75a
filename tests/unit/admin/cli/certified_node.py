"""A machine that gets the files of ``hacore cluster certificates``."""

from pathlib import Path

from click.testing import Result

from tests.support.processes import run_command
from tests.unit.admin.cli.fake_cluster import run_hacore


class Node:
    """A machine whose root directory is ``root``, and an operator's machine with the authority."""

    def __init__(self, path: Path) -> None:
        self.root, self.operator_directory = path / "root", path / "hacore"
        self.root.mkdir()
        self.directory = self.root / self.operator_directory.relative_to("/")
        self.etcd = self.root / "etc" / "etcd"

    def init(self, options: str) -> Result:
        return run_hacore(self.operator_directory, f"cluster certificates {options}")

    def init_and_install(self, options: str) -> str:
        """Make certificates, and unpack alpha's archive as the printed command does."""
        made = self.init(options)
        assert made.exit_code == 0, made.output
        archive = self.operator_directory / "authority" / "alpha.tar"
        run_command("tar", "-xC", self.root, stdin=archive.open("rb"))
        return made.stdout
