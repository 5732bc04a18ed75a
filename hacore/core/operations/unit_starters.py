"""What would make systemd start the service without hacore, and the commands that prevent it.

A dependency alone starts nothing: a disabled wrapper still wants its instance, and each helper is bound to its
server. So dependencies are followed up to a unit that is enabled, active, or the target of the boot. The service's
own parts, the units that hacore has started, and the jobs of its timers do not count for being active. A part
whose start condition is in force has no starters.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct

from hacore.core.evidence.units import follow, is_listener, is_timer
from hacore.core.operations.driver import Starters


class StartLinks(Struct, frozen=True):
    """The ways in which one unit can be started."""

    started_by: tuple[str, ...] = ()
    """See :attr:`UnitLinks.started_by`. systemd lists only loaded ones."""
    required_by: tuple[str, ...] = ()
    enabled_for: tuple[str, ...] = ()
    """The units whose links to it `systemctl disable` removes, whether they are loaded or not."""
    consists_of: tuple[str, ...] = ()
    """The units that stop with it."""
    is_active: bool = False
    is_boot_target: bool = False
    is_managed: bool = False
    """Whether hacore has started it, as another service or member."""
    has_start_condition: bool = False
    """Whether systemd skips its start without the permission of hacore."""
    install_source: str = ""
    """The file from whose section [Install] a generator, such as Quadlet, creates its links at each reload."""


def list_relevant(parts: Sequence[str], links: Mapping[str, StartLinks]) -> list[str]:
    """Return the parts and the units that may start them. The result is complete if ``links`` has them all."""
    search = _Search(parts, links)

    def list_next(name: str) -> Sequence[str]:
        if name not in links or (name not in parts and search.is_of_machine(name) and search.is_origin(name)):
            return ()
        return links[name].started_by

    return follow(parts, list_next)


def find_starters(parts: Sequence[str], links: Mapping[str, StartLinks]) -> Starters:
    """Return the real starters of these units. ``links`` has all that :func:`list_relevant` names."""
    search = _Search(parts, links)
    unguarded = [name for name in parts if not links[name].has_start_condition]
    found = [*filter(None, map(search.explain, unguarded))]
    if not found:
        return Starters(())
    chain = follow(unguarded, search.list_chain_starters)
    steps = {
        "stop": [name for name in chain if name in parts or search.is_running_by_itself(name)],
        "disable": [name for name in chain if search.list_enablers(name)],
        "mask": [name for name in chain if search.list_fixed_starters(name) and search.can_mask(name)],
    }
    commands = tuple(shlex.join(("systemctl", verb, *names)) for verb, names in steps.items() if names)
    edits = [search.explain_edit(name) for name in chain if search.list_fixed_starters(name)]
    losses = [search.explain_other_parts(name) for name in chain if name not in parts]
    return Starters(tuple(found), commands=commands, advice=tuple(filter(None, (*edits, *losses))))


class _Search:
    """The questions about one service. A *chain* leads from a part up to the nearest links that can be removed."""

    def __init__(self, parts: Sequence[str], links: Mapping[str, StartLinks]) -> None:
        self._parts = parts
        self._links = links

    def explain(self, part: str) -> str:
        starters = sorted({*self.list_enablers(part), *self._list_real_starters(part)})
        return f"systemd starts {part} with {', '.join(starters)}" if starters else ""

    def list_enablers(self, name: str) -> list[str]:
        return self._without_parts(self._links[name].enabled_for)

    def is_running_by_itself(self, name: str) -> bool:
        links = self._links[name]
        timers = [self._links[starter] for starter in links.started_by if is_timer(starter) and starter in self._links]
        is_managed = links.is_managed or any(timer.is_managed for timer in timers)
        return links.is_boot_target or (links.is_active and not is_managed)

    def list_chain_starters(self, name: str) -> list[str]:
        """Return the real starters that can themselves be stopped and disabled."""
        return [starter for starter in self._list_real_starters(name) if not self.is_of_machine(starter)]

    def list_fixed_starters(self, name: str) -> list[str]:
        """Return the real starters that belong to the machine, and that `systemctl disable` does not detach."""
        return [starter for starter in self._list_real_starters(name) if self.is_of_machine(starter)]

    def can_mask(self, name: str) -> bool:
        """Whether hacore can still start the service if the unit is masked."""
        links = self._links[name]
        is_optional = is_listener(name) and not {*links.required_by} & {*self._parts}
        return not links.install_source and (name not in self._parts or is_optional)

    def explain_edit(self, name: str) -> str:
        """Return the change of a file that detaches the unit from its fixed starters; "" if a mask does."""
        if self.can_mask(name):
            return ""
        source = self._links[name].install_source
        starters = ", ".join(self.list_fixed_starters(name))
        edit = f"[Install] from {source}" if source else f"the dependency of {starters} on {name}"
        return f"remove {edit} on every node, and run `systemctl daemon-reload`"

    def explain_other_parts(self, starter: str) -> str:
        """Return which other units the advice takes down with a starter, such as a wrapper; "" if none."""
        if others := ", ".join(self._without_parts(self._links[starter].consists_of)):
            return f"without {starter}, systemd no longer runs {others} either, so start that in another way"
        return ""

    def _list_real_starters(self, name: str) -> list[str]:
        """Return the other units that start it, except through the links of `systemctl enable`."""
        links = self._links[name]
        others = [starter for starter in self._without_parts(links.started_by) if starter not in links.enabled_for]
        return [starter for starter in others if any(map(self.is_origin, follow([starter], self._list_above)))]

    def _list_above(self, name: str) -> list[str]:
        return [] if self.is_origin(name) else self._without_parts(self._links[name].started_by)

    def is_origin(self, name: str) -> bool:
        return self.is_running_by_itself(name) or bool(self.list_enablers(name))

    def is_of_machine(self, name: str) -> bool:
        """Whether it is a device, a mount, or a target that was not enabled, such as those of the boot."""
        is_builtin_target = name.endswith(".target") and not self._links[name].enabled_for
        return is_builtin_target or name.endswith((".device", ".mount"))

    def _without_parts(self, names: Iterable[str]) -> list[str]:
        return [name for name in names if name not in self._parts]
