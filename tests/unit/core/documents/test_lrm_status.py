"""The status of an LRM: what a damage takes with it, and the forms of the previous release."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from hacore.core.documents.document_codec import dump
from hacore.core.documents.lrm_status import NO_ANSWER, NO_SERVICE_REPORT, LrmStatus, lrm_of
from hacore.core.documents.validation import DocumentFilter
from hacore.core.protocol.previous_release import convert_for_writing, undo_conversion
from hacore.core.protocol.requests import JSON
from tests.support.lrm_reports import add_report, list_reported, list_results, make_full_status
from tests.support.old_formats import FIXTURES, RELEASES
from tests.unit.core.manager.cluster_state import make_snapshot

KEY = "lrm/n1"
SHOP = "group:shop"
REPORT_FIELDS = [name for name in NO_SERVICE_REPORT.__struct_fields__ if name != "answers"]
INVALID = 1.5


def read(document: JSON) -> tuple[LrmStatus, list[tuple[str | int, ...]]]:
    """Return the status as a daemon reads it, and the paths of its invalid parts."""
    documents = DocumentFilter()
    valid = documents.apply(make_snapshot({KEY: document}))
    return lrm_of(valid, "n1"), [part.path for part in documents.invalid_parts]


def make_document() -> Any:
    return json.loads(json.dumps(dump(make_full_status())))


@pytest.mark.parametrize("field", REPORT_FIELDS)
def test_invalid_field_of_a_report_leaves_the_other_fields_and_services(field: str) -> None:
    document = make_document()
    document["services"][SHOP][field] = INVALID
    expected = add_report(make_full_status(), SHOP, **{field: getattr(NO_SERVICE_REPORT, field)})
    assert expected != make_full_status()
    assert read(document) == (expected, [("services", SHOP, field)])


@pytest.mark.parametrize("field", NO_ANSWER.__struct_fields__)
def test_invalid_field_of_an_answer_leaves_the_other_fields_and_services(field: str) -> None:
    document = make_document()
    document["services"][SHOP]["answers"]["7"][field] = INVALID
    expected = add_report(make_full_status(), SHOP, "7", **{field: getattr(NO_ANSWER, field)})
    assert expected != make_full_status()
    assert read(document) == (expected, [("services", SHOP, "answers", "7", field)])


def test_unknown_outcome_leaves_those_of_other_services() -> None:
    document = make_document()
    document["services"][SHOP]["answers"]["7"]["result"] = "of-a-newer-version"
    status, _ = read(document)
    assert status == add_report(make_full_status(), SHOP, "7", result="")


def test_invalid_report_leaves_those_of_other_services() -> None:
    document = make_document()
    document["services"][SHOP] = INVALID
    full = make_full_status()
    assert read(document) == (replace(full, services={"proc:db": full.get_report("proc:db")}), [("services", SHOP)])


def test_document_for_a_mixed_cluster_is_read_as_it_was_written() -> None:
    assert read(convert_for_writing(KEY, dump(make_full_status()))) == (make_full_status(), [])


def test_each_collection_of_the_previous_release_is_read() -> None:
    full = make_full_status()
    document = convert_for_writing(KEY, dump(full))
    del document["services"]
    document["exits"][f"{SHOP}/proc:web"] = 11
    status, invalid = read(document)
    assert not invalid
    assert (status.mode, status.generation, status.is_leaving) == ("restart", 17, True)
    assert status.answers == full.answers
    for sid, report in full.services.items():
        assert status.get_report(sid) == replace(report, answers={})


def list_stored(release: str) -> list[dict[str, Any]]:
    """Return the statuses of the LRMs in a release's store."""
    entries = map(json.loads, (FIXTURES / release / "store.jsonl").read_text().splitlines())
    return [value for _, key, value in entries if key.startswith("lrm/")]


@pytest.mark.parametrize("release", RELEASES)
def test_statuses_that_old_releases_have_written_are_read_whole(release: str) -> None:
    documents = list_stored(release)
    assert any(document["results"] for document in documents)
    for document in documents:
        status, invalid = read(document)
        assert not invalid
        health = {request_id: answer.health for request_id, answer in status.answers.items() if answer.health}
        loops = {request_id: answer.crash_loop for request_id, answer in status.answers.items() if answer.crash_loop}
        unread = dict(document)
        assert (status.mode, status.generation) == (unread.pop("mode"), unread.pop("generation"))
        assert list_results(status) == unread.pop("results")
        assert list_reported(status, "exits") == unread.pop("exits")
        assert list_reported(status, "cleared") == unread.pop("cleared")
        assert list_reported(status, "start_id") == unread.pop("start_ids")
        assert health.keys() == unread["health"].keys()
        for request_id, parts in unread.pop("health").items():
            states = {name: part.state for name, part in health[request_id].items()}
            assert states == {name: part["state"] for name, part in parts.items()}
        crashes = {request_id: loop.crashes for request_id, loop in loops.items()}
        assert crashes == {request_id: loop["crashes"] for request_id, loop in unread.pop("crash_loops").items()}
        texts = {sid: str(problem.reason) for sid, problem in status.problems.items()}
        assert texts == {sid: problem["reason"] for sid, problem in unread.pop("problems").items()}
        waits = {request_id: dump(answer.wait) for request_id, answer in status.answers.items() if answer.wait}
        assert waits == unread.pop("waits", {})
        assert not any(unread.values())


def test_stored_status_can_be_compared_with_the_one_in_a_trace() -> None:
    written = dump(make_full_status())
    stored = convert_for_writing(KEY, written)
    assert stored != written
    assert undo_conversion(KEY, stored) == written
