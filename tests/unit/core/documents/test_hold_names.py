"""The names of holds. Their text is stored and documented, so it must never change."""

import pytest

from hacore.core.documents.hold_names import (
    NOTHING,
    STORAGE_KINDS,
    AddressName,
    ContainerName,
    GuestName,
    HoldName,
    LuksName,
    LunName,
    MountName,
    PoolName,
    ThinPoolName,
    UnitName,
    VolumeGroupName,
    check_declaration,
    list_kinds,
    parse_hold,
    select_holds,
)

DECLARABLE = {
    "address:2001:db8::7": AddressName("2001:db8::7"),
    "container:web": ContainerName("web"),
    "guest:100": GuestName("100"),
    "luks:vault": LuksName("vault"),
    "mount:/srv/a:b": MountName("/srv/a:b"),
    "pool:tank": PoolName("tank"),
    "unit:job.service": UnitName("job.service"),
    "vg:files": VolumeGroupName("files"),
}
OF_AGENTS = {"lun:/dev/files/shop": LunName("/dev/files/shop"), "thinpool:files": ThinPoolName("files")}
UNKNOWN = ["", "mount", "Mount:/srv", "site:shop", "/dev/sdb", "the control group user.slice/a:b"]


@pytest.mark.parametrize(("text", "name"), (DECLARABLE | OF_AGENTS).items())
def test_name_is_parsed_and_spelled(text: str, name: HoldName) -> None:
    assert parse_hold(text) == name
    assert str(name) == text


@pytest.mark.parametrize("text", [NOTHING, *UNKNOWN])
def test_other_text_is_no_hold(text: str) -> None:
    assert parse_hold(text) is None


def test_kinds_with_the_same_target_differ() -> None:
    assert parse_hold("vg:tank") != parse_hold("pool:tank")


def test_names_are_selected_by_kind_in_their_order() -> None:
    names = ["mount:/b", "container:web", NOTHING, "pool:tank", "mount:/a", "thinpool:files", "site:shop"]
    assert MountName.list_targets(names) == ["/b", "/a"]
    assert select_holds(names, *STORAGE_KINDS) == ["mount:/b", "pool:tank", "mount:/a"]
    assert list_kinds(names) == {"mount", "container", NOTHING, "pool", "thinpool", "site"}


@pytest.mark.parametrize("text", [NOTHING, *DECLARABLE])
def test_name_may_be_declared(text: str) -> None:
    check_declaration(text)


@pytest.mark.parametrize("text", [*OF_AGENTS, *UNKNOWN, "mount:srv", "unit:job", "mount:/a,mount:/b"])
def test_other_declaration_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="write container:NAME"):
        check_declaration(text)
