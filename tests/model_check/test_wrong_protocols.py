"""The catalogue of wrong protocols covers each property. `make mutants` checks that each entry violates its own."""

import re
from dataclasses import replace

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.properties import EXITS_ON_REQUEST, ONLY_ON_REQUEST, ROUNDS_END
from hacore.core.protocol.table import Fact
from hacore.core.protocol.tables import crm_table, lrm_table
from model_check.checks.table_models import PMXCFS_MODEL, RESTARTS_MODEL, TABLE_MODELS, SeparateModel
from model_check.models.configs import QUICK_CONFIGS
from model_check.models.hold_use import EXPLORED_HOLDS, build_hold_model
from model_check.models.liveness import DEFAULT_PROPERTIES
from model_check.models.properties import NO_NEEDLESS_RESET, SAFETY_PROPERTIES
from model_check.pve_rows.substitution import without_store_checks
from model_check.report.outcome import Verdict
from model_check.wrong_protocols.catalogue import WRONG_PROTOCOLS, WRONG_PROTOCOLS_BY_NAME, two_nodes
from model_check.wrong_protocols.wrong_protocol import WrongProtocol
from tests.support.repository import ROOT

PROVED = [wrong for wrong in WRONG_PROTOCOLS if isinstance(wrong.config, SeparateModel) and wrong.config.proved_size]


def test_each_property_has_a_wrong_protocol() -> None:
    claimed = {prop.name for prop in (*SAFETY_PROPERTIES, NO_NEEDLESS_RESET)}
    claimed |= {prop.name for prop in (ROUNDS_END, EXITS_ON_REQUEST, ONLY_ON_REQUEST)}
    claimed |= {prop.name for prop in DEFAULT_PROPERTIES}
    for model in (*TABLE_MODELS, PMXCFS_MODEL, RESTARTS_MODEL):
        claimed |= model.build(TABLES).invariants.keys()
    claimed |= build_hold_model(EXPLORED_HOLDS, TABLES).invariants.keys()
    assert {wrong.violates for wrong in WRONG_PROTOCOLS} == claimed


def test_names_are_unique() -> None:
    assert len(WRONG_PROTOCOLS_BY_NAME) == len(WRONG_PROTOCOLS)


def test_changed_rows_exist_and_differ_from_hacores() -> None:
    """After a change of such a row, update the catalogue, and run `make mutants`."""
    assert [it.name for it in WRONG_PROTOCOLS if (it.rows or it.edit) and it.build_tables() == TABLES] == []


def test_pages_cite_only_entries_that_exist() -> None:
    files = {ROOT / "CONTRIBUTING.md", *ROOT.glob("*/README.md"), *ROOT.glob("docs/**/*.md")}
    pages = " ".join(file.read_text() for file in files)
    cited = set(re.findall(r"(?:`|protocol )mutants (\w[\w.]*)", pages)) - {"NAME"}
    known = [f"{name}.".replace(":", ".") for name in WRONG_PROTOCOLS_BY_NAME]
    assert "lease.not_all" in cited
    assert [name for name in cited if not any(it.startswith(f"{name}.") for it in known)] == []


@pytest.mark.slow
@pytest.mark.parametrize("wrong", PROVED, ids=lambda wrong: wrong.name)
def test_proof_of_a_separate_model_fails_too(wrong: WrongProtocol) -> None:
    assert isinstance(wrong.config, SeparateModel)
    assert wrong.config.prove(wrong.build_tables()).verdict is Verdict.NOT_PROVED


@pytest.mark.thorough
def test_checked_configuration_notices_a_fault_that_needs_a_batch() -> None:
    wrong = WRONG_PROTOCOLS_BY_NAME["start.rest_of_batch"]
    config = next(config for config in QUICK_CONFIGS if config.name == "batch")
    assert replace(wrong, config=config).find_violation()
    assert not replace(wrong, config=replace(config, events=config.events.replace("batches", ""))).find_violation()


@pytest.mark.slow
@pytest.mark.parametrize("violates", ["SingleOwner", "FenceBeforeRecover"])
@pytest.mark.parametrize(
    "kept",
    [(lrm_table.LOCK_AVAILABLE,), (lrm_table.NO_FENCE_MARK,), (crm_table.BASIS_CURRENT,), ()],
    ids=["lock", "mark", "basis", "none"],
)
def test_each_of_three_safeguards_protects_the_evidence(kept: tuple[Fact, ...], violates: str) -> None:
    """An LRM cannot take a lock held for fencing, it sees the fence mark, and the store checks that lock when recovery
    is written."""
    takes = tuple(fact for fact in (lrm_table.LOCK_AVAILABLE, lrm_table.NO_FENCE_MARK) if fact not in kept)
    writes = tuple(fact for fact in (crm_table.BASIS_CURRENT,) if fact not in kept)
    rows = (
        without_store_checks("lrm.wait.take_lock", *takes)
        | without_store_checks("lrm.lost.take_lock", *takes)
        | without_store_checks("crm.master.write", *writes)
    )
    wrong = WrongProtocol("evidence", "", violates, two_nodes("suspect", faulty_nodes=2), rows)
    assert (wrong.find_violation() is None) == bool(kept)
