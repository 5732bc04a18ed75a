"""Installs what Debian's packages would: the units and users of hacore and of etcd.

Each function can be repeated after an interruption. They raise RefusedError and OSError.
"""

from __future__ import annotations

import re
import shlex
import shutil
import stat
import sys
from pathlib import Path

from hacore.admin.machine.processes import is_active, is_enabled
from hacore.core.errors import RefusedError
from hacore.core.membership.etcd_member import SETTINGS_DIRECTORY, SETTINGS_FILE
from hacore.linux.external_programs import run_program, try_program
from hacore.linux.file_access import read_head, replace_file

LOCAL_PREFIX = Path("/usr/local")
NEEDRESTART_DIRECTORY = Path("/etc/needrestart")
NEEDRESTART_SOURCE = "lib/needrestart/hacore.conf"
"""The exception for needrestart, below the prefix of the wheel."""
ETCD_UNIT_FILE = Path("/etc/systemd/system/etcd.service")
ETCD_UNIT = """\
# Written by hacore.
[Unit]
Description=The etcd member of a hacore cluster
Wants=network-online.target

[Service]
Type=notify
User=etcd
StateDirectory=etcd
StateDirectoryMode=0700
EnvironmentFile={settings}
ExecStart="{program}"
LimitNOFILE=65536

[Install]
WantedBy=multi-user.target
"""


def install_own_units() -> None:
    """Link the command and the units of the wheel into /usr/local, and create their user and directories.

    Also link the exception for needrestart, which may be installed later.

    They are links, so that an update with pip also updates them.
    """
    prefix = Path(sys.prefix)
    if not (prefix / "lib/systemd/system/hacore.service").exists():
        raise RefusedError(f"{prefix} has no units; install hacore as docs/install.md shows")
    _link(prefix, "bin/hacore", "lib/sysusers.d/hacore.conf", "lib/tmpfiles.d/hacore.conf")
    _run("systemd-sysusers", "hacore.conf")
    _run("systemd-tmpfiles", "--create", "hacore.conf")
    _link_file(prefix / NEEDRESTART_SOURCE, NEEDRESTART_DIRECTORY / "conf.d/hacore.conf")
    _link(prefix, "lib/systemd/system/hacore-*", "lib/systemd/system/hacore.service")  # the last one marks the end
    _run("systemctl", "daemon-reload")


def lacks_needrestart_exception() -> bool:
    """Whether needrestart is installed, and no line of its settings names hacore."""
    main = NEEDRESTART_DIRECTORY / "needrestart.conf"
    texts = map(read_head, (main, *NEEDRESTART_DIRECTORY.glob("conf.d/*.conf")))
    return main.exists() and not any(re.search(r"(?m)^[^#\n]*hacore", text) for text in texts)


def has_usable_etcd_unit() -> bool:
    """Whether etcd has a unit that takes its settings from the file that hacore writes, as Debian's does."""
    shown = run_program("systemctl", "cat", "etcd")
    return bool(re.search(f"^EnvironmentFile=-?{SETTINGS_DIRECTORY}/(etcd|%p)$", shown.stdout, re.MULTILINE))


def install_etcd_unit() -> None:
    """Give the etcd on the path a user and a unit. That takes the place of a distribution's unit that is not in use."""
    if not (program := shutil.which("etcd")):
        raise RefusedError("etcd is not installed; put it on the path, on Debian with `apt-get install etcd-server`")
    if not all(path.stat().st_mode & stat.S_IXOTH for path in (Path(program), *Path(program).resolve().parents)):
        raise RefusedError(f"the user etcd could not run {program}; move it to /usr/local/bin, with the mode 755")
    if is_active("etcd") or is_enabled("etcd") or ETCD_UNIT_FILE.exists():
        raise RefusedError("etcd.service is in use, and was not changed; if you do not need it, disable and remove it")
    _run("systemd-sysusers", "--inline", "u etcd -")
    replace_file(ETCD_UNIT_FILE, ETCD_UNIT.format(settings=SETTINGS_FILE, program=program).encode(), 0o644)
    _run("systemctl", "daemon-reload")


def _link(prefix: Path, *patterns: str) -> None:
    for source in (path for pattern in patterns for path in prefix.glob(pattern)):
        _link_file(source, LOCAL_PREFIX / source.relative_to(prefix))


def _link_file(source: Path, link: Path) -> None:
    link.parent.mkdir(parents=True, exist_ok=True)
    if not link.exists():
        link.unlink(missing_ok=True)  # it may lead to an installation that was removed
        link.symlink_to(source)


def _run(*command: str) -> None:
    if not try_program(*command):
        raise RefusedError(f"`{shlex.join(command)}` has failed; run it to see why, then repeat this command")
