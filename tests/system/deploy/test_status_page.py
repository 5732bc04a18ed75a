"""The status page in Chromium, as the unit hacore-web serves it through the relay."""

import shlex
from pathlib import Path

from playwright.sync_api import Page, expect

from tests.support.needs import needs
from tests.system.deploy.machines import DEPLOY_MARKS, MAX_WAIT_S, DeployedCluster, read_block
from tests.system.web.serving import open_browser, watch_page

pytestmark = [*DEPLOY_MARKS, needs("chromium")]

URL = "http://127.0.0.1:9652/"
WAIT_MS = MAX_WAIT_S * 1000


def test_page_follows_a_move_and_outages_of_the_relay_and_of_etcd(cluster: DeployedCluster, tmp_path: Path) -> None:
    cluster.deploy("A service")
    cluster.settle()
    cluster.run_ok("alpha", read_block("operate.md#The status page", "Run it on a node"))
    cluster.wait_for_output("alpha", f"curl -s {URL}", "--password-file")
    password = cluster.run_ok("alpha", "cat /etc/hacore/web-password").strip()
    # The unit listens on alpha's loopback address, so the browser runs in alpha's network.
    program = tmp_path / "chromium"
    program.write_text(f'#!/bin/sh\nexec {shlex.join(cluster.net.command_prefix(0))} chromium "$@"\n')
    program.chmod(0o700)
    with open_browser(program) as browser:
        page = browser.new_page(http_credentials={"username": "me", "password": password})
        page.set_default_timeout(WAIT_MS)
        with watch_page(page, ["net::ERR_", "status of 503"]):
            page.goto(URL)
            check_move(cluster, page)
            check_outage(cluster, page, "hacore-relay.socket hacore-relay.service", ["alpha"])
            check_outage(cluster, page, "etcd", list(cluster.machines))


def check_move(cluster: DeployedCluster, page: Page) -> None:
    """The table, the explanation and the events name the node that really runs the service."""
    (source,) = cluster.find_web_service()
    target = next(name for name in cluster.machines if name != source)
    expect(page.locator('[id="service-proc:web"] .node')).to_have_text(source, timeout=WAIT_MS)
    page.get_by_role("link", name="Why? proc:web").click()
    answer = page.get_by_label("Explanation")
    expect(answer).to_contain_text(f"proc:web is running on {source}", timeout=WAIT_MS)
    cluster.operate("alpha").move("proc:web", target)
    expect(answer).to_contain_text(f"proc:web is running on {target}", timeout=WAIT_MS)
    expect(page.locator("ol.list")).to_contain_text(f"from {source} to {target}", timeout=WAIT_MS)


def check_outage(cluster: DeployedCluster, page: Page, units: str, machines: list[str]) -> None:
    """While the units are stopped, old answers are grey and the problem is not. Afterwards, the page is live again."""
    page.goto(f"{URL}#events/why/proc:web")
    answer = page.get_by_label("Explanation")
    connection = page.locator("#connection")
    expect(answer).to_contain_text("proc:web is running", timeout=WAIT_MS)
    for name in machines:
        cluster.run_ok(name, f"systemctl stop {units}")
    expect(connection).to_have_text("Store unavailable", timeout=WAIT_MS)
    expect(answer.locator(".stale")).to_contain_text("proc:web", timeout=WAIT_MS)
    expect(answer).to_contain_text("The answer was read", timeout=WAIT_MS)
    page.get_by_role("link", name="Cluster", exact=True).click()
    expect(page.locator("#outage .problem")).to_contain_text("CRITICAL", timeout=WAIT_MS)
    expect(page.locator("#peers .badge")).to_have_text(["reachable"] * len(cluster.machines), timeout=WAIT_MS)
    expect(page.locator("#report.stale")).to_contain_text("proc:web", timeout=WAIT_MS)
    for name in machines:
        cluster.run_ok(name, f"systemctl start --no-block {units}")
    expect(connection).to_have_text("Live", timeout=WAIT_MS)
    expect(page.locator("#outage, .stale")).to_have_count(0, timeout=WAIT_MS)
    cluster.settle()
