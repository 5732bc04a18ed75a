"""A variant says what its own facts and actions mean, and may replace a property."""

from __future__ import annotations

from pathlib import Path

import pytest

from hacore.core.protocol.notation import device_action, local_action, read_fact, store_action
from hacore.core.protocol.tables import FENCED, lrm_table
from hacore.core.protocol.tables.service_table import SERVICE
from model_check.cache import ResultCache
from model_check.checks.liveness import check_liveness
from model_check.checks.runner import CheckRun, Level, TableSource
from model_check.checks.safety import explore_config
from model_check.checks.table_loader import TableFileError, load_tables
from model_check.language.expr import fields_read
from model_check.models import build_cluster_model
from model_check.models.configs import guarded_config
from model_check.models.liveness import STARTABLE_RUNS
from model_check.proof.theorem import build_model, list_invariants
from model_check.report.claims import describe_proved
from model_check.report.outcome import Verdict
from model_check.variant import (
    LRM_ENDS,
    NODE_ENDS,
    Duration,
    Invariant,
    Meaning,
    Variant,
    implies,
    is_ahead,
    now_plus,
    outlasts,
)
from tests.model_check.changed_tables import change_row
from tests.support.protocol_command import run_protocol
from tests.support.repository import ROOT
from tests.support.variant_tutorial import save_files

READY = read_fact("READY", "It is ready.")
RESERVATION = (ROOT / "docs/examples/reservation.py").read_text()
EXTENDS_LAPSED_LEASE = "ite(may_extend,", "ite(may_extend | True,"
ONE_NODE = guarded_config("small", "suspect crash", nodes=1)


def write_edited(source: str, directory: Path, old: str = "", new: str = "") -> Path:
    assert old in source
    path = directory / "edited.py"
    path.write_text(source.replace(old, new) if old else source)
    return path


def read_leased_address(directory: Path) -> str:
    save_files(directory)
    return (directory / "leased.py").read_text()


def make_variant(meaning: Meaning, row: str, **changes: object) -> Variant:
    return Variant(*change_row(row, **changes).values(), meanings=[meaning])


def list_writers(variant: Variant, field: str) -> set[str]:
    """Return the names of the proof's steps that write a field."""
    actions = build_model(variant).actions
    return {action.name for action in actions if any(update.field.name == field for update in action.updates)}


def make_noting_meaning(*occasions: object, **options: object) -> Meaning:
    meaning = Meaning("It notes something.")
    meaning.flag("noted", "n", "It is noted.")

    @meaning.on(*occasions, **options)
    def note(c, n):
        c.noted[n] = True

    return meaning


# ------------------------------------------------------------------------------------------------- the two examples


@pytest.mark.slow
@pytest.mark.once
def test_reservation_is_proved_under_the_name_of_its_own_property(tmp_path: Path) -> None:
    junit, html = tmp_path / "report.xml", tmp_path / "report.html"
    path = ROOT / "docs/examples/reservation.py"
    answer = run_protocol("check", "--quick", "--tables", path, "--junit", junit, "--html", html)
    assert answer.exit_code == 0, answer.output
    for report in (answer.output, junit.read_text(), html.read_text()):
        assert "OneWriter, in place of SingleOwner" in report
        assert "A disk accepts only the writes of nodes" in report
        assert "No service runs on two nodes" not in report


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("c.when(~c.has_key[n, s], ~has_anything(c, n, s))", "c.when(~c.has_key[n, s])"),
        ("is_locked_out(c, c.node_of[s], s) & ", ""),
    ],
    ids=["a running copy registers again", "the master does not wait"],
)
def test_wrong_reservation_has_a_run(old: str, new: str, tmp_path: Path) -> None:
    variant = load_tables(write_edited(RESERVATION, tmp_path, old, new))
    assert explore_config(ONE_NODE, variant).violations[0].property == "FenceBeforeRecover"


