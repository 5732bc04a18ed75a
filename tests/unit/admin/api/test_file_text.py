"""What hacore writes into a cluster file is read back unchanged."""

import tomllib

import pytest

from hacore.admin.api.file_text import render_entries


@pytest.mark.parametrize("value", ["".join(map(chr, range(0x100))), "\u2028 \U0001f600", "", 1e20, 0.1, -1, True])
def test_value_survives(value: str | float) -> None:
    tables = {"services": {"proc:web": {"value": value, "values": [value], "env": {"NAME": value}}}}
    [(_, lines)] = render_entries(tables)
    assert tomllib.loads("\n".join(lines)) == tables
