"""Sequences that have once left a site down, with their fewest steps. `make sites` plays each of them."""

from tests.system.sites.sequences import ACTIVE, STANDBY, Step

FOUND_SEQUENCES = {
    "pair-disk_lost_in_turn": [Step(0, "lost_disk", ACTIVE, 20), Step(40, "lost_disk", STANDBY, None)],
}
