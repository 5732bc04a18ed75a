"""The image of the machines that share a disk with the test."""

from pathlib import Path

import pytest

from tests.system.vm.image import write_initramfs
from tests.system.vm.shared_disks import PROGRAMS


@pytest.fixture(scope="module")
def initramfs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("image") / "initramfs"
    write_initramfs(path, PROGRAMS)
    return path
