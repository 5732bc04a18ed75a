"""How the stored documents are read, and what a plan for the owner records rests on."""

import pytest
from msgspec.structs import replace

from hacore.core.documents.document_keys import FORMAT_KEY, MEMBERS, OWNERS, RESOURCES
from hacore.core.documents.migrations import FORMAT
from hacore.core.documents.resources import Resource
from hacore.core.protocol.table import ALWAYS
from hacore.interlock.locks import FENCING_OWNER, Lock, agent_lock_key
from hacore.interlock.owner_table import MINE, MOVING, OWNER, OWNER_FENCED
from hacore.interlock.owners import ABSENT, OwnerRecord, Owners, read_owners
from hacore.interlock.records import Knowledge, RecordPlanner, Wishes, has_records, read_homes
from tests.unit.interlock.interlock_bench import DB, NODES, WEB

FREE = OwnerRecord("free")
GUARDED = OwnerRecord("guarded", "a", since=2)
FROZEN = OwnerRecord("frozen", "a", since=2)
MASTER = Knowledge()
GUARDING = Knowledge("a", is_guarding=True)
NO_WISHES = Wishes()
RUN = Wishes(frozenset({WEB}))


def plan(site, record, knowledge=MASTER, wishes=NO_WISHES):
    """Write what the table makes of this record of WEB, and return the change."""
    if record != ABSENT:
        site.put_record(record)
    snapshot = site.snapshot
    change = RecordPlanner(snapshot, read_owners(snapshot), read_homes(snapshot), knowledge, wishes).plan(OWNER, [WEB])
    site.store.transact(change.checks, change.to_writes())
    assert read_owners(site.snapshot) == change.owners
    return change


@pytest.mark.parametrize("value", [None, [], {"services": {}}, {"awaited": [], "services": {WEB: {"state": "odd"}}}])
def test_invalid_document_has_no_records_and_awaits_all_nodes(site, value):
    site.store.transact({}, {OWNERS: value})
    assert read_owners(site.snapshot) == Owners(NODES, {})


def test_records_of_a_node_exclude_those_that_only_offer_it_a_service():
    owners = Owners([], {WEB: replace(GUARDED, target="b"), DB: FREE})
    assert ([*owners.select("a")], [*owners.select("b")]) == ([WEB], [])


@pytest.mark.parametrize(("stored", "expected"), [(None, False), ({"number": 2}, False), ({"number": FORMAT}, True)])
def test_records_begin_with_the_format_that_locks_out_the_previous_release(site, stored, expected):
    site.store.transact({}, {FORMAT_KEY: stored, OWNERS: None})
    assert has_records(site.snapshot) is expected


def test_homes_are_read_from_what_the_commands_store(site):
    site.put(RESOURCES, {WEB: Resource("a"), DB: Resource("b", state="ignored")})
    assert read_homes(site.snapshot) == {WEB: "a"}


@pytest.mark.parametrize(
    ("value", "homes"), [(None, {}), ("damaged", None), ({WEB: 7}, {WEB: ""}), ({WEB: {"node": 7}}, {WEB: ""})]
)
def test_invalid_configuration_differs_from_none(site, value, homes):
    site.store.transact({}, {RESOURCES: value})
    assert read_homes(site.snapshot) == homes


@pytest.mark.parametrize("value", ["damaged", {WEB: 7}])
@pytest.mark.parametrize("record", [ABSENT, FREE, GUARDED, FROZEN], ids=lambda record: record.state)
def test_invalid_configuration_changes_no_record(site, value, record):
    site.put(RESOURCES, value)
    assert plan(site, record, Knowledge("a")).owners.services.get(WEB, ABSENT) == record


@pytest.mark.parametrize(
    ("record", "node", "expected"),
    [(FREE, "", "absent"), (FROZEN, "", "absent"), (GUARDED, "", "guarded a"), (GUARDED, "a", "absent")],
)
def test_only_its_node_forgets_a_guarded_record(site, record, node, expected):
    site.configure({})
    plan(site, record, Knowledge(node))
    assert site.describe() == expected


@pytest.mark.parametrize(
    ("record", "expected"),
    [
        (ABSENT, "frozen a"),
        (GUARDED, "free"),
        (replace(GUARDED, target="b"), "frozen b"),
        (FROZEN, "frozen a"),
        (replace(FROZEN, target="b"), "frozen a b"),
    ],
)
def test_fencing_frees_only_what_was_guarded(site, record, expected):
    for node in NODES:
        site.put(agent_lock_key(node), Lock(FENCING_OWNER))
    plan(site, record)
    assert site.describe() == expected


@pytest.mark.parametrize("record", [GUARDED, FROZEN], ids=lambda record: record.state)
@pytest.mark.parametrize("evidence", ["ended", "off"])
def test_evidence_counts_only_for_its_own_stay(site, record, evidence):
    assert plan(site, record, Knowledge("a", **{evidence: {WEB: 1}})).owners.services == {WEB: record}
    assert plan(site, record, Knowledge("a", **{evidence: {WEB: 2}})).owners.services == {WEB: FREE}


