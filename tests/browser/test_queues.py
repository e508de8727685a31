"""The tab "Queues": why jobs wait, what has failed, and an operator's actions."""

import re
from contextlib import closing

import pytest
from playwright.async_api import expect

from tests.browser.controls import ask, button, confirm, figure
from tests.browser.messages_page import address, create, text, write
from tests.browser.queues import HOUR_MS, REASON, acknowledge, acquire, make_queue
from tests.faults.harness.cluster import Cluster
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="session")

TRACEBACK = f'Traceback (most recent call last):\n  File "<img src=x>shop/jobs.py", line 41, in charge\n{REASON}'


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with closing(Cluster(tmp_path_factory.mktemp("queues"), 1, ["offsets.topic.num.partitions=1"])) as made:
        yield made


def row(tab, table, content):
    return tab.get_by_role("grid", name=table, exact=True).locator("tbody tr").filter(has_text=content)


@pytest.mark.regression
async def test_each_queue_says_why_its_jobs_wait(tab, node):
    await tab.goto(f"{address(node)}/queues?search=why-")
    make_queue(node, "why-unread", "ab", acquired=0)
    acknowledge(node, "why-key", release=make_queue(node, "why-key", "aab", {"share.order": "key"}, acquired=2)[:1])
    acknowledge(node, "why-full", release=make_queue(node, "why-full", "ab", {"share.partition.max.record.locks": "1"}))
    make_queue(node, "why-limit", "abc", {"share.rate.limit": "1/h"})
    make_queue(node, "why-not", "ab")
    await tab.reload()
    states = tab.get_by_role("grid", name="Queues").locator(".badge")
    await expect(states).to_have_text(["blocked", "blocked", "limited", "running", "no worker"])
    await expect(states).to_have_class([f"badge {kind}" for kind in ("warning", "warning", "", "good", "warning")])

    await tab.get_by_role("link", name="why-unread").click()
    await expect(tab.get_by_text("Start a worker to run")).to_be_visible()
    await expect(tab.get_by_text("No dead letters.")).to_be_visible()  # its first worker brings the dead-letter queue
    await tab.get_by_role("link", name="Settings").click()
    await expect(tab.get_by_text("The first worker makes it dlq.why-unread.")).to_be_visible()
    await button(tab, "Delete queue").click()
    await confirm(tab.get_by_role("dialog"), "Delete queue", "why-unread")
    await expect(tab).to_have_url(f"{address(node)}/queues")

    await tab.goto(f"{address(node)}/topics?topic=why-key&show=partitions")
    await button(tab, "Add partitions").click()
    await expect(tab.get_by_role("dialog")).to_contain_text("lose their order in queue 'why-key'.")


async def test_jobs_and_dead_letters_show_their_task_and_settings_their_python_names(tab, node):
    create(node, "tasks")
    calls = [
        '{"task":"send_mail","kwargs":{"to":"alice@example.com"},"id":"7","omitted_fields":{}}',
        f'{{"task":"import_rows","headers":{{"argsrepr":"{"x" * 100_000}"}}}}',
        '{"args": [1], "task": "<img src=x>"}',
    ]
    write(node, "tasks", *({"value": text(call)} for call in calls * 2))
    acknowledge(node, "tasks", reject=acquire(node, "tasks", 6)[3:])
    await until(lambda: ask(node, "GET", "/share-groups/tasks")["dead_count"] == 3)
    await tab.goto(f"{address(node)}/queues?queue=tasks")
    for table in ("Jobs", "Dead letters"):
        for name in ("send_mail", "import_rows", "<img src=x>"):
            await expect(row(tab, table, name).locator("strong")).to_have_text(name)
        await expect(row(tab, table, 'import_rows {"argsrepr":"xxx')).to_be_visible()
        await expect(row(tab, table, "send_mail")).not_to_contain_text("omitted_fields")
        await button(row(tab, table, 'send_mail {"to":"alice@example.com"}'), "Details").click()
        await expect(tab.get_by_label("Task", exact=True).locator("pre")).to_have_text("send_mail")
        await button(tab.get_by_role("dialog"), "Close").click()
    await tab.get_by_role("link", name="Settings").click()
    await tab.get_by_label("Search settings").fill("max_deliveries")
    await expect(tab.get_by_role("rowheader")).to_have_text(["share.delivery.count.limitPython: max_deliveries"])


