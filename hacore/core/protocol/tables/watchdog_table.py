"""The watchdog multiplexer's table: when the hardware watchdog is fed, and when it must not be fed any more.

See :data:`THEORY`, and docs/install.md#the-watchdog for what the hardware must do.
"""

from __future__ import annotations

from hacore.core.protocol.notation import device_action, device_fact, local_action, local_fact, state_row
from hacore.core.protocol.table import ALWAYS, State, Table

THEORY = """
The multiplexer owns the node's one hardware watchdog and shares it among clients.

1. Each client sets an absolute deadline. The hardware is fed only while every client's deadline lies in the future.
2. A deadline that has passed cannot be moved any more: the multiplexer never feeds again, and the hardware resets the
   node. To avoid that, the client must close, or set a later deadline, before the deadline passes.
3. A client that vanishes without closing keeps its deadline. A new client may *resume*: it takes over that deadline,
   unchanged, and with it the responsibility for what the old one guarded. Otherwise the node will be reset. Until then
   no client may open the watchdog, because the reset would hit it too.
4. The multiplexer reads the clock before each feeding. If it is paused between the two, it may feed once after a
   deadline; the hardware's timeout bounds that pause. So the node is reset at the latest *twice* the hardware's
   timeout after the first deadline that passed (``reset_s`` in the timing).
5. The kernel feeds the hardware, too: once, when the last process that has it open dies. So the node's main process
   keeps it open as well, and nothing is fed when only the multiplexer is killed. If all processes of the node are
   killed, that feeding must not follow a late one of the multiplexer, or they would add up. Therefore the multiplexer
   reads the clock again after each feeding. If that was late, it sets the hardware's shortest timeout, with which
   another feeding hardly matters.
6. If the multiplexer itself is killed while armed, the node's main process starts a new one. That continues with the
   open hardware, the clients' connections, and their deadlines, which were saved before they were confirmed. A deadline
   that has passed meanwhile is final as always. If no new multiplexer feeds the hardware in time, it resets the node.
7. If all processes of the node are killed, the hardware resets the node. It cannot be opened again before: opening and
   closing it would disarm what services still rely on.
8. A node survives a pause only with a long timeout, which would count twice in every failover. So the long timeout is
   used only while all deadlines are so far ahead that two of them end in time (``long_lead_s`` in the timing). Closer
   to a deadline, the multiplexer feeds with the ordinary timeout.
"""

OPEN_REQUESTED = local_fact("OPEN_REQUESTED", "A client that is not yet admitted requests to open the watchdog.")
RESUME_REQUESTED = local_fact(
    "RESUME_REQUESTED", "A client that is not yet admitted requests to replace one that has vanished."
)
MOVE_REQUESTED = local_fact("MOVE_REQUESTED", "An admitted client requests a new deadline.")
CLOSE_REQUESTED = local_fact("CLOSE_REQUESTED", "An admitted client requests to close.")
CLIENT_VANISHED = local_fact("CLIENT_VANISHED", "An admitted client has disconnected without closing.")
MESSAGE_WAITING = local_fact("MESSAGE_WAITING", "A client is waiting for an answer.")
CLIENT_LOST = local_fact("CLIENT_LOST", "An earlier client vanished without closing.")
LAST_CLIENT = local_fact("LAST_CLIENT", "The client that sent the message is the only one admitted.")
CLIENTS_LEFT = local_fact(
    "CLIENTS_LEFT", "A killed multiplexer has left its clients and the open hardware to this one."
)
HARDWARE_OPEN = local_fact("HARDWARE_OPEN", "The hardware watchdog is open.")
DEADLINE_AHEAD = device_fact("DEADLINE_AHEAD", "The deadline in the message lies in the future.")
ALL_DEADLINES_AHEAD = device_fact("ALL_DEADLINES_AHEAD", "Every admitted client's deadline lies in the future.")
ALL_DEADLINES_FAR = device_fact(
    "ALL_DEADLINES_FAR",
    "There is a long timeout, and every deadline, also a requested one, lies far enough ahead for it.",
)
TIMEOUT_LONG = local_fact("TIMEOUT_LONG", "The last feeding has set the long timeout.")
FEED_DUE = device_fact("FEED_DUE", "The next feeding is due.")
FED_IN_ROUND = local_fact("FED_IN_ROUND", "The hardware was fed earlier in this round.")

OPEN_HARDWARE = device_action("OPEN_HARDWARE", "Open the hardware watchdog, which arms it.")
FEED_HARDWARE = device_action("FEED_HARDWARE", "Feed the hardware watchdog, with its ordinary timeout.")
FEED_LONG = device_action("FEED_LONG", "Feed the hardware watchdog, with the timeout that outlasts a pause.")
SHORTEN_TIMEOUT = device_action("SHORTEN_TIMEOUT", "Set the hardware watchdog's shortest timeout.")
CLOSE_HARDWARE = device_action("CLOSE_HARDWARE", "Disarm and close the hardware watchdog.")
ACCEPT = device_action("ACCEPT", "Save all deadlines for a next multiplexer, and confirm the client's request.")
REFUSE = device_action("REFUSE", "Refuse the client's request.")
REPORT_CLIENTS = local_action("REPORT_CLIENTS", "Report the clients that a killed multiplexer has left.")
ADMIT_CLIENT = local_action("ADMIT_CLIENT", "Record the client and its deadline.")
REPLACE_CLIENT = local_action("REPLACE_CLIENT", "Pass the deadline of a vanished client on to this one.")
MOVE_DEADLINE = local_action("MOVE_DEADLINE", "Record the client's new deadline.")
REMOVE_CLIENT = local_action("REMOVE_CLIENT", "Forget the client and its deadline.")
BLOCK_RENEWAL = local_action("BLOCK_RENEWAL", "Record that this client can no longer move its deadline.")

