"""For generated CIBs, hacore must do what Pacemaker does, unless the import has stated that very difference."""

from __future__ import annotations

import pytest
from hypothesis import HealthCheck, Phase, assume, event, given, note, settings
from hypothesis import strategies as st

from tests.support.cibs import colocation, dummy, group, location, make_cib, meta, order, resource_set, xml
from tests.support.needs import needs
from tests.system.importing.oracle import Comparison

pytestmark = [needs("crm_simulate"), pytest.mark.slow]


def rarely(*values: object) -> st.SearchStrategy[object]:
    return st.sampled_from([None] * 5 * len(values) + [*values])


@st.composite
def constraints(draw: st.DrawFn, names: list[list[str]], nodes: list[str]) -> str:
    """Draw a constraint. ``names`` has the ids in each top-level resource; later ones depend on earlier ones."""
    chosen = sorted(draw(st.sets(st.sampled_from(range(len(names))), min_size=2, max_size=3)))
    first, then, *_ = ids = [draw(st.sampled_from(names[index])) for index in chosen]
    sequential = draw(rarely("false"))
    score = draw(st.sampled_from(["INFINITY", "INFINITY", 1000000, "-INFINITY", -5000]))
    match draw(
        st.sampled_from(["stack", "location", "order", "colocation", "location", "order set", "colocation set"])
    ):
        case "stack":
            return colocation(then, first) + order(first, then)
        case "location":
            scores = st.sampled_from([50, 250, "-INFINITY", 100, "INFINITY", "-INFINITY", -50])
            return location(draw(st.sampled_from(ids)), draw(st.sampled_from(nodes)), draw(scores))
        case "order":
            return order(first, then, kind=draw(rarely("Optional")), symmetrical=draw(rarely("false")))
        case "colocation":
            return colocation(then, first, score)
        case kind:
            cut = draw(st.integers(1, len(ids)))
            sets = [resource_set(*part, sequential=sequential) for part in (ids[:cut], ids[cut:]) if part]
            return xml("rsc_order", *sets) if kind == "order set" else xml("rsc_colocation", *sets[::-1], score=score)


@st.composite
def cibs(draw: st.DrawFn) -> str:
    nodes = ["n1", "n2", "n3"][: draw(st.integers(2, 3))]
    resources, names = [], []
    for letter in "ABC"[: draw(st.integers(2, 3))]:
        members = [f"{letter}{number}" for number in range(draw(st.sampled_from([1, 1, 2, 3])))]
        options = st.fixed_dictionaries({"target_role": rarely(None, "Stopped"), "migration_threshold": rarely(1, 2)})
        primitives = [dummy(name, **draw(options)) for name in members]
        is_group = len(members) > 1
        resources.append(group(letter, *primitives) if is_group else primitives[0])
        names.append([letter, letter, *members] if is_group else members)
    rules = draw(st.lists(constraints(names, nodes), min_size=1, max_size=4))
    if symmetric := draw(rarely("false")):
        rules += [location(ids[0], node, 0) for ids in names for node in nodes if not draw(rarely(True))]
    stickiness = draw(st.sampled_from([100, None, "INFINITY"]))
    defaults = xml("rsc_defaults", meta(resource_stickiness=stickiness), id=None)
    return make_cib(
        "".join(resources), "".join(rules), defaults, len(nodes), stonith_enabled="false", symmetric_cluster=symmetric
    )


@settings(max_examples=40, phases=[Phase.generate], suppress_health_check=[HealthCheck.too_slow])
@given(cibs())
@pytest.mark.search
def test_every_deviation_from_pacemaker_is_stated(cib: str) -> None:
    comparison = Comparison(cib)
    note(comparison.result.render())
    assume(all(remark.code != "conflict" for remark in comparison.result.remarks))  # Pacemaker may never settle then
    for fault in comparison.list_faults():
        for deviation, codes in comparison.explain(fault).items():
            assert codes, f"after {fault}: {deviation}"
            event(f"stated: {min(codes)}")