async def test_each_task_has_a_row_whose_discard_spares_the_other_tasks(tab, node):
    create(node, "rows")
    names = ["thumbnail", "thumbnail", "charge_card", "<img src=x>", "__proto__", "send_mail"]
    write(node, "rows", *({"value": text(f'{{"task":"{name}"}}')} for name in names), {"value": text("no call")})
    acknowledge(node, "rows", reject=acquire(node, "rows", 7))
    await until(lambda: ask(node, "GET", "/share-groups/rows")["dead_count"] == 7)
    await tab.goto(f"{address(node)}/queues?queue=rows")
    rows, dialog = tab.get_by_label("Kinds of failure").get_by_role("listitem"), tab.get_by_role("dialog")
    await button(tab, "Show all 6 rows").click()
    await tab.set_viewport_size({"width": 390, "height": 900})
    for chosen, words, left in ((rows.last, "They have", names[1:]), (rows.first, "jobs of thumbnail", names[2:])):
        await button(chosen, "Discard these").click()
        await expect(dialog).to_contain_text(words)
        await confirm(dialog, "Discard", "rows")
        await expect(rows).to_have_count(len(left))
        await expect(rows.locator("strong")).to_have_text(left)
    await button(row(tab, "Dead letters", "charge_card"), "Details").click()
    await (failure := dialog.get_by_label("Last failure").locator("pre")).focus()
    await expect(failure).to_be_focused()


async def test_a_queue_is_paused_resumed_and_ordered_from_the_address_of_its_group(tab, node):
    make_queue(node, "mails", "ab")
    await tab.goto(f"{address(node)}/groups?group=mails")
    await expect(tab).to_have_url(f"{address(node)}/queues?queue=mails")
    await expect(button(tab, "Reset offsets")).to_have_count(0)
    await button(tab, "Pause").click()
    await button(tab.get_by_role("dialog"), "Pause").click()
    await expect(tab.locator("main h1")).to_have_text("Queues / mails paused")
    await button(tab, "Resume").click()
    await button(tab.get_by_role("dialog"), "Resume").click()
    await expect(tab.locator("main h1")).to_have_text("Queues / mails running")
    await tab.get_by_role("link", name="Settings").click()
    await expect(tab.get_by_role("table", name="Common settings")).to_contain_text("share.urgent.topics")
    await button(tab, "Change share.order").click()
    await tab.get_by_label("Value").select_option("key")
    await button(tab, "Save").click()
    await expect(tab.get_by_role("table", name="Changed settings").locator("tr")).to_have_count(1)
    assert ask(node, "GET", "/share-groups/mails")["is_ordered"]


async def test_delayed_jobs_are_run_now_and_a_blocked_job_is_cancelled(tab, node):
    acknowledge(node, "orders", release=make_queue(node, "orders", "aabc", {"share.order": "key"}, acquired=3))
    await tab.goto(f"{address(node)}/queues?queue=orders")
    dialog = tab.get_by_role("dialog").last
    await expect(figure(tab, "Blocked")).to_have_text("1")
    await button(row(tab, "Jobs", "blocked by 0"), "Details").click()
    await expect(dialog).to_contain_text("Blocked by orders-0 at 0.")
    await expect(dialog.get_by_label("Payload")).to_contain_text('{"order":"<b>1</b>"}')
    await button(dialog, "Cancel the job…").click()
    await button(dialog, "Cancel it").click()
    await expect(row(tab, "Dead letters", "orders-0 at 1")).to_contain_text("ancelled by")

    # The job fails again while its dialog is open, so the button must not skip its next delay.
    await button(row(tab, "Jobs", "orders-0 at 0"), "Details").click()
    job = {"topic_name": "orders", "partition_id": 0, "offset": 0, "delivery_count": 1}
    ask(node, "POST", "/share-groups/orders/jobs:run-now", {"jobs": [job]})
    acknowledge(node, "orders", release=acquire(node, "orders"))
    await button(dialog, "Run now").click()
    await expect(dialog.get_by_role("alert")).to_contain_text("its delivery count is 2, not 1")
    await button(dialog, "Close").click()
    await button(row(tab, "Jobs", "2 of 5"), "Details").click()
    await button(dialog, "Run now").click()
    await expect(figure(tab, "Delayed")).to_have_text("2")
    await button(tab, "Run delayed jobs now").click()
    await button(tab.get_by_role("dialog", name="Run 2 delayed jobs of orders now"), "Run now").click()
    await expect(figure(tab, "Waiting")).to_have_text("3")


