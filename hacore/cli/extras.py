"""Reports a missing optional dependency."""

from collections.abc import Iterator
from contextlib import contextmanager

import click


@contextmanager
def needs_extra(extra: str) -> Iterator[None]:
    """Turn a failed import into the advice to install ``hacore[extra]``. Also works as a decorator."""
    try:
        yield
    except ModuleNotFoundError as missing:
        raise click.ClickException(f"{missing.name} is not installed: pip install hacore[{extra}]") from None
