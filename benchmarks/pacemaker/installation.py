"""Pacemaker, corosync and diskless sbd on a test machine."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from tests.support.processes import compile_library

FILES = Path(__file__).parent

PROTECT_HOST = """
# Through this file, sbd and Pacemaker would reset the real machine. They then call reboot(2), which ends only this one.
[ ! -e proc/sysrq-trigger ] || mount --bind /dev/null proc/sysrq-trigger
"""
"""A part of a machine's preparation."""

INSTALL_PACEMAKER = """
install -m 644 corosync.conf /etc/corosync
install -m 400 authkey /etc/corosync
cat sbd.conf >> /etc/default/sbd
install shared_kernel.so /opt
echo LD_PRELOAD=/opt/shared_kernel.so | tee -a /etc/default/corosync /etc/default/sbd
systemctl enable sbd corosync pacemaker
"""
"""Runs on each machine, in a directory with corosync.conf and the files of :func:`write_installation`."""


def write_installation(directory: Path) -> None:
    compile_library("-o", directory / "shared_kernel.so", FILES / "shared_kernel.c")
    shutil.copy(FILES / "sbd.conf", directory)
    (directory / "authkey").write_bytes(os.urandom(256))