async def test_a_phone_shows_failures_first_and_a_dead_letter_has_its_traceback(tab, node):
    done, later, dead = make_queue(node, "payments", "abc", acquired=3)
    acknowledge(node, "payments", accept=[done], release=[later], reject=[dead], traceback=TRACEBACK)
    await until(lambda: ask(node, "GET", "/share-groups/payments")["dead_count"])
    await tab.goto(f"{address(node)}/queues?queue=payments")
    chart = tab.get_by_role("img", name=re.compile(r"Jobs per minute: finished [1-9].*failed [1-9]"))
    failure = row(tab, "Jobs", "delayed").locator(".reason")
    assert (await chart.bounding_box())["y"] < (await failure.bounding_box())["y"]
    await tab.set_viewport_size({"width": 390, "height": 800})
    await expect(failure).to_be_in_viewport(ratio=1)
    assert (await chart.bounding_box())["y"] > (await failure.bounding_box())["y"]
    assert await failure.evaluate("(cell) => cell.scrollHeight <= cell.clientHeight")
    assert await tab.evaluate("page.scrollWidth <= innerWidth")
    await button(row(tab, "Dead letters", REASON), "Details").click()
    await expect(tab.get_by_label("Traceback").locator("pre")).to_have_text(TRACEBACK)
    assert await tab.locator(":is(dialog, td) :is(img, b)").count() == 0
    await button(tab.get_by_role("dialog"), "Retry").click()
    await expect(tab.get_by_text("No dead letters.")).to_be_visible()


async def test_dead_letters_are_searched_and_one_kind_is_retried_or_discarded(tab, node):
    *receipts, late = make_queue(node, "outage", "abcdefg", acquired=7)
    for number, receipt in enumerate(receipts):
        reason = f"<b>HTTP 503 for {number}" if number % 3 else f"no file {number}.pdf"
        acknowledge(node, "outage", reject=[receipt], reason=reason)
    await until(lambda: ask(node, "GET", "/share-groups/outage")["dead_count"] == 6)
    scans = []
    tab.on("request", lambda request: "summary=" in request.url and scans.append(request))
    await tab.goto(f"{address(node)}/queues?queue=outage")
    kinds = tab.get_by_role("list", name="Kinds of failure").get_by_role("listitem")
    await expect(kinds).to_contain_text(["4<b>HTTP 503 for #", "2no file #"])
    await expect(row(tab, "Dead letters", "outage-0").first).to_contain_text("at 5")

    acknowledge(node, "outage", reject=[late], reason="no file 6.pdf")
    await expect(tab.get_by_text("The dead letters have changed.")).to_be_visible()
    assert len(scans) == 1
    await button(kinds.last, "Discard these").click()
    await confirm(tab.get_by_role("dialog", name="Discard 2 dead letters"), "Discard", "outage")
    await expect(kinds.last).to_contain_text("1no file #")  # the user had not seen this one

    await tab.get_by_label("Search dead letters").fill("http")
    await expect(kinds).to_have_count(1)
    await tab.get_by_label("Search by").select_option("key")
    await expect(tab.get_by_text("No dead letter matches.")).to_be_visible()
    await tab.get_by_label("Search dead letters").fill("b")
    await button(kinds, "Retry these").click()
    await button(tab.get_by_role("dialog", name="Retry 1 dead letter"), "Retry").click()
    await expect(figure(tab, "Dead letters")).to_have_text("4")

    await tab.goto(address(node))
    await expect(row(tab, "Queues", "outage")).to_be_visible()
    await expect(tab.get_by_role("grid", name="Consumer lag")).to_contain_text("No group has lag")


async def test_the_overview_leaves_out_the_records_of_internal_topics(tab, node):
    make_queue(node, "quiet", "a")
    offsets = [{"topic_name": "quiet", "partition_id": 0, "offset": 0}]

    def has_only_internal_records():
        ask(node, "POST", "/consumer-groups/readers/offsets:commit", {"offsets": offsets})
        samples = ask(node, "GET", "/brokers/1/rates")["samples"]
        return samples and 0 < samples[-1]["records_in_per_s"] == samples[-1]["internal_records_in_per_s"]

    await until(has_only_internal_records)
    rates = ask(node, "GET", "/brokers/-/rates")
    await tab.route("**/brokers/-/rates*", lambda route: route.fulfill(json=rates))
    await tab.goto(address(node))
    await expect(figure(tab, "Records/s")).to_have_text("0")


