"""A job is found by each id that `enqueue` returns or takes, and by its key, wherever it is."""

import datetime as dt
import re
from contextlib import closing

import pytest
from playwright.async_api import expect

from kraft_log import Client
from kraft_log.tasks import Queue
from tests.browser.controls import ask, button
from tests.browser.dialog_checks import check_bad_day
from tests.browser.messages_page import address, text, write
from tests.browser.queues import acquire
from tests.faults.harness.cluster import Cluster
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="session")

HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with closing(Cluster(tmp_path_factory.mktemp("find"), 1, ["offsets.topic.num.partitions=1"])) as made:
        yield made


@pytest.fixture
def task(node, request):
    """A task in a queue with one partition, whose name is the first word after `test_a_`."""
    with Client(node.servers) as client:
        queue = Queue(request.node.name.split("_")[2], client=client, partitions=1)
        yield queue.task(name="charge")(lambda: None)


def finish(node, name, outcome):
    wanted = {"topics": [name], "max_records": 1, "lock_ms": HOUR_MS, "timeout": 20_000}
    (job,) = ask(node, "POST", f"/share-groups/{name}/records:acquire", wanted)["records"]
    ask(node, "POST", f"/share-groups/{name}/records:acknowledge", {outcome: [job["receipt"]], "delay_ms": HOUR_MS})


async def finds(tab, wanted, *lines):
    await tab.get_by_label("Reference, task id or key").fill(wanted)
    await button(tab, "Find job").click()
    await expect(tab.get_by_role("status", name="Found jobs").locator("> *")).to_have_text([*map(re.compile, lines)])


async def details(tab):
    await button(tab.get_by_role("status", name="Found jobs"), "Details").click()


def state_of(node, name, ref):
    return ask(node, "GET", f"/share-groups/{name}/jobs:state?ref={ref}")


async def test_a_pending_or_waiting_job_is_found_by_each_of_its_names(tab, node, task):
    later = task.using(key="erin", delay_s=3600).enqueue()
    later_once = task.using(deduplication_id="receipt-17", delay_s=3600).enqueue()
    once = task.using(deduplication_id="receipt-18").enqueue()
    first = task.using(key="acme").enqueue()
    for _ in range(3):
        write(node, "pending", *[{"value": text("{}")}] * 800)
    task.using(key="acme").enqueue()
    task.using(key=first.id).enqueue()
    await tab.goto(f"{address(node)}/queues?queue=pending")
    await expect(tab.get_by_role("combobox", name="Topic")).to_contain_text("pending")
    for wanted in "erin", later.id, "receipt-17", later_once.id:
        await finds(tab, wanted, "pending scheduled for")
    for wanted in "receipt-18", once.id:
        await finds(tab, wanted, "pending-0 at 0 waiting")
    await finds(tab, "acme", "at 2402 waiting", "at 1 waiting")
    await finds(tab, first.id, "at 2403 waiting", "at 1 waiting")
    finish(node, "pending", "accept")
    finish(node, "pending", "accept")
    await expect(tab.get_by_role("status", name="Found jobs")).to_contain_text("at 1 finished")
    await finds(tab, "nobody", "No job has this id or key")
    await tab.route("**/schedules?*match=*", lambda route: route.fulfill(status=403, json={"message": "denied"}))
    await finds(tab, "erin", "incomplete in the schedules of pending: denied")


async def test_a_referenced_job_is_shown_and_cancelled_without_a_dead_letter(tab, node, task):
    task.enqueue()
    ref, later = task.enqueue().ref, task.using(delay_s=3600).enqueue().ref

    await tab.goto(f"{address(node)}/queues?queue=referenced")
    await finds(tab, later, "referenced scheduled")
    await finds(tab, f"referenced:outbox:{'0' * 32}", "only that outbox knows its place")
    await finds(tab, ref, "referenced-0 at 1 waiting")
    await details(tab)
    await button(tab, "Cancel the job…").click()
    dialog = tab.get_by_role("dialog").last
    await expect(dialog).to_contain_text("becomes a dead letter, which you can retry. If the queue has not reached")
    await dialog.get_by_label("Make it a dead letter").uncheck()
    await expect(dialog).to_contain_text("leaves no dead letter")
    await expect(dialog).not_to_contain_text("becomes a dead letter")
    await button(dialog, "Cancel it").click()
    await finds(tab, ref, "cancelled it was cancelled")
    described = ask(node, "GET", "/share-groups/referenced")
    assert (described["lag"], described["cancelled_count"], described["dead_count"]) == (1, 1, 0)


