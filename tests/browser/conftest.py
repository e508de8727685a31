"""A browser, and clusters that it looks at. Nothing of the console runs outside of a real page."""

import os
import shutil
from pathlib import Path

import pytest
import pytest_asyncio
from playwright.async_api import async_playwright, expect

from tests.faults.harness.cluster import Cluster

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser") or shutil.which("google-chrome")
QUIET = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-first-run"]
WAIT_MS = 20_000
SETTINGS = ["offsets.topic.num.partitions=1", "broker.session.timeout.ms=3000", "broker.heartbeat.interval.ms=500"]

expect.set_options(timeout=WAIT_MS)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    """A page costs seconds of CPU, so no test here is a fast one. CI runs the unmarked tests of test_every_page.py.

    CI has no Firefox, so only `--long` runs a test in that browser.
    """
    for item in items:
        if not item.path.is_relative_to(Path(__file__).parent):
            continue
        if not item.get_closest_marker("long"):
            item.add_marker(pytest.mark.long)
            if item.path.name == "test_every_page.py":
                item.add_marker(pytest.mark.ci)
        if "[firefox" in item.name:
            item.own_markers = [mark for mark in item.own_markers if mark.name != "ci"]


@pytest_asyncio.fixture(scope="package", loop_scope="session")
async def browser():
    if CHROMIUM is None:
        assert "CI" not in os.environ, "continuous integration has a browser: .ci/install installs it"
        pytest.skip("no chromium on PATH: apt-get install chromium")
    async with async_playwright() as playwright:
        opened = await playwright.chromium.launch(executable_path=CHROMIUM, args=QUIET)
        yield opened
        await opened.close()


async def open_window(browser):
    """Its tabs have the console's files from each other, as a user's have."""
    opened = await browser.new_context(viewport={"width": 1280, "height": 800})
    opened.set_default_timeout(WAIT_MS)
    return opened


@pytest_asyncio.fixture(scope="package", loop_scope="session")
async def window(browser):
    return await open_window(browser)


@pytest_asyncio.fixture(loop_scope="session")
async def open_tab(window):
    """Opens an empty tab, which logs in by itself. Fails the test if a script of a page has failed."""
    problems, opened = [], []

    async def open_one():
        page = await window.new_page()
        page.on("pageerror", lambda error: problems.append(str(error)))
        page.on("console", lambda line: problems.append(line.text) if "Content Security" in line.text else None)
        opened.append(page)
        return page

    yield open_one
    for page in opened:
        await page.close()
    # Firefox reports a refusal as an error even if a script handles it, as when a page behind a proxy probes a node.
    assert [problem for problem in problems if not problem.startswith("The Same Origin Policy")] == []


@pytest_asyncio.fixture(loop_scope="session")
async def tab(open_tab):
    return await open_tab()


@pytest.fixture(scope="package")
def cluster(tmp_path_factory):
    """Three nodes for all tests: a test that kills one starts it again."""
    made = Cluster(tmp_path_factory.mktemp("console"), 3, SETTINGS)
    yield made
    made.close()
