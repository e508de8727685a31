"""From a record to its jobs and back: for users with few permissions, and with many queues."""

import base64
import re
from contextlib import closing

import pytest
from playwright.async_api import expect

from tests.browser.controls import ask
from tests.browser.messages_page import address, create, octets, rows, text, write
from tests.faults.harness.cluster import Cluster
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="session")

KEY = "<img src=x>secret"
QUEUE = "<b>mail</b> & co"
QUEUE_PATH = "%3Cb%3Email%3C%2Fb%3E%20%26%20co"
QUEUES_COUNT = 40


def acquire(node, queue, topic, count):
    wanted = {"topics": [topic], "max_records": count, "lock_ms": 600_000, "timeout": 20_000}
    return ask(node, "POST", f"/share-groups/{queue}/records:acquire", wanted)["records"]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """The topic `mails` has two queues and a consumer group, and `wide` has many queues. Only `reader` may read."""
    with closing(Cluster(tmp_path_factory.mktemp("jobs"), 1, ["offsets.topic.num.partitions=1"])) as made:
        for topic in "mails", "wide":
            create(made, topic)
            keys = [text(KEY), octets(b"\xff\xfe"), None, text("last")]
            write(made, topic, *({"key": key, "value": text("x")} for key in keys))
        ask(made, "PUT", f"/groups/{QUEUE_PATH}/configs/errors.deadletterqueue.topic.name", {"value": "dlq.mail"})
        acquire(made, QUEUE_PATH, "mails", 3)
        accepted = [job["receipt"] for job in acquire(made, "audit", "mails", 1)]
        ask(made, "POST", "/share-groups/audit/records:acknowledge", {"accept": accepted})
        offsets = [{"topic_name": "mails", "partition_id": 0, "offset": 4}]
        ask(made, "POST", "/consumer-groups/no-queue/offsets:commit", {"offsets": offsets})
        for number in range(QUEUES_COUNT):
            acquire(made, f"wide-{number:02}", "wide", 1)
        create(made, "long")
        write(made, "long", *[{"value": text("x")}] * 1000)
        acquire(made, "z-longest", "long", 1)
        ask(made, "PUT", "/access-control", {"control": "report"})
        for user, on_topics in ("root", "ALL"), ("reader", "READ"), ("watcher", "DESCRIBE"):
            ask(made, "POST", "/users", {"user_name": user, "password": f"password of {user}"})
            acl = {"principal": f"User:{user}", "pattern_type": "LITERAL", "host": "*", "permission": "ALLOW"}
            acls = [("TOPIC", "*", on_topics), ("GROUP", "*", "DESCRIBE")]
            for kind, name, operation in acls + [("CLUSTER", "kafka-cluster", "ALL")] * (user == "root"):
                ask(made, "POST", "/acls", acl | {"resource_type": kind, "resource_name": name, "operation": operation})
        made[1].headers["Authorization"] = f"Basic {base64.b64encode(b'root:password of root').decode()}"
        ask(made, "PUT", "/access-control", {"control": "on"})
        yield made


async def open_as(tab, user, url):
    """Returns a list that gets each finished request of the tab."""
    requests = []
    tab.on("requestfinished", lambda request: requests.append(request))  # noqa: PLW0108 - Playwright marks its listeners
    await tab.goto(url)
    await tab.get_by_label("User").fill(user)
    await tab.get_by_label("Password").fill(f"password of {user}")
    await tab.keyboard.press("Enter")
    return requests


def keys(tab):
    return tab.get_by_role("grid", name="Jobs", exact=True).locator("tbody td:nth-child(2)")


async def test_a_reader_sees_the_keys_of_jobs_and_the_state_of_a_record_in_each_queue(tab, node):
    await until(lambda: ask(node, "GET", "/consumer-lags")["total_count"] == QUEUES_COUNT + 4)
    requests = await open_as(tab, "reader", f"{address(node)}/groups?group={QUEUE_PATH}")
    await expect(keys(tab)).to_have_text([KEY, "ff fe", "–"])  # noqa: RUF001 - the console's sign for none
    await tab.get_by_role("link", name="mails-0 at 0").click()
    queues = tab.get_by_role("region", name="Queues")
    await expect(queues.locator("dt")).to_have_text([QUEUE, "audit"])
    await expect(queues.locator(".badge")).to_have_text(["running", "finished"])
    await rows(tab).filter(has_text="last").click()
    await expect(queues.locator(".badge")).to_have_text(["waiting", "waiting"])
    assert await tab.locator("main :is(img, b)").count() == 0
    assert sum("/no-queue/jobs" in request.url for request in requests) == 1


async def test_a_user_who_may_not_read_the_topic_gets_no_key(tab, node):
    requests = await open_as(tab, "watcher", f"{address(node)}/groups?group={QUEUE_PATH}")
    await expect(keys(tab)).to_have_text(["hidden"] * 3)
    await expect(keys(tab).first.get_by_title("User:watcher needs READ")).to_be_visible()
    bodies = "".join([await (await request.response()).text() for request in [*requests] if "/v3/" in request.url])
    assert '"running"' in bodies
    assert "secret" not in bodies


async def test_only_the_queues_in_view_cost_requests(tab, node):
    await until(lambda: ask(node, "GET", "/consumer-lags")["total_count"] == QUEUES_COUNT + 4)
    requests = await open_as(tab, "reader", address(node))
    table = tab.get_by_role("grid", name="Queues")
    await expect(table.locator("tbody tr").first).to_contain_text(re.compile("z-longest.*999"))
    await expect(table).not_to_contain_text("…")
    assert len({request.url for request in requests if "/share-groups/" in request.url}) < 30

    await tab.goto(address(node, "wide", "&record=0:0"))
    queues = tab.get_by_role("region", name="Queues")
    await expect(queues.get_by_role("button", name="More queues")).to_be_visible()
    assert sum("/jobs" in request.url for request in requests) == 10
    await queues.get_by_role("button", name="More queues").click()
    await expect(queues.locator(".badge")).to_have_text(["running"] * 20)
