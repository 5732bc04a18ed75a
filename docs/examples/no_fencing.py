"""Unsafe tables: the master recovers a service as soon as its node seems lost, without fencing the node."""

from msgspec.structs import replace

from hacore.core.protocol.tables.service_table import NODE_LOST, SERVICE

NO_FENCING = replace(
    SERVICE,
    rows=tuple(replace(row, guard=NODE_LOST) if row.id == "service.fence.fenced" else row for row in SERVICE.rows),
)
