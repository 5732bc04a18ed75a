"""Holds: things outside a service's processes that only one node may have. Each kind has one module here."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping

from hacore.core.documents.hold_names import (
    AddressName,
    ContainerName,
    GuestName,
    HoldName,
    LuksName,
    MountName,
    PoolName,
    ThinPoolName,
    UnitName,
    VolumeGroupName,
    parse_hold,
)
from hacore.core.evidence.observations import Leftover, Unknown
from hacore.core.operations.driver import Starters
from hacore.services.holds.address import AddressHold
from hacore.services.holds.containers import ContainerHold
from hacore.services.holds.hold import Hold, SideEffect, Survey, UnknownHoldError
from hacore.services.holds.luks_mapping import LuksMapping
from hacore.services.holds.mount import MountPoint
from hacore.services.holds.other_units import OtherUnit
from hacore.services.holds.running_guests import GuestHold
from hacore.services.holds.volume_group import ThinPools, VolumeGroup
from hacore.services.holds.zfs_pool import ZfsPool

_SIDE_EFFECTS: Mapping[type[HoldName], type[SideEffect]] = {
    AddressName: AddressHold,
    ContainerName: ContainerHold,
    GuestName: GuestHold,
    MountName: MountPoint,
    UnitName: OtherUnit,
}
_LAYERS: Mapping[type[HoldName], Callable[[str], Hold]] = {
    LuksName: LuksMapping,
    PoolName: ZfsPool,
    ThinPoolName: ThinPools,  # only as a joint hold of an agent
    VolumeGroupName: VolumeGroup,
}


def make_holds(names: Iterable[str]) -> Iterator[Hold]:
    """Yield the holds for one look at this node. A name that cannot be declared, as of a user's workload, has none."""
    survey = Survey()
    for name in filter(None, map(parse_hold, names)):
        if make_side_effect := _SIDE_EFFECTS.get(type(name)):
            yield make_side_effect(name, survey)
        elif make_layer := _LAYERS.get(type(name)):
            yield make_layer(name.target)


def make_hold(name: str) -> Hold:
    """Return a hold that can be declared."""
    [hold] = make_holds([name])
    return hold


def find_held(names: Iterable[str]) -> dict[str, Leftover | Unknown]:
    """Return those of the holds that are active here, or may be. Raises OSError and :class:`ServiceError`."""
    held: dict[str, Leftover | Unknown] = {}
    for hold in make_holds(names):
        try:
            if holder := hold.observe(hold.name):
                held[hold.name] = Leftover(hold.describe_leftover(holder))
        except UnknownHoldError as problem:
            held[hold.name] = Unknown(problem.reason.text, problem.reason.advice)
    return held


def check_starters(names: Iterable[str]) -> Starters:
    """Search for what else would activate the holds here. Raises OSError and :class:`ServiceError`."""
    return Starters.join(hold.check_starters(hold.name) for hold in make_holds(names))
