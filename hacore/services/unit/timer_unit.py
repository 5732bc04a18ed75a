"""Checks that a systemd timer can move between nodes. Raises OSError and ServiceError."""

from __future__ import annotations

import shlex

from hacore.core.operations.driver import NoSuchServiceError
from hacore.services import systemd


def require_movable(sid: str, name: str) -> None:
    """Raise :class:`NoSuchServiceError` unless the timer's stamp alone determines its next run."""
    (timer,) = systemd.read_units(sid, [name])
    calendars = [f"{setting}={value}" for setting, value, _next_run in timer.timers_calendar]
    if timer.id != name:  # the stamp has the real name
        raise NoSuchServiceError(f"{name} is an alias", sid, advice=f"use unit:{timer.id}")
    if timer.timers_monotonic or not calendars:
        # Such a timer counts from an event on one node: with OnBootSec=, a daily job ran again after each move, and
        # with only OnUnitActiveSec=, a job never ran after one. Persistent= does not help: with a stamp from an earlier
        # boot, systemd 252 and 257 may never fire such a timer.
        problem = "does not run by OnCalendar= alone"
        lines = ["OnCalendar=", *(calendars or ["OnCalendar=daily"]), "Persistent=true"]
    elif not timer.persistent:
        problem, lines = "does not record its last run", ["Persistent=true"]
    else:
        return
    path, text = f"/etc/systemd/system/{name}.d/hacore.conf", r"\n".join(["[Timer]", *lines, ""])
    command = f"printf {shlex.quote(text)} | install -Dm644 /dev/stdin {shlex.quote(path)} && systemctl daemon-reload"
    schedule = "" if calendars else " with your schedule in place of daily"
    raise NoSuchServiceError(
        f"{name} {problem}, so a move would repeat or skip runs",
        sid,
        advice=f"on every node, run `{command}`{schedule}",
    )
