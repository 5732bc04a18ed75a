"""Services of type ``drbd``: the role Primary of the DRBD 8.4 resource with the service's name.

A secondary that lacks writes still calls its disk UpToDate. So DRBD must delay each write and promotion without a peer
until its fence-peer handler has recorded in the store that the peer is outdated, which fails on an outdated node.
"""

from __future__ import annotations

import re
import shlex
import shutil
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TypeAlias

from hacore.core.documents.replica_records import Link, ReplicaReport
from hacore.core.evidence.observations import Observations, PendingStart, Report
from hacore.core.operations.driver import (
    Config,
    Inspectable,
    Lockable,
    Replicated,
    ServiceError,
    Starters,
    StartRefusedError,
    Uses,
)
from hacore.core.operations.service import require_end
from hacore.core.protocol.service_results import Busy
from hacore.linux.clock import now_s
from hacore.linux.process_search import command_line, is_from_trusted_user, processes_newest_first
from hacore.services.execution import is_start_aborted, pause
from hacore.services.execution.helper_process import run
from hacore.services.settings import Seconds, TypeSettings

MODULE_STATUS, HANDLER_DIR = Path("/proc/drbd"), Path("/etc/hacore")
COMMAND_TIMEOUT_S, RETRY_INTERVAL_S = 20.0, 0.5
MIN_STOP_S = 2.0
"""A demotion cannot be forced, so even a stop without any time waits this long for udev to close the device."""
HANDLER = " node claim drbd:$DRBD_RESOURCE && exit 4 || exit 1"  # after the path of hacore; 4: the peer is outdated
SAFE_NET_VALUES = {  # the first is DRBD's default
    "protocol": ("C",),
    "allow-two-primaries": ("no",),
    "on-congestion": ("block",),
    "after-sb-0pri": ("disconnect", "discard-zero-changes"),
    "after-sb-1pri": ("disconnect", "consensus"),
    "after-sb-2pri": ("disconnect",),
    "rr-conflict": ("disconnect",),
}

State: TypeAlias = defaultdict[str, list[str]]
"""The kernel's state of a resource by keys such as "device disk", with a value per volume."""


class DrbdSettings(TypeSettings, frozen=True):
    """The settings of a ``drbd`` service."""

    start_timeout_s: Seconds = 60.0


