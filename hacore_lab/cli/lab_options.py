"""Options that the commands of the lab share."""

from __future__ import annotations

from functools import partial
from os import PathLike
from pathlib import Path
from typing import Any

import click

from hacore.admin.cli.parameters import option
from model_check.shared_data import find_shared

_SHIPPED_TABLES = (Path("docs/examples"), Path("spec/releases"))


OUTPUT_DIRECTORY = click.Path(file_okay=False, path_type=Path)
NO_CACHE = option("Neither use nor store the results of earlier runs.")


def _create_directory(_: click.Context, __: click.Parameter, path: Path | None) -> Path | None:
    if path:
        path.mkdir(parents=True, exist_ok=True)
    return path


TRACE = option(
    "Write the traces of all daemons to DIR; see `hacore protocol trace`.",
    callback=_create_directory,
    type=OUTPUT_DIRECTORY,
    metavar="DIR",
)


def _require_tables(_: click.Context, __: click.Parameter, path: Path | None) -> Path | None:
    if path:
        from model_check.checks.table_loader import load_tables

        try:
            load_tables(path)
        except Exception as problem:  # a module of the user may raise anything
            raise click.ClickException(str(problem) or repr(problem)) from None
    return path


class _TablesPath(click.Path):
    """A file. The paths that the docs give for hacore's examples and releases work in any directory."""

    def convert(self, value: str | PathLike[str], param: click.Parameter | None, ctx: click.Context | None) -> Any:
        path = Path(value)
        if path.parent in _SHIPPED_TABLES and not path.exists():
            shipped = find_shared("spec").parent / path
            value = shipped.resolve() if shipped.exists() else value
        return super().convert(value, param, ctx)


tables_option = partial(option, type=_TablesPath(exists=True, dir_okay=False, path_type=Path), callback=_require_tables)
"""Declares an option whose value is a file with valid tables."""
