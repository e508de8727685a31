"""The list of records is complete down to its last row, or says what it lacks: in pages, ranges of time and Live."""

import json
import os
import random
import re
import shlex
import time
from datetime import UTC, datetime
from typing import NamedTuple

import pytest
from playwright.async_api import expect

from tests.browser.controls import ask, button, pasted
from tests.browser.messages_page import address, create, downloaded, rows, text, write

pytestmark = pytest.mark.asyncio(loop_scope="session")

SEED = int(os.environ.get("KRAFT_TEST_SEED", "1"))
START_MS = (int(time.time()) - 86_400) * 1000
ALL_ROWS = """async (grid, count) => {
  const rows = () => [...grid.querySelectorAll("tr[aria-rowindex]")];
  const scroller = grid.parentElement;
  scroller.style.cssText = "flex: none; width: 100%; height: 60000px";
  do await new Promise(requestAnimationFrame);
  while (rows().length < count);
  return rows().map((row) => JSON.parse(row.lastChild.textContent).n);
}"""
"""Makes the table so tall that it draws all of its rows."""


class Written(NamedTuple):
    n: int
    partition: int
    time_ms: int
    is_marked: bool = False


def fill(cluster, topic, records):
    for start in range(0, len(records), 500):
        entries = [
            {
                "partition_id": record.partition,
                "timestamp": datetime.fromtimestamp(record.time_ms / 1000, UTC).isoformat(),
                "value": text(json.dumps({"n": record.n, "s": "failed" if record.is_marked else "ok"})),
            }
            for record in records[start : start + 500]
        ]
        write(cluster, topic, *entries)


def in_turn(numbers, partitions=3):
    """Records that are a second apart, on one partition after the other."""
    return [Written(n, n % partitions, START_MS + 1000 * n, n % 2 == 0) for n in numbers]


async def listed(tab):
    """The numbers of all rows, once the page has stopped reading."""
    status = tab.locator(".status .muted")
    await expect(status).to_have_text(re.compile(r"^(Following, )?[\d,]+ records?$|^No match"))
    count = re.match(r"(?:Following, )?([\d,]*)", await status.inner_text())[1].replace(",", "")
    return await tab.get_by_role("grid", name="Records").evaluate(ALL_ROWS, int(count or 0))


async def pages(tab):
    """Yield the list after each More."""
    yield await listed(tab)
    while await button(tab, "More").is_visible():
        await button(tab, "More").click()
        yield await listed(tab)


async def exported(tab, folder):
    """Run the command of the dialog Export, and return the numbers in its file."""
    await button(tab, "Export").click()
    shown = tab.get_by_role("dialog").locator("pre")
    command = await shown.inner_text()
    await pasted(shown, folder)
    await tab.keyboard.press("Escape")
    lines = map(json.loads, (folder / shlex.split(command)[-1]).read_text().splitlines())
    values = (line["value"] for line in lines if "value" in line)
    return sorted(json.loads(value if isinstance(value, str) else value["data"])["n"] for value in values)


def random_records(chance, partitions, disorder):
    weights = [chance.choice([0, 1, 1, 30]) for _ in range(partitions - 1)] + [1]
    share_marked = chance.choice([0.02, 0.5])
    records = []
    for n in range(chance.randrange(500, 900)):
        (partition,) = chance.choices(range(partitions), weights)
        time_ms = START_MS + 1000 * n
        is_wrong = {
            "none": False,
            "clocks": chance.random() < 0.05,
            "backfill": n > 200 and partition == partitions - 1,
        }
        if is_wrong[disorder]:
            time_ms -= chance.randrange(1, 1000) * 1000 + 1
        records.append(Written(n, partition, time_ms, chance.random() < share_marked))
    return records


