"""What holds for all pages: their addresses, a proxy's path, the header, and narrow screens."""

import json
import re
from urllib.parse import quote

import pytest
from playwright.async_api import expect

from broker.health.conditions import Condition
from tests.browser.messages_page import create, rows, text, write
from tests.browser.proxy import proxy_of

pytestmark = pytest.mark.asyncio(loop_scope="session")

GROUP = "<img src=x> & co"


@pytest.fixture(scope="module")
def visits(cluster):
    """A topic of which a group has read one of 5,000 records."""
    create(cluster, "visits")
    for _ in range(5):
        write(cluster, "visits", *[{"value": text("x" * 100)}] * 1000)
    with cluster[1].client(timeout_s=30) as client:
        body = {"offsets": [{"topic_name": "visits", "partition_id": 0, "offset": 1}]}
        path = f"/v3/clusters/-/consumer-groups/{quote(GROUP, safe='')}/offsets:commit"
        assert client.request("POST", path, json.dumps(body).encode()).status == 200


def home(cluster):
    return f"http://127.0.0.1:{cluster[1].port}"


def line(tab, table, content):
    return tab.get_by_role("grid", name=table).locator("tbody tr").filter(has_text=content).first


async def go(tab, navigation, name):
    await tab.get_by_role("navigation", name=navigation).get_by_role("link", name=name, exact=True).click()


async def click_through(tab, health, check):
    """Visits each page by its link; `check` runs where each has its content."""

    async def sees(content):
        await expect(content).to_be_visible()
        await expect(tab.locator("header").get_by_role("status")).to_contain_text(health)
        await check()

    await go(tab, "Pages", "Overview")
    await sees(line(tab, "Consumer lag", GROUP).filter(has_text="4,999"))
    await go(tab, "Pages", "Topics")
    await tab.get_by_placeholder("Search topics").fill("visits")
    await sees(line(tab, "Topics", "visits"))
    await tab.get_by_role("link", name="visits", exact=True).click()
    await sees(rows(tab).first)
    for name, content in (
        ("Partitions", line(tab, "Partitions", "5,000")),
        ("Settings", tab.get_by_role("table", name="Common settings")),
        ("Schema", tab.get_by_text("This topic has no schema")),
        ("Consumers", line(tab, "Consumers", "4,999")),
    ):
        await go(tab, "Topic", name)
        await sees(content)
    await tab.get_by_role("link", name=GROUP).click()
    await sees(tab.get_by_role("img", name="Lag: visits 4,999"))
    for name, content in (
        ("Groups", line(tab, "Consumer groups", GROUP)),
        ("Queues", tab.get_by_role("status").filter(has_text="queue")),
        ("Schedules", tab.get_by_role("heading", name="No pending schedule")),
        ("Schemas", tab.get_by_role("status").filter(has_text="subject")),
        ("Transactions", tab.get_by_role("heading", name="Transactions")),
        ("Access", tab.get_by_role("heading", name="Users")),
        ("API", tab.get_by_text("Describe a topic.")),
        ("Nodes", line(tab, "Nodes", "controller")),
    ):
        await go(tab, "Pages", name)
        await sees(content)
    await tab.get_by_role("link", name="node 1").click()
    await sees(tab.get_by_role("table", name="Changed settings"))


async def test_all_pages_work_below_the_path_of_a_proxy_on_a_narrow_screen(tab, cluster, visits):
    async def fits():
        assert await tab.evaluate("[document.body, page].every((one) => one.scrollWidth <= innerWidth)"), tab.url
        assert await tab.locator("main img").count() == 0
        links = await tab.evaluate("[...document.links].map((link) => link.href)")
        assert [link for link in links if not link.startswith(f"{proxy}/")] == []

    await tab.set_viewport_size({"width": 390, "height": 800})
    async with proxy_of(cluster[1].port) as (proxy, outside):
        await tab.goto(f"{proxy}/console")
        await click_through(tab, "Healthy", fits)
        await tab.goto(f"{proxy}/docs/")
        await expect(tab).to_have_url(f"{proxy}/console/docs")
        await tab.goto(f"{proxy}/console/no/such/page/")
        await tab.locator("main").get_by_role("link", name="Topics").click()
        await tab.get_by_role("button", name="Create topic").click()
        await tab.get_by_label("Name").fill("by-proxy")
        await tab.keyboard.press("Enter")
        await expect(tab).to_have_url(re.compile(rf"^{proxy}/console/topics\?topic=by-proxy&"))
        await tab.goto("about:blank")
    assert outside == []


