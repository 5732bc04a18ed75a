"""Configurations whose obvious translation is wrong, each with Pacemaker's real outcome and hacore's deviations."""

from __future__ import annotations

from typing import NamedTuple

import pytest

from tests.support.cibs import (
    clone,
    colocation,
    dummy,
    group,
    location,
    location_rule,
    make_cib,
    meta,
    order,
    primitive,
    resource_set,
    xml,
)
from tests.support.needs import needs
from tests.system.importing.oracle import Comparison, Fault

pytestmark = needs("crm_simulate")


class Trap(NamedTuple):
    resources: str
    constraints: str
    fault: Fault
    outcome: str
    """Under Pacemaker: each running resource, with its node if that matters."""
    deviations: str = ""
    """Each with the stated difference that predicts it."""


def compare(resources: str, constraints: str, **properties: str) -> Comparison:
    return Comparison(make_cib(resources, constraints, "", 2, "", stonith_enabled="false", **properties))


def ban(name: str) -> str:
    return location(name, "n1") + location(name, "n2")


def colocate_sets(*sets: str, score: str = "INFINITY") -> str:
    return xml("rsc_colocation", *sets, score=score)


A, B, C = map(dummy, "ABC")
STICKY = [dummy(name, resource_stickiness=100) for name in "ABC"]
DISABLED_B = dummy("B", target_role="Stopped")
A_IGNORED = "A down: fails-with unmanaged"
"""hacore does not manage a group of which only some members are stopped."""
SPLIT = location("A", "n2", 50) + location("B", "n1", 100)
A_WITH_B = colocation("A", "B")
LOOSE = meta(ordered="false", collocated="false")
NONE, LOSS, RETURN = Fault("none"), Fault("node", "n1"), Fault("return", "n1")
CRASH_A, CRASH_B, BROKEN_B = Fault("crash", "A"), Fault("crash", "B"), Fault("broken", "B")
GROUP = group("G", A, B)

TRAPS = {
    "colocation stops the dependent": Trap(A + DISABLED_B, A_WITH_B, NONE, ""),
    "colocation does not stop the primary": Trap(A + B, A_WITH_B + ban("A"), NONE, "B"),
    "colocation with a broken primary": Trap(A + B, A_WITH_B, BROKEN_B, "", "A runs: runs-without"),
    "colocation restarts nothing": Trap(A + B, A_WITH_B, CRASH_B, "A B"),
    "order is mandatory": Trap(A + B, order("B", "A"), BROKEN_B, ""),
    "order restarts across nodes": Trap(A + B, order("B", "A") + SPLIT, CRASH_B, "A@n2 B@n1"),
    "an optional order overrides a mandatory one": Trap(
        A + B,
        order("A", "B", kind="Optional") + order("A", "B"),
        CRASH_A,
        "A B",
        "B restarted: restarts-with",
    ),
    "one set depends forwards": Trap(A + B, colocate_sets(resource_set("A", "B")) + ban("B"), NONE, "A"),
    "two sets depend backwards": Trap(A + B, colocate_sets(*map(resource_set, "AB")) + ban("A"), NONE, "B"),
    "unordered set binds nothing": Trap(
        A + B, colocate_sets(resource_set("A", "B", sequential="false")) + SPLIT, NONE, "A@n2 B@n1"
    ),
    "no score binds nothing": Trap(A + B, colocation("A", "B", None) + SPLIT, NONE, "A@n2 B@n1"),
    "1000000 is mandatory": Trap(A + B, colocation("A", "B", 1000000) + ban("B"), NONE, ""),
    "999999 is a preference": Trap(A + B, colocation("A", "B", 999999) + ban("B"), NONE, "A"),
    "INFINITY fails over": Trap(A, location("A", "n1", "INFINITY"), LOSS, "A@n2"),
    "stickiness outweighs a score": Trap(STICKY[0], location("A", "n1", 50), RETURN, "A@n2"),
    "a score outweighs stickiness": Trap(STICKY[0], location("A", "n1", 250), RETURN, "A@n1"),
    "stickiness adds up": Trap(group("G", *STICKY), location("G", "n1", 250), RETURN, "A@n2 B C"),
    "a member places its group": Trap(GROUP, location("B", "n1", 50), RETURN, "A@n1 B@n1"),
    "a member's ban": Trap(GROUP, location("B", "n2"), LOSS, "A@n2", "A down: fails-with shared-ban"),
    "scores hold with colocation": Trap(A + B, A_WITH_B + SPLIT, RETURN, "A@n1 B@n1"),
    "a negative score forbids": Trap(A, location("A", "n2", -50), LOSS, ""),
    "negative scores spare the primary": Trap(A + B, A_WITH_B + ban("A").replace("INFINITY", "50"), NONE, "B"),
    "order after a disabled member": Trap(
        group("G", A, DISABLED_B) + C, order("B", "C", symmetrical="false"), NONE, "A", A_IGNORED
    ),
    "order before a disabled member": Trap(
        group("G", A, DISABLED_B) + C, order("A", "C"), NONE, "A C", f"{A_IGNORED}; C down: fails-with unmanaged"
    ),
    "apart stops the survivor": Trap(
        A + B, colocation("A", "B", "-INFINITY") + SPLIT, LOSS, "B@n2", "A runs: apart; B down: apart"
    ),
    "apart if possible": Trap(A + B, colocation("A", "B", -5000), LOSS, "A@n2 B@n2"),
    "more apart than nodes": Trap(A + B + C, colocate_sets(resource_set(*"ABC"), score="-INFINITY"), NONE, "A B"),
    "disabled middle member": Trap(group("G", A, DISABLED_B, C), "", LOSS, "A@n2", A_IGNORED),
    "banned last member": Trap(GROUP, ban("B"), LOSS, "A@n2", A_IGNORED),
    "broken last member": Trap(GROUP, "", BROKEN_B, "A", "A down: fails-with"),
    "broken minor member": Trap(
        group("G", A, dummy("B", critical="false")), "", BROKEN_B, "A@n1", "A down: fails-with"
    ),
    "migration-threshold counts crashes": Trap(dummy("A", migration_threshold=1), "", CRASH_A, "A@n2"),
    "a companion follows later": Trap(
        dummy("A", migration_threshold=1) + B,
        colocation("B", "A"),
        CRASH_A,
        "A@n2 B@n2",
        "B forbidden node: follows-later; B worse node: follows-later",
    ),
    "a dependent moves alone": Trap(
        dummy("A", migration_threshold=1) + B,
        A_WITH_B,
        CRASH_A,
        "A@n2 B@n2",
        "A forbidden node: follows-later; B worse node: follows-later",
    ),
    "threshold on the last node": Trap(
        dummy("A", migration_threshold=1), location("A", "n2"), CRASH_A, "", "A runs: retries"
    ),
    "order before an unordered group": Trap(group("G", LOOSE, A, C) + B, order("B", "G"), BROKEN_B, ""),
    "order after an unordered group": Trap(group("G", LOOSE, A, B) + C, order("G", "C"), Fault("broken", "A"), "B"),
    "score of a loose group": Trap(group("G", LOOSE, A, B), location("G", "n1", 50), RETURN, "A@n1 B@n1"),
    "colocation with a loose group binds nothing": Trap(
        group("G", LOOSE, B, C) + A, colocation("A", "G") + SPLIT + location("C", "n1", 100), NONE, "A@n2 B@n1 C@n1"
    ),
    "a plain resource is never promoted": Trap(
        A + B,
        xml("rsc_location", rsc="A", node="n2", score="-INFINITY", role="Promoted")
        + colocation("A", "B", with_rsc_role="Promoted")
        + SPLIT,
        NONE,
        "A@n2 B@n1",
    ),
    "ids are kept": Trap(dummy("Web_Site.1"), "", NONE, "Web_Site.1"),
    "a companion outweighs a negative score": Trap(
        A + group("G", B, C),
        colocation("C", "A") + location("A", "n2", 250) + location("B", "n2", -50),
        NONE,
        "A@n2 B@n1",
        "A down: unmanaged; B down: fails-with unmanaged",
    ),
}
QUICK = ("order restarts across nodes", "one set depends forwards", "two sets depend backwards", "a member's ban")