class DrbdDriver(Inspectable, Lockable, Replicated):
    """Promotes and demotes DRBD resources. A secondary stays up, and is no running service.

    There is no kill: an isolated primary cannot be demoted, because its writes are suspended.
    """

    usage = (
        "drbd:NAME       the DRBD 8.4 resource NAME as primary, first in a group",
        "  start_timeout",
    )
    settings = (DrbdSettings,)
    is_identified_by_config = False
    stop_timeout_s = 20.0

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        """Raise :class:`ServiceError` for a wrong name or setting."""
        DrbdSettings.parse(sid, config)
        if re.fullmatch(r"all|(minor-)?\d+", _name(sid)):
            raise ServiceError("DRBD's tools do not take this for the name of one resource", sid, advice="rename it")

    @staticmethod
    def describe_uses(sid: str, config: Config) -> Uses:
        return Uses([f"the DRBD resource {_name(sid)}"])

    def check_starters(self, sid: str, config: Config) -> Starters:
        """Search nothing: ``become-primary-on`` is refused with the other unsafe options."""
        return Starters(())

    def check_prerequisites(self, sid: str, config: Config) -> None:
        """Raise an error that names the fix, unless module, files and kernel are as the handler needs them."""
        if not MODULE_STATUS.exists() or not MODULE_STATUS.read_text().startswith("version: 8.4."):
            raise StartRefusedError(
                "DRBD 8.4 is not loaded", sid, advice="run `apt-get install drbd-utils; modprobe drbd`"
            )
        files = _read_files(sid)
        nodes = self._list_nodes(files)
        if self.node not in nodes or len({*nodes} - {self.node}) != 1:
            sections = f"`on {self.node}`, `on PEER`; the host names must be the names of the nodes"
            raise StartRefusedError(f"define {_name(sid)} in /etc/drbd.d, with two sections: {sections}", sid)
        _require_safe(sid, files)

    def list_prerequisite_files(self, sid: str, config: Config) -> Sequence[str]:
        return "/sys/module/drbd", "/etc/drbd.d"

    def check_recovery(self, sid: str, config: Config) -> str:
        """Raise like :func:`check_files`."""
        check_files(sid)
        return ""

    def observe(self, sid: str, config: Config) -> Observations:
        """Return the role of the resource, and a promotion that is in progress."""
        state = _read_state(sid)
        if "Primary" in state["resource role"]:
            return [_report_role(sid, state)]
        # A command cannot be killed while it waits in the kernel for the handler.
        if any(_is_running(rf"drbdsetup\S* primary {minor}\b") for minor in state["device minor"]):
            return [PendingStart()]
        return self.glance(sid, config)  # a promotion may just have ended

    def glance(self, sid: str, config: Config) -> Observations:
        return [_report_role(sid, _read_state(sid))]

    def find_lock(self, sid: str, config: Config, released_by: Collection[str]) -> Busy | None:
        """Return a suspension of I/O. The later parts of the group hang then, but so would their restart."""
        state = _read_state(sid)
        if "Primary" in state["resource role"] and state["resource suspended"] != ["no"]:
            return Busy("suspended I/O", False, "restore the link to its peer or to the store", is_paused=True)
        return None

    def read_replica(self, sid: str, config: Config) -> ReplicaReport | None:
        if not (files := _read_files(sid)):
            return None
        state = _read_state(sid)
        link = _find_link(sid, state)
        size_kib, behind_kib = (sum(map(int, state[key])) for key in ("device size", "peer-device out-of-sync"))
        return ReplicaReport(
            name=sid,
            nodes=self._list_nodes(files),
            is_primary="Primary" in state["resource role"],
            link=link,
            is_current=set(state["device disk"]) == {"UpToDate"},
            is_peer_current=link in {"connected", "resyncing"} and set(state["peer-device peer-disk"]) == {"UpToDate"},
            is_suspended=bool(set(state["resource suspended"]) - {"no"}),
            synced_percent=100 * (size_kib - behind_kib) // size_kib if link == "resyncing" and size_kib else None,
            risk=_explain_risk(sid, files, state),
        )

    def repeat_claim(self, sid: str, config: Config) -> None:
        """Disconnect, because only that makes DRBD run its handler again. ``resume-io`` would bypass the handler.

        DRBD gives up if the handler fails, and after 10 minutes.
        """
        # drbdadm stops waiting for the handler after cmd-timeout-long, and DRBD 8.4 then keeps the I/O suspended
        # although the handler succeeds: findings/drbdadm-stops-waiting-for-the-fence-peer-handler.sh.
        state, name = _read_state(sid), _name(sid)
        is_waiting = "fencing" in "".join(state["resource suspended"])
        # A disconnect before DRBD had closed its connection outlasted drbdadm's timeout, and left the resource
        # standalone.
        is_settled = set(state["connection connection"]) <= {"Connecting", "WFConnection", "StandAlone"}
        if is_waiting and is_settled and not _is_running(rf"drbdadm\S* fence-peer {re.escape(name)}$"):
            with suppress(ServiceError):  # the kernel continues after drbdadm's timeout
                _run(sid, "drbdadm", "disconnect", name)
            _retry(lambda: _run(sid, "drbdadm", "connect", name), COMMAND_TIMEOUT_S)

    def start(self, sid: str, config: Config) -> None:
        """Promote the resource, with retries: DRBD may notice a lost primary late, or refuse despite the handler."""
        self.check_prerequisites(sid, config)
        if "Primary" in _read_state(sid)["resource role"]:
            return
        if not _read_state(sid):
            _run(sid, "drbdadm", "up", _name(sid))

        def promote() -> None:
            if disks := set(_read_state(sid)["device disk"]) - {"UpToDate", "Consistent"}:
                advice = "connect it to its peer, or see 'DRBD refuses the disk' in docs/recipes/postgresql.md"
                raise ServiceError(f"its disk on {self.node} is {min(disks)}", sid, advice=advice)
            _run(sid, "drbdadm", "primary", _name(sid))

        _retry(promote, DrbdSettings.get_timeout_s(config, "start_timeout_s"))

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        """Demote the resource, with retries, because udev opens the device for a moment after each writer."""

        def demote() -> None:
            for minor in _read_state(sid)["device minor"]:
                _run(sid, "drbdsetup", "secondary", minor)  # unlike drbdadm, it needs no valid files
            require_end(sid, self.observe(sid, config))

        _retry(demote, max(timeout_s, MIN_STOP_S))
        return self.observe(sid, config)

    def _list_nodes(self, files: str) -> tuple[str, ...]:
        """Return the hosts of the resource, without their domain unless this node's name has one."""
        hosts = " ".join(re.findall(r"(?m)^ *on (.*) \{$", files)).split()
        return tuple(sorted(host if "." in self.node else host.partition(".")[0] for host in hosts))


def _name(sid: str) -> str:
    return sid.partition(":")[2]


def _report_role(sid: str, state: State) -> Report:
    if "Primary" in state["resource role"]:
        return Report("running", "it is still primary", f"see `drbdadm status {_name(sid)}`")
    return Report("stopped")


def _run(sid: str, *command: str) -> str:
    result = run(sid, command, COMMAND_TIMEOUT_S)
    if result.code != 0:  # the last line of the output only names the command
        reason = " ".join(result.errors.split()) or result.reason
        raise ServiceError(f"`{shlex.join(command)}` failed: {reason}", sid)
    return result.output