WATCHDOG = Table(
    "watchdog",
    THEORY,
    (
        State("closed", "No clients; the hardware is disarmed."),
        State("opening", "The multiplexer has tried to open the hardware.", "closed"),
        State("armed", "At least one client; the hardware is armed and fed."),
        State("closing", "The last client has closed, and the hardware is disarmed.", "armed"),
        State(
            "expired",
            "A deadline has passed: the hardware is no longer fed, clients get no answers, and the node will be reset.",
            final=True,
        ),
    ),
    (
        state_row(
            "watchdog.closed.resume",
            CLIENTS_LEFT,
            "armed",
            REPORT_CLIENTS,
            why="the hardware is armed, and the deadlines still count",
        ),
        state_row("watchdog.closed.open", OPEN_REQUESTED & DEADLINE_AHEAD, "opening", OPEN_HARDWARE),
        state_row("watchdog.closed.refuse", MESSAGE_WAITING, "closed", REFUSE, ends_round=True),
        state_row("watchdog.closed.wait", ALWAYS, "closed", ends_round=True),
        state_row(
            "watchdog.opening.admit", HARDWARE_OPEN & DEADLINE_AHEAD, "armed", ADMIT_CLIENT, ACCEPT, ends_round=True
        ),
        state_row(
            "watchdog.opening.late",
            HARDWARE_OPEN,
            "opening",
            CLOSE_HARDWARE,
            why="opening fed the hardware after the deadline",
        ),
        state_row("watchdog.opening.fail", ALWAYS, "closed", REFUSE, ends_round=True),
        state_row(
            "watchdog.armed.fed_late",
            FED_IN_ROUND & ~ALL_DEADLINES_AHEAD,
            "expired",
            SHORTEN_TIMEOUT,
            ends_round=True,
            why="the kernel may feed the hardware once more, if all processes of the node are killed",
        ),
        state_row(
            "watchdog.armed.expire",
            ~ALL_DEADLINES_AHEAD,
            "expired",
            ends_round=True,
            why="from here on the hardware is not fed",
        ),
        state_row(
            "watchdog.armed.end_long_timeout",
            TIMEOUT_LONG & ~ALL_DEADLINES_FAR,
            "armed",
            FEED_HARDWARE,
            why="with the long timeout, the reset could come too late",
        ),
        state_row("watchdog.armed.feed_long", FEED_DUE & ALL_DEADLINES_FAR, "armed", FEED_LONG),
        state_row("watchdog.armed.feed", FEED_DUE, "armed", FEED_HARDWARE),
        state_row(
            "watchdog.armed.admit",
            OPEN_REQUESTED & DEADLINE_AHEAD & ~CLIENT_LOST,
            "armed",
            ADMIT_CLIENT,
            ACCEPT,
            ends_round=True,
        ),
        state_row(
            "watchdog.armed.replace_client",
            RESUME_REQUESTED & CLIENT_LOST,
            "armed",
            REPLACE_CLIENT,
            ACCEPT,
            ends_round=True,
            why="an LRM that was killed has restarted in time",
        ),
        state_row(
            "watchdog.armed.move_deadline",
            MOVE_REQUESTED & DEADLINE_AHEAD,
            "armed",
            MOVE_DEADLINE,
            ACCEPT,
            ends_round=True,
        ),
        state_row("watchdog.armed.close", CLOSE_REQUESTED & LAST_CLIENT, "closing", CLOSE_HARDWARE),
        state_row("watchdog.armed.remove_client", CLOSE_REQUESTED, "armed", REMOVE_CLIENT, ACCEPT, ends_round=True),
        state_row("watchdog.armed.client_vanished", CLIENT_VANISHED, "armed", BLOCK_RENEWAL, ends_round=True),
        state_row("watchdog.armed.refuse", MESSAGE_WAITING, "armed", REFUSE, ends_round=True),
        state_row("watchdog.armed.wait", ALWAYS, "armed", ends_round=True),
        state_row("watchdog.closing.done", ALWAYS, "closed", REMOVE_CLIENT, ACCEPT, ends_round=True),
    ),
    assumptions=(
        ~(OPEN_REQUESTED & MOVE_REQUESTED),
        ~(OPEN_REQUESTED & CLOSE_REQUESTED),
        ~(MOVE_REQUESTED & CLOSE_REQUESTED),
        ~(RESUME_REQUESTED & (OPEN_REQUESTED | MOVE_REQUESTED | CLOSE_REQUESTED | ~MESSAGE_WAITING)),
        ~(CLIENT_VANISHED & MESSAGE_WAITING),
        ~(OPEN_REQUESTED & ~MESSAGE_WAITING),
        ~(MOVE_REQUESTED & ~MESSAGE_WAITING),
        ~(CLOSE_REQUESTED & ~MESSAGE_WAITING),
    ),
)