@pytest.mark.parametrize("name", [it if it in QUICK else pytest.param(it, marks=pytest.mark.slow) for it in TRAPS])
def test_trap(name: str) -> None:
    trap = TRAPS[name]
    comparison = compare(trap.resources, trap.constraints)
    nodes = comparison.ask_pacemaker(trap.fault).nodes
    outcome = [f"{it}@{node}" if f"{it}@" in trap.outcome else it for it, node in sorted(nodes.items())]
    assert outcome == trap.outcome.split()
    explained = comparison.explain(trap.fault).items()
    deviations = sorted(f"{it.resource} {it.kind}: {' '.join(sorted(codes))}" for it, codes in explained)
    assert "; ".join(deviations) == trap.deviations


@pytest.mark.slow
def test_opt_in_cluster_runs_resources_only_where_they_have_a_score() -> None:
    comparison = compare(A + B, location("A", "n1", 0), symmetric_cluster="false")
    assert comparison.booted.nodes == comparison.run_hacore(NONE).nodes == {"A": "n1"}
    assert comparison.ask_pacemaker(LOSS).nodes == comparison.run_hacore(LOSS).nodes == {}


def test_ping_that_fails_everywhere_is_a_stated_difference() -> None:
    ping = clone("pings", primitive("ping", "ocf:pacemaker:ping", host_list="192.0.2.1"))
    comparison = compare(A + ping, location_rule("A", "-INFINITY", attribute="pingd", operation="not_defined"))
    assert "A" not in comparison.booted.nodes
    check = {"command": "ping -c 1 -W 2 -- 192.0.2.1"}
    assert comparison.result.rules == {"ping": {"type": "node-check", "resources": ["ocf:A"], "check": check}}
    assert any("runs on if it fails everywhere" in remark.text for remark in comparison.result.remarks)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("constraints", "fault", "kind"),
    [
        (order("B", "A") + SPLIT, CRASH_B, "not restarted"),
        (location("A", "n2"), LOSS, "runs"),
        (location("A", "n1", 50), RETURN, "worse node"),
    ],
    ids=range(3),
)
def test_the_comparison_notices_missing_rules(constraints: str, fault: Fault, kind: str) -> None:
    assert kind in find_deviations_without_rules(constraints, fault)


def test_the_comparison_notices_a_missing_start_order() -> None:
    """Without rules, the services start in some order, which cannot be both of these."""
    orders = order("A", "B") + order("B", "C"), order("C", "B") + order("B", "A")
    assert any("early" in find_deviations_without_rules(constraints, NONE) for constraints in orders)


def find_deviations_without_rules(constraints: str, fault: Fault) -> set[str]:
    comparison = compare(A + B + C, constraints)
    comparison.result.rules.clear()
    return {deviation.kind for deviation, codes in comparison.explain(fault).items() if not codes}
