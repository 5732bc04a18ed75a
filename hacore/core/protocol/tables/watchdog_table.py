"""The watchdog multiplexer's table: when the hardware watchdog is fed, and when it must not be fed any more.

See :data:`THEORY`, and docs/watchdog.md for what the hardware must do.
"""

from __future__ import annotations

from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Row, Scope, State, Table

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

OPEN_REQUESTED = Fact(
    "OPEN_REQUESTED", FactSource.LOCAL, "A client that is not yet admitted requests to open the watchdog."
)
RESUME_REQUESTED = Fact(
    "RESUME_REQUESTED", FactSource.LOCAL, "A client that is not yet admitted requests to replace one that has vanished."
)
MOVE_REQUESTED = Fact("MOVE_REQUESTED", FactSource.LOCAL, "An admitted client requests a new deadline.")
CLOSE_REQUESTED = Fact("CLOSE_REQUESTED", FactSource.LOCAL, "An admitted client requests to close.")
CLIENT_VANISHED = Fact("CLIENT_VANISHED", FactSource.LOCAL, "An admitted client has disconnected without closing.")
MESSAGE_WAITING = Fact("MESSAGE_WAITING", FactSource.LOCAL, "A client is waiting for an answer.")
CLIENT_LOST = Fact("CLIENT_LOST", FactSource.LOCAL, "An earlier client vanished without closing.")
LAST_CLIENT = Fact("LAST_CLIENT", FactSource.LOCAL, "The client that sent the message is the only one admitted.")
CLIENTS_LEFT = Fact(
    "CLIENTS_LEFT", FactSource.LOCAL, "A killed multiplexer has left its clients and the open hardware to this one."
)
HARDWARE_OPEN = Fact("HARDWARE_OPEN", FactSource.LOCAL, "The hardware watchdog is open.")
DEADLINE_AHEAD = Fact("DEADLINE_AHEAD", FactSource.DEVICE, "The deadline in the message lies in the future.")
ALL_DEADLINES_AHEAD = Fact(
    "ALL_DEADLINES_AHEAD", FactSource.DEVICE, "Every admitted client's deadline lies in the future."
)
ALL_DEADLINES_FAR = Fact(
    "ALL_DEADLINES_FAR",
    FactSource.DEVICE,
    "There is a long timeout, and every deadline, also a requested one, lies far enough ahead for it.",
)
TIMEOUT_LONG = Fact("TIMEOUT_LONG", FactSource.LOCAL, "The last feeding has set the long timeout.")
FEED_DUE = Fact("FEED_DUE", FactSource.DEVICE, "The next feeding is due.")
FED_IN_ROUND = Fact("FED_IN_ROUND", FactSource.LOCAL, "The hardware was fed earlier in this round.")

