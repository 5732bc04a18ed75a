"""Reuse the result of a check while the tables that it has read are the same, so that an edit costs no other model.

A check is a function of the programs and of the tables that it looks up. So if it has looked up some tables in an
earlier run, and these are the same, it would do the same again. The cache has their names, and under a hash of their
content the result.

The modules of hacore's own tables are part of the programs, but their rows are not. So a check must take all rows from
the tables that it is given. It may also read hacore's table of the same name.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from functools import cache
from importlib import import_module
from pathlib import Path
from types import ModuleType

from hacore.core.protocol.catalog import TABLES, export
from hacore.core.protocol.table import Row, Table
from model_check.cache import INPUT_DIRS, ResultCache, digest, digest_program
from model_check.report.outcome import Check, Verdict
from model_check.variant import Variant

TABLE_PACKAGES = ("hacore.core.protocol.tables", "hacore.interlock")


def has_only_tables(variant: Variant) -> bool:
    """Return whether a variant adds nothing to its tables.

    Anything else may be code, of which there is no hash. The results of such a variant come from the cache only by
    the models that are built from it.
    """
    return not any(value for name, value in vars(variant).items() if not name.startswith("_"))


class WatchedVariant(Variant):
    """A variant that notes which tables are looked up. ``changed`` replace some of its tables."""

    def __init__(self, variant: Variant, *changed: Table) -> None:
        vars(self).update(vars(variant))
        self._tables = {**variant, **{table.name: table for table in changed}}
        self._looked_up = set[str]()

    def __getitem__(self, name: str) -> Table:
        self._looked_up.add(name)
        return super().__getitem__(name)

    @contextmanager
    def watch(self, names: set[str]) -> Iterator[None]:
        """Add each table that is looked up in this context to the set. An outer context then gets the whole set."""
        outer, self._looked_up = self._looked_up, names
        try:
            yield
        finally:
            outer.update(names)
            self._looked_up = outer


class KnownChecks:
    """The checks of a variant that have passed before. ``about`` identifies a check and its other inputs."""

    def __init__(self, variant: Variant, results: ResultCache) -> None:
        self._variant, self._results = variant, results

    def load(self, about: str) -> Check | None:
        """Return the result of a check, after looking up the tables that it has read."""
        names = self._results.load(about, list[str]) if has_only_tables(self._variant) else None
        known = self._results.load(self._make_key(about, names), Check) if names else None
        return known and replace(known, is_cached=True)

    def store(self, about: str, names: Iterable[str], check: Check) -> None:
        """Store the result of a check that has read these tables, if it has passed."""
        if check.verdict is Verdict.PASSED and has_only_tables(self._variant):
            self._results.store(self._make_key(about, sorted(names)), check)
            self._results.store(about, sorted(names))

    def _make_key(self, about: str, names: list[str]) -> str:
        return digest(about, [(digest_table(self._variant[name]), digest_table(TABLES[name])) for name in names])


@cache
def digest_table(table: Table) -> str:
    """Return a hash of everything in a table."""
    return digest(export(table))


def digest_without_rows() -> str:
    """Return a hash of the programs. Of the modules of tables, only facts, actions and other constants count."""
    modules = list_table_modules()
    constants = [(module.__name__, *_list_constants(vars(module))) for module in modules]
    return digest(digest_program(INPUT_DIRS, without=[Path(str(module.__file__)) for module in modules]), constants)


def list_table_modules() -> list[ModuleType]:
    """Return the modules that define hacore's tables."""
    modules = []
    for package in TABLE_PACKAGES:
        files = Path(str(import_module(package).__file__)).parent.glob("*_table.py")
        modules += [import_module(f"{package}.{file.stem}") for file in sorted(files)]
    return modules


def is_row_source(value: object) -> bool:
    """Return whether a value in the module of a table is that table, some of its rows, or a function."""
    if isinstance(value, tuple | list):
        return any(map(is_row_source, value))
    return isinstance(value, Table | Row) or callable(value)


def _list_constants(names: Mapping[str, object]) -> Iterator[tuple[str, object]]:
    for name, value in names.items():
        if not name.startswith("__") and not isinstance(value, ModuleType) and not is_row_source(value):
            yield name, sorted(map(repr, value)) if isinstance(value, set | frozenset) else value
