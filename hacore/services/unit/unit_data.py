"""Where units keep their data, by their settings and by the volumes of the containers that they create."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from pathlib import Path

from hacore.core.documents.hold_names import ContainerName
from hacore.core.operations.driver import DataSources
from hacore.linux.control_group import find_root
from hacore.services import quadlets
from hacore.services.data_paths import is_expendable, select_data
from hacore.services.engines import ENGINES
from hacore.services.systemd import UnitProperties
from hacore.services.unit.unit_reader import list_pids


def describe_data(sid: str, units: Collection[UnitProperties]) -> DataSources:
    """Return the sources of these units. Raises :class:`ServiceError`."""
    root = find_root()
    places = [place for unit in units for place in (*list_directories(unit), *_list_volumes(sid, unit))]
    containers = [str(ContainerName(unit.id)) for unit in units if quadlets.runs_containers(Path(unit.source_path))]
    return DataSources(places, lambda: [pid for unit in units for pid in list_pids(unit, root)], containers)


def list_directories(unit: UnitProperties) -> list[str]:
    """Return the directories with data that ``StateDirectory=`` and ``ReadWritePaths=`` name."""
    state_root = "/var/lib/private" if unit.dynamic_user else "/var/lib"
    states = [f"{state_root}/{name}" for name in unit.state_directory]
    states = [path for path in states if not is_expendable(f"{path}/")]  # a directory is no file such as event-log
    return [*states, *select_data(path.lstrip("-+") for path in unit.read_write_paths)]


def _list_volumes(sid: str, unit: UnitProperties) -> Iterator[str]:
    for command in unit.start_commands:
        program = Path(command.program).name
        if program in ENGINES and {"run", "create"} & {*command.arguments[1:3]}:
            from hacore.services.container import container_layout  # noqa: PLC0415 - most nodes need no containers

            yield from container_layout.list_data_of_command(sid, program, command.arguments)
