"""A request that fails or hangs is never shown as an empty or healthy state, and each view resumes by itself."""

import asyncio
import json
import re

import pytest
from playwright.async_api import expect

from tests.browser import dialogs
from tests.browser.controls import button
from tests.browser.messages_page import address, create, rows, stored, text, write
from tests.browser.proxy import proxy_of

pytestmark = pytest.mark.asyncio(loop_scope="session")

API = re.compile(r"^http://[^/]+/(v3/|subjects|config|schemas/|openapi)")
FAILURE = "the mocked outage"
EMPTY_OR_HEALTHY = re.compile(r"\bNo \w.*|There (is|are) no.*|has no .*|Healthy|is healthy|(?<![\d.,])0 [a-z]{4}.*")
SILENCE = "No node of the cluster responds."
"""Reports an outage, not an empty state. A page shows it if its probes time out, as they may in a busy browser."""
RESUMED_MS = 40_000
PAGES = {
    "topics": {
        "topics": "NAME",
        "topics?topic=NAME": "3 records",
        "topics?topic=NAME&contains=x": "3 records",
        "topics?topic=NAME&live=1": "Following, 3 records",
        "topics?topic=NAME&show=consumers": "NAME-readers",
        "topics?topic=NAME&show=partitions": "Trim",
    },
    "schemas": {
        "topics?topic=NAME&show=schema": "Schema id",
        "topics?topic=NAME&show=settings": "retention.ms",
        "schemas": "NAME-value",
        "schemas?subject=NAME-value": "Schema id",
        "docs": "Describe a topic.",
    },
    "groups": {
        "groups": "NAME-readers",
        "groups?group=NAME-readers": "node ",
        "queues": "NAME-jobs",
        "queues?queue=NAME-jobs": "delayed",
        "queues?queue=NAME-jobs&show=settings": "share.order",
        "schedules": "NAME",
        "schedules?topic=NAME": "in 1 h|in 59",
    },
    "cluster": {
        "overview": "The cluster is healthy",
        "transactions": "No transactional id|Open for.*\\d",
        "nodes": "controller",
        "nodes?node=2": "num.partitions",
        "access": "Every client may|Clients may",
    },
}
"""Each page, and a pattern of what it shows in the end. The pages of one part are open together."""


class Outage:
    """Holds or fails the requests of a tab that `pattern` matches."""

    def __init__(self, *, hangs=False):
        self.is_over = False
        self.answers = asyncio.Event()
        if not hangs:
            self.answers.set()

    async def begin(self, tab, pattern=API):
        await tab.route(pattern, self.respond)
        return self

    async def respond(self, route):
        await self.answers.wait()
        if self.is_over:
            await route.continue_()
        else:
            await route.fulfill(status=504, json={"error_code": 504, "message": FAILURE})


def register(cluster, subject, schema):
    dialogs.registry(cluster, "POST", f"/subjects/{subject}/versions", {"schema": json.dumps(schema)})


async def check_page(tab, url, content, loading):
    async def check_nothing_is_claimed():
        shown = (await tab.locator("body").inner_text()).replace(SILENCE, "")
        assert [found[0] for found in EMPTY_OR_HEALTHY.finditer(shown)] == [], url

    main = tab.locator("main")
    outage = await Outage(hangs=True).begin(tab)
    async with loading:  # on a busy machine, Firefox can't load all tabs at once within the time limit
        await tab.goto(url)
    await expect(main, url).to_contain_text("Waiting for the cluster")
    for search in await main.get_by_role("searchbox").all():
        if await search.is_visible():
            await search.fill("x")
            await search.fill("")
    await check_nothing_is_claimed()
    outage.answers.set()
    await expect(main.get_by_role("alert").first, url).to_contain_text(FAILURE)
    await check_nothing_is_claimed()
    outage.is_over = True
    await expect(main, url).not_to_contain_text(FAILURE, timeout=RESUMED_MS)
    await expect(main, url).to_contain_text(re.compile(content))
    await tab.unroute_all(behavior="ignoreErrors")
    await tab.goto("about:blank")


@pytest.mark.parametrize("part", PAGES)
async def test_each_page_waits_fails_and_resumes_without_an_empty_or_healthy_state(open_tab, cluster, name, part):
    dialogs.topic(cluster, name)
    offsets = [{"topic_name": name, "partition_id": 0, "offset": 1}]
    dialogs.ask(cluster, "POST", f"/consumer-groups/{name}-readers/offsets:commit", {"offsets": offsets})
    dialogs.schedule(cluster, name)
    dialogs.delayed_job(cluster, f"{name}-jobs")
    register(cluster, f"{name}-value", "string")
    loading = asyncio.Lock()
    checks = [
        check_page(
            await open_tab(), f"{address(cluster)}/{page.replace('NAME', name)}", content.replace("NAME", name), loading
        )
        for page, content in PAGES[part].items()
    ]
    assert [failure for failure in await asyncio.gather(*checks, return_exceptions=True) if failure] == []


@pytest.mark.ci
async def test_produce_waits_for_the_registry_and_then_writes_with_the_schema(tab, cluster, name):
    create(cluster, name)
    register(cluster, f"{name}-value", {"type": "record", "name": "Sale", "fields": [{"name": "id", "type": "int"}]})
    await tab.goto(address(cluster, name))
    outage = await Outage().begin(tab, re.compile(r"/subjects\?"))
    await button(tab, "Produce").click()
    dialog = tab.get_by_role("dialog")
    await expect(dialog).to_contain_text(FAILURE)
    await expect(button(dialog, "Produce")).to_be_disabled()
    outage.is_over = True
    await dialog.get_by_role("textbox", name="Value", exact=True).fill('{"id": 3}')
    await button(dialog, "Produce").click()
    await expect(rows(tab)).to_have_count(1)
    assert stored(cluster, name, "value")[0][5:] == b"\x06"  # Avro's 3, after the schema's id