@pytest.mark.thorough
def test_leftover_that_can_write_violates_the_variants_own_property(tmp_path: Path) -> None:
    """hacore's properties disregard this copy, so only the replacement can show the harm."""
    path = write_edited(RESERVATION, tmp_path, "return c.runs[n, s] & c.has_key[n, s]", "return c.runs[n, s]")
    (violation,) = explore_config(guarded_config("two", "suspect"), load_tables(path)).violations
    assert (violation.property, violation.sentence) == ("OneWriter", "No service can write to its disk from two nodes.")


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("c.wait_end[n] = now_plus(WAIT_S)", "pass"),
        ('Duration("lease_s", 1)', 'Duration("lease_s", 2)'),
        EXTENDS_LAPSED_LEASE,
    ],
    ids=["the wait is not restarted", "the wait is too short", "a lapsed address returns"],
)
def test_wrong_lease_has_a_run(old: str, new: str, tmp_path: Path) -> None:
    source = read_leased_address(tmp_path).replace("invariants=[WAIT_OUTLASTS_LEASE],", "")
    source = source.replace("LEASE.assume(WAIT_S, at_least=[LEASE_S])", "")
    config = guarded_config("lost", "suspect time_passes", nodes=1, watchdog=2, lock=3)
    assert explore_config(config, load_tables(write_edited(source, tmp_path))).verdict is Verdict.PASSED
    check = explore_config(config, load_tables(write_edited(source, tmp_path, old, new)))
    assert check.violations[0].property == "FenceBeforeRecover"


@pytest.mark.thorough
def test_result_of_a_right_meaning_is_not_reused_for_a_wrong_one(tmp_path: Path) -> None:
    verdicts = []
    for edit in (("", ""), ("is_locked_out(c, c.node_of[s], s) & ", "")):
        run = CheckRun(Level.QUICK, TableSource(write_edited(RESERVATION, tmp_path, *edit)), None, ResultCache())
        verdicts += [check.verdict for check in run.run([job for job in run.list_jobs() if job.name == "disarm one"])]
    assert verdicts == [Verdict.PASSED, Verdict.SAFETY]


@pytest.mark.thorough
def test_step_is_marked_if_it_rests_on_a_fact_without_a_meaning(tmp_path: Path) -> None:
    wrong = write_edited(read_leased_address(tmp_path), tmp_path, *EXTENDS_LAPSED_LEASE)
    config = guarded_config("lost", "suspect time_passes", nodes=1)
    marked = []
    for path in (tmp_path / "early.py", wrong):
        (violation,) = explore_config(config, load_tables(path)).violations
        marked.append([step.fired[-1] for step in violation.steps if "OPEN: LEASE_OVER" in step.sentence])
    assert marked == [["service.fence.lease_over"], []]


def test_result_names_each_property_that_is_weaker_than_hacores(tmp_path: Path) -> None:
    lines = list(describe_proved(load_tables(write_edited(read_leased_address(tmp_path), tmp_path))))
    weakened = {line.split()[1].rstrip(",") for line in lines if "except for leftovers" in line}
    assert weakened == {"FenceBeforeRecover", "NodeGuarded", "OnePlace", "NoLateWrite"}
    assert "  - wait_s >= lease_s" in lines


def test_replacement_of_a_property_that_is_only_explored_is_not_called_proved() -> None:
    replaces = {
        name: Invariant(f"My{name}", "It is so.", lambda c, n: c.armed[n]) for name in ("NoNeedlessReset", "Shield")
    }
    assert list(describe_proved(Variant(replaces=replaces)))[-2:] == [
        "  - MyShield, in place of Shield: It is so.",
        "Left to the explorations: MyNoNeedlessReset, in place of NoNeedlessReset: It is so.",
    ]


# ----------------------------------------------------------------------------------------------- facts and effects


