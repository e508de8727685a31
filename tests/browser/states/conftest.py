"""These tests run in Chromium and in Firefox.

They expect whole pages to be healthy and to list what the test has made, so each file has a cluster for each browser.
"""

import contextlib
import itertools
import shutil

import pytest
import pytest_asyncio
from playwright.async_api import Error, async_playwright

from tests.browser.conftest import SETTINGS, open_window
from tests.faults.harness.cluster import Cluster

FIREFOX = shutil.which("firefox") or shutil.which("firefox-esr")
NUMBERS = itertools.count(100)


@contextlib.asynccontextmanager
async def firefox():
    if FIREFOX is None:
        pytest.skip("no firefox on PATH: apt-get install firefox-esr")
    async with async_playwright() as playwright:
        # This channel speaks WebDriver BiDi, so it needs no patched build.
        browser = await playwright.firefox.launch(channel="moz-firefox", executable_path=FIREFOX)
        async with browser:
            yield browser


@pytest_asyncio.fixture(
    scope="module", loop_scope="session", params=["chromium", pytest.param("firefox", marks=pytest.mark.regression)]
)
async def window(request, browser):
    async with firefox() if request.param == "firefox" else contextlib.nullcontext(browser) as chosen:
        try:
            opened = await open_window(chosen)
        except Error as error:
            if "unknown command" in error.message:
                pytest.skip("this Playwright is too new for this Firefox: install the one that pyproject.toml names")
            raise
        yield opened
        await opened.close()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, window):
    made = Cluster(tmp_path_factory.mktemp("console"), 3, SETTINGS)
    yield made
    made.close()


@pytest.fixture
def name():
    """A new name for the test's topic, group or subject."""
    return f"own{next(NUMBERS)}"
