"""What a node records about the side effects of a service, and which of them may belong to that service.

A side effect outlives the processes that have created it. Its name has the form of a declaration:

    container:web   guest:db   unit:job.service   mount:/srv/data   address:192.0.2.7

The kernel does not record who has asked for a side effect. So hacore does not attribute them. It follows three rules:

1. **What is declared decides.** A stop succeeds only when all has ended that the service ``holds``. While it runs,
   :mod:`hacore.core.evidence.hold_rules` applies.
2. **What root creates during a start is a warning,** unless a service owns it. Until an operator has declared or
   dismissed it, the services that were starting leave the node only by a reset or a power-off. For that:

   - placement finds no other node for them, so no move begins;
   - the worker answers a move that the master has decided earlier, without a stop;
   - a shutdown drains the node instead of stopping them for a failover;
   - the master does not take a released lock for fencing: see rule 11 of the service table.

3. **Anything newer than the service vetoes its kill.** That false alarm only resets a node which has to give up its
   services anyway, so side effects of other users count, too, and those that appear later.

A disk that root mounts after the start prevents only some moves: see :mod:`hacore.core.documents.late_mounts`.

A wrong warning never stops a service. On their service's node, side effects are awaited, but never removed.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from msgspec import Struct


class Baseline(Struct):
    """A machine at one moment. Control groups have an age, but mounts and addresses must be listed."""

    at_s: float
    """On CLOCK_BOOTTIME, as the starts of processes are."""
    names: set[str]
    """The mounts and addresses."""
    interfaces: list[int]
    """An address on a newer interface, such as the bridge of a container engine, is no side effect."""


class Footprint(Struct):
    """The record of a service, or of a part of a group. It lasts until the node boots."""

    managed: tuple[str, ...] = ()
    """The side effects that its type starts and stops itself. Empty after a stop."""
    baseline: Baseline | None = None
    """The machine before its start, if its type runs commands that hacore does not know. None after a stop."""
    is_starting: bool = False
    appeared: tuple[str, ...] = ()
    """What root has created during its starts. A stop does not clear this, because it may have left them."""
    is_own_start: bool = False
    """Whether hacore has begun the current run. The ``baseline`` of an adopted service may be of an earlier one."""
    seen: dict[str, tuple[str, ...]] = {}
    """By hold that was active since the start: its pieces. See :mod:`hacore.core.operations.hold_watch`."""
    adopted_mounts: tuple[str, ...] | None = None
    """In place of a ``baseline``: the disks that were mounted when it was found running."""
    late_mounts: tuple[str, ...] = ()
    """The disks that were mounted during its earlier runs. A later baseline has them, and so would hide them."""


def list_mounted_since(footprint: Footprint, mounts: Collection[str]) -> set[str]:
    """Return those of the present mounts that have appeared while the part ran, but not during a start."""
    earlier = footprint.baseline.names if footprint.baseline else footprint.adopted_mounts
    newer = set() if earlier is None else {*mounts}.difference(earlier)
    return newer.union(footprint.late_mounts).intersection(mounts).difference(footprint.appeared)


def list_foreign(newer: Iterable[str], footprints: Iterable[Footprint]) -> list[str]:
    """Return the side effects that no type of service manages on this node."""
    managed = {name for footprint in footprints for name in footprint.managed}
    return sorted(set(newer) - managed)


def list_appeared(footprint: Footprint, newer: Mapping[str, bool]) -> set[str]:
    """Return the side effects of the starts. ``newer`` has those since the baseline, each with whether it is root's.

    Those of other users do not count, or each user could keep services on a node.
    """
    return {*footprint.appeared, *(name for name, is_of_root in newer.items() if is_of_root)}


def list_unexplained(names: Iterable[str], holds: Collection[str], unrelated: Collection[str]) -> list[str]:
    """Return the side effects that an operator has neither declared nor dismissed."""
    # hacore once guessed the owners instead, and failed their stops: one unrelated mount during a failover then kept 18
    # of 40 services down at the next drain.
    return [name for name in names if name not in holds and name not in unrelated]