def test_fact_has_its_formula_and_is_false_where_its_mechanism_is_left_out() -> None:
    meaning = Meaning("It gets ready.", only_with="crash")
    meaning.flag("ready", "s", "It is ready.")
    meaning.fact(READY)(lambda c, s: c.ready[s])
    variant = make_variant(meaning, "service.fence.fenced", guard=FENCED & READY)
    name = "crm.master.choose_changes service.fence.fenced"
    (decision,) = (action for action in build_cluster_model(ONE_NODE, variant).actions if action.name == name)
    assert "ready" in fields_read(decision.guard)
    without = build_cluster_model(guarded_config("other", "suspect"), variant)
    assert name not in [action.name for action in without.actions]


def test_effect_extends_the_successes_of_an_action_or_one_outcome() -> None:
    successes = list_writers(Variant(meanings=[make_noting_meaning(lrm_table.RENEW_LOCK)]), "noted")
    assert successes == {"lrm.active.renew_lock", "lrm.maintenance.renew_lock"}
    meaning = make_noting_meaning(lrm_table.RENEW_LOCK, outcome="(unanswered)")
    assert list_writers(Variant(meanings=[meaning]), "noted") == {f"{name} (unanswered)" for name in successes}


def test_effect_extends_each_end_of_a_node_or_of_its_lrm() -> None:
    with_node = list_writers(Variant(meanings=[make_noting_meaning(NODE_ENDS)]), "noted")
    assert with_node == {name for name in list_writers(Variant(), "reset_needed") if name.startswith("world.")}
    with_lrm = list_writers(Variant(meanings=[make_noting_meaning(LRM_ENDS)]), "noted")
    assert with_lrm == with_node | {"world.lrm_dies", "world.lrm_starts"}


@pytest.mark.parametrize(
    ("action", "failures"),
    [
        (local_action("RING", "Ring."), []),
        (device_action("RING", "Ring."), ["(fails)"]),
        (store_action("RING", "Ring."), ["(refused)"]),
    ],
)
def test_new_action_outside_the_process_can_fail(action, failures: list[str]) -> None:
    variant = make_variant(make_noting_meaning(action), "lrm.active.done", do=(action,))
    names = [step.name for step in build_model(variant).actions if step.row == "lrm.active.done"]
    assert {name.partition(" (policy")[0] for name in names} == {
        "lrm.active.done",
        *(f"lrm.active.done {it}" for it in failures),
    }


def test_masters_action_on_a_device_is_no_part_of_its_transaction() -> None:
    ring = device_action("RING", "Ring.")
    variant = make_variant(make_noting_meaning(ring), "service.fence.wait", do=(ring,))
    write = "crm.master.write service.fence.wait"
    assert list_writers(variant, "noted") == {write, f"{write} (unanswered)", f"{write} (refused)"}
    assert list_writers(variant, "state") >= {f"{write} (fails)"}
    assert f"{write} (refused)" not in list_writers(variant, "state")


@pytest.mark.thorough
@pytest.mark.parametrize("is_fair", [True, False])
def test_row_may_wait_for_an_event_only_if_that_is_fair(*, is_fair: bool) -> None:
    meaning = Meaning("It gets ready.")
    meaning.flag("ready", "s", "It is ready.")
    meaning.fact(READY)(lambda c, s: c.ready[s])

    @meaning.event(is_fair=is_fair)
    def service_gets_ready(c, s):
        c.when(~c.ready[s])
        c.ready[s] = True

    rows = [SERVICE.by_id["service.new.start"], SERVICE.by_id["service.new.stop"]]
    table = SERVICE.replace_rows({row.id: SERVICE.copy_row(row.id, guard=row.guard & READY) for row in rows})
    check = check_liveness(STARTABLE_RUNS, Variant(table, meanings=[meaning]))
    assert check.verdict is (Verdict.PASSED if is_fair else Verdict.LIVENESS)