@pytest.mark.parametrize("record", [GUARDED, FROZEN], ids=lambda record: record.state)
def test_evidence_about_the_source_does_not_count_for_the_target(site, record):
    plan(site, replace(record, target="b"), Knowledge(off={WEB: 2}))
    assert site.describe() == "frozen b"


def test_each_stay_has_a_new_stamp(site):
    stamps = [plan(site, FREE, GUARDING, RUN).owners.services[WEB].since for _ in range(2)]
    assert 0 < stamps[0] < stamps[1]


def test_freeze_thaw_and_offer_keep_the_stamp(site):
    assert plan(site, GUARDED, GUARDING, Wishes(is_closing=True)).owners.services == {WEB: FROZEN}
    change = plan(site, FROZEN, GUARDING, Wishes(move={WEB: "b"}))
    assert change.owners.services == {WEB: replace(GUARDED, target="b")}
    assert (change.startable, change.movable) == (set(), {WEB: "b"})


@pytest.mark.parametrize("target", ["", "a"])
def test_move_needs_another_node(site, target):
    change = plan(site, GUARDED, GUARDING, Wishes(move={WEB: target}))
    assert (site.describe(), change.movable) == ("guarded a", {})


def test_change_rests_on_the_own_lock_and_on_that_of_the_node_that_loses_a_record(site):
    assert plan(site, GUARDED).checks.keys() == {OWNERS, RESOURCES}
    fenced = site.put(agent_lock_key("a"), Lock(FENCING_OWNER))
    own = site.put(agent_lock_key("b"), Lock("b"))
    change = plan(site, GUARDED, Knowledge("b", is_guarding=True), RUN)
    assert (site.describe(), change.startable) == ("guarded b", {WEB})
    assert (change.checks[agent_lock_key("a")], change.checks[agent_lock_key("b")]) == (fenced, own)


def test_node_is_awaited_until_it_has_written_or_has_left(site):
    site.remove(OWNERS)
    assert plan(site, ABSENT).owners.awaited == NODES
    assert plan(site, ABSENT, Knowledge("a")).owners.awaited == ["b", "c"]
    site.put(MEMBERS, ["a", "b", "d"])
    assert plan(site, ABSENT).owners.awaited == ["b"]


def test_plan_leaves_other_records_alone(site):
    site.put_record(FREE, DB)
    assert plan(site, ABSENT).owners.services[DB] == FREE


MOVE = Wishes(move={WEB: "b"})


@pytest.mark.parametrize(
    ("row", "guard", "record", "knowledge", "wishes"),
    [
        ("guarded.release", ALWAYS, OwnerRecord("guarded", "b", since=1), MASTER, NO_WISHES),
        ("guarded.release", ALWAYS, OwnerRecord("guarded", "a", since=1), replace(GUARDING, ended={WEB: 2}), NO_WISHES),
        ("guarded.release", ALWAYS, OwnerRecord("guarded", "a", "b", since=1), replace(GUARDING, ended={WEB: 1}), RUN),
        ("guarded.withdraw", MOVING, OwnerRecord("guarded", "a", "b", since=1), GUARDING, NO_WISHES),
        ("guarded.forget", ALWAYS, OwnerRecord("guarded", "b", since=1), MASTER, NO_WISHES),
        ("guarded.overrule", ~MINE, OwnerRecord("guarded", "b", since=1), GUARDING, RUN),
        ("guarded.run", ALWAYS, OwnerRecord("guarded", "b", since=1), GUARDING, RUN),
        ("guarded.run", ALWAYS, OwnerRecord("guarded", "a", since=1), Knowledge("a"), RUN),
        ("guarded.send", ALWAYS, OwnerRecord("guarded", "c", "b", since=1), GUARDING, MOVE),
        ("frozen.release", OWNER_FENCED, OwnerRecord("frozen", "c", since=1), MASTER, NO_WISHES),
        ("frozen.release", ALWAYS, ABSENT, MASTER, NO_WISHES),
    ],
)
def test_violated_invariant_keeps_the_record_and_allows_nothing(site, *, row, guard, record, knowledge, wishes):
    site.put(agent_lock_key("c"), Lock(FENCING_OWNER).to_document())
    if record != ABSENT:
        site.put_record(record)
    wrong = OWNER.replace_rows(
        {f"owner.{row}": (OWNER.copy_row(f"owner.{row}", guard=guard),), "owner.guarded.pass_on": ()}
    )
    snapshot = site.snapshot
    change = RecordPlanner(snapshot, read_owners(snapshot), read_homes(snapshot), knowledge, wishes).plan(wrong, [WEB])
    assert (change.owners, change.refused) == (read_owners(snapshot), {WEB})
    assert (change.startable, change.movable) == (set(), {})
