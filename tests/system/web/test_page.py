"""The status page in Chromium. Every test also fails on an error of a script, or a request to another host."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from hacore.core.protocol.catalog import TABLES
from hacore.node.config.directory import create
from model_check.checks.runner import TableSource
from model_check.checks.safety import explore_config
from model_check.models.configs import QUICK_CONFIGS
from model_check.report.formats import as_json
from model_check.report.html_page import as_html
from model_check.report.outcome import Check
from tests.support.etcd.member import needs_etcd, one_member
from tests.support.needs import needs
from tests.system.web.serving import HACORE, open_browser, serve
from tests.unit.cli.fake_cluster import SETTINGS, FakeCluster

pytestmark = needs("chromium")
expect.set_options(timeout=30_000)

MARKUP, SECRET = "<img src=x onerror=alert(1)>", "hunter2-hunter2"


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with open_browser() as browser:
        yield browser


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    page, errors, urls = browser.new_page(), list[str](), list[str]()
    page.on("pageerror", lambda error: errors.append(error.message))
    page.on("console", lambda message: errors.append(message.text))
    page.on("request", lambda request: urls.append(request.url))
    yield page
    page.close()
    assert [error for error in errors if "net::ERR_" not in error] == []
    assert all(url.startswith("http://127.0.0.1:") for url in urls)


@pytest.fixture(scope="module")
def failed_check() -> Check:
    tables = TableSource(Path(__file__).parents[3] / "docs/examples/no_fencing.py")()
    return explore_config(next(config for config in QUICK_CONFIGS if config.name == "failover"), tables)


@pytest.fixture(scope="module")
def url(traces: Path, failed_check: Check, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A page without a cluster, with simulated traces and a counterexample."""
    check = tmp_path_factory.mktemp("check") / "check.json"
    check.write_text(json.dumps(as_json([failed_check])))
    with serve(check.parent, "--trace", traces, "--check", check) as url:
        yield url


def follow(page: Page, text: str) -> None:
    """Follow a link with the keyboard alone."""
    page.get_by_role("link", name=text).first.wait_for()
    while not page.locator("a:focus", has_text=text).count():
        page.keyboard.press("Tab")
    page.keyboard.press("Enter")


def fits_the_screen(page: Page) -> bool:
    return bool(page.evaluate("document.documentElement.scrollWidth <= innerWidth"))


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
                    cluster.run_ok("add", sid, "--node", "node1", "--command", f"A={SECRET}; {command}")
                page.get_by_role("link", name="Why? proc:web").focus()
                expect(page.locator("h1")).to_have_text("1 of 2 services running")
                expect(page.locator("main")).to_contain_text(MARKUP)
                expect(page.locator("main img")).to_have_count(0)
                expect(page.get_by_role("link", name="Why? proc:web")).to_be_focused()
                assert fits_the_screen(page)
                for path in ("status", "traces", "waiting/proc:bad"):
                    assert SECRET not in str(page.request.get(f"{url}api/{path}").json())
                for table in TABLES:
                    page.goto(f"{url}#states/{table}")
                    shown = f'.current[data-state^="{table}/"]'
                    if table in {"replica", "takeover"}:  # they are in no trace
                        shown = f'[data-state="{table}/{TABLES[table].initial}"]'
                    expect(page.locator(f".diagram:not(.stale) {shown}")).to_have_count(1)
                page.goto(f"{url}#cluster")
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
def test_last_states_remain_but_look_stale_while_the_store_is_down(page: Page, tmp_path: Path) -> None:
    with one_member(tmp_path) as member:
        (tmp_path / "hacore.toml").write_text(f'[store]\nengine = "etcd"\nendpoints = ["{member.url}"]\n')
        create(tmp_path, ["alpha"], {}, store_timeout_s=30.0)
        with serve(tmp_path) as url:
            page.goto(url)
            expect(page.locator("#report:not(.stale)")).to_contain_text("alpha")
            member.pause()
            expect(page.locator("#connection")).to_have_text("Store unavailable")
            expect(page.locator("#report.stale")).to_contain_text("alpha")
            member.resume()
            expect(page.locator("#connection")).to_have_text("Live")


def test_requests_that_hang_make_the_page_stale(page: Page, url: str) -> None:
    page.clock.install()
    page.goto(f"{url}#events")
    expect(page.locator("ol.list:not(.stale)")).to_be_visible()
    page.route("**/api/*", lambda _: None)
    while page.locator("#connection").inner_text() != "No connection":
        page.clock.fast_forward(7000)
    expect(page.locator("ol.list.stale")).to_be_visible()