@pytest.mark.thorough
@pytest.mark.parametrize("holds_time", [True, False])
def test_event_meets_a_deadline_if_time_waits_for_it(*, holds_time: bool) -> None:
    delay = Duration("delay_s", 2)
    meaning = Meaning("A bell rings in time.")
    meaning.choice("bell", "n", "The state of the bell.", ["silent", "due"])
    meaning.timer("due_at", "n", "When it must have rung.", delay)
    meaning.counter("rings", "n", "How often it has rung.", limit=1)

    @meaning.event()
    def bell_is_set(c, n):
        c.bell[n] = "due"
        c.due_at[n] = now_plus(delay)

    @meaning.event()
    def bell_rings(c, n):
        c.when(c.bell[n] == "due")
        c.bell[n] = "silent"
        c.rings[n] = c.rings[n].next()

    if holds_time:
        meaning.on("time_passes")(lambda c: c.when(c.every(lambda n: (c.bell[n] != "due") | outlasts(c.due_at[n]))))
    in_time = Invariant("InTime", "", lambda c, n: implies(c.bell[n] == "due", is_ahead(c.due_at[n])))
    check = explore_config(
        guarded_config("time", "time_passes", nodes=1), Variant(meanings=[meaning], invariants=[in_time])
    )
    assert [violation.property for violation in check.violations] == ([] if holds_time else ["InTime"])


def test_replaced_property_or_invariant_is_neither_proved_nor_assumed() -> None:
    replaces = {name: Invariant(f"My{name}", "", lambda c, n: c.armed[n]) for name in ("AckOnce", "Shield")}
    names = list_invariants(build_model(Variant(replaces=replaces))).keys()
    assert names ^ list_invariants(build_model()).keys() == {"AckOnce", "Shield", "MyAckOnce", "MyShield"}


# -------------------------------------------------------------------------------------------------------- mistakes

