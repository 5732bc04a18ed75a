"""The lease table: what an LRM may do with the watchdog of its node. See :data:`THEORY`."""

from __future__ import annotations

from hacore.core.protocol.notation import device_action, local_fact, make_states, service_action, state_row
from hacore.core.protocol.table import ALWAYS, Row, Table

THEORY = """
The LRM has no access to the watchdog. It asks the interlock, which takes one step in this table for each request, and
one for each answer that matters. A request that no row allows is refused, and a lost answer causes no step.

1. A deadline counts from the moment before a request was sent: a write of the node's lock that the store has confirmed,
   or an extension to which all peers have agreed. So the watchdog resets the node before its lock can expire.
2. Only a node that is ``guarding`` takes owner records, and gives permits to start services.
3. The watchdog closes only if nothing is *at risk*: no service may run here whose record is guarded, or may still
   become guarded by a transaction without an answer. Otherwise a kill must end these services first.
4. A kill is final. It may destroy the evidence that a reset is needed, so only its verified end closes the watchdog.
5. A new process takes over the deadline of a killed one only after the end of that one's commands, and never if a reset
   is needed.
"""

OPEN_ASKED = local_fact("OPEN_ASKED", "The LRM asks to open the watchdog.")
RESUME_ASKED = local_fact("RESUME_ASKED", "The LRM asks to take over the deadline of a vanished client.")
FEED_ASKED = local_fact("FEED_ASKED", "The LRM asks to move the deadline, for a write of its lock.")
EXTENSION_ASKED = local_fact("EXTENSION_ASKED", "The LRM asks to move the deadline, for the agreement of its peers.")
KILL_ASKED = local_fact("KILL_ASKED", "The LRM asks to kill the services of its node.")
CLOSE_ASKED = local_fact("CLOSE_ASKED", "The LRM asks to close the watchdog.")

NOTHING_INHERITED = local_fact(
    "NOTHING_INHERITED", "The multiplexer has just shown that no earlier process has left a deadline."
)
DEADLINE_INHERITED = local_fact("DEADLINE_INHERITED", "The multiplexer has just passed on a deadline.")
DEADLINE_FED = local_fact("DEADLINE_FED", "The multiplexer has just accepted the deadline for a write of the lock.")
KILL_VERIFIED = local_fact(
    "KILL_VERIFIED",
    "A kill has just ended all that is at risk, is verified, and is as good as a reset. The commands of earlier "
    "processes had ended before it began.",
)

PREDECESSOR_ENDED = local_fact(
    "PREDECESSOR_ENDED", "The commands of earlier processes have ended, and no reset is needed."
)
LOCK_RENEWED = local_fact(
    "LOCK_RENEWED", "The store has confirmed a write of the lock, and neither a close nor a release has followed."
)
ALL_AGREED = local_fact(
    "ALL_AGREED",
    "The last confirmed lock lists peers. These, and those of each later write, have agreed to the open request.",
)
NOTHING_AT_RISK = local_fact(
    "NOTHING_AT_RISK", "Each record that is guarded here, or may become so, is for a service whose end is verified."
)

SEND_OPEN = device_action("SEND_OPEN", "Become a client of the multiplexer.")
SEND_RESUME = device_action("SEND_RESUME", "Take over the deadline of a vanished client, unchanged.")
SEND_FEED = device_action("SEND_FEED", "Move the deadline to watchdog_s after the last confirmed lock was sent.")
SEND_EXTENSION = device_action(
    "SEND_EXTENSION", "Move the deadline to watchdog_s after the open request was first sent, and close that request."
)
SEND_CLOSE = device_action("SEND_CLOSE", "Forget the confirmed lock and its peers, and stop being a client.")
KILL_ALL = service_action("KILL_ALL", "End all workers and permits, and kill at least all that is at risk.")


def _connect_rows(state: str) -> tuple[Row, ...]:
    return (
        state_row(f"lease.{state}.open", OPEN_ASKED, state, SEND_OPEN),
        state_row(f"lease.{state}.resume", RESUME_ASKED & PREDECESSOR_ENDED, state, SEND_RESUME),
    )


def _feed_rows(state: str) -> tuple[Row, ...]:
    return (
        state_row(f"lease.{state}.feed", FEED_ASKED & LOCK_RENEWED, state, SEND_FEED),
        state_row(f"lease.{state}.fed", DEADLINE_FED, "guarding"),
    )


def _end_rows(state: str) -> tuple[Row, ...]:
    may_close = CLOSE_ASKED if state == "clear" else CLOSE_ASKED & NOTHING_AT_RISK
    return (
        state_row(f"lease.{state}.kill", KILL_ASKED, "killing", KILL_ALL),
        state_row(f"lease.{state}.close", may_close, "clear", SEND_CLOSE),
        state_row(f"lease.{state}.stay", ALWAYS, state),
    )


LEASE = Table(
    "lease",
    THEORY,
    make_states(
        {
            "unknown": "The process is new. An earlier one may have left a deadline, and services that need it.",
            "clear": "Nothing runs here that needs the watchdog.",
            "resumed": "Has the deadline of an earlier process, whose services may run.",
            "guarding": "The deadline rests on this process's lock: services may start.",
            "killing": "The services are being killed. Unless that is verified in time, the node is reset.",
        }
    ),
    (
        *_connect_rows("unknown"),
        state_row("lease.unknown.nothing_inherited", NOTHING_INHERITED, "clear"),
        state_row("lease.unknown.inherited", DEADLINE_INHERITED, "resumed"),
        state_row("lease.unknown.stay", ALWAYS, "unknown"),
        *_connect_rows("clear"),
        *_feed_rows("clear"),
        *_end_rows("clear"),
        *_feed_rows("resumed"),
        *_end_rows("resumed"),
        *_feed_rows("guarding"),
        state_row("lease.guarding.extend", EXTENSION_ASKED & ALL_AGREED, "guarding", SEND_EXTENSION),
        *_end_rows("guarding"),
        state_row("lease.killing.kill", KILL_ASKED, "killing", KILL_ALL),
        state_row("lease.killing.killed", KILL_VERIFIED, "clear"),
        state_row("lease.killing.stay", ALWAYS, "killing"),
    ),
)
