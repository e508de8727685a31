"""The console waits for `Retry-After` when an overloaded node refuses a read, a change or a stream."""

import re

import pytest
from playwright.async_api import expect

from tests.browser.messages_page import rows, text, write
from tests.python.harness.refusing_proxy import RefusingProxy

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_the_console_creates_a_topic_and_shows_its_records_despite_refusals(tab, cluster):
    proxy = RefusingProxy(cluster[1].port)
    proxy.refuses = lambda route, _: "/console" not in route and route not in proxy.requests[:-1]
    try:
        await tab.goto(f"http://{proxy.address}/console/topics")
        await tab.get_by_role("button", name="Create topic").click()
        await tab.get_by_label("Name").fill("crowded")
        await tab.keyboard.press("Enter")
        await expect(tab).to_have_url(re.compile(rf"^http://{proxy.address}/console/topics\?topic=crowded&"))
        write(cluster, "crowded", {"value": text("hello")})
        await tab.reload()
        await expect(rows(tab)).to_contain_text(["hello"])
        await tab.get_by_role("link", name="API", exact=True).click()
        await expect(tab.locator("main")).to_contain_text("/v3/clusters")
        await tab.goto("about:blank")
    finally:
        proxy.close()
    assert dict(proxy.pauses_s)["POST /v3/clusters/-/topics"] >= 1