TIMER = 'KEYS.timer("end", "n", "", Duration("a_s", 1))\n'
MISTAKES = {
    'KEYS.flag("runs", "n", "")': "there is already a field runs",
    'KEYS.flag("when", "n", "")': "a field cannot be called 'when'",
    'KEYS.flag("my key", "n", "")': "a field cannot be called 'my key'",
    'KEYS.flag("mine", "The node has it.", "n")': "write a letter per index",
    'KEYS.reference("mine", "n", "", to="node")': "write a letter per index",
    'KEYS.timer("end", "n", "", "lease_s")': "'lease_s' is neither a Duration nor one of watchdog_s",
    'KEYS.timer("end", "n", "", Duration("reset_s", 1))': "there are two durations reset_s",
    'KEYS.timer("end", "n", "", Duration("a_s", 0.5))': "a whole number of ticks",
    TIMER + 'KEYS.assume(Duration("a_s", 2), at_least=[])': "there are two durations a_s",
    'KEYS.assume(Duration("a_s", 1), at_least=["lock_ttl_s"])': "a_s >= lock_ttl_s, but these are 1 and 2 ticks",
    'KEYS.assume("watchdog_s", at_least=["lock_ttl_s"])': "it assumes watchdog_s >= lock_ttl_s",
    "KEYS.fact(FENCED)(lambda c: True)": "FENCED already has hacore's meaning",
    "KEYS.fact(PREEMPTED)(lambda c: True)": "PREEMPTED has 2 meanings",
    'KEYS.fact(device_fact("OTHER", "It is so."))(lambda c: True)': "OTHER has a meaning, but no row uses it",
    "KEYS.facts[0] = PREEMPTED, lambda c, n: c.armed[n]": "the meaning of PREEMPTED can have only the parameters c, s",
    "KEYS.facts[0] = PREEMPTED, lambda c, s: c.state[s]": "need truth values",
    "KEYS.facts[0] = PREEMPTED, lambda c, s: c.keys[s]": r"edited.py:\d+: LangError: the model has no field keys",
    "KEYS.facts[0] = PREEMPTED, lambda c, s: print(s)": "the meaning of PREEMPTED returns nothing",
    "KEYS.on(START_PART)(lambda c: None)": "START_PART belongs to the table part, but meanings apply only to",
    'KEYS.on("node_crash")(lambda c: None)': "'node_crash' is neither an action nor one of .*node_crashes",
    'KEYS.on(PREEMPT, outcome="(fails)")(lambda c: None)': "PREEMPT has no outcomes",
    'KEYS.on(RENEW_LOCK, outcome="unanswered")(lambda c: None)': "'unanswered' is none of the outcomes",
    "KEYS.on(PREEMPT)(remove_key)": "has_key is written twice",
    "KEYS.event()(node_registers_key)": "there are two events node_registers_key",
    'KEYS.event(only_with="storm")(remove_key)': "only_with='storm' is no event",
    "KEYS.event(remove_key)": "takes 1 positional argument",
    "KEYS.on(RENEW_LOCK)(lambda c, node: None)": "an effect on RENEW_LOCK can have only the parameters c, n",
    "KEYS.on(FREE_LOCK)(lambda c, s: None)": "an effect on FREE_LOCK can have only the parameters c, m, n",
    'KEYS.on("crm_dies")(lambda c, n: None)': "an effect on crm_dies can have only the parameters c, m",
    "KEYS.on(WRITE_CHANGES)(lambda c: None)": "WRITE_CHANGES stands for many rows",
    "KEYS.on(RENEW_LOCK)(lambda c, n: c.armed[n])": "returns a value, which would be ignored",
    "KEYS.event()(lambda c, n: c.armed[n])": "returns a value, which would be ignored",
    "KEYS.event()(lambda c, host: None)": "the parameter host must begin with one of n, k",
    "KEYS.facts[0] = PREEMPTED, lambda c, s: c.when(c.registered[s]) or True": "nor use c.when",
    "KEYS.facts[0] = PREEMPTED, lambda c: c.state == 'fence'": r"c.state needs its index: write c.state\[s\]",
    "KEYS.facts[0] = PREEMPTED, lambda c: c.state != 'fence'": "c.state needs its index",
    'KEYS.flag("Node", "n", "")': "a field cannot be called 'Node'",
    'OTHER = Meaning("")': "the variant lacks the meaning OTHER",
    "REPLACES['AckOnce'] = Invariant('SourceLeftEmpty', '', writes)": "already an invariant SourceLeftEmpty",
    "REPLACES = {}": "say what holds instead",
    "REPLACES['OneOwner'] = Invariant('Mine', '', writes)": "no property or invariant 'OneOwner' to replace",
}


@pytest.mark.parametrize(("code", "message"), MISTAKES.items())
def test_mistake_in_a_meaning_is_named(code: str, message: str, tmp_path: Path) -> None:
    imports = (
        "from hacore.core.protocol.tables import FENCED\n"
        "from hacore.core.protocol.tables.lrm_table import RENEW_LOCK\n"
        "from hacore.core.protocol.tables.crm_table import WRITE_CHANGES\n"
        "from hacore.core.protocol.tables.node_table import FREE_LOCK\n"
        "from hacore.core.protocol.tables.part_table import START_PART\n"
        "from model_check.variant import Duration\n"
        "REPLACES = {'SingleOwner': ONE_WRITER}\n"
    )
    source = RESERVATION.replace('replaces={"SingleOwner": ONE_WRITER}', "replaces=REPLACES")
    with pytest.raises(TableFileError, match=message):
        load_tables(write_edited(source, tmp_path, "VARIANT = ", f"{imports}{code}\nVARIANT = "))


def test_upgrade_is_refused_because_the_old_version_lacks_the_mechanism(tmp_path: Path) -> None:
    path = write_edited(RESERVATION, tmp_path)
    answer = run_protocol("check", "--quick", "--tables", path, "--upgrade", ROOT / "spec/releases/0.4.0.json")
    assert answer.exit_code == 2
    assert "same meanings" in answer.output
