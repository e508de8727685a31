"""In a healthy cluster with ordinary data, no page, tab or dialog shows a sign for white space or a script's slip."""

import json
import re
from contextlib import closing
from urllib.parse import parse_qsl, urlsplit

import pytest
import pytest_asyncio
from playwright.async_api import expect

from kraft_log import Client
from kraft_log.tasks import Queue
from tests.browser import dialogs
from tests.browser.controls import ask, button
from tests.browser.dialog_checks import fill_by_keyboard
from tests.browser.dialogs import DIALOGS, visit, with_name
from tests.browser.messages_page import address, create, text, write
from tests.browser.queues import acknowledge, acquire, reject
from tests.faults.harness.cluster import Cluster

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.long, pytest.mark.regression]

SLIP = re.compile(r".{0,30}(?:‹[0-9a-f]+›|undefined|NaN|\[object).{0,30}")  # noqa: RUF001 - the console's signs
LOADING = re.compile(r"^(Loading.*…|Not known yet|Searching.*…|Counting.*…)$")
ALL_TEXTS = """() => {
    const attributes = ["title", "aria-label", "placeholder", "href", "d"];
    const textsOf = (one) => [one.value, ...attributes.map((name) => one.getAttribute(name))];
    const others = [...document.querySelectorAll("*")].flatMap(textsOf);
    return [document.title, document.body.textContent, ...others].join("\\n");
}"""
SCHEMA = {"type": "record", "name": "Payment", "fields": [{"name": "cents", "type": "long"}]}

PAGES = {
    "overview": "Cluster id",
    "topics": "orders",
    "topics?topic=orders": "Ann",
    "topics?topic=orders&record=0:0": "Partition 0, offset 0",
    "topics?topic=orders&column=total": "total",
    "topics?topic=orders&show=consumers": "billing",
    "topics?topic=orders&show=partitions": "node 1",
    "topics?topic=orders&show=settings": "retention.ms",
    "topics?topic=payments&show=schema": "cents",
    "topics?topic=mails&record=0:0": "finished",
    "groups": "billing",
    "groups?group=billing": "orders",
    "queues": "mails",
    "queues?queue=mails": "Dead letters",
    "queues?queue=mails&show=settings": "share.order",
    "schedules": "orders",
    "schedules?topic=orders": "nightly",
    "schemas": "payments-value",
    "schemas?subject=payments-value": "cents",
    "transactions": "Transactions",
    "nodes": "controller",
    "nodes?node=1": "num.partitions",
    "access": "alice",
    "docs?operation=produceRecord": "Copy command",
    "manual/guides/python.md": "Client",
}
"""Each page and tab, with a text that it has when it is loaded."""
VIEWS = {
    "columns": ("topics?topic=orders", "Ann", "Columns"),
    "export": ("topics?topic=orders", "Ann", "Export"),
    "produce-again": ("topics?topic=orders&record=0:0", "Ann", "Produce again"),
    "record-schema": ("topics?topic=payments&record=0:0", "cents", re.compile("^schema", re.IGNORECASE)),
    "schedule-topic": ("schedules", "orders", "Schedule a record…"),
    "login": ("access", "alice", "Log in"),
}
"""The dialogs that send no change: a page, a text that it has when it is loaded, and the button."""


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def node(tmp_path_factory):
    with closing(Cluster(tmp_path_factory.mktemp("clean"), 1, ["offsets.topic.num.partitions=1"])) as made:
        create(made, "orders", partitions=2)
        order = {"key": text("ann"), "value": text('{"customer":{"name":"Ann"},"total":250}')}
        write(made, "orders", *({**order, "partition_id": index % 2} for index in range(6)))
        offsets = [{"topic_name": "orders", "partition_id": index, "offset": 1} for index in range(2)]
        ask(made, "POST", "/consumer-groups/billing/offsets:commit", {"offsets": offsets})
        nightly = {"id": "nightly", "cron": "0 3 * * *", "timezone": "Europe/Berlin", "value": text("report")}
        ask(made, "POST", "/topics/orders/schedules", nightly)
        create(made, "payments")
        dialogs.registry(made, "POST", "/subjects/payments-value/versions", {"schema": json.dumps(SCHEMA)})
        write(made, "payments", {"value": {"subject": "payments-value", "data": {"cents": 250}}})
        await fill_queue(made)
        for prepare in dialogs.user, dialogs.acl, dialogs.quota:
            prepare(made, "alice")
        yield made


