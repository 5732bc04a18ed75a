"""When a node reports that a service of another node is absent, or that its copy has ended."""

from typing import Any

import pytest

from hacore.core.evidence.observations import Observations
from hacore.core.operations.driver import ServiceError
from hacore.core.operations.searches import CopySearch, is_present
from hacore.core.protocol.job_requests import Job
from tests.unit.core.supervision.scripted_node import ERROR, PLAIN, SILENT, ScriptedNode

NEW = Job("1", PLAIN, "new", {}, here=False)


@pytest.fixture
def host() -> Any:
    """A node that has never run the service."""
    return ScriptedNode()


@pytest.mark.parametrize("shown", [ERROR, SILENT])
def test_service_without_a_clear_answer_is_not_absent(host: Any, shown: Observations) -> None:
    assert not is_present(host, NEW, ())
    host.shown["db"] = shown
    with pytest.raises(ServiceError):
        is_present(host, NEW, ())


def test_service_that_a_worker_is_about_to_start_is_present(host: Any) -> None:
    assert is_present(host, NEW, [Job("2", PLAIN, "started", {})])
    assert not is_present(host, NEW, [Job("2", "ocf:other", "started", {})])


@pytest.mark.parametrize("records", ["started", "unflushed"])
def test_service_that_has_ended_is_absent_only_after_its_writes(host: Any, records: str) -> None:
    getattr(host, records).write(PLAIN, {})
    host.pending_writes = "it may have pending writes"
    with pytest.raises(ServiceError, match="pending writes"):
        is_present(host, NEW, ())
    host.pending_writes = ""
    assert not is_present(host, NEW, ())


def test_copy_has_ended_only_after_its_writes(host: Any) -> None:
    host.glance = host.observe
    host.launch().pending_writes = "it may have pending writes"
    with pytest.raises(ServiceError, match="pending writes"):
        CopySearch(host).stop_copies(Job("copy", PLAIN, "stopped", {}), ())
    assert host.calls.index("stop db") < host.calls.index("flush")
