"""What a user has begun continues correctly when its leader or coordinator dies, and another node takes over."""

import asyncio
import contextlib
import re

import pytest
from playwright.async_api import expect

from tests.browser import dialogs
from tests.browser.controls import ask, button
from tests.browser.messages_page import address, cells, create, text, write
from tests.browser.queues import acquire, dead_count, make_queue, reject

pytestmark = pytest.mark.asyncio(loop_scope="session")

TAKEN_OVER_MS = 60_000


@contextlib.asynccontextmanager
async def revived(cluster, topic):
    try:
        yield
    finally:
        await asyncio.to_thread(cluster.restart_dead)
        await asyncio.to_thread(cluster.wait_well, topic, 1)


def survivor(cluster, victim):
    """Stands for the cluster in functions that send their requests to node 1."""
    return {1: cluster[victim.node_id % 3 + 1]}


async def test_live_and_a_broken_search_continue_at_the_new_leader_without_a_gap_or_repeat(open_tab, cluster, name):
    create(cluster, name)
    write(cluster, name, *({"value": text(f"{drink} {n}")} for n in range(6) for drink in ("tea", "milk")))
    cluster.wait_well(name, 1)
    leader = cluster.leader_of(name, 0)
    following, searching = await open_tab(), await open_tab()
    await following.goto(address(cluster, name, "&live=1&contains=milk", node=leader.node_id))
    await expect(following.get_by_text("Following, 6 records")).to_be_visible()

    async def break_after_two_matches(route):
        response = await route.fetch()
        beginning = re.match(r'(?s).*"tea 1".*?\n', await response.text())[0]
        leader.kill()
        await route.fulfill(response=response, body=beginning)

    await searching.route(re.compile("records:stream"), break_after_two_matches, times=1)
    async with revived(cluster, name):
        await searching.goto(address(cluster, name, "&from=oldest&contains=tea", node=leader.node_id % 3 + 1))
        await expect(cells(searching, 4)).to_have_text([f"tea {n}" for n in range(6)], timeout=TAKEN_OVER_MS)
        assert not leader.is_running()
        write(survivor(cluster, leader), name, {"value": text("milk 6")})
        await expect(cells(following, 4)).to_have_text([f"milk {n}" for n in range(6, -1, -1)])
        await expect(following.get_by_text("Following, 7 records")).to_be_visible()


async def test_a_reset_and_a_retry_do_at_the_new_coordinator_what_the_old_one_has_previewed(open_tab, cluster, name):
    queue = f"{name}-jobs"
    dialogs.group(cluster, name)
    await reject(cluster, queue, make_queue(cluster, queue, "ab", acquired=2))
    cluster.wait_well("__consumer_offsets", 1)
    coordinator = cluster[ask(cluster, "GET", f"/consumer-groups/{name}")["coordinator_id"]]
    assert ask(cluster, "GET", f"/share-groups/{queue}")["coordinator_id"] == coordinator.node_id
    console, alive = address(cluster, node=coordinator.node_id), survivor(cluster, coordinator)
    resetting, retrying = await open_tab(), await open_tab()
    await resetting.goto(f"{console}/groups?group={name}")
    await button(resetting, "Reset offsets").click()
    await resetting.get_by_label("Read again from").select_option("shift")
    await resetting.get_by_role("spinbutton").fill("-1")
    await resetting.get_by_label("to confirm").fill(name)
    await retrying.goto(f"{console}/queues?queue={queue}")
    await button(retrying, "Retry all").click()
    actions = [
        button(resetting.get_by_role("dialog"), "Reset offsets"),
        button(retrying.get_by_role("dialog"), "Retry"),
    ]
    for action in actions:
        await expect(action).to_be_enabled()
    async with revived(cluster, "__consumer_offsets"):
        coordinator.kill()
        for action in actions:
            await action.click()
        await expect(resetting.get_by_text("are reset in 1 partition")).to_be_visible(timeout=TAKEN_OVER_MS)
        await expect(retrying.get_by_text("Retrying 2 dead letters")).to_be_visible(timeout=TAKEN_OVER_MS)
        assert [row["offset"] for row in ask(alive, "GET", f"/consumer-groups/{name}/offsets")["data"]] == [1]
        assert dead_count(alive, queue) == 0
        assert len(acquire(alive, queue, 3)) == 2
