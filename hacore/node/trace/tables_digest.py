"""The digest by which a trace names the tables that wrote it. The multiplexer does not load this module."""

from hacore.core.protocol.catalog import TABLES, digest

TABLES_DIGEST = digest(TABLES.values())
