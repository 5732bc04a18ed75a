"""What a refresh of the status page sends, and what the server keeps for that."""

import json
from typing import Any

from hacore.admin.web.deltas import MAX_VERSIONS, RecentAnswers


def send(recent: RecentAnswers, answer: object, since: str = "") -> Any:
    return json.loads(recent.encode_delta(json.dumps(answer).encode(), since))


def test_unchanged_answer_is_not_sent_again_even_after_a_restart() -> None:
    first = send(RecentAnswers(), {"a": 1})
    assert first["delta"] == {"value": {"a": 1}}
    assert send(RecentAnswers(), {"a": 1}, first["version"]) == {"version": first["version"]}


def test_only_changed_keys_are_sent() -> None:
    recent = RecentAnswers()
    version = send(recent, {"same": 1, "gone": 2, "inner": {"same": 3, "other": 4}})["version"]
    assert send(recent, {"same": 1, "new": None, "inner": {"same": 3, "other": 5}}, version)["delta"] == {
        "keys": {"new": {"value": None}, "inner": {"keys": {"other": {"value": 5}}, "removed": []}},
        "removed": ["gone"],
    }


def test_only_new_items_of_a_cut_list_are_sent() -> None:
    recent = RecentAnswers()
    version = send(recent, list(range(500)))["version"]
    assert send(recent, list(range(1, 501)), version)["delta"] == {"items": [[1, 500], {"value": 500}]}


def test_only_the_latest_answers_are_kept() -> None:
    recent = RecentAnswers()
    versions = [send(recent, {"count": count})["version"] for count in range(MAX_VERSIONS + 1)]
    latest = {"count": MAX_VERSIONS}
    assert send(recent, latest, versions[0])["delta"] == {"value": latest}
    assert "keys" in send(recent, latest, versions[1])["delta"]
