"""The status page of a cluster that changes: it agrees with `hacore status`, `why` and `history`."""

import re
import socket
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from playwright.sync_api import Locator, Page, Response, expect

from hacore.admin.api.status_reader import RELAY_VARIABLE
from hacore.admin.machine.relay import serve_client
from hacore.admin.web.cluster_reading import MAX_ENTRIES
from hacore.admin.web.deltas import find_delta
from hacore.core.protocol.store_requests import Snapshot, Unavailable
from hacore.linux.clock import time_of_day_s
from hacore.node.history.cluster_history import CHANGES, FAILOVERS, Entry
from hacore.node.runtime.lease_messages import PeerDirectory
from hacore_lab.local.sqlite import SqliteStore
from tests.support.needs import needs
from tests.system.web.live_cluster import ServedCluster
from tests.system.web.serving import fits_the_screen
from tests.unit.admin.cli.fake_cluster import RESOURCES, STATUS, pretend_local_cluster, resource

pytestmark = needs("chromium")

MISSPELT = {"failed_cycles": 1, "failed_nodes": ["node1", "node3"], "running": False}
"""The record of a service whose start has failed on every node."""
HOUR_S = 3600


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ServedCluster]:
    pretend_local_cluster(monkeypatch)
    cluster = ServedCluster(tmp_path)
    cluster.keep_master_active(monkeypatch)
    cluster.start_server()
    yield cluster
    cluster.stop_server()
    cluster.store.close()


def make_starts(sid: str, count: int, first_s: float = 1_800_000_000.0, node: str = "node1") -> list[Entry]:
    return [Entry(first_s + index, node, "service_started", services=[sid], node=node) for index in range(count)]


def list_texts(elements: Locator) -> list[str]:
    return [text.strip() for text in elements.all_text_contents()]


def test_why_follows_the_cluster_and_keeps_its_timeline_open(page: Page, cluster: ServedCluster) -> None:
    cluster.run_services(2)
    cluster.record([Entry(1_800_000_000.0, "node2", "start_failed", services=["proc:svc2"], node="node2")])
    cluster.change_record("proc:svc2", MISSPELT)
    page.goto(f"{cluster.url}#events/why/proc:svc2")
    answer = page.get_by_label("Explanation")
    expect(answer).to_contain_text("FAILED")
    answer.get_by_text("Timeline").press("Enter")
    cluster.record([Entry(1_800_000_001.0, "node3", "start_failed", services=["proc:svc2"], node="node3")])
    expect(answer.locator("details[open] li")).to_have_count(2)
    expect(answer.get_by_text("Timeline")).to_be_focused()
    cluster.change_record("proc:svc2", {"failed_cycles": 0, "failed_nodes": [], "running": True})
    expect(answer).to_contain_text("proc:svc2 is running on node2")
    cluster.settle(online=["node1", "node3"], rounds=10)
    expect(answer).not_to_contain_text("running on node2")
    expect(answer.locator("h3")).to_have_text(cluster.operator.why("proc:svc2").text.replace("`", ""))


def test_why_retries_and_shows_its_age_while_the_server_is_down(page: Page, cluster: ServedCluster) -> None:
    cluster.run_services(1)
    page.goto(cluster.url)
    link = page.get_by_role("link", name="Why? proc:svc1")
    link.wait_for()
    cluster.stop_server()
    link.click()
    answer = page.get_by_label("Explanation")
    expect(answer).to_contain_text("The answer cannot be read")
    cluster.start_server()
    expect(answer).to_contain_text("proc:svc1 is running on node1")
    expect(answer).not_to_contain_text("Retrying")
    cluster.stop_server()
    expect(answer).to_contain_text(re.compile(r"The answer was read \d+ (s|min) ago"))
    expect(answer.locator(".stale")).to_contain_text("proc:svc1 is running on node1")
    cluster.start_server()
    expect(answer.locator(".stale")).to_have_count(0)


def test_why_drops_the_answer_for_a_removed_service(
    page: Page, cluster: ServedCluster, expected_errors: list[str]
) -> None:
    expected_errors.append("status of 404")
    cluster.run_services(2)
    page.goto(f"{cluster.url}#events/why/proc:svc2")
    answer = page.get_by_label("Explanation")
    expect(answer).to_contain_text("is running")
    cluster.run_services(1)
    expect(answer).to_contain_text("the cluster has no service or node proc:svc2")
    expect(answer).not_to_contain_text("is running")