@pytest.mark.regression
async def test_a_task_is_found_by_its_id_as_a_job_and_as_a_schedule(tab, node):
    acknowledge(node, "find", accept=make_queue(node, "find", ["retried", "<b>1</b>", "<b>1</b>0"], acquired=2)[:1])
    create(node, "find-mail", partitions=2)
    write(node, "find-mail", {"value": text('{"task":"send_mail","id":"own-id"}')})
    ask(
        node,
        "POST",
        "/share-groups/find/records:acquire",
        {"topics": ["find-mail"], "lock_ms": HOUR_MS, "timeout": 20_000},
    )
    create(node, "find-other")
    later = {"id": "retried.eta-0123456789ab", "value": text('{"task":"<i>shop.charge</i>"}'), "delay_s": 3600}
    for topic in ("find", "find-other"):
        ask(node, "POST", f"/topics/{topic}/schedules", later)
    await tab.goto(f"{address(node)}/queues?queue=find")
    await expect(figure(tab, "Scheduled")).to_have_text("1")
    await expect(tab.get_by_text("that a worker has prefetched")).to_be_visible()

    found = tab.get_by_role("status", name="Found jobs")
    for wanted, lines in {
        "": ["Enter a job's reference"],
        "<b>1</b>": ["find-0 at 1 running"],
        "a:b>c": ["No job has this id"],
        " own-id ": [r"find-mail-\d at 0 running"],
        "retried": ["find scheduled for ", "find-0 at 0 finished"],
    }.items():
        await tab.get_by_label("Reference, task id or key").fill(wanted)
        await button(tab, "Find job").click()
        await expect(found.locator("> *")).to_have_text([*map(re.compile, lines)])
    await found.get_by_role("link", name="find", exact=True).click()
    await expect(tab.get_by_role("dialog")).to_contain_text("shop.charge")
    await tab.goto(f"{address(node)}/queues?queue=find")
    await figure(tab, "Scheduled").get_by_role("link").click()
    await expect(row(tab, "Pending schedules", "retried")).to_contain_text("<i>shop.charge</i>")


async def test_a_queue_whose_workers_leave_out_a_topic_is_not_running(tab, node):
    make_queue(node, "routed", "ab", acquired=0)
    create(node, "routed.images")
    write(node, "routed.images", {"value": text("resize")})
    ask(node, "POST", "/share-groups/routed/offsets:reset", {"topics": ["routed.images"], "to": "earliest"})
    acquire(node, "routed")
    await tab.goto(f"{address(node)}/queues?queue=routed")
    await expect(tab.get_by_text("No worker asks for the jobs that wait in routed.images.")).to_be_visible()
    await expect(tab.locator("h1 .badge")).to_have_class("badge warning")
    ask(node, "POST", "/share-groups/routed/records:acquire", {"topics": ["routed.images"], "timeout": 20_000})
    await expect(tab.locator("h1 .badge")).to_have_text("running")


async def test_a_queue_replays_from_a_time_behind_its_first_unfinished_job_when_asked(tab, node):
    make_queue(node, "replayed", "abc", acquired=0)
    await tab.goto(f"{address(node)}/queues?queue=replayed&show=settings")
    await expect(tab.locator("h1 .badge")).to_have_text("no worker")
    await button(tab, "Reset offsets").click()
    dialog = tab.get_by_role("dialog")
    await dialog.get_by_label("Read again from").select_option("timestamp")
    await dialog.locator("[type=datetime-local]").fill("2200-01-01T00:00")
    await expect(dialog).to_contain_text("run again only if you tick the box")
    await dialog.get_by_label("Run all jobs from there on again").check()
    await expect(dialog).not_to_contain_text("only if you tick the box")
    async with tab.expect_request("**/offsets:reset") as sent:
        await confirm(dialog, "Reset offsets", "replayed")
    assert [(row["offset"], row["is_replay"]) for row in (await sent.value).post_data_json["offsets"]] == [(3, True)]
    await expect(tab.get_by_text("are reset in 1 partition")).to_be_visible()