@pytest.mark.timeout(300)
@pytest.mark.parametrize(("partitions", "disorder"), [(1, "clocks"), (3, "backfill"), (12, "none")])
async def test_pages_of_a_random_topic_have_each_record_once_and_no_silent_hole(
    tab, cluster, tmp_path, partitions, disorder
):
    chance = random.Random(f"{SEED} {partitions} {disorder}")
    topic = f"random-{partitions}-{disorder}"
    records = random_records(chance, partitions, disorder)
    create(cluster, topic, partitions=partitions)
    fill(cluster, topic, records)
    since_ms = START_MS + 1000 * chance.randrange(100)
    until_ms = since_ms + 1000 * chance.randrange(250, 500)
    places = {
        "": records,
        "&from=oldest": records,
        f"&time={since_ms}": [record for record in records if record.time_ms >= since_ms],
        f"&time={since_ms}&until={until_ms}": [record for record in records if since_ms <= record.time_ms < until_ms],
    }
    views = places | {f"{place}&json=s:failed": [r for r in some if r.is_marked] for place, some in places.items()}
    with_export = chance.sample(sorted(views), 2)
    for view, wanted in views.items():
        is_back = view in ("", "&json=s:failed")
        in_log_order = [record.n for record in (reversed(wanted) if is_back else wanted)]
        await tab.goto(address(cluster, topic, view))
        before = []
        async for shown in pages(tab):
            assert shown[: len(before)] == before, view
            before = shown
            if disorder == "none":
                assert shown == in_log_order[: len(shown)], view
            for partition in range(partitions):
                own = [n for n in shown if records[n].partition == partition]
                assert own == [n for n in in_log_order if records[n].partition == partition][: len(own)], view
            if is_back and any(records[n].time_ms > records[shown[-1]].time_ms for n in {*in_log_order} - {*shown}):
                await expect(tab.get_by_text("The times are out of order")).to_be_visible()
        assert sorted(before) == sorted(in_log_order), view
        if view in with_export:
            assert await exported(tab, tmp_path) == sorted(in_log_order), view


async def test_a_search_lists_the_matches_of_a_partition_that_has_few_among_those_of_one_that_has_many(tab, cluster):
    records = [Written(n, int(n % 33 == 0), START_MS + n, n % 10 == 0) for n in range(10_300)]
    create(cluster, "skewed", partitions=2)
    fill(cluster, "skewed", records)
    await tab.goto(address(cluster, "skewed", "&json=s:failed"))
    lists = [shown async for shown in pages(tab)]
    assert lists[0] == list(range(10_290, 8_290, -10))
    assert lists[-1] == list(range(10_290, -1, -10))


@pytest.mark.parametrize("view", ["&from=oldest", "", "&from=oldest&contains=n", "&contains=n"])
async def test_a_failed_request_skips_nothing(tab, cluster, view):
    topic = f"failing{len(view)}"
    create(cluster, topic, partitions=3)
    fill(cluster, topic, in_turn(range(1500)))
    await tab.goto(address(cluster, topic, view))
    await listed(tab)
    failing = re.compile(r"partitions/(1/records|-/records:consume)")
    await tab.route(failing, lambda route: route.fulfill(status=500, json={"error_code": 500, "message": "mocked"}))
    while not await tab.get_by_text("mocked").is_visible():
        await button(tab, "More").click()
        await listed(tab)
    await tab.unroute_all(behavior="wait")
    await button(tab, "Retry").click()
    assert [shown async for shown in pages(tab)][-1] == sorted(range(1500), reverse="oldest" not in view)


@pytest.mark.parametrize("view", ["&from=oldest", ""])
async def test_records_that_are_trimmed_during_paging_are_named_and_the_rest_is_listed(tab, cluster, view):
    topic = f"trimmed{len(view)}"
    create(cluster, topic)
    fill(cluster, topic, in_turn(range(1200), 1))
    await tab.goto(address(cluster, topic, view))
    await listed(tab)
    cluster.kraft("topic", "trim", topic, "-o", "600", "-y")
    last = [shown async for shown in pages(tab)][-1]
    assert last == ([*range(400), *range(600, 1200)] if view else list(range(1199, 599, -1)))
    await expect(tab.get_by_text("partition 0 before offset 600 have been deleted meanwhile")).to_be_visible()


async def test_the_saved_list_leaves_out_a_long_record_that_was_trimmed_and_says_so(tab, cluster):
    create(cluster, "long-values")
    write(cluster, "long-values", *({"value": text(str(n) * 5000)} for n in range(3)))
    await tab.goto(address(cluster, "long-values"))
    await expect(rows(tab)).to_have_count(3)
    cluster.kraft("topic", "trim", "long-values", "-o", "2", "-y")
    await button(tab, "Export").click()
    _, saved = await downloaded(tab, "Save")
    assert [json.loads(line)["value"] for line in saved.splitlines()] == ["2" * 5000]
    await expect(tab.get_by_text("The file lacks 2 records")).to_be_visible()


