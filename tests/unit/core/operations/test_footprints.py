"""Which declared holds are searched for other starters, and when."""

from unittest.mock import Mock

from hacore.core.operations.driver import Starters
from hacore.core.operations.footprints import Footprints, SideEffectHost

ENGINES = ("container:web", "guest:db")
LAYERS = ("vg:files", "luks:vault", "pool:tank")
HOST = Mock(SideEffectHost, check_starters=lambda names: Starters(tuple(names)))
FOOTPRINTS = Footprints(HOST, [*ENGINES, "mount:/srv", *LAYERS, "nothing"])


def test_only_starters_of_containers_and_guests_refuse_a_start() -> None:
    assert FOOTPRINTS.check_starters() == Starters(ENGINES, managed=LAYERS)


def test_storage_is_searched_for_the_next_boot() -> None:
    assert FOOTPRINTS.check_boot_starters() == Starters(("mount:/srv", *LAYERS))