def test_outage_of_the_store_is_shown_through_the_relay(
    page: Page, cluster: ServedCluster, monkeypatch: pytest.MonkeyPatch, expected_errors: list[str]
) -> None:
    class FailingStore(SqliteStore):
        def read(self, prefixes: tuple[str, ...]) -> Snapshot | Unavailable:
            return Unavailable("timeout") if is_down.is_set() else super().read(prefixes)

    def relay() -> None:
        with suppress(OSError):
            while True:
                serve_client(
                    listener.accept()[0], lambda: FailingStore(cluster.directory / "store.db", 10.0), PeerDirectory
                )

    expected_errors.append("status of 503")
    is_down = threading.Event()
    path = cluster.directory / "relay"
    monkeypatch.setenv(RELAY_VARIABLE, str(path))
    cluster.run_services(1)
    with socket.create_server(str(path), family=socket.AF_UNIX) as listener:
        threading.Thread(target=relay, daemon=True).start()
        page.goto(f"{cluster.url}#events/why/proc:svc1")
        answer = page.get_by_label("Explanation")
        expect(answer).to_contain_text("is running")
        is_down.set()
        expect(page.locator("#connection")).to_have_text("Store unavailable")
        expect(answer.locator(".stale")).to_contain_text("is running")
        expect(answer).to_contain_text("the store did not answer")
        page.get_by_role("link", name="Cluster", exact=True).click()
        expect(page.locator("#outage .problem")).to_contain_text("CRITICAL")
        expect(page.locator(".stale .problem")).to_have_count(0)
        expect(page.locator("#report.stale")).to_contain_text("was running")
        is_down.clear()
        expect(page.locator("#connection")).to_have_text("Live")
        expect(page.locator("#outage, .stale")).to_have_count(0)


def test_events_of_a_name_are_those_of_the_command(page: Page, cluster: ServedCluster) -> None:
    cluster.run_services(10)
    cluster.record(make_starts("proc:svc1", 3, node="node2"), FAILOVERS)
    cluster.record(make_starts("proc:gone", 2, 1_800_000_050.0), FAILOVERS)
    cluster.record(make_starts("proc:svc10", MAX_ENTRIES, 1_800_000_100.0), CHANGES)
    page.goto(f"{cluster.url}#events")
    rows = page.locator("ol.list li")
    expect(rows).to_have_count(MAX_ENTRIES)
    expect(page.locator("main")).to_contain_text(f"the latest {MAX_ENTRIES} of {MAX_ENTRIES + 5} events")
    for name, count in {"proc:svc1": 3, "node2": 3, "proc:gone": 2, "proc:svc2": 0}.items():
        page.get_by_label("Filter").fill(name)
        expect(page.locator("main code").first).to_have_text(f"hacore history {name}")
        expect(rows).to_have_count(count)
        entries = cluster.operator.history(name)
        expected = [f"{entry.text}recorded on {entry.host}" for entry in reversed(entries)]
        assert list_texts(rows.locator(".grow")) == expected
        expect(page.locator("main")).not_to_contain_text("the latest")
    page.get_by_label("Filter").fill("GONE")
    expect(page.locator("main")).to_contain_text('No service or node is named "GONE"')
    expect(rows).to_have_count(2)


def test_events_that_the_history_has_dropped_are_named(page: Page, cluster: ServedCluster) -> None:
    cluster.record(make_starts("proc:svc1", 1000))
    page.goto(f"{cluster.url}#events")
    page.get_by_label("Filter").fill("proc:svc2 ")
    expect(page.locator("main")).to_contain_text("which the history has dropped")


def test_values_in_events_stay_as_they_are(page: Page, cluster: ServedCluster) -> None:
    command = "echo `date` '<img src=x onerror=alert(1)>'"
    cluster.operator.add("proc:odd", node="node1", command=command, comment=command, no_wait=True)
    page.goto(cluster.url)
    expect(page.locator("tbody")).to_contain_text(command)
    expect(page.locator("#recent")).to_contain_text(command)
    expect(page.locator("main img")).to_have_count(0)


@pytest.mark.parametrize("width", [390, 1100])
def test_new_events_do_not_shift_the_row_that_is_read(page: Page, cluster: ServedCluster, width: int) -> None:
    cluster.record(make_starts("proc:old", 40) + make_starts("proc:read", 1, 1_800_000_020.5))
    page.set_viewport_size({"width": width, "height": 700})
    page.goto(f"{cluster.url}#events")
    page.evaluate("document.documentElement.style.overflowAnchor = 'none'")  # not every browser has that
    row = page.locator("ol.list li", has_text="proc:read")
    row.evaluate("row => row.scrollIntoView({block: 'center'})")
    measure = "row => row.getBoundingClientRect().top"
    top = row.evaluate(measure)
    cluster.record(make_starts("proc:new", 5, 1_800_000_100.0))
    expect(page.locator("ol.list li")).to_have_count(46)
    assert row.evaluate(measure) == pytest.approx(top, abs=1)


def test_table_has_the_cells_of_the_status(page: Page, cluster: ServedCluster) -> None:
    cluster.run_services(4)
    cluster.record(make_starts("proc:svc1", 1, time_of_day_s() - 5 * HOUR_S))
    cluster.change_record("proc:svc2", MISSPELT)
    cluster.change_record("proc:svc3", {"state": "migrate", "target": "node1"})
    page.goto(cluster.url)
    expect(page.locator("#connection")).to_have_text("Live")
    expect(page.locator("thead th")).to_have_text(["Service", "State", "Node", "Since", "Note", "Explain"])
    printed = [line.replace("`", "").split() for line in cluster.run_ok("status").splitlines()]
    for sid in cluster.resources:
        cells = page.locator(f'[id="service-{sid}"]').locator("th, .state, .node, .since, .remark")
        assert " ".join(list_texts(cells)).split() in printed
    expect(page.locator("tbody .node")).to_have_text(["-", "node1", "node3 -> node1", "node1"])
    expect(page.locator("tbody .since")).to_have_text(["-", "5 h", "-", "-"])
    expect(page.locator("#node-node2 dd").first).to_have_text("0")


