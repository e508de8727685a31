"""The old addresses of the manual that a node serves."""

import pytest
from playwright.async_api import expect

from tests.browser.old_addresses import OLD_ADDRESSES
from tests.browser.proxy import proxy_of

pytestmark = pytest.mark.asyncio(loop_scope="session")


@pytest.mark.regression
async def test_an_old_address_leads_to_its_section_also_behind_a_proxy(tab, cluster):
    async with proxy_of(cluster[1].port) as (proxy, outside):
        manual = f"{proxy}/console/manual/"
        for old, new in OLD_ADDRESSES.items():
            await tab.goto(f"{manual}README.md")
            await tab.goto(manual + old, wait_until="commit")
            await expect(tab).to_have_url(manual + new)
            await expect(tab.locator("article :target" if "#" in new else "article h1")).to_be_in_viewport()
        await tab.go_back()
        await expect(tab, "a redirect must not trap the back button").to_have_url(f"{manual}README.md")
        await tab.goto("about:blank")
    assert outside == []