async def fill_queue(node):
    """Give the queue `mails` a job in each state."""
    with Client(node.servers) as client:
        task = Queue("mails", client=client, partitions=1).task(name="send_mail")(lambda to: to)
        for name in "done", "dead", "delayed", "running", "waiting":
            task.using(key=name).enqueue(to="ann@example.com")
        task.using(key="scheduled", delay_s=3600).enqueue(to="ann@example.com")
    done, dead, delayed, _ = acquire(node, "mails", 4)
    acknowledge(node, "mails", accept=[done], release=[delayed], reason="TimeoutError: no response")
    await reject(node, "mails", [dead])


async def check_clean(tab, name):
    await expect(tab.locator("[aria-busy], .preview.is-stale")).to_have_count(0)
    await expect(tab.locator("main, dialog").get_by_text(LOADING).locator("visible=true")).to_have_count(0)
    assert SLIP.findall(await tab.evaluate(ALL_TEXTS)) == [], name


def kind_of(link):
    """Return the page and the tab that an address names."""
    parts = urlsplit(link)
    return parts.path.rpartition("/")[2], dict(parse_qsl(parts.query)).get("show", "messages")


async def open_page(tab, node, page, content):
    await tab.goto(f"{address(node)}/{page}")
    await expect(tab.locator("main, article")).to_contain_text(content)


async def test_each_page_and_tab_is_clean(tab, node):
    for page, content in PAGES.items():
        await open_page(tab, node, page, content)
        await check_clean(tab, page)
    await open_page(tab, node, "topics?topic=orders", "Ann")
    links = await tab.locator("#pages a:not(#manual), .tabs a").evaluate_all("(all) => all.map((link) => link.href)")
    assert {kind_of(link) for link in links} - {kind_of(page) for page in PAGES} == set()


async def test_each_dialog_that_only_shows_something_is_clean(tab, node):
    for name, (page, content, opener) in VIEWS.items():
        await open_page(tab, node, page, content)
        await button(tab, opener).first.click()
        await expect(tab.get_by_role("dialog")).to_be_visible()
        await check_clean(tab, name)
    await tab.goto(f"{address(node)}/schedules?topic=orders&id=nightly")
    await expect(tab.get_by_role("dialog")).to_contain_text("report")
    await check_clean(tab, "schedule")


async def test_the_details_and_the_cancel_of_a_job_in_each_state_are_clean(tab, node):
    for state in "done", "dead", "delayed", "running", "waiting", "scheduled":
        await open_page(tab, node, "queues?queue=mails", "send_mail")
        await tab.get_by_label("Reference, task id or key").fill(state)
        await button(tab, "Find job").click()
        await button(tab.get_by_role("status", name="Found jobs"), "Details").click()
        for part in "Reference", "Payload":
            await expect(tab.get_by_role("dialog").get_by_label(part)).to_be_visible()
        await check_clean(tab, f"job-{state}")
        if state not in ("done", "dead"):
            await button(tab, "Cancel the job…").click()
            await expect(tab.get_by_role("dialog").last).to_contain_text("dead letter")
            await check_clean(tab, f"cancel-{state}")


@pytest.mark.parametrize("name", DIALOGS)
async def test_each_dialog_that_makes_a_change_is_clean(tab, node, name):
    case = DIALOGS[name]
    reach = await visit(tab, node, case, name)
    await (await reach()).click()
    dialog = tab.get_by_role("dialog").last
    await fill_by_keyboard(tab, dialog, with_name(case.typed, name))
    await expect(button(dialog, case.action)).to_be_enabled()
    await check_clean(tab, name)
