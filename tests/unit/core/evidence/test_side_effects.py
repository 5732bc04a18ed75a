"""The rules for side effects, on plain data. tests/system/services/test_containment.py has real ones."""

from hacore.core.evidence.side_effects import Footprint, list_appeared, list_foreign, list_unexplained

MOUNT, CONTAINER, ADDRESS = "mount:/srv", "container:web", "address:192.0.2.7"


def test_what_a_type_manages_on_the_node_is_not_foreign() -> None:
    footprints = [Footprint(managed=(MOUNT,)), Footprint(appeared=(CONTAINER,))]
    assert list_foreign([MOUNT, CONTAINER, ADDRESS], footprints) == [ADDRESS, CONTAINER]


def test_earlier_starts_count_and_other_users_do_not() -> None:
    assert list_appeared(Footprint(appeared=(ADDRESS,)), {MOUNT: False, CONTAINER: True}) == {ADDRESS, CONTAINER}


def test_declaration_and_dismissal_explain_exactly_what_they_name() -> None:
    names = [MOUNT, f"{MOUNT}/data", CONTAINER, ADDRESS]
    assert list_unexplained(names, [MOUNT], [CONTAINER]) == [f"{MOUNT}/data", ADDRESS]
