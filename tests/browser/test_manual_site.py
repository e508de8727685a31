"""The manual builds strictly as a site, which a reader can browse and search without a request to another host."""

import threading

import pytest
from playwright.async_api import expect

from scripts.manual import site
from tests.browser.searches import FIRST_RESULTS, SEARCHES

pytestmark = pytest.mark.asyncio(loop_scope="session")


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    with site.server_of(site.build(tmp_path_factory.mktemp("manual") / "site"), 0) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@pytest.mark.timeout(300)
async def test_a_search_finds_the_guide_and_no_other_host_is_asked(address, tab):
    foreign = []

    async def refuse(route):
        foreign.append(route.request.url)
        await route.abort()

    await tab.route(lambda url: not url.startswith(address), refuse)
    await tab.goto(address)
    await expect(tab.locator("article p").first).to_contain_text("Kraft is a message log")
    await tab.locator(".md-tabs").get_by_role("link", name="Start here").click()
    await expect(tab.locator("article h1")).to_contain_text("Install Kraft")
    await tab.get_by_role("button", name="Search").first.click()
    await tab.get_by_placeholder("Search").fill("dead letter")
    await tab.locator("ol a[href*='guides/dead-letters/?h=']").first.click()
    await expect(tab.locator("article h1")).to_contain_text("Dead-letter queue")
    assert foreign == []


@pytest.mark.timeout(300)
async def test_the_usual_terms_find_their_pages_among_the_first_three_results(address, tab):
    await tab.goto(address)
    await tab.get_by_role("button", name="Search").first.click()
    results = tab.get_by_role("listbox", name="Search results").get_by_role("option")

    async def first_links(search):
        await tab.get_by_placeholder("Search").fill("")
        await expect(results).to_have_count(0)
        await tab.get_by_placeholder("Search").fill(search)
        await expect(results.first, f"nothing is found for {search}").to_be_visible()
        return await results.evaluate_all("links => links.slice(0, 3).map(link => link.pathname + link.hash)")

    assert {search: (await first_links(search))[0] for search in FIRST_RESULTS} == FIRST_RESULTS
    missed = {}
    for page, searches in SEARCHES.items():
        for search in searches:
            links = await first_links(search)
            if f"/{page}/" not in [link.partition("#")[0] for link in links]:
                missed[search] = links
    assert missed == {}
