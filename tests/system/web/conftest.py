"""A history and a browser for the tests of the status page."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.support.simulated_incidents import BRING_BACK, boot, combine, cut_off, lose_power, simulate
from tests.system.web.serving import open_browser, watch_page

expect.set_options(timeout=30_000)


@pytest.fixture(scope="session")
def recorded(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The store of a simulated cluster. First n2 loses its power; after its return, its network."""
    directory = tmp_path_factory.mktemp("recorded")
    simulate(directory, combine(lose_power, 16, boot, 4, BRING_BACK, 8, cut_off), 20.0)
    return directory


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with open_browser() as browser:
        yield browser


@pytest.fixture
def expected_errors() -> list[str]:
    """Parts of the messages that the browser may log."""
    return ["net::ERR_"]


@pytest.fixture
def page(browser: Browser, expected_errors: list[str]) -> Iterator[Page]:
    """A page in a time zone that differs from UTC in hours and minutes."""
    with watch_page(browser.new_page(timezone_id="Asia/Kathmandu"), expected_errors) as page:
        yield page
