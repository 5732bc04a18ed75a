"""Which stops may outlast their timeout while they work, and what is reported of a stop that was extended or forced."""

from math import inf
from typing import Any

import pytest

from hacore.core.evidence.observations import Leftover
from hacore.core.operations.driver import ServiceError
from hacore.core.protocol.service_results import RunningAction
from tests.unit.core.supervision.scripted_node import ABSENT, BROKEN, GROUP, PLAIN, START_TIMEOUT_S, ScriptedNode

HOLDS = ("container:db",)
CAUSE = "it has ignored SIGTERM"


def extend_stop(node: ScriptedNode, name: str) -> None:
    """End the stop of this instance, after an extension by 50 s within a limit of its own of 90 s."""
    node.last_stop.own_limit_s = 90
    node.last_stop.extension_s = 50
    node.shown[name] = ABSENT


@pytest.mark.parametrize(
    ("state", "fields", "max_duration_s"),
    [
        ("request_stop", {}, inf),
        ("relocate", {}, inf),
        ("watch", {"restart": True}, inf),
        ("request_stop", {"timeout_s": 5}, 0),
        ("relocate", {"has_failing_check": True}, 0),
    ],
)
def test_planned_stop_may_be_extended_unless_it_has_a_timeout_or_a_node_check_fails(
    node: ScriptedNode, state: str, fields: dict[str, Any], max_duration_s: float
) -> None:
    node.run(state, **fields)
    assert (node.calls.count("stop db"), node.last_stop.max_duration_s) == (1, max_duration_s)


def test_cleanup_after_a_failure_is_not_extended(node: ScriptedNode) -> None:
    node.shown["db"] = BROKEN
    node.run("watch")
    assert (node.calls.count("stop db"), node.last_stop.max_duration_s) == (1, 0)


def test_driver_gets_the_declared_holds_in_which_a_stop_may_work(node: ScriptedNode) -> None:
    node.run("request_stop", holds=HOLDS)
    assert node.last_stop.holds == HOLDS


def test_extension_of_a_stop_also_extends_the_wait_for_the_declared_holds(node: ScriptedNode) -> None:
    node.durations_s["stop db"] = 55
    node.effects["stop db"] = lambda: extend_stop(node, "db")
    node.side_effects.find_held = lambda _: {"container:db": Leftover("it still runs")} if node.now_s < 59 else {}
    assert node.answer("request_stop", holds=HOLDS) == "success"


def test_extension_is_published_for_its_stop_but_not_for_a_later_start(shop: ScriptedNode) -> None:
    actions: list[RunningAction | None] = []

    def record_action() -> None:
        actions.append(shop.supervision.report(shop.sid)["ocf:app"].action)

    def stop_late() -> None:
        extend_stop(shop, "app")
        record_action()

    shop.durations_s = {"stop app": 60, "start app": 60}
    shop.effects["stop app"] = stop_late
    shop.make_fail("stop db")
    assert shop.answer("request_stop") == "stuck"
    shop.effects = {"start app": record_action}
    shop.run("started")
    published = [action and (action.kind, action.limit_s, action.exceeded_timeout_s) for action in actions]
    assert published == [("stop", 90, shop.stop_timeout_s), ("start", START_TIMEOUT_S, None)]


@pytest.mark.parametrize("has_failed", [False, True])
@pytest.mark.parametrize(
    ("members", "subject"), [((), {"sid": PLAIN}), (("disk", "db"), {"sid": GROUP, "member": "ocf:db"})]
)
def test_use_of_force_is_reported_even_if_the_stop_fails(
    members: tuple[str, ...], subject: dict[str, str], has_failed: bool
) -> None:
    def stop_by_force() -> None:
        node.last_stop.kills.append(CAUSE)
        if has_failed:
            raise ServiceError("it has survived")
        node.shown["db"] = ABSENT

    node = ScriptedNode(*members).launch()
    node.effects["stop db"] = stop_by_force
    outcome = node.run("request_stop")
    assert [(kill.part, kill.cause) for kill in outcome.kills] == [("ocf:db", CAUSE)]
    forced = [event.fields for event in node.part_events if event.event == "stop_forced"]
    assert forced == [{**subject, "reason": CAUSE}]
