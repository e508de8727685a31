"""Figures that can't be current are marked within ten seconds."""

import json
import re
import signal

import pytest
from playwright.async_api import expect

from tests.browser import dialogs
from tests.browser.controls import figure
from tests.browser.messages_page import address, create, rows, text, write

pytestmark = pytest.mark.asyncio(loop_scope="session")

MARKED_MS = 10_000


async def test_figures_are_marked_as_old_without_a_quorum(tab, open_tab, cluster):
    nodes = await open_tab()
    await nodes.goto(f"{address(cluster)}/nodes")
    await tab.goto(address(cluster))
    await expect(figure(tab, "Nodes")).to_have_text("3 of 3")
    await expect(tab.locator(".tiles")).to_have_css("opacity", "1")
    cluster[2].kill()
    cluster[3].kill()
    try:
        await expect(tab.get_by_text("The figures may be old")).to_contain_text("has no leader", timeout=MARKED_MS)
        await expect(tab.locator(".tiles")).to_have_css("opacity", "0.5")
        await expect(nodes.locator(".table").first).to_have_css("opacity", "0.5")
        await expect(nodes.get_by_role("grid", name="Nodes").locator(".badge")).to_have_text(["unknown"] * 3)
        for name in ("Nodes", "Without a leader"):
            await expect(figure(tab, name)).to_have_text("unknown")
    finally:
        cluster.restart_dead()
    await expect(tab.get_by_role("link", name="Healthy", exact=True)).to_be_visible(timeout=60_000)
    await expect(tab.locator(".tiles")).to_have_css("opacity", "1")


@pytest.mark.regression
async def test_the_page_is_not_healthy_while_its_node_hangs_and_live_continues_at_another(tab, open_tab, cluster):
    create(cluster, "pulses")
    cluster.wait_well("pulses", 1)
    following = await open_tab()
    await following.goto(address(cluster, "pulses", "&live=1", node=3))
    await expect(following.get_by_text("Following")).to_be_visible()
    await tab.goto(address(cluster, node=3))
    healthy = tab.get_by_role("link", name="Healthy", exact=True)
    await expect(healthy).to_be_visible()
    await expect(tab.get_by_text("Cluster id")).to_be_visible()
    cluster[3].signal(signal.SIGSTOP)
    try:
        await expect(healthy).to_be_hidden(timeout=MARKED_MS)
        await expect(figure(tab, "Nodes")).to_have_text("2 of 3")
        write(cluster, "pulses", {"value": text("after")})
        await expect(rows(following)).to_contain_text(["after"])
    finally:
        cluster[3].signal(signal.SIGCONT)
    await expect(healthy).to_be_visible(timeout=60_000)


async def test_each_page_names_what_a_response_lacks(tab, cluster):
    dialogs.group(cluster, "partial")
    dialogs.delayed_job(cluster, "partial-jobs")
    places = [
        ("overview", "topics/-/rates"),
        ("overview", "consumer-lags"),
        ("topics", "topics/-/rates"),
        ("topics", "summaries"),
        ("topics?topic=partial", "partitions"),
        ("topics?topic=partial&show=partitions", "partial/rates"),
        ("topics?topic=partial&show=consumers", "consumer-lags"),
        ("queues?queue=partial-jobs", "partial-jobs"),
        ("queues?queue=partial-jobs", "jobs"),
        ("nodes", "brokers"),
        ("nodes", "log-directories"),
        ("nodes?node=2", "log-directories"),
        ("access", "access-control"),
        ("transactions", "transactions"),
        ("groups?group=partial", "lags"),
    ]

    async def lack_a_part(route):
        response = await route.fetch()
        await route.fulfill(response=response, body=json.dumps(await response.json() | {"unanswered": ["broker 2"]}))

    for page, ending in places:
        await tab.goto("about:blank")
        await tab.unroute_all(behavior="ignoreErrors")
        await tab.route(re.compile(rf"/v3/.*/{ending}(\?|$)"), lack_a_part)
        await tab.goto(f"{address(cluster)}/{page}")
        await expect(tab.locator("main"), f"{page}: {ending}").to_contain_text("broker 2")
    await tab.unroute_all(behavior="ignoreErrors")