def test_event_is_one_click_from_its_explanation(page: Page, url: str) -> None:
    page.goto(f"{url}#events")
    page.get_by_label("Filter").fill("recovered · node=n2")
    expect(page.locator("ol.list a")).to_have_count(2)
    page.locator("ol.list a").last.click()
    expect(page.get_by_label("Explanation")).to_contain_text("n2 was fenced, because n2 lost its power")


def test_move_is_listed_and_explained_from_the_store_alone(page: Page, traces: Path, tmp_path: Path) -> None:
    (tmp_path / "store.db").symlink_to(traces / "shared.db")
    with serve(tmp_path) as url:
        page.goto(f"{url}#events")
        page.get_by_label("Filter").fill("vm:2 moved from n2 to")
        expect(page.locator("ol.list a")).to_have_count(2)
        page.locator("ol.list a").last.click()
        expect(page.get_by_label("Explanation")).to_contain_text("n2 was fenced, after it stopped responding")
        expect(page.get_by_label("Explanation")).to_contain_text("Missing evidence: the trace of n2")
        page.goto(f"{url}#events/waiting/vm:1")  # no cluster runs on this store, so its records prove no run
        expect(page.get_by_label("Explanation")).to_contain_text("this is the last known state")
        expect(page.get_by_label("Explanation")).to_contain_text("changed vm:1 from new to started")


def test_failover_is_played_with_the_keyboard(page: Page, url: str) -> None:
    page.goto(url)
    follow(page, "Replay")
    follow(page, "Failover of n2")
    expect(page.get_by_role("button", name="Play", exact=True)).to_be_focused()
    page.keyboard.press("End")
    expect(page.locator(".caption")).to_have_text("the failover is complete")
    page.keyboard.press("ArrowLeft")
    expect(page.locator("text.fired")).to_contain_text("starting.up")
    expect(page.locator(".current")).to_have_attribute("data-state", "worker/success")
    page.keyboard.press("Home")
    page.keyboard.press("Space")
    expect(page.locator(".counter")).not_to_have_text(re.compile("^[12] /"))


def test_counterexample_is_played_in_the_same_player(page: Page, url: str) -> None:
    page.goto(f"{url}#replay")
    follow(page, "FenceBeforeRecover")
    expect_counterexample(page)


def test_html_report_has_the_player_without_a_server(page: Page, failed_check: Check) -> None:
    page.set_content(as_html([failed_check]))
    expect_counterexample(page)


def expect_counterexample(page: Page) -> None:
    expect(page.locator(".player")).to_contain_text("so it runs twice")
    expect(page.locator(".player dl")).to_contain_text("The owner of the node's lock.")
    page.get_by_role("button", name="CHANGED").first.click()
    expect(page.locator(".caption")).to_contain_text("CHANGED: the guard of service.fence.fenced")
    expect(page.locator("text.fired").first).to_be_visible()


def test_bar_of_the_lock_ends_after_the_reset(page: Page, url: str) -> None:
    page.goto(f"{url}#timing")
    reset, lock = (page.locator(".bar", has_text=label).bounding_box() for label in ("reset", "lifetime"))
    assert reset
    assert lock
    assert lock["x"] < reset["x"] < reset["x"] + reset["width"] < lock["x"] + lock["width"]


def test_views_fit_on_a_phone_in_dark_mode(page: Page, url: str) -> None:
    page.set_viewport_size({"width": 360, "height": 700})
    page.emulate_media(color_scheme="dark")
    for view, part in {
        "states/service": "svg",
        "events": "ol",
        "replay/counterexample/0": "svg",
        "timing": ".bar",
    }.items():
        page.goto(f"{url}#{view}")
        page.locator(part).first.wait_for()
        assert fits_the_screen(page), view
    expect(page.locator("body")).to_have_css("background-color", "rgb(16, 20, 24)")


def test_members_of_groups_and_missing_traces_are_named(page: Page, traces: Path, tmp_path: Path) -> None:
    cluster = FakeCluster(tmp_path)
    cluster.write(members=["n1", "n2", "n3"])
    cluster.run_ok("add", "group:shop", "--node", "n1", "--members", "unit:db,unit:app", "--wait", "0")
    cluster.store.close()
    with serve(tmp_path, "--trace", traces / "nodes/n3") as url:
        page.goto(url)
        expect(page.locator("tbody small")).to_contain_text(["unit:db", "unit:app"])
        page.goto(f"{url}#events")
        expect(page.locator("main")).to_contain_text("no readable traces of n1, n2")
