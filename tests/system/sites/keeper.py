"""Keep one site from cell to cell, because a set-up takes longer than most events."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import TypeVar

from tests.system.sites.cells import run_cell
from tests.system.sites.events import Event
from tests.system.sites.namespace_site import NamespaceSite
from tests.system.sites.results import Result
from tests.system.sites.sequence_run import is_whole, play_sequence
from tests.system.sites.sequences import Step
from tests.system.sites.site import Site

S = TypeVar("S", bound=Site)


class SiteKeeper:
    """Has at most one site, in a directory that ``make_directory`` returns."""

    def __init__(self, make_directory: Callable[[], Path], package: Path) -> None:
        self.package = package
        self._make_directory = make_directory
        self._cleanup = ExitStack()
        self._site: Site | None = None

    def provide(self, kind: type[S]) -> S:
        """Return the site, and set it up first if necessary."""
        if not self._site:
            self._site = kind(self._make_directory(), self._cleanup, self.package)
            self._site.set_up()
        assert isinstance(self._site, kind)
        return self._site

    def run(self, kind: type[Site], event: Event, cell: str) -> Result:
        """Run a cell. After an error, the next cell gets a new site."""
        try:
            return run_cell(self.provide(kind), event, cell)
        except BaseException:
            self.close()
            raise

    def play(self, kind: type[NamespaceSite], site_name: str, name: str, steps: Sequence[Step]) -> Result:
        """Play a sequence. If the site does not become whole again, the next one gets a new site."""
        is_usable = False
        try:
            site = self.provide(kind)
            site.cluster.wait_for("a whole site", lambda: is_whole(site))
            result = play_sequence(site, site_name, name, steps)
            is_usable = not result.evidence or is_whole(site)
            return result
        finally:
            if not is_usable:
                self.close()

    def close(self) -> None:
        self._site = None
        self._cleanup.close()
