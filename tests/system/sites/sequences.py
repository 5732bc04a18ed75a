"""The sequences of the campaign: how a seed draws one, and how a failed one is shrunk.

A step names its node by a role, so that a sequence means the same wherever the services are when it begins.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

from msgspec import Struct

ACTIVE, STANDBY, THIRD = ROLES = ("active", "standby", "third")
"""The node of the site's first service, and the others in the order of their names."""

DAEMONS = ("lrm", "crm", "node", "etcd")
FAULTS = {
    **{"power_loss": 8, "cut_cable": 8, "lost_disk": 8, "reboot": 8, "crash": 6},
    **{"deafness": 4, "full_root": 3, "reinstall": 3, "restart_hacore": 2, "reexec": 2},
    **{f"{verb}_{daemon}": 2 for verb in ("kill", "freeze") for daemon in DAEMONS},
}
COMMANDS = {"move": 8, "drain": 6, "pause": 4, "stop": 4, "restart": 2}
WEIGHTS = FAULTS | COMMANDS
LASTING_FAULTS = ("power_loss", "cut_cable", "lost_disk")
LOSSES = frozenset({"power_loss", "cut_cable"})
"""After these, the other nodes cannot find out what the node does."""
STORE_LOSSES = frozenset({"power_loss", "cut_cable", "reboot", "deafness", "full_root", "kill_etcd", "freeze_etcd"})
WATCHDOG_S = 12
"""An LRM that hangs for this long may have its machine reset."""
DURATIONS_S = (2, 6, 12, 20, 30)


class Step(Struct, frozen=True):
    """A fault or a command, ``at_s`` after the sequence has begun."""

    at_s: float
    action: str
    role: str
    duration_s: float | None
    """After how long it is undone. None: only when the clients are served, as if no one came that night."""


def draw_sequence(seed: int, node_count: int) -> list[Step]:
    """Return two or three steps that overlap. With an odd seed, one of them is a fault that lasts."""
    rng = Random(seed)
    roles = [ACTIVE, ACTIVE, *ROLES[:node_count]]
    count = rng.choice([2, 3, 3])
    lasting = rng.randrange(count) if seed % 2 else None
    steps: list[Step] = []
    at_s = 0.0
    while len(steps) < count:
        if len(steps) == lasting:
            step = Step(at_s, rng.choice(LASTING_FAULTS), rng.choice(roles), None)
        else:
            [action] = rng.choices([*WEIGHTS], [*WEIGHTS.values()])
            role = rng.choice(ROLES[1:node_count] if action == "move" else roles)
            step = Step(at_s, action, role, rng.choice(DURATIONS_S))
        if not any(_is_repetition(step, earlier) for earlier in steps):
            steps.append(step)
            at_s = round(at_s + rng.uniform(0, rng.choice([2, 6, 16])), 1)
    return steps


def _is_repetition(step: Step, earlier: Step) -> bool:
    """Whether the end of one step would also end the other."""
    return step.action == earlier.action and (step.role == earlier.role or step.action in COMMANDS)


def may_need_person(steps: Sequence[Step], node_count: int) -> bool:
    """Whether the lasting fault may leave no node on which the services could start safely."""
    for lost in steps:
        if lost.duration_s is not None or lost.action not in LOSSES:
            continue
        others = [step for step in steps if step is not lost]
        # Without a fence device, only a person can confirm that an unguarded node runs nothing.
        is_updated = any(step.action == "reinstall" and step.role == lost.role for step in others)
        is_released = is_updated or any(step.action == "pause" for step in others)
        # The other machine of a pair cannot know whether it has missed a write while its own store was away.
        is_alone = node_count == 2 and any(_ends_store(step) and step.role != lost.role for step in others)
        return is_released or is_alone
    return False


def _ends_store(step: Step) -> bool:
    """Whether the step takes its machine's member of etcd away."""
    return causes_reset(step) or step.action in STORE_LOSSES


def causes_reset(step: Step) -> bool:
    """Whether safety demands a reset of the step's machine, which may come after the step has ended."""
    return step.action == "kill_node" or (step.action == "freeze_lrm" and (step.duration_s or 0) >= WATCHDOG_S)


def shrink(steps: Sequence[Step], fails: Callable[[Sequence[Step]], bool]) -> list[Step]:
    """Return steps of a failed sequence that still fail, and of which no single one can be left out."""
    for step in steps:
        fewer = [other for other in steps if other is not step]
        if fewer and fails(fewer):
            return shrink(fewer, fails)
    return [*steps]
