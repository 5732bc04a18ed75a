"""Each declared hold is judged by itself when its service stops."""

import pytest

from hacore.core.evidence.observations import Leftover, Unknown
from tests.unit.core.supervision.scripted_node import ScriptedNode

SHARE = "mount:/srv/share"
DISK = "mount:/srv/disk"


@pytest.mark.parametrize("holds", [(SHARE, DISK), (DISK, SHARE)])
@pytest.mark.parametrize("found", [Leftover("it is mounted"), Unknown("no answer")])
def test_network_mount_hides_no_other_hold_from_a_stop(holds: tuple[str, ...], found: Leftover | Unknown) -> None:
    node = ScriptedNode().launch()
    node.side_effects.list_shareable = {SHARE}.intersection
    node.side_effects.held = {SHARE: Leftover("it is mounted"), DISK: found}
    assert node.answer("request_stop", holds=holds) == "stuck"
    del node.side_effects.held[DISK]
    assert node.answer("request_stop", holds=holds) == "success"
