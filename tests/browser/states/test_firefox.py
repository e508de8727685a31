"""The tests that visit every page, meet outages and use the list of records, once more in an installed Firefox."""

import shutil

import pytest
import pytest_asyncio
from playwright.async_api import Error, async_playwright

from tests.browser.conftest import WAIT_MS
from tests.browser.test_every_page import *  # noqa: F403 - pytest collects these tests again, with this file's `window`

# isort: split
from tests.browser.states.test_outages import *  # noqa: F403 - after those that expect a new cluster

# isort: split
from tests.browser.states.test_controls import *  # noqa: F403 - last, because their topics would fill the lists

FIREFOX = shutil.which("firefox") or shutil.which("firefox-esr")


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def window():
    if FIREFOX is None:
        pytest.skip("no firefox on PATH: apt-get install firefox-esr")
    async with async_playwright() as playwright:
        # This channel speaks WebDriver BiDi, so it needs no patched build.
        browser = await playwright.firefox.launch(channel="moz-firefox", executable_path=FIREFOX)
        try:
            opened = await browser.new_context(viewport={"width": 1280, "height": 800})
        except Error as error:
            await browser.close()
            if "unknown command" in error.message:
                pytest.skip("this Playwright is too new for this Firefox: install the one that pyproject.toml names")
            raise
        opened.set_default_timeout(WAIT_MS)
        yield opened
        await browser.close()
