"""The search in the manual that a node serves."""

import pytest
from playwright.async_api import expect

from tests.browser.proxy import proxy_of

pytestmark = pytest.mark.asyncio(loop_scope="session")


@pytest.mark.regression
async def test_the_search_leads_to_a_heading_also_behind_a_proxy(tab, cluster):
    field = tab.get_by_role("searchbox")
    results = tab.get_by_role("search").get_by_role("link")
    async with proxy_of(cluster[1].port) as (proxy, _):
        await tab.goto(f"{proxy}/console/manual/operate/backup.md")
        await tab.keyboard.press("/")
        await tab.keyboard.type("How to DELETE topics")
        await tab.keyboard.press("Enter")
        await expect(tab).to_have_url(f"{proxy}/console/manual/start/cheat-sheet.md#delete-a-topic-with-its-records")
        await expect(tab.locator("article :target")).to_be_in_viewport()
        await field.fill("backups")
        await expect(results.first).to_contain_text("Back")
        await field.press("Escape")
        await expect(results).to_have_count(0)

        await tab.set_viewport_size({"width": 390, "height": 800})
        await field.fill("cheat lag")  # a word of the page's title, and one of the heading
        await expect(results.first).to_contain_text("Show a group's lag")
        await expect(results.first).to_be_in_viewport(ratio=1)
        await field.press("ArrowDown")
        await expect(results.first).to_be_focused()
        await tab.emulate_media(color_scheme="dark")
        await results.first.click()
        await expect(tab.locator("article :target")).to_have_text("Show a group's lag")
        await expect(results).to_have_count(0)
        assert await tab.evaluate("document.documentElement.scrollWidth <= innerWidth")
        await tab.goto("about:blank")


async def test_the_search_says_why_it_has_no_results_and_retries_a_failed_download(tab, cluster):
    await tab.route("**/sections.json", lambda route: route.fulfill(status=502))
    await tab.goto(f"http://127.0.0.1:{cluster[1].port}/console/manual/README.md")
    await tab.get_by_role("searchbox").fill("<zebra>(")
    await expect(tab.get_by_role("status")).to_contain_text("Could not load the manual (status 502)")
    await tab.unroute_all(behavior="wait")
    await tab.keyboard.press("Enter")
    await expect(tab.get_by_role("status")).to_contain_text("No section has these words")


async def test_the_navigation_leads_to_a_search_that_finds_settings_and_the_words_of_a_text(tab, cluster):
    await tab.goto(f"http://127.0.0.1:{cluster[1].port}/console")
    await tab.get_by_role("navigation", name="Pages").get_by_role("link", name="Manual").click()
    results = tab.get_by_role("search").get_by_role("link")
    for typed, section in {
        "change password": "authentication.md#users",
        "log in": "operate/authentication.md",
        "forgot password": "security.md#the-password-of-admin",
        "increase partitions": "cheat-sheet.md#add-partitions",
        "rotate certificate": "security.md#renew-certificates",
        "min.insync.replicas": "reference/topic-settings.md",
    }.items():
        await tab.get_by_role("searchbox").fill(typed)
        await expect(results.first).to_be_visible()
        first = await results.evaluate_all("links => links.slice(0, 5).map((link) => link.href)")
        assert any(section in address for address in first), (typed, first)


async def test_a_phone_shows_a_setting_with_its_meaning_without_scrolling_sideways(tab, cluster):
    await tab.set_viewport_size({"width": 390, "height": 800})
    await tab.goto(f"http://127.0.0.1:{cluster[1].port}/console/manual/reference/configuration.md")
    meaning = tab.get_by_text("Id of this node, unique in the cluster.")
    box = await meaning.bounding_box()
    assert 0 <= box["x"] < box["x"] + box["width"] <= 390