async def test_a_condition_leads_to_its_heading_in_the_runbook_behind_a_proxy(tab, cluster):
    async def with_a_notice(route):
        condition = {"name": "disk_slow", "severity": "notice", "message": "slow", "recipe": Condition.DISK_SLOW.recipe}
        await route.fulfill(json=await (await route.fetch()).json() | {"notices": ["slow"], "conditions": [condition]})

    await tab.set_viewport_size({"width": 390, "height": 800})
    await tab.route("**/-/health*", with_a_notice)
    async with proxy_of(cluster[1].port) as (proxy, outside):
        await tab.goto(f"{proxy}/console")
        await tab.get_by_role("link", name="Open the runbook").click()
        await expect(tab.locator("article :target")).to_be_in_viewport()
        await expect(tab.get_by_role("heading", level=1)).not_to_be_in_viewport()
        await tab.unroute_all(behavior="ignoreErrors")
        assert await tab.evaluate("document.documentElement.scrollWidth <= innerWidth")
        await tab.get_by_role("link", name="Manual", exact=True).click()
        await tab.locator("article a[href='start/concepts.md']").first.click()
        await expect(tab.locator("article img").first).not_to_have_js_property("naturalWidth", 0)
        await tab.get_by_role("link", name="Console", exact=True).first.click()
        await expect(tab.get_by_role("heading", name="Overview")).to_be_visible()
        await tab.goto("about:blank")
    assert outside == []


@pytest.mark.long
async def test_all_pages_work_and_warn_while_a_node_is_dead(tab, cluster, visits):
    async def has_no_error():
        await expect(tab.get_by_role("alert")).to_have_count(0)

    cluster.wait_well("visits", 1)
    await tab.goto(f"{home(cluster)}/console")
    cluster[3].kill()
    try:
        await expect(tab.get_by_text("The cluster is unhealthy:")).to_be_visible()
        await click_through(tab, "Node 3 is offline", has_no_error)
    finally:
        cluster[3].start()
        cluster.wait_well("visits", 1)


async def test_the_overview_has_the_busiest_topics_and_loads_only_its_own_files(tab, cluster):
    create(cluster, "busy")
    write(cluster, "busy", *[{"value": text("x" * 500_000)}] * 4)
    await tab.goto(f"{home(cluster)}/console")
    await expect(line(tab, "Busiest topics", "busy")).to_contain_text("kB")
    await expect(tab.get_by_role("img", name=re.compile(r"Bytes per second: written \d"))).to_be_visible()
    loaded = await tab.evaluate("performance.getEntriesByType('resource').map((one) => one.name)")
    assert [name for name in loaded if "record_" in name or not name.startswith(home(cluster))] == []


async def test_the_overview_counts_the_topics_that_the_list_shows(tab, cluster, visits):
    await tab.goto(f"{home(cluster)}/console")
    link = tab.locator(".tiles > div").filter(has=tab.get_by_text("Topics", exact=True)).get_by_role("link")
    topics_count = await link.inner_text()
    await link.click()
    await expect(tab.get_by_text(re.compile(rf"^{topics_count} topics?$"))).to_be_visible()


async def test_internal_topics_are_hidden_until_asked_for(tab, cluster, visits):
    await tab.goto(f"{home(cluster)}/console/topics?search=consumer_offsets")
    await expect(tab.get_by_text("No topic to show")).to_be_visible()
    await tab.get_by_label("Internal topics").check()
    await tab.reload()
    await expect(line(tab, "Topics", "__consumer_offsets")).to_contain_text("internal")


@pytest.mark.long
async def test_a_topic_shows_the_lags_from_before_its_page_was_opened(tab, cluster, visits):
    """Nodes take a sample every 30 s by themselves."""
    await tab.goto(f"{home(cluster)}/console/topics?topic=visits&show=consumers")
    await expect(tab.locator(".chart .line")).to_have_attribute("d", re.compile("M.*L"), timeout=60_000)
