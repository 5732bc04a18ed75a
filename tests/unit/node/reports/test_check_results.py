"""The end of a node check's run ends the LRM's sleep only if the LRM has something to do with the result."""

import threading

import pytest

from hacore.core.protocol.job_requests import CollectCheckResults, RunCheck
from hacore.core.protocol.round_requests import Sleep
from hacore.node.reports.monitoring import CheckRunner

MAX_WAIT_S = 60


@pytest.mark.parametrize(
    ("running_checks", "is_news"),
    [({"gateway": "passed"}, True), ({"gateway": ""}, True), ({"gateway": "failed"}, False), ({}, False)],
)
def test_result_is_news_until_it_is_collected(running_checks: dict[str, str], is_news: bool) -> None:
    has_ended = threading.Event()
    checks = CheckRunner("node1", has_ended.set)
    sleep = Sleep(0.0, running_checks=running_checks)
    checks.prepare(RunCheck("gateway", {"command": "exit 1"}))
    checks.start_prepared()
    assert has_ended.wait(MAX_WAIT_S)
    assert checks.has_news(sleep) == is_news
    assert checks.collect_results(CollectCheckResults())["gateway"][0] == "failed"
    assert not checks.has_news(sleep)
