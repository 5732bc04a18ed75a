"""Starts ``hacore web`` and a browser, for tests and for tools/screenshots.py."""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from playwright.sync_api import Browser, Page, sync_playwright

HACORE = (sys.executable, "-m", "hacore")


@contextmanager
def serve(directory: Path, *options: str | Path, program: tuple[str, ...] = HACORE) -> Iterator[str]:
    """Run ``hacore web`` on a free port, and yield its URL."""
    command = [*program, "-C", str(directory), "web", "--listen", "0", *map(str, options)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert server.stdout
            yield server.stdout.readline().split()[1]
        finally:
            server.terminate()


@contextmanager
def open_browser(program: Path | None = None) -> Iterator[Browser]:
    """Start the system's Chromium, or a ``program`` that starts it. It can reach its own machine only."""
    options = ["--disable-gpu", "--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program or shutil.which("chromium"), args=options)
        yield browser
        browser.close()


@contextmanager
def watch_page(page: Page, expected_errors: Sequence[str]) -> Iterator[Page]:
    """Close the page at the end. Fail if it has logged another error, or has sent a request to another host."""
    errors: list[str] = []
    urls: list[str] = []
    page.on("pageerror", lambda error: errors.append(error.message))
    page.on("console", lambda message: errors.append(message.text))
    page.on("request", lambda request: urls.append(request.url))
    yield page
    page.close()
    assert [error for error in errors if not any(part in error for part in expected_errors)] == []
    assert all(url.startswith("http://127.0.0.1:") for url in urls)


def fits_the_screen(page: Page) -> bool:
    return bool(page.evaluate("document.documentElement.scrollWidth <= innerWidth"))