def test_refusals_are_shown_as_long_as_in_the_status(page: Page, cluster: ServedCluster) -> None:
    cluster.run_services(1)
    refusal = {"id": 1, "text": "migrate proc:svc1 node2", "reason": "it is too old", "queued_at_s": 1.0}
    recent = refusal | {"id": 2, "reason": "node2 is full", "queued_at_s": time_of_day_s() + HOUR_S}
    cluster.update(STATUS, refusals=[refusal, recent])
    page.goto(cluster.url)
    expect(page.locator("#summary")).to_contain_text("Refused 0 s ago: hacore move proc:svc1 node2: node2 is full")
    expect(page.locator("#summary")).not_to_contain_text("too old")


def test_entries_for_every_node_are_listed(page: Page, cluster: ServedCluster) -> None:
    cluster.mark_updated()
    cluster.apply('[every_node.haproxy]\nunit = "haproxy"\n')
    cluster.settle()
    page.set_viewport_size({"width": 390, "height": 700})
    page.goto(cluster.url)
    expect(page.locator("#every-node tbody tr > *")).to_have_text(["haproxy", "-", "-", "node1, node2, node3", "-"])
    assert fits_the_screen(page)


def test_failure_comes_first_and_is_linked_from_its_problem(page: Page, cluster: ServedCluster) -> None:
    cluster.run_services(60)
    page.set_viewport_size({"width": 390, "height": 700})
    page.goto(cluster.url)
    link = page.get_by_role("link", name="Why? proc:svc56")
    link.focus()
    cluster.change_record("proc:svc56", MISSPELT)
    expect(page.locator("tbody th").first).to_have_text("proc:svc56")
    expect(link).to_be_focused()
    assert fits_the_screen(page)
    page.locator(".problem").get_by_role("link", name="proc:svc56").press("Enter")
    expect(page.get_by_label("Explanation")).to_contain_text("FAILED")
    expect(page.get_by_label("Filter")).to_have_value("proc:svc56")
    assert fits_the_screen(page)


def test_table_is_filtered_while_it_changes(page: Page, cluster: ServedCluster) -> None:
    cluster.run_services(10)
    page.goto(cluster.url)
    field = page.get_by_label("Filter")
    names = page.locator("tbody th")
    field.fill("proc:svc1")
    expect(names).to_have_text(["proc:svc1"])
    field.fill("node2")
    expect(names).to_have_text(["proc:svc2", "proc:svc5", "proc:svc8"])
    field.fill("fail")
    expect(page.locator("main")).to_contain_text("The filter selects 0 of 10 services.")
    cluster.change_record("proc:svc5", MISSPELT)
    expect(names).to_have_text(["proc:svc5"])
    page.keyboard.type("ed")
    expect(field).to_have_value("failed")


def test_node_is_one_click_from_its_explanation(page: Page, cluster: ServedCluster) -> None:
    cluster.run_services(1)
    page.goto(cluster.url)
    page.get_by_role("link", name="Why? node2").click()
    expect(page.get_by_label("Explanation")).to_contain_text("node2 is online")


def test_refresh_sends_only_what_has_changed(page: Page, cluster: ServedCluster) -> None:
    cluster.run_services(60)
    cluster.record(make_starts("proc:svc1", 100))
    page.goto(cluster.url)
    expect(page.locator("#connection")).to_have_text("Live")
    expect(page.locator("#recent")).to_be_visible()
    responses: list[Response] = []
    page.on("response", lambda response: responses.append(response))  # noqa: PLW0108 - it needs a Python function
    cluster.update(RESOURCES, **{"proc:svc7": resource("node1", comment="changed")})
    cluster.record(make_starts("proc:svc9", 1, 1_800_001_000.0))
    expect(page.locator("tbody")).to_contain_text("changed")
    expect(page.locator("#recent")).to_contain_text("proc:svc9")
    assert max(len(response.body()) for response in responses) < 2000


def test_script_applies_the_deltas_of_the_server(page: Page, cluster: ServedCluster) -> None:
    values = [
        *(None, 0, "", [], {}, [1, 2, 3], [3, 1, 2, 2], [[1], [2, [3]], None], [None, [1]]),
        *({"a": None}, {"a": {"b": [1]}, "items": 1}, {"a": {"b": [0, 1], "c": False}, "keys": {}, "value": []}),
    ]
    cases = [(old, find_delta(old, new)) for old in values for new in values]
    page.goto(cluster.url)
    apply = "async cases => { const live = await import('./live.js'); return cases.map((c) => live.applyDelta(...c)) }"
    assert page.evaluate(apply, [list(case) for case in cases]) == values * len(values)
