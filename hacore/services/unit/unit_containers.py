"""The containers of a Quadlet that run outside the control group of its unit, as those of a pod do.

Quadlet sets ``PODMAN_SYSTEMD_UNIT``, and Podman copies that into a label of each container, also of those with random
names. So together they are the hold ``container:UNIT``, which the unit manages without a declaration.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

from hacore.core.documents.hold_names import ContainerName, select_holds
from hacore.core.evidence.observations import Observations, Processes
from hacore.core.operations.driver import Part, ServiceError, Starters
from hacore.linux.file_access import read_head
from hacore.services import engines, holds, quadlets
from hacore.services.footprint import LocalSideEffects
from hacore.services.systemd import UnitProperties
from hacore.services.unit.unit_reader import UnitReader

_KIND_WITH_POLICY = re.compile(r"""(?m)^kind: *["']?(Pod|Deployment|DaemonSet)\b""")
_OTHER_POLICY = re.compile(r"""(?m)^[^#\n]*\brestartPolicy: *["']?(Never|OnFailure)\b""")


def name_hold(unit: UnitProperties) -> str:
    """Return the hold of a unit; "" if it is no Quadlet, or keeps its container in its own control group."""
    cgroup_modes = [mode for command in unit.exec_start for mode in re.findall(r" --cgroups[= ](\S+)", command.line)]
    if not quadlets.runs_containers(Path(unit.source_path)) or cgroup_modes[-1:] == ["split"]:
        return ""
    return str(ContainerName(unit.id))


def list_holds(home: Path, reader: UnitReader) -> list[str]:
    """Return the holds of the units that were read. Those of the start count even if a Quadlet's file is gone."""
    names = {*map(name_hold, reader.properties.values())}
    with suppress(ServiceError):  # a damaged footprint must not prevent a stop
        managed = LocalSideEffects(home).read(Part(reader.sid, {})).managed
        names.update(select_holds(managed, ContainerName))
    return sorted(names - {""})


def list_lasting_holds(reader: UnitReader) -> list[str]:
    """Return the holds that are active for as long as the service runs. Those of jobs are not."""
    if reader.job:
        return []
    pulled_in = reader.named.dependencies
    parts = (unit for name, unit in reader.properties.items() if name in pulled_in and unit.type != "oneshot")
    return [*filter(None, map(name_hold, (reader.named, *parts)))]


def observe(names: Collection[str]) -> Observations:
    """Return what is left of the holds."""
    return [*holds.find_held(names).values()]


def glance(names: Iterable[str]) -> Observations:
    """Return the holds whose containers the kernel shows. Podman is asked only for the names of new containers."""
    return [Processes(f"those of {hold.name}") for hold in holds.make_holds(names) if hold.is_evident()]


def stop(names: Collection[str]) -> Observations:
    """Stop the containers that the units' stop has left, and return what remains."""
    if not (held := holds.find_held(names)):
        return []
    for name in held:
        with suppress(ServiceError):  # the next look shows the result
            holds.make_hold(name).stop_copy()
    return observe(names)


def check_starters(units: Iterable[UnitProperties]) -> Starters:
    """Search for pods of ``.kube`` files that Podman would start at boot, because a loss of power leaves them.

    Without podman-restart.service, the policy ``Always`` only restarts a container while its unit runs.
    """
    files = [file for unit in units if (file := _find_yaml(unit))]
    if not files or not engines.is_podman_restart_enabled():
        return Starters(())
    restarting = [file for file in files if _has_policy_always(file)]
    found = (f"{engines.PODMAN_RESTART_UNIT} starts the pod of {file} at boot" for file in restarting)
    advice = (
        f"on every node, run `systemctl disable {engines.PODMAN_RESTART_UNIT}`, or if other containers need that, "
        f"set restartPolicy: Never in the pod's spec in {file}"
        for file in restarting
    )
    return Starters(tuple(found), advice=tuple(advice), outlasts_stop=bool(restarting))


def _find_yaml(unit: UnitProperties) -> str:
    """Return the file that a ``.kube`` unit plays; "" for any other unit."""
    files = [command.arguments[-1] for command in unit.exec_start if " kube play " in command.line]
    return files[0] if files and name_hold(unit) else ""


def _has_policy_always(file: str) -> bool:
    """Whether a pod in this file has that policy, which is the default."""
    documents = re.split(r"(?m)^---", read_head(Path(file)))
    return any(_KIND_WITH_POLICY.search(text) and not _OTHER_POLICY.search(text) for text in documents)
