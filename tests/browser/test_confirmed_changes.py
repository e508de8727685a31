"""A change does what its dialog has shown: with live traffic, slow responses, and a coordinator that dies."""

import asyncio
import re

import pytest
from playwright.async_api import expect

from tests.browser import dialogs
from tests.browser.controls import ask, button, confirm
from tests.browser.dialog_checks import Changes
from tests.browser.messages_page import address, create, text, write
from tests.browser.queues import acknowledge, acquire, dead_count, make_queue, reject
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="session")


def committed(cluster, group):
    return [row["offset"] for row in ask(cluster, "GET", f"/consumer-groups/{group}/offsets")["data"]]


def first_offset(cluster, topic):
    return ask(cluster, "GET", f"/topics/{topic}/partitions/0/offset")["earliest_offset"]


async def open_dialog(tab, cluster, page, opener, node=1):
    await tab.goto(f"{address(cluster, node=node)}/{page}")
    await button(tab, opener).first.click()
    return tab.get_by_role("dialog").last


async def test_a_trim_has_no_default_and_an_emptied_topic_keeps_later_records(tab, cluster):
    dialogs.topic(cluster, "trimmed")
    dialog = await open_dialog(tab, cluster, "topics?topic=trimmed&show=partitions", "Trim partition 0")
    await expect(dialog.get_by_role("spinbutton")).to_have_value("")
    await expect(button(dialog, "Delete records")).to_be_disabled()
    dialog = await open_dialog(tab, cluster, "topics?topic=trimmed&show=settings", "Delete records")
    await expect(dialog).to_contain_text("up to 3 records")
    write(cluster, "trimmed", {"value": text("unseen")})
    await confirm(dialog, "Delete all records", "trimmed")
    await expect(dialog).to_have_count(0)
    assert first_offset(cluster, "trimmed") == 3

    create(cluster, "latest", cleanup_policy="compact")
    dialog = await open_dialog(tab, cluster, "topics?topic=latest&show=settings", "Delete records")
    await expect(dialog).to_contain_text("latest is compacted")
    await expect(button(dialog, "Delete all records")).to_be_disabled()


async def test_a_reset_applies_its_preview_and_nothing_while_that_is_out_of_date(tab, cluster):
    dialogs.group(cluster, "moved")
    changes = await Changes().watch(tab)
    dialog = await open_dialog(tab, cluster, "groups?group=moved", "Reset offsets")
    await dialog.get_by_label("to confirm").fill("moved")
    await dialog.get_by_label("Read again from").select_option("shift")
    await dialog.get_by_role("spinbutton").fill("-1")
    await expect(dialog).to_contain_text("This reads up to 1 record again.")
    is_released = asyncio.Event()

    async def hold(route):
        await is_released.wait()
        await route.fallback()

    await tab.route(re.compile("offsets:reset"), hold)
    await dialog.get_by_role("spinbutton").press("End")
    await tab.keyboard.type("00\n")
    await expect(button(dialog, "Reset offsets")).to_be_disabled()
    is_released.set()
    await expect(dialog).to_contain_text("This reads up to 2 records again.")
    assert changes.sent == []

    await dialog.get_by_label("Read again from").select_option("latest")
    await expect(dialog).to_contain_text("This skips up to 1 unread record.")
    write(cluster, "moved", *[{"value": text("unseen")}] * 50)
    await button(dialog, "Reset offsets").click()
    await expect(dialog).to_have_count(0)
    assert committed(cluster, "moved") == [3]


async def test_a_busy_topic_is_deleted_after_one_question_about_its_new_records(tab, cluster):
    dialogs.topic(cluster, "busy")
    await tab.goto(address(cluster, "busy", "&show=settings"))
    await button(tab, "Delete topic").click()
    dialog = tab.get_by_role("dialog")
    await expect(dialog).to_contain_text("up to 3 records")
    dialogs.add_records(cluster, "busy")
    await confirm(dialog, "Delete topic", "busy")
    await expect(dialog.get_by_role("alert").first).to_contain_text("Topic busy has up to 6 records")
    dialogs.add_records(cluster, "busy")
    await dialog.get_by_label("even if the counts change again").check()
    await button(dialog, "Delete topic").click()
    await expect(tab.get_by_text("busy is deleted")).to_be_visible()


async def test_a_change_that_is_under_way_reports_its_outcome_on_the_next_page(tab, cluster):
    dialogs.topic(cluster, "left")
    changes = await Changes().watch(tab)
    await tab.goto(f"{address(cluster)}/nodes")
    await tab.get_by_role("link", name="Topics", exact=True).click()
    await button(tab, "Create topic").click()
    await tab.get_by_label("Name").fill("left")
    changes.may_pass.clear()
    await tab.keyboard.press("Enter")
    await until(lambda: changes.sent)
    await tab.go_back()
    await expect(tab.get_by_role("dialog")).to_have_count(0)
    changes.may_pass.set()
    await expect(tab.locator("#notices .bad")).to_contain_text(re.compile("Create topic: .*exists"))
    await tab.unroute_all(behavior="ignoreErrors")


async def test_the_reset_of_a_queue_counts_the_finished_jobs_that_run_again(tab, cluster):
    stuck, done, dead = make_queue(cluster, "replayed", "abc", acquired=3)
    acknowledge(cluster, "replayed", release=[stuck], accept=[done])
    await reject(cluster, "replayed", [dead])
    await until(lambda: not ask(cluster, "GET", "/share-groups/replayed")["http_workers"])
    await tab.goto(f"{address(cluster)}/queues?queue=replayed&show=settings")
    await button(tab, "Reset offsets").click()
    await tab.get_by_label("Read again from").select_option("earliest")
    await expect(tab.get_by_role("dialog")).to_contain_text("up to 2 finished jobs again. This clears 1 dead letter")


