"""docs/reference/ is generated from the program, and complete."""

import ast
from collections.abc import Iterator

import pytest

from hacore.core.protocol.round_requests import EmitEvent
from hacore.node.history.event_types import EVENTS
from hacore_lab.sim.faults.fault_injection import FaultRun
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.request_handlers import RequestHandler
from tests.support.repository import ROOT
from tools.pages.reference import reference_pages


@pytest.mark.parametrize("name", reference_pages())
def test_reference_page_is_fresh(name: str) -> None:
    page = ROOT / "docs/reference" / name
    assert page.exists(), "run make pages"
    assert page.read_text() == reference_pages()[name], "run make pages"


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
