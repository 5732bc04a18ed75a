"""Take the screenshots of docs/operate.md#the-status-page during a local failover: ``make screenshots``."""

from __future__ import annotations

import shlex
import subprocess
import tempfile
from base64 import b64decode
from pathlib import Path

from playwright.sync_api import Page

from tests.system.web.serving import HACORE, open_browser, serve

TARGET = Path(__file__).parents[1] / "docs" / "web"
IDLE = "'exec sleep 1000'"
SERVICES = (
    f"group:shop --node node1 --members proc:db,proc:app --set db.command={IDLE} --set app.command={IDLE}",
    f"proc:queue --node node2 --comment 'message broker' --command {IDLE}",
    f"proc:web --node node3 --comment 'front end' --command {IDLE}",
)


def save(page: Page, name: str, width: int, height: int) -> None:
    """Save the visible part of the page as WebP, which is much smaller than PNG."""
    page.set_viewport_size({"width": width, "height": height})
    page.mouse.move(0, 0)
    page.wait_for_timeout(500)
    picture = page.context.new_cdp_session(page).send("Page.captureScreenshot", {"format": "webp", "quality": 70})
    (TARGET / f"{name}.webp").write_bytes(b64decode(picture["data"]))


def take_screenshots(page: Page, hacore: list[str]) -> None:
    page.get_by_text("There are no services yet").wait_for()
    for service in SERVICES:
        subprocess.run([*hacore, "add", "--no-wait", *shlex.split(service)], check=True)
    page.get_by_text("3 of 3 services are running").wait_for()
    node = page.locator(".grid .card", has_not_text="master").last.locator("h3").inner_text()
    subprocess.run([*hacore, "local", "power", node, "off"], check=True)
    page.get_by_text("is being fenced, after").first.wait_for()
    save(page, "cluster", 1100, 905)
    page.get_by_text("3 of 3 services are running").wait_for()

    page.get_by_role("link", name="Why? proc:web").click()
    page.get_by_text("Timeline").wait_for()
    save(page, "events", 1100, 720)


def main() -> None:
    TARGET.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as directory, serve(Path(directory)) as url, open_browser() as browser:
        hacore, page = [*HACORE, "-C", directory], browser.new_page()
        page.set_default_timeout(60_000)
        page.goto(url)
        with subprocess.Popen([*hacore, "local", "up"], stdout=subprocess.DEVNULL) as cluster:
            try:
                take_screenshots(page, hacore)
            finally:
                cluster.terminate()


if __name__ == "__main__":
    main()