@pytest.mark.regression
async def test_paging_and_live_lose_nothing_when_a_leader_is_killed(tab, open_tab, cluster):
    create(cluster, "failover", partitions=3)
    fill(cluster, "failover", in_turn(range(1200)))
    cluster.wait_well("failover", 3)
    searching, following = await open_tab(), await open_tab()
    for page, view in (tab, ""), (searching, "&from=oldest&json=s:failed"), (following, "&live=1"):
        await page.goto(address(cluster, "failover", view))
        await listed(page)
    victim = next(node for p in range(3) if (node := cluster.leader_of("failover", p)) is not cluster[1])
    victim.kill()
    try:
        assert [shown async for shown in pages(tab)][-1] == list(range(1199, -1, -1))
        assert [shown async for shown in pages(searching)][-1] == list(range(0, 1200, 2))
        fill(cluster, "failover", in_turn(range(1200, 1260)))
        await expect(following.get_by_text("Following, 260 records")).to_be_visible()
        assert sorted(await listed(following)) == list(range(1000, 1260))
    finally:
        victim.start()
        cluster.wait_well("failover", 3)


async def test_live_shows_arrivals_at_the_top_pauses_and_leads_to_what_it_has_left_out(tab, cluster):
    create(cluster, "torrent")
    await tab.goto(address(cluster, "torrent", "&from=oldest"))
    await button(tab, "Live").click()
    await expect(tab.get_by_label("From", exact=True)).to_have_value("newest")
    await expect(tab.get_by_text("Waiting for records")).to_be_visible()
    fill(cluster, "torrent", in_turn(range(5300), 1))
    await expect(tab.get_by_text("has left out 300.")).to_be_visible()
    await button(tab, "Pause").click()
    fill(cluster, "torrent", [Written(n, 0, START_MS - 1000) for n in range(5300, 5305)])
    await expect(tab.get_by_text("Paused, 5,000 records, 5 new")).to_be_visible()
    await expect(rows(tab).first).to_contain_text('"n": 5299')
    await button(tab, "Resume").click()
    await expect(rows(tab).first).to_contain_text('"n": 5304')
    await expect(tab.get_by_text("has left out 305.")).to_be_visible()
    await button(tab, "Show their range of time").click()
    assert [shown async for shown in pages(tab)][-1] == list(range(305))


async def test_a_live_row_opens_although_records_arrive_during_the_click(tab, cluster):
    create(cluster, "ticks")
    fill(cluster, "ticks", in_turn(range(5), 1))
    await tab.goto(address(cluster, "ticks", "&live=1"))
    await rows(tab).filter(has_text='"n": 3').hover()
    await tab.mouse.down()
    fill(cluster, "ticks", in_turn(range(5, 9), 1))
    await expect(tab.get_by_text("Following, 9 records")).to_be_visible()
    await tab.mouse.up()
    await expect(tab.get_by_role("heading", name="Partition 0, offset 3")).to_be_visible()
    await expect(rows(tab)).to_have_count(9)
    await expect(tab.locator("tr[aria-selected]")).to_contain_text('"n": 3')


async def test_a_shared_address_shows_the_same_order_columns_and_times_to_another_user(tab, browser, cluster):
    create(cluster, "prices")
    prices = ["100.00", "2.50", "12.30", "9.00"]
    write(cluster, "prices", *({"value": text(json.dumps({"price": price}))} for price in prices))
    other = await (await browser.new_context(timezone_id="America/Lima")).new_page()
    try:
        await tab.goto(address(cluster, "prices", "&column=price"))
        await button(tab, "price").click()
        await tab.get_by_label("Time zone").select_option("Asia/Tokyo")
        await expect(rows(tab).locator("td:nth-child(4)")).to_have_text(["2.50", "9.00", "12.30", "100.00"])
        await other.goto(tab.url)
        await expect(rows(other)).to_have_text(await rows(tab).all_text_contents())
        assert await other.evaluate("localStorage.length") == 0
    finally:
        await tab.evaluate("localStorage.clear()")
        await other.context.close()


async def test_the_list_keeps_its_search_through_another_tab_and_offers_new_partitions(tab, cluster):
    create(cluster, "growing", partitions=2)
    await tab.goto(address(cluster, "growing", "&contains=tea"))
    await tab.get_by_role("link", name="Settings").click()
    await tab.go_back()
    await expect(tab.get_by_role("searchbox", name="Search")).to_have_value("tea")
    await expect(tab.get_by_text("No match")).to_be_visible()
    ask(cluster, "PATCH", "/topics/growing", {"partitions_count": 4})
    await expect(tab.get_by_label("Partition", exact=True).locator("option")).to_have_count(5)
