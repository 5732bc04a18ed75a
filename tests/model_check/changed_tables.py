"""All of hacore's tables, with one row changed."""

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table


def change_row(row_id: str, **changes: Any) -> Mapping[str, Table]:
    table = TABLES[row_id.partition(".")[0]]
    return {**TABLES, table.name: table.replace_rows({row_id: replace(table.by_id[row_id], **changes)})}
