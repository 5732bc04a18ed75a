"""The rules for side effects, on plain data. tests/system/services/test_containment.py has real ones."""

from hacore.core.evidence.side_effects import (
    Baseline,
    Footprint,
    list_appeared,
    list_foreign,
    list_mounted_since,
    list_unexplained,
)

MOUNT, CONTAINER, ADDRESS = "mount:/srv", "container:web", "address:192.0.2.7"


def test_what_a_type_manages_on_the_node_is_not_foreign() -> None:
    footprints = [Footprint(managed=(MOUNT,)), Footprint(appeared=(CONTAINER,))]
    assert list_foreign([MOUNT, CONTAINER, ADDRESS], footprints) == [ADDRESS, CONTAINER]


def test_earlier_starts_count_and_other_users_do_not() -> None:
    assert list_appeared(Footprint(appeared=(ADDRESS,)), {MOUNT: False, CONTAINER: True}) == {ADDRESS, CONTAINER}


def test_declaration_and_dismissal_explain_exactly_what_they_name() -> None:
    names = [MOUNT, f"{MOUNT}/data", CONTAINER, ADDRESS]
    assert list_unexplained(names, [MOUNT], [CONTAINER]) == [f"{MOUNT}/data", ADDRESS]


def test_late_mounts_have_appeared_since_the_start_but_not_during_it() -> None:
    footprint = Footprint(baseline=Baseline(0, {"mount:/old"}, []), appeared=("mount:/of-start",))
    assert list_mounted_since(footprint, ["mount:/old", "mount:/of-start", MOUNT]) == {MOUNT}


def test_late_mounts_of_an_adopted_service_have_appeared_since_it_was_found() -> None:
    assert list_mounted_since(Footprint(adopted_mounts=("mount:/old",)), ["mount:/old", MOUNT]) == {MOUNT}


def test_stopped_service_keeps_its_late_mounts_until_they_are_unmounted_and_gains_none() -> None:
    footprint = Footprint(late_mounts=(MOUNT, "mount:/unmounted"))
    assert list_mounted_since(footprint, [MOUNT, "mount:/new"]) == {MOUNT}
