"""docs/reference/ is generated from the program, and complete."""

import ast
import json
from collections.abc import Iterator

import pytest

from hacore import Cluster
from hacore.core.protocol.round_requests import EmitEvent
from hacore.node.history.event_types import EVENTS
from hacore_lab.sim.faults.fault_injection import FaultRun
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.request_handlers import RequestHandler
from tests.support.repository import ROOT
from tests.unit.admin.cli.fake_cluster import FakeCluster
from tools.pages.interfaces import CHANGES, METHOD_COMMANDS, REPORTS, describe_json_fields
from tools.pages.reference import reference_pages


@pytest.mark.parametrize("name", reference_pages())
def test_reference_page_is_fresh(name: str) -> None:
    page = ROOT / "docs/reference" / name
    assert page.exists(), "run make pages"
    assert page.read_text() == reference_pages()[name], "run make pages"


def test_every_method_of_the_api_is_documented() -> None:
    assert METHOD_COMMANDS.keys() == {name for name in dir(Cluster) if not name.startswith("_")}


def test_every_answer_of_a_command_is_documented() -> None:
    answers = set()
    for path in (*ROOT.glob("hacore/admin/cli/*.py"), *ROOT.glob("hacore_lab/cli/*.py")):
        for node in ast.parse(path.read_text()).body:
            if not isinstance(node, ast.ClassDef) or not node.bases:
                continue
            if (ast.get_docstring(node) or "").startswith("The answer of"):
                answers.add(node.name)
    documented = {answer.path.partition(":")[2] for answer in (*CHANGES, *REPORTS)}
    assert answers - documented == {"Change", "ErrorAnswer"}, "the page explains only these two by hand"


@pytest.mark.parametrize("line", ["status", "why", "history", "plan node-down node1", "cluster timing"])
def test_report_has_its_documented_fields(cluster: FakeCluster, line: str) -> None:
    cluster.configure("proc:web")
    cluster.put_manager_lock("node1", 1, 0, 1.0)
    cluster.settle()
    answer = next(answer for answer in REPORTS if line.startswith(answer.commands[0]))
    assert describe_json_fields(answer).keys() <= json.loads(cluster.run(line, "--json").stdout).keys()


def test_every_event_in_the_source_is_documented() -> None:
    assert set(_event_names()) <= set(EVENTS)


def _event_names() -> Iterator[str]:
    """Yield the names in calls that emit an event, where they are literals."""
    for package in ("core/daemons", "core/manager", "node/runtime"):
        for path in (ROOT / "hacore" / package).rglob("*.py"):
            for node in ast.walk(ast.parse(path.read_text())):
                if isinstance(node, ast.Call) and ast.unparse(node.func).endswith(("EmitEvent", ".add_event")):
                    yield from (
                        name.value
                        for name in ast.walk(node.args[0])
                        if isinstance(name, ast.Constant) and isinstance(name.value, str)
                    )


@pytest.mark.thorough
def test_emitted_events_have_the_documented_fields(monkeypatch: pytest.MonkeyPatch) -> None:
    emitted = dict[str, set[str]]()
    emit = RequestHandler._emit_event

    def record(self: RequestHandler, process: SimProcess, request: EmitEvent) -> None:
        emitted.setdefault(request.event, set()).update(request.fields)
        emit(self, process, request)

    monkeypatch.setattr(RequestHandler, "_emit_event", record)
    for seed in range(4):
        FaultRun(seed).run()
    assert len(emitted) >= 15
    undocumented = {event: fields - set(EVENTS[event].fields.split()) for event, fields in emitted.items()}
    assert not any(undocumented.values()), undocumented
