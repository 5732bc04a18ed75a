"""Starts ``hacore web`` and a browser, for tests and for tools/screenshots.py."""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from playwright.sync_api import Browser, sync_playwright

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
def open_browser() -> Iterator[Browser]:
    """Start the system's Chromium, which can reach this machine only."""
    options = ["--disable-gpu", "--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=options)
        yield browser
        browser.close()
