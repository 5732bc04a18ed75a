"""A failed task that safety needs is in the store until it works again."""

from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from hacore.admin.machine.first_documents import create
from hacore.core.documents.node_reports import TASK_REPORTS
from hacore.linux.tasks import BackgroundTask
from hacore.node.config.directory import read_documents
from hacore.node.config.machine import open_store
from hacore.node.reports import task_failures
from hacore.node.reports.task_failures import TaskFailurePublisher
from tests.support.waiting import wait_for_threads

KEY = TASK_REPORTS["crm"].key("node1")


@pytest.mark.parametrize("is_restarted", [False, True])
def test_failure_is_published_until_the_task_succeeds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_restarted: bool
) -> None:
    create(tmp_path, ["node1"], {})
    monkeypatch.setattr(task_failures, "RETRY_INTERVAL_S", 0.0)
    task = BackgroundTask(Mock(side_effect=[KeyError("a secret"), None]), "guard")

    def run_and_publish(publisher: TaskFailurePublisher) -> dict[str, str]:
        task.start()
        wait_for_threads("guard")
        publisher.observe({"guard the node": task})
        wait_for_threads(KEY)
        return TASK_REPORTS["crm"].read(read_documents(tmp_path, KEY), "node1")

    connect = partial(open_store, tmp_path, 30.0)
    publisher = TaskFailurePublisher(KEY, connect)
    assert run_and_publish(publisher) == {"guard the node": "KeyError"}
    if is_restarted:
        publisher = TaskFailurePublisher(KEY, connect)
    assert run_and_publish(publisher) == {}


def test_new_process_keeps_a_failure_until_its_task_has_a_result(tmp_path: Path) -> None:
    create(tmp_path, ["node1"], {})

    def publish(**failures: str | None) -> dict[str, str]:
        publisher = TaskFailurePublisher(KEY, partial(open_store, tmp_path, 30.0))
        publisher.observe({purpose: Mock(failure=failure) for purpose, failure in failures.items()})
        wait_for_threads(KEY)
        return TASK_REPORTS["crm"].read(read_documents(tmp_path, KEY), "node1")

    assert publish(report="TimeoutError", search="") == {"report": "TimeoutError"}
    assert publish(report=None, search=None) == {"report": "TimeoutError"}
    assert publish(report="", search=None) == {}
