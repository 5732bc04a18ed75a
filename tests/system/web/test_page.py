"""The status page in Chromium. Every test also fails on an error of a script, or a request to another host."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from hacore.admin.machine.first_documents import create
from tests.support.etcd.member import needs_etcd, one_member
from tests.support.needs import needs
from tests.system.web.serving import HACORE, fits_the_screen, serve
from tests.unit.admin.cli.fake_cluster import SETTINGS, FakeCluster

pytestmark = needs("chromium")

MARKUP, SECRET = "<img src=x onerror=alert(1)>", "hunter2-hunter2"


@pytest.fixture(scope="module")
def url(recorded: Path) -> Iterator[str]:
    """The page of a cluster that has had two failovers, and no longer runs."""
    with serve(recorded) as url:
        yield url


def test_running_cluster_is_shown_live_and_without_secrets(page: Page, tmp_path: Path) -> None:
    cluster, connection = FakeCluster(tmp_path), page.locator("#connection")
    device = {"agent": "fence_dummy", "parameters": {"password": SECRET}}
    cluster.write(**{"members": ["node1"], SETTINGS: {"fencing": {"node1": [[device]]}}})
    page.set_viewport_size({"width": 360, "height": 700})
    with serve(tmp_path) as url:
        page.goto(url)
        expect(connection).to_have_text("Outdated")
        with subprocess.Popen([*HACORE, "-C", tmp_path, "local", "up"]) as nodes:
            try:
                for sid, command in {"proc:web": "exec sleep 1000", "proc:bad": f"echo '{MARKUP}'; exit 1"}.items():
                    cluster.operator.add(sid, node="node1", command=f"TOKEN={SECRET}; {command}", no_wait=True)
                page.get_by_role("link", name="Why? proc:web").focus()
                expect(page.locator("h1")).to_have_text("1 of 2 services is running.")
                expect(page.locator("main")).to_contain_text(MARKUP)
                expect(page.locator("main img")).to_have_count(0)
                expect(page.get_by_role("link", name="Why? proc:web")).to_be_focused()
                assert fits_the_screen(page)
                for path in ("status", "cluster", "history", "why/proc:bad"):
                    assert SECRET not in str(page.request.get(f"{url}api/{path}").json())
                page.context.set_offline(True)
                expect(connection).to_have_text("No connection")
                expect(page.locator(".stale")).to_contain_text(["was running"])
                page.context.set_offline(False)
                expect(connection).to_have_text("Live")
            finally:
                nodes.terminate()
                cluster.store.close()


@pytest.mark.slow
@needs_etcd
def test_last_states_remain_but_look_stale_while_the_store_is_down(
    page: Page, tmp_path: Path, expected_errors: list[str]
) -> None:
    expected_errors.append("status of 503")  # the events are read from the history, which is in the store
    with one_member(tmp_path) as member:
        (tmp_path / "hacore.toml").write_text(f'[store]\nengine = "etcd"\nendpoints = ["{member.url}"]\n')
        create(tmp_path, ["alpha"], {}, store_timeout_s=30.0)
        with serve(tmp_path) as url:
            page.goto(url)
            expect(page.locator("#report:not(.stale)")).to_contain_text("alpha")
            member.pause()
            expect(page.locator("#connection")).to_have_text("Store unavailable")
            expect(page.locator("#report.stale")).to_contain_text("alpha")
            expect(page.locator("#outage .problem")).to_contain_text("CRITICAL")
            expect(page.locator(".stale #outage, #outage .stale")).to_have_count(0)
            member.resume()
            expect(page.locator("#connection")).to_have_text("Live")
            expect(page.locator("#outage")).to_have_count(0)

            page.get_by_role("link", name="Why? alpha").click()
            answer = page.get_by_label("Explanation")
            expect(answer.locator("h3")).to_contain_text("alpha")
            member.pause()
            expect(page.locator("#connection")).to_have_text("Store unavailable")
            expect(answer).to_contain_text(re.compile(r"The answer was read \d+ (s|min) ago"))
            expect(answer.locator(".stale h3")).to_contain_text("alpha")
            expect(page.locator("main")).to_contain_text("The history was read")
            member.resume()
            expect(answer.locator(".stale")).to_have_count(0)
            expect(page.locator("main")).not_to_contain_text("Retrying")


def test_members_of_groups_are_named(page: Page, tmp_path: Path) -> None:
    cluster = FakeCluster(tmp_path)
    cluster.operator.add("group:shop", node="node1", members="unit:db,unit:app", no_wait=True)
    cluster.store.close()
    with serve(tmp_path) as url:
        page.goto(url)
        expect(page.locator("tbody small")).to_contain_text(["unit:db", "unit:app"])


def test_requests_that_hang_make_the_page_stale(page: Page, url: str) -> None:
    page.clock.install()
    page.goto(f"{url}#events")
    expect(page.locator("ol.list:not(.stale)")).to_be_visible()
    page.route("**/api/*", lambda _: None)
    while page.locator("#connection").inner_text() != "Waiting":
        page.clock.fast_forward(7000)
    expect(page.locator("ol.list.stale")).to_be_visible()


def test_moves_are_listed_with_their_reasons(page: Page, url: str) -> None:
    page.goto(f"{url}#events")
    page.get_by_label("Filter").fill("vm:2 moved from n2 to")
    expect(page.locator("ol.list li")).to_have_count(2)
    expect(page.locator("ol.list li").last).to_contain_text("n2 was fenced, after it stopped answering")


def test_service_is_one_click_from_its_explanation(page: Page, url: str) -> None:
    page.goto(url)
    page.get_by_role("link", name="Why? vm:1").click()
    expect(page.get_by_label("Explanation")).to_contain_text("It is unknown whether vm:1 runs")
    expect(page.get_by_label("Explanation")).to_contain_text("changed vm:1 from new to started")


def test_times_are_in_utc_like_those_within_sentences(page: Page, url: str) -> None:
    entries = page.request.get(f"{url}api/history").json()["report"]["entries"]
    page.goto(f"{url}#events/why/")
    expect(page.locator("main")).to_contain_text("All times are in UTC.")
    times = [entry["time"].split() for entry in reversed(entries)]
    expect(page.locator("ol.list time")).to_have_text([f"{clock} {zone} {day}" for day, clock, zone in times])


def test_current_problem_is_not_greyed_with_the_outdated_states(page: Page, url: str) -> None:
    page.goto(url)
    expect(page.locator("#report.stale")).to_contain_text("vm:1")
    expect(page.locator(".problem").first).to_contain_text("CRITICAL")
    expect(page.locator(".stale .problem")).to_have_count(0)
    page.context.set_offline(True)
    expect(page.locator(".stale .problem").first).to_contain_text("CRITICAL")


@pytest.mark.parametrize("name", ["%", "%E0%A4", "a/b", "%00", "constructor", MARKUP])
def test_odd_address_does_not_stop_the_updates(page: Page, url: str, expected_errors: list[str], name: str) -> None:
    expected_errors.append("status of 404")
    page.goto(f"{url}#events/why/{name}")
    expect(page.get_by_label("Explanation")).to_contain_text("the cluster has no service or node")
    expect(page.locator("main img")).to_have_count(0)
    page.get_by_label("Filter").fill("vm:1")
    expect(page.locator("ol.list")).to_contain_text("vm:1")
    page.goto(f"{url}#{name}/{name}")
    expect(page.locator("table")).to_contain_text("vm:1")


def test_views_fit_on_a_phone_in_dark_mode(page: Page, url: str) -> None:
    page.set_viewport_size({"width": 360, "height": 700})
    page.emulate_media(color_scheme="dark")
    for view, part in {"cluster": "table", "events": "ol"}.items():
        page.goto(f"{url}#{view}")
        page.locator(part).first.wait_for()
        assert fits_the_screen(page), view
    expect(page.locator("body")).to_have_css("background-color", "rgb(16, 20, 24)")