async def test_cells_with_a_request_of_their_own_say_that_it_failed_and_resume(tab, cluster, name):
    dialogs.group(cluster, name)
    dialogs.delayed_job(cluster, f"{name}-jobs")
    for page, failing, content in (
        (f"groups?search={name}", "lag-summary", r"empty.*\b0\s*1\b"),
        (f"queues?search={name}", f"share-groups/{name}-jobs$", "delayed|no worker"),
    ):
        outage = await Outage().begin(tab, re.compile(failing))
        await tab.goto(f"{address(cluster)}/{page}")
        row = tab.get_by_role("row").filter(has_text=name)
        await expect(row).to_contain_text("unknown")
        outage.is_over = True
        await expect(row).not_to_contain_text("unknown")
        await expect(row).to_contain_text(re.compile(content), use_inner_text=True)


async def test_queues_are_not_taken_for_none_while_their_list_fails(tab, cluster, name):
    dialogs.delayed_job(cluster, name)
    outage = await Outage().begin(tab, re.compile("/share-groups$"))
    await tab.goto(address(cluster))
    await expect(tab.locator("[data-problem]").get_by_role("heading", name="Queues")).to_be_visible()
    await tab.goto(f"{address(cluster)}/topics?topic={name}&show=consumers")
    await expect(tab.get_by_text("no response from a coordinator of queues")).to_be_visible()
    state = tab.get_by_role("grid", name="Consumers").locator(".badge").first
    await expect(state).to_have_text("unknown")
    outage.is_over = True
    await expect(state).to_have_text("queue")


async def test_a_record_that_cannot_be_copied_says_so(tab, cluster, name):
    create(cluster, name)
    register(cluster, f"{name}-value", "string")
    write(cluster, name, {"value": {"subject": f"{name}-value", "data": "tea"}})
    await tab.goto(address(cluster, name, "&record=0:0"))
    await expect(button(tab, "Copy record")).to_be_visible()
    await Outage().begin(tab)
    await button(tab, "Copy record").click()
    await expect(tab.locator("#notices")).to_contain_text(f"Record not copied: {FAILURE}")


async def test_a_search_resumes_after_an_outage(tab, cluster, name):
    create(cluster, name)
    write(cluster, name, {"value": text("tea")}, {"value": text("coffee")})
    await tab.goto(address(cluster, name))
    await expect(rows(tab)).to_have_count(2)
    outage = await Outage().begin(tab)
    await tab.get_by_role("searchbox").fill("tea")
    await tab.keyboard.press("Enter")
    await expect(tab.locator(".status")).to_contain_text("Not read")
    outage.is_over = True
    await expect(rows(tab)).to_contain_text(["tea"])
    await expect(rows(tab)).to_have_count(1)


async def test_live_reconnects_to_a_silent_stream_and_loses_no_record(tab, cluster, name):
    def is_stalled(request):
        if "records:stream" in request.path:
            first.append(request)
        return has_stalled and request is first[0]

    first = []
    has_stalled = False
    create(cluster, name)
    async with proxy_of(cluster[1].port, is_stalled=is_stalled) as (proxy, _):
        await tab.goto(f"{proxy}/console/topics?topic={name}&live=1")
        await expect(tab.get_by_text("Following")).to_be_visible()
        write(cluster, name, {"value": text("before")})
        await expect(rows(tab)).to_have_count(1)
        has_stalled = True
        write(cluster, name, {"value": text("during")})
        await expect(rows(tab)).to_contain_text(["during", "before"], timeout=60_000)
        await expect(tab.get_by_text("Following, 2 records")).to_be_visible()
        await tab.goto("about:blank")


@pytest.mark.ci
async def test_live_is_not_following_while_it_has_no_stream(tab, cluster, name):
    dialogs.topic(cluster, name)
    outage = await Outage().begin(tab, re.compile("records:stream"))
    await tab.goto(address(cluster, name, "&live=1"))
    await expect(tab.get_by_role("alert")).to_contain_text(FAILURE)
    await expect(tab.locator(".status")).to_contain_text("Connecting, 3 records")
    dialogs.add_records(cluster, name)
    outage.is_over = True
    await expect(tab.locator(".status")).to_contain_text("Following, 6 records")


async def test_links_lead_to_the_node_that_the_page_has_switched_to(tab, cluster):
    await tab.goto(address(cluster, node=3))
    await expect(tab.get_by_text("Cluster id")).to_be_visible()
    cluster[3].kill()
    try:
        switched = tab.locator("#connection a")
        await expect(switched).to_be_visible()
        for name in "Manual", "Open the runbook":
            async with tab.context.expect_page() as opening:
                await tab.get_by_role("link", name=name, exact=True).first.click()
            manual = await opening.value
            await expect(manual.locator("article")).to_be_visible()
            assert re.match(rf"http://[^/]+:({cluster[1].port}|{cluster[2].port})/console/manual/", manual.url)
            await manual.close()
            await expect(switched).to_be_visible()
    finally:
        cluster.restart_dead()
