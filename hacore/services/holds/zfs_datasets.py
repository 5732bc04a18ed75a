"""The datasets of an imported pool of OpenZFS, and their keys. All functions raise :class:`ServiceError`."""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from hacore.services.block_devices import ANSWER_TIMEOUT_S
from hacore.services.execution.helper_process import run


class Dataset(Struct, frozen=True):
    """A row of ``zfs list``. A property that does not apply is ``-``."""

    name: str
    mountpoint: str
    mounted: str
    canmount: str
    zoned: str
    redacted: str
    inconsistent: str
    receive_resume_token: str
    keystatus: str
    keylocation: str

    @property
    def is_mounted(self) -> bool:
        return self.mounted == "yes"

    @property
    def is_encrypted(self) -> bool:
        return self.keystatus in {"available", "unavailable"}

    @property
    def is_locked(self) -> bool:
        return self.keystatus == "unavailable"

    @property
    def is_missing(self) -> bool:
        """Whether it is not mounted, although an import with its key would mount it (libzfs, ``zfs_iter_cb``)."""
        # An interrupted incremental stream leaves a token, too, but the dataset keeps its last complete state.
        is_partly_received = self.inconsistent == "1" and self.receive_resume_token != "-"  # noqa: S105 - no secret
        is_left_out = is_partly_received or self.redacted == "1" or self.zoned == "on"
        return self.canmount == "on" and self.mountpoint.startswith("/") and not (is_left_out or self.is_mounted)


def list_datasets(sid: str, pool: str) -> list[Dataset]:
    """Return the file systems and the volumes, in the order of their mounts."""
    columns = ",".join(Dataset.__struct_fields__)
    command = ("zfs", "list", "-H", "-r", "-t", "filesystem,volume", "-s", "mountpoint", "-o", columns, pool)
    listing = run(sid, command, ANSWER_TIMEOUT_S).require_success("zfs list", sid)
    return [Dataset(*line.split("\t")) for line in listing.splitlines()]


def unlock_datasets(sid: str, pool: str, timeout_s: float) -> None:
    """Load the keys that need no prompt, which an import does not do, and mount their datasets.

    A dataset that stays unmounted is no error here: :mod:`hacore.services.data_mounts` decides whether it is needed.
    """
    before = list_datasets(sid, pool)
    roots = [dataset for dataset in before if dataset.is_locked and "://" in dataset.keylocation]
    if not roots:
        return
    for root in roots:
        run(sid, ("zfs", "load-key", root.name), timeout_s)
    datasets = list_datasets(sid, pool)
    unlocked = [dataset for dataset in datasets if dataset.is_missing and not dataset.is_locked]
    # The import has mounted the plain datasets below an encrypted one, whose mount would hide them.
    hidden = [dataset for dataset in datasets if dataset.is_mounted and _is_below_any(dataset, unlocked)]
    for dataset in reversed(hidden):
        run(sid, ("zfs", "unmount", dataset.name), timeout_s).require_success("zfs unmount", sid)
    for dataset in datasets:
        if dataset in unlocked:
            run(sid, ("zfs", "mount", dataset.name), timeout_s)
        elif dataset in hidden:
            run(sid, ("zfs", "mount", dataset.name), timeout_s).require_success("zfs mount", sid)


def _is_below_any(dataset: Dataset, others: list[Dataset]) -> bool:
    return any(Path(other.mountpoint) in Path(dataset.mountpoint).parents for other in others)