OPEN_HARDWARE = Action("OPEN_HARDWARE", Scope.DEVICE, "Open the hardware watchdog, which arms it.")
FEED_HARDWARE = Action("FEED_HARDWARE", Scope.DEVICE, "Feed the hardware watchdog, with its ordinary timeout.")
FEED_LONG = Action("FEED_LONG", Scope.DEVICE, "Feed the hardware watchdog, with the timeout that outlasts a pause.")
SHORTEN_TIMEOUT = Action("SHORTEN_TIMEOUT", Scope.DEVICE, "Set the hardware watchdog's shortest timeout.")
CLOSE_HARDWARE = Action("CLOSE_HARDWARE", Scope.DEVICE, "Disarm and close the hardware watchdog.")
ACCEPT = Action("ACCEPT", Scope.DEVICE, "Save all deadlines for a next multiplexer, and confirm the client's request.")
REFUSE = Action("REFUSE", Scope.DEVICE, "Refuse the client's request.")
REPORT_CLIENTS = Action("REPORT_CLIENTS", Scope.LOCAL, "Report the clients that a killed multiplexer has left.")
ADMIT_CLIENT = Action("ADMIT_CLIENT", Scope.LOCAL, "Record the client and its deadline.")
REPLACE_CLIENT = Action("REPLACE_CLIENT", Scope.LOCAL, "Pass the deadline of a vanished client on to this one.")
MOVE_DEADLINE = Action("MOVE_DEADLINE", Scope.LOCAL, "Record the client's new deadline.")
REMOVE_CLIENT = Action("REMOVE_CLIENT", Scope.LOCAL, "Forget the client and its deadline.")
BLOCK_RENEWAL = Action("BLOCK_RENEWAL", Scope.LOCAL, "Record that this client can no longer move its deadline.")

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
        Row(
            "watchdog.closed.resume",
            "closed",
            CLIENTS_LEFT,
            "armed",
            do=(REPORT_CLIENTS,),
            why="the hardware is armed, and the deadlines still count",
        ),
        Row("watchdog.closed.open", "closed", OPEN_REQUESTED & DEADLINE_AHEAD, "opening", do=(OPEN_HARDWARE,)),
        Row("watchdog.closed.refuse", "closed", MESSAGE_WAITING, "closed", do=(REFUSE,), ends_round=True),
        Row("watchdog.closed.wait", "closed", ALWAYS, "closed", ends_round=True),
        Row(
            "watchdog.opening.admit",
            "opening",
            HARDWARE_OPEN & DEADLINE_AHEAD,
            "armed",
            do=(ADMIT_CLIENT, ACCEPT),
            ends_round=True,
        ),
        Row(
            "watchdog.opening.late",
            "opening",
            HARDWARE_OPEN,
            "opening",
            do=(CLOSE_HARDWARE,),
            why="opening fed the hardware after the deadline",
        ),
        Row("watchdog.opening.fail", "opening", ALWAYS, "closed", do=(REFUSE,), ends_round=True),
        Row(
            "watchdog.armed.fed_late",
            "armed",
            FED_IN_ROUND & ~ALL_DEADLINES_AHEAD,
            "expired",
            do=(SHORTEN_TIMEOUT,),
            ends_round=True,
            why="the kernel may feed the hardware once more, if all processes of the node are killed",
        ),
        Row(
            "watchdog.armed.expire",
            "armed",
            ~ALL_DEADLINES_AHEAD,
            "expired",
            ends_round=True,
            why="from here on the hardware is not fed",
        ),
        Row(
            "watchdog.armed.end_long_timeout",
            "armed",
            TIMEOUT_LONG & ~ALL_DEADLINES_FAR,
            "armed",
            do=(FEED_HARDWARE,),
            why="with the long timeout, the reset could come too late",
        ),
        Row("watchdog.armed.feed_long", "armed", FEED_DUE & ALL_DEADLINES_FAR, "armed", do=(FEED_LONG,)),
        Row("watchdog.armed.feed", "armed", FEED_DUE, "armed", do=(FEED_HARDWARE,)),
        Row(
            "watchdog.armed.admit",
            "armed",
            OPEN_REQUESTED & DEADLINE_AHEAD & ~CLIENT_LOST,
            "armed",
            do=(ADMIT_CLIENT, ACCEPT),
            ends_round=True,
        ),
        Row(
            "watchdog.armed.replace_client",
            "armed",
            RESUME_REQUESTED & CLIENT_LOST,
            "armed",
            do=(REPLACE_CLIENT, ACCEPT),
            ends_round=True,
            why="an LRM that was killed has restarted in time",
        ),
        Row(
            "watchdog.armed.move_deadline",
            "armed",
            MOVE_REQUESTED & DEADLINE_AHEAD,
            "armed",
            do=(MOVE_DEADLINE, ACCEPT),
            ends_round=True,
        ),
        Row("watchdog.armed.close", "armed", CLOSE_REQUESTED & LAST_CLIENT, "closing", do=(CLOSE_HARDWARE,)),
        Row(
            "watchdog.armed.remove_client",
            "armed",
            CLOSE_REQUESTED,
            "armed",
            do=(REMOVE_CLIENT, ACCEPT),
            ends_round=True,
        ),
        Row("watchdog.armed.client_vanished", "armed", CLIENT_VANISHED, "armed", do=(BLOCK_RENEWAL,), ends_round=True),
        Row("watchdog.armed.refuse", "armed", MESSAGE_WAITING, "armed", do=(REFUSE,), ends_round=True),
        Row("watchdog.armed.wait", "armed", ALWAYS, "armed", ends_round=True),
        Row("watchdog.closing.done", "closing", ALWAYS, "closed", do=(REMOVE_CLIENT, ACCEPT), ends_round=True),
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