def _retry(attempt: Callable[[], object], within_s: float) -> None:
    until_s = now_s() + within_s
    while now_s() < until_s and not is_start_aborted():
        with suppress(ServiceError):
            attempt()
            return
        pause(RETRY_INTERVAL_S)
    attempt()


def check_files(sid: str) -> None:
    """Raise :class:`ServiceError` if this machine's files do not parse, or the resource's options can lose data."""
    if files := _read_files(sid):
        _require_safe(sid, files)


def _read_files(sid: str) -> str:
    """Return the resource's configuration; "" if this machine has none. A dry run adds the section ``common``."""
    try:
        return _run(sid, "drbdadm", "--dry-run", "dump", _name(sid)) if shutil.which("drbdadm") else ""
    except ServiceError as problem:
        if re.search("not defined in your config|no resources defined", str(problem)):
            return ""
        raise


def _find_values(text: str, option: str) -> set[str]:
    return {value.strip('"') for value in re.findall(rf"(?m)^\s*{option}\s+(.*);", text)}


def _list_missing_lines(text: str) -> list[str]:
    """Return what the output of ``drbdadm dump`` or ``drbdsetup show`` must have in place of unsafe options."""
    unsafe = [option for option, safe in SAFE_NET_VALUES.items() if _find_values(text, option) - set(safe)]
    lines = [f"net {{ {option} {SAFE_NET_VALUES[option][0]}; }}" for option in unsafe]
    is_fenced = _find_values(text, "fencing") == {"resource-and-stonith"}
    return lines if is_fenced else [*lines, "disk { fencing resource-and-stonith; }"]


def _require_safe(sid: str, files: str) -> None:
    if risk := _explain_risk(sid, files, _read_state(sid)):
        raise StartRefusedError(risk, sid)


def _explain_risk(sid: str, files: str, state: State) -> str:
    """Return what must change in the files, or else in the kernel; "" if both are safe."""
    fixes = [f"set {line}" for line in _list_missing_lines(files)]
    handler = re.fullmatch(rf"(/\S+)(?: -C (/\S+))?{re.escape(HANDLER)}", "".join(_find_values(files, "fence-peer")))
    if not handler or not shutil.which(handler[1]):
        program = shutil.which("hacore") or "/usr/bin/hacore"
        fixes.append(f'set handlers {{ fence-peer "{program}{HANDLER}"; }}')
    elif not Path(handler[2] or HANDLER_DIR, "hacore.toml").exists():
        fixes.append(
            f"give the fence-peer handler the directory of hacore.toml, as in `{handler[1]} -C DIR node claim`"
        )
    if _find_values(files, "become-primary-on"):
        fixes.append("remove become-primary-on")
    if fixes:
        advice = f"in /etc/drbd.d of both nodes, {', '.join(fixes)}, and run `drbdadm adjust {_name(sid)}`"
        return f"its DRBD configuration can lose data; {advice}"
    has_disk = set(state["device disk"]) - {"Diskless"}  # the kernel keeps `fencing` with the disk
    if has_disk and (lines := _list_missing_lines(_run(sid, "drbdsetup", "show", _name(sid)))):
        return f"the kernel lacks {' '.join(lines)}; run `drbdadm adjust {_name(sid)}`"
    return ""


def _read_state(sid: str) -> State:
    """Return one snapshot; it is empty if the resource is down, as all are without the module."""
    state: State = defaultdict(list)
    events = _run(sid, "drbdsetup", "events2", "--now", "--statistics", _name(sid)) if MODULE_STATUS.exists() else ""
    for kind, fields in re.findall(r"(?m)^exists (\S+) (.*)", events):
        for key, value in re.findall(r"(\S+?):(\S+)", fields):
            state[f"{kind} {key}"].append(value)
    return state


def _is_running(command_pattern: str) -> bool:
    return any(
        re.match(rf"\S*{command_pattern}", " ".join(command_line(found))) and is_from_trusted_user(found)
        for found in processes_newest_first()
    )


def _find_link(sid: str, state: State) -> Link:
    if not state["resource role"]:
        return "down"
    if state["connection connection"] == ["Connected"]:
        return "resyncing" if re.search("Sync|BitMap", "".join(state["peer-device replication"])) else "connected"
    if set(state["connection connection"]) - {"StandAlone"}:
        return "disconnected"
    log = run(sid, ("dmesg",), COMMAND_TIMEOUT_S).output  # the state has no reason
    log = log.rpartition(f"drbd {_name(sid)}: conn( StandAlone -> ")[2]
    is_split = any(f"drbd{minor}: Split-Brain detected but" in log for minor in state["device minor"])
    return "split_brain" if is_split else "standalone"
