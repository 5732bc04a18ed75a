"""The level that the daemons of all nodes need for each feature."""

# No `from __future__ import annotations`: msgspec would compile the text of each annotation in every process.

from hacore.core.documents.resources import SERVICE_SETTINGS
from hacore.core.documents.settings_document import CLUSTER_SETTINGS

TYPE_LEVELS: dict[str, int] = {"disk": 2, "ip": 2}
"""Like ``Setting.level``, for each type of service that 0.3.0 lacks."""
TYPE_KEY_LEVELS: dict[tuple[str, str], int] = {("ocf", "instance"): 2}
"""Likewise, by type and key."""
HOLD_LEVELS: dict[str, int] = {"luks": 2, "pool": 2, "vg": 2}
"""Likewise, by kind of hold."""
HOLD_REPORT_LEVEL = 2
"""The schema level from which an LRM reports the states of holds."""
CHECK_VERSION_LEVEL = 2
"""The schema level from which an LRM reports the version of the health checks that it runs."""
EVERY_NODE_LEVEL = 2
"""The schema level from which a node check can have a unit, certain nodes or no services, and yields to an update."""
QUADLET_LEVEL = 2
"""The schema level from which a node finds the containers of a Quadlet without a declaration."""
SCHEMA_LEVEL = max(
    EVERY_NODE_LEVEL,
    QUADLET_LEVEL,
    HOLD_REPORT_LEVEL,
    CHECK_VERSION_LEVEL,
    *(field.setting.level for field in SERVICE_SETTINGS.values()),
    *(field.setting.level for field in CLUSTER_SETTINGS.values()),
    *TYPE_LEVELS.values(),
    *TYPE_KEY_LEVELS.values(),
    *HOLD_LEVELS.values(),
)
"""Which configurations this build supports; 0 for hacore 0.3.0. Commands refuse what is above the level of any node.

The version cannot serve for that, because all builds between two releases have the same one.
"""