async def test_a_running_job_has_the_same_details_however_it_is_found_and_is_cancelled_there(tab, node, task):
    job = task.using(key="acme").enqueue()
    acquire(node, "running")
    await tab.goto(f"{address(node)}/queues?queue=running")
    table = tab.get_by_role("grid", name="Jobs", exact=True)
    dialog = tab.get_by_role("dialog").last

    async def check_details():
        await expect(dialog.get_by_label("Reference").locator("pre")).to_have_text(job.ref)
        await expect(dialog.locator(".actions button")).to_have_text(["Cancel the job…", "Close"])
        await button(dialog, "Close").click()

    await button(table, "Details").click()
    await check_details()
    for wanted in job.ref, job.id, "acme":
        await finds(tab, wanted, "running-0 at 0 running")
        await details(tab)
        await check_details()
    await tab.get_by_label("Offset").fill("0")
    await button(tab, "Find job").click()
    await check_details()

    async def reach():
        await button(table, "Details").click()
        return button(tab, "Cancel the job…")

    await check_bad_day(tab, reach, typed={}, action="Cancel it", outcome="asked to end it", name_to_type=None)
    assert state_of(node, "running", job.ref)["is_cancelled"]


async def test_a_scheduled_job_shows_its_time_and_is_run_or_cancelled_by_its_reference_or_its_key(tab, node, task):
    early, unwanted = (task.using(key=key, delay_s=3600).enqueue() for key in ("early", "unwanted"))
    due = dt.datetime.fromtimestamp(int(early.ref.split(":")[2]) // 1000, dt.UTC).astimezone()
    await tab.goto(f"{address(node)}/queues?queue=scheduled")
    await expect(tab.get_by_role("combobox", name="Topic")).to_contain_text("scheduled")
    dialog = tab.get_by_role("dialog").last
    for wanted in "early", early.ref:
        await finds(tab, wanted, f"scheduled scheduled for {due:%Y-%m-%d %H:%M:%S}")
        await details(tab)
        await expect(dialog.get_by_label("Reference").locator("pre")).to_contain_text(early.ref)
        await expect(dialog.locator(".actions button")).to_have_text(["Run now…", "Cancel the job…", "Close"])
        await expect(dialog.get_by_role("link")).to_have_attribute("href", re.compile(f"/schedules.*id={early.id}"))
        await button(dialog, "Close").click()
    await details(tab)
    await button(dialog, "Run now…").click()
    await button(dialog, "Run now").click()
    await expect(tab.get_by_role("status", name="Found jobs")).to_contain_text("scheduled-0 at 0 waiting")
    await details(tab)
    await expect(dialog).to_contain_text("It was scheduled for")
    await button(dialog, "Close").click()

    await finds(tab, unwanted.ref, "scheduled for")
    await details(tab)
    await button(dialog, "Cancel the job…").click()
    await expect(dialog).to_contain_text("leaves no dead letter")
    await button(dialog, "Cancel it").click()
    await expect(tab.get_by_role("status", name="Found jobs")).to_contain_text("cancelled it was cancelled")


async def test_a_unique_job_that_is_found_by_its_offset_and_cancelled_can_be_enqueued_again(tab, node, task):
    first = task.using(deduplication_id="receipt-19").enqueue()
    await tab.goto(f"{address(node)}/queues?queue=unique")
    await expect(tab.get_by_text("Jobs that wait for their first delivery are not listed")).to_be_visible()
    await tab.get_by_label("Offset").fill("0")
    await button(tab, "Find job").click()
    dialog = tab.get_by_role("dialog").last
    await expect(dialog.get_by_label("Reference").locator("pre")).to_have_text(first.ref)
    await button(dialog, "Cancel the job…").click()
    await dialog.get_by_label("Make it a dead letter").uncheck()
    await button(dialog, "Cancel it").click()
    await expect(tab.locator("#notices .good")).to_contain_text("is cancelled")
    second = task.using(deduplication_id="receipt-19").enqueue()
    assert [state_of(node, "unique", job.ref)["state"] for job in (first, second)] == ["finished", "waiting"]


async def test_a_followed_schedule_becomes_a_job_or_disappears_without_a_new_search(tab, node, task):
    def end_delay(job):
        record = ask(node, "GET", f"/topics/followed/schedules/{job.id}")
        ask(node, "POST", "/topics/followed/schedules", {"id": job.id, "delay_s": 0, "value": record["value"]})

    running, cancelled = (task.using(delay_s=3600).enqueue() for _ in range(2))
    found = tab.get_by_role("status", name="Found jobs")
    await tab.goto(f"{address(node)}/queues?queue=followed")
    await expect(tab.get_by_role("combobox", name="Topic")).to_contain_text("followed")
    await finds(tab, running.id, "followed scheduled for")
    end_delay(running)
    await expect(found).to_have_text(re.compile("^followed-0 at 0 waiting .*it waits for a free worker"))
    await finds(tab, cancelled.id, "followed scheduled for")
    ask(node, "DELETE", f"/topics/followed/schedules/{cancelled.id}")
    await expect(found).to_contain_text("was cancelled while it was scheduled")

    await finds(tab, task.enqueue().ref, "followed-0 at 1 waiting")
    for _ in range(2):
        finish(node, "followed", "accept")
    await expect(found).to_contain_text("followed-0 at 1 finished")


async def test_a_backlog_job_that_the_queue_has_not_reached_is_cancelled(tab, node, task):
    *_, last = (task.enqueue() for _ in range(3))
    finish(node, "backlog", "accept")
    await tab.goto(f"{address(node)}/queues?queue=backlog")
    await expect(tab.get_by_role("combobox", name="Topic")).to_contain_text("backlog")
    await finds(tab, last.id, "backlog-0 at 2 waiting")
    await details(tab)
    await button(tab, "Cancel the job…").click()
    await button(tab, "Cancel it").click()
    await expect(tab.get_by_role("status", name="Found jobs")).to_contain_text("backlog-0 at 2 dying")


async def test_a_dead_job_is_found_after_its_record_is_gone(tab, node, task):
    dead = task.using(key="zoe").enqueue()
    finish(node, "dead", "reject")
    await until(lambda: ask(node, "GET", "/share-groups/dead")["dead_count"] == 1)
    node.kraft("topic", "trim", "dead", "-o", "end")
    await tab.goto(f"{address(node)}/queues?queue=dead")
    await expect(tab.get_by_role("grid", name="Dead letters")).to_be_visible()
    for wanted in dead.id, "zoe":
        await finds(tab, wanted, "dead-0 at 0 dead")


async def test_a_search_denies_no_job_before_the_page_knows_the_topics_of_its_queue(tab, node, task):
    waiting = task.enqueue()
    await tab.route("**/share-groups/search", lambda _: None)
    await tab.goto(f"{address(node)}/queues?queue=search")
    await finds(tab, waiting.id, "incomplete in this queue")


@pytest.mark.parametrize(("action", "state"), [("Retry", "waiting"), ("Discard", "discarded")])
@pytest.mark.parametrize("by", ["key", "ref"])
async def test_found_dead_job_follows_its_retry_or_discard(tab, node, by, action, state):
    name = f"{by}-{state}"
    with Client(node.servers) as client:
        job = Queue(name, client=client, partitions=1).task(name="charge")(lambda: None).using(key="acme").enqueue()
    finish(node, name, "reject")
    await until(lambda: state_of(node, name, job.ref)["state"] == "dead")
    await tab.goto(f"{address(node)}/queues?queue={name}")
    await expect(tab.get_by_role("combobox", name="Topic")).to_contain_text(name)
    await finds(tab, "acme" if by == "key" else job.ref, "dead")
    await tab.get_by_label("Search by").select_option("key")
    await tab.get_by_label("Search dead letters").fill("acme")
    await expect(button(tab, "Retry all")).to_be_hidden()
    await button(tab, f"{action} these").click()
    dialog = tab.get_by_role("dialog")
    await expect(dialog).to_contain_text("Only those with the key “acme”.")
    if action == "Discard":
        await dialog.get_by_label("to confirm").fill(name)
    await button(dialog, action).click()
    await expect(tab.get_by_role("status", name="Found jobs").locator(".badge")).to_have_text(state)


async def test_page_of_a_missing_queue_calls_it_a_queue(tab, node):
    await tab.goto(f"{address(node)}/queues?queue=nope")
    await expect(tab.get_by_role("alert")).to_contain_text("There is no queue “nope”")