async def test_retry_all_leaves_later_dead_letters_alone(tab, cluster):
    receipts = make_queue(cluster, "retried", "abcdefg", acquired=7)
    await reject(cluster, "retried", receipts[:2])
    dialog = await open_dialog(tab, cluster, "queues?queue=retried", "Retry all")
    await expect(dialog.get_by_role("heading")).to_have_text("Retry 2 dead letters of retried")
    await reject(cluster, "retried", receipts[2:])
    await button(dialog, "Retry").click()
    await expect(tab.get_by_text("Retrying 2 dead letters.")).to_be_visible()
    assert dead_count(cluster, "retried") == 5


async def test_dead_letters_whose_records_are_gone_are_resent(tab, cluster):
    await reject(cluster, "resent", make_queue(cluster, "resent", "ab", acquired=2))
    ask(cluster, "POST", "/topics/resent/partitions/0/records:trim", {"before_offset": None})
    dialog = await open_dialog(tab, cluster, "queues?queue=resent", "Retry these")
    await expect(dialog).to_contain_text("2 of them can only be resent")
    await expect(button(dialog, "Retry")).to_be_disabled()
    await dialog.get_by_label("Resend a copy").check()
    await button(dialog, "Retry").click()
    await expect(tab.get_by_text("Resent 2 dead letters.")).to_be_visible()
    records = ask(cluster, "GET", "/topics/resent/partitions/0/records?offset=2")["records"]
    assert [(record["key"]["data"], record["headers"]) for record in records] == [("a", []), ("b", [])]
    assert dead_count(cluster, "resent") == 0


async def test_trimmed_dead_letters_are_explained_and_discarded(tab, cluster):
    await reject(cluster, "lost", make_queue(cluster, "lost", "ab", acquired=2))
    ask(cluster, "POST", "/topics/dlq.lost/partitions/0/records:trim", {"before_offset": None})
    dialog = await open_dialog(tab, cluster, "queues?queue=lost", "Retry all")
    await expect(dialog).to_contain_text("Missing: 2 dead letters.")
    await expect(button(dialog, "Retry")).to_be_disabled()
    await button(dialog, "Cancel").click()
    await button(tab, "Discard all").click()
    await confirm(dialog, "Discard", "lost")
    await expect(tab.get_by_text("No dead letters.")).to_be_visible()


async def test_a_found_job_offers_the_actions_that_its_state_allows(tab, cluster):
    await reject(cluster, "found", make_queue(cluster, "found", "ab"))
    await tab.goto(f"{address(cluster)}/queues?queue=found")
    await expect(button(tab, "Retry all")).to_be_visible()
    for offset, actions in (("1", ["Cancel the job…", "Close"]), ("0", ["Discard…", "Close", "Retry"])):
        await tab.get_by_label("Offset", exact=True).fill(offset)
        await button(tab, "Find job").click()
        await expect(tab.get_by_role("dialog").get_by_role("button")).to_have_text(actions)
        await tab.keyboard.press("Escape")


async def confirm_while_the_coordinator_dies(tab, cluster, coordinator, action, meanwhile):
    """The coordinator makes the change and is killed, the response is lost, and the user presses the button again."""

    async def lose_the_response(route):
        await route.fetch()
        cluster[coordinator].kill()
        await route.abort()

    dialog = tab.get_by_role("dialog")
    await expect(button(dialog, action)).to_be_enabled()
    await tab.route(re.compile("offsets:reset|dead-letters:retry"), lose_the_response, times=1)
    try:
        await button(dialog, action).click()
        await expect(dialog.get_by_role("alert")).to_contain_text("may or may not have been made")
    finally:
        await asyncio.to_thread(cluster.restart_dead)
        await asyncio.to_thread(cluster.wait_well, "__consumer_offsets", 1)
    await meanwhile()
    await button(dialog, action).click()


async def test_a_reset_whose_coordinator_is_killed_shifts_once(tab, cluster):
    dialogs.group(cluster, "shifted")
    coordinator = ask(cluster, "GET", "/consumer-groups/shifted")["coordinator_id"]
    dialog = await open_dialog(tab, cluster, "groups?group=shifted", "Reset offsets", node=coordinator % 3 + 1)
    await dialog.get_by_label("Read again from").select_option("shift")
    await dialog.get_by_role("spinbutton").fill("-1")
    await dialog.get_by_label("to confirm").fill("shifted")
    await confirm_while_the_coordinator_dies(tab, cluster, coordinator, "Reset offsets", lambda: asyncio.sleep(0))
    await expect(tab.get_by_text("are reset in 1 partition")).to_be_visible()
    assert committed(cluster, "shifted") == [1]


async def test_a_retry_whose_coordinator_is_killed_retries_no_later_failure(tab, cluster):
    async def fail_again():
        await reject(cluster, "twice", acquire(cluster, "twice"))

    await reject(cluster, "twice", make_queue(cluster, "twice", "a"))
    coordinator = ask(cluster, "GET", "/consumer-groups/twice")["coordinator_id"]
    dialog = await open_dialog(tab, cluster, "queues?queue=twice", "Retry all", node=coordinator % 3 + 1)
    await confirm_while_the_coordinator_dies(tab, cluster, coordinator, "Retry", fail_again)
    await expect(dialog.get_by_role("alert")).to_contain_text("Nothing was retried")
    assert dead_count(cluster, "twice") == 1
