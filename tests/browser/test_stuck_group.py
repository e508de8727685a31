"""The page of a consumer group shows the lag in time, marks what is unknown, and leads to where it is stuck."""

import re
import time
from contextlib import closing

import pytest
from playwright.async_api import expect

from tests.api.kafka.harness.group_requests import coordinator
from tests.api.kafka.harness.raw_client import RawClient
from tests.broker.groups.lag.inbox_marks import mark
from tests.browser.controls import ask, button, confirm, figure
from tests.browser.messages_page import address, create, text, write
from tests.faults.harness.cluster import Cluster
from tests.waiting import until
from wire.messages import ApiKey
from wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_the_page_of_a_stuck_group_links_to_the_record(tab, cluster):
    ask(cluster, "POST", "/topics", {"topic_name": "stalls", "partitions_count": 3})
    with_time = {"timestamp": time.time_ns() // 1_000_000 - 3 * 3_600_000, "partition_id": 1}
    entries = [{"id": text, "value": {"type": "STRING", "data": text}, **with_time} for text in ("good", "poison")]
    assert ask(cluster, "POST", "/topics/stalls/records:batch", {"entries": entries})["failures"] == []
    offsets = [{"topic_name": "stalls", "partition_id": index, "offset": index % 2} for index in range(3)]
    ask(cluster, "POST", "/consumer-groups/stalling/offsets:commit", {"offsets": offsets})
    ask(cluster, "PUT", "/groups/stalling/configs/consumer.stuck.timeout.ms", {"value": "1000"})
    origin = f"http://127.0.0.1:{cluster[1].port}"
    headers = {"Content-Type": "application/vnd.kafka.v2+json"}
    assignment = {"partitions": [{"topic": "stalls", "partition": 1}]}
    for path, body in [("", {"name": "i"}), ("/instances/i/assignments", assignment)]:
        assert (await tab.request.post(f"{origin}/consumers/stalling{path}", data=body, headers=headers)).ok
    try:
        for page, table in [
            ("groups", "Consumer groups"),
            ("topics?topic=stalls&show=consumers", "Consumers"),
            ("", "Consumer lag"),
        ]:
            await tab.goto(f"{origin}/console/{page}")
            row = tab.get_by_role("grid", name=table).locator("tbody tr").filter(has_text="stalling")
            await expect(row).to_contain_text("stuck", timeout=60_000)
            await expect(row).to_contain_text("3 h")
        await tab.get_by_role("link", name="Open the group").click()
        link = tab.get_by_role("link", name="stalls-1 at offset 1")
        await expect(link).to_be_visible(timeout=60_000)
        rows = tab.get_by_role("grid", name="Lag by partition").locator("tbody tr")
        await expect(rows.filter(has_text="3 h")).to_have_count(1)
        await link.click()
        await expect(tab.get_by_text("poison").first).to_be_visible()
    finally:
        await tab.request.delete(f"{origin}/consumers/stalling/instances/i", headers=headers)
        ask(cluster, "DELETE", "/consumer-groups/stalling")


async def test_reset_moves_only_the_chosen_partition(tab, cluster):
    ask(cluster, "POST", "/topics", {"topic_name": "halves", "partitions_count": 2})
    entries = [{"id": str(index), "partition_id": index, "value": {"type": "STRING", "data": "x"}} for index in (0, 1)]
    assert ask(cluster, "POST", "/topics/halves/records:batch", {"entries": entries})["failures"] == []
    ask(cluster, "POST", "/consumer-groups/halving/offsets:reset", {"topics": ["halves"], "to": "earliest"})
    await tab.goto(f"http://127.0.0.1:{cluster[1].port}/console/groups?group=halving")
    await expect(tab.get_by_role("grid", name="Lag by partition").locator("tbody tr")).to_have_count(2)
    await tab.get_by_role("button", name="Reset offsets").click()
    dialog = tab.get_by_role("dialog")
    await dialog.get_by_role("combobox").first.select_option("halves")
    await dialog.get_by_role("spinbutton").first.fill("1")
    await dialog.get_by_label("Read again from").select_option("latest")
    await expect(dialog).to_contain_text("1 of 1 partition would change")
    await dialog.get_by_role("textbox").last.fill("halving")
    await dialog.get_by_role("button", name="Reset offsets").click()
    await expect(dialog).to_have_count(0)
    assert [row["offset"] for row in ask(cluster, "GET", "/consumer-groups/halving/offsets")["data"]] == [0, 1]
    ask(cluster, "DELETE", "/consumer-groups/halving")


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    settings = [
        "offsets.topic.num.partitions=1",
        "offsets.retention.check.interval.ms=500",
        "group.consumer.max.session.timeout.ms=600000",
        "group.consumer.session.timeout.ms=600000",
    ]
    with closing(Cluster(tmp_path_factory.mktemp("unknown"), 1, settings)) as made:
        yield made


async def beat(node, name, *, leaves=False):
    """Join or leave the group `name` as a Kafka consumer of the topic `name` that never commits."""
    fields = {"rebalance_timeout_ms": 9_000, "topic_partitions": [], "subscribed_topic_names": [name]}
    request = (
        ConsumerGroupHeartbeatRequest(name, "m", -1)
        if leaves
        else ConsumerGroupHeartbeatRequest(name, "m", 0, **fields)
    )
    with closing(await RawClient.connect(node[1].kafka_port)) as kafka:
        await coordinator(kafka, name)
        assert not (await kafka.ask(ApiKey.CONSUMER_GROUP_HEARTBEAT, request, 1)).error_code
    if not leaves:
        ask(node, "GET", f"/consumer-groups/{name}/lags")  # the coordinator notes the partitions' ends


def row(tab, table, name):
    return tab.get_by_role("grid", name=table).locator("tbody tr").filter(has_text=name)


async def test_a_lag_without_a_commit_is_not_green_and_its_age_is_a_minimum(tab, node):
    create(node, "hangs")
    write(node, "hangs", {"value": text("before")})
    await beat(node, "hangs")
    lists = {"groups": "Consumer groups", "topics?topic=hangs&show=consumers": "Consumers"}

    async def check_states(is_green):
        for page, table in [*lists.items(), ("groups?group=hangs", None)]:
            await tab.goto(f"{address(node)}/{page}")
            badge = (row(tab, table, "hangs") if table else figure(tab, "State")).locator(".badge")
            await expect(badge).to_have_text("stable")
            assert ("good" in await badge.get_attribute("class")) == is_green, page

    await check_states(is_green=False)
    await expect(figure(tab, "Lag")).to_have_text("unknown")
    await expect(tab.get_by_text("the group has no commit in hangs-0")).to_be_visible()

    write(node, "hangs", {"value": text("after")})
    await expect(figure(tab, "Lag")).to_have_text("≥ 1")
    await expect(figure(tab, "Oldest unread")).to_contain_text("≥")
    await expect(row(tab, "Lag by partition", "hangs")).to_contain_text(re.compile(r"≥ 1≥ [\d.]+ s≥ [\d.]+ s"))
    await expect(tab.get_by_role("img", name="Lag: hangs ≥ 1")).to_be_visible()
    for page, table in (lists | {"overview": "Consumer lag"}).items():
        await tab.goto(f"{address(node)}/{page}")
        await expect(row(tab, table, "hangs")).to_contain_text(re.compile(r"≥ 1≥ [\d.]+ s"))
    await check_states(is_green=False)

    await beat(node, "hangs", leaves=True)
    ask(node, "POST", "/consumer-groups/hangs/offsets:reset", {"topics": ["hangs"], "to": "latest"})
    await beat(node, "hangs")
    await check_states(is_green=True)
    await expect(tab.get_by_role("main")).not_to_contain_text("≥")


async def test_the_page_of_a_stuck_group_names_the_partitions_without_a_commit(tab, node):
    create(node, "mix", partitions=2)
    write(node, "mix", {"partition_id": 0, "value": text("harmless")}, {"partition_id": 1, "value": text("poison")})
    offsets = [{"topic_name": "mix", "partition_id": 0, "offset": 0}]
    ask(node, "POST", "/consumer-groups/mix/offsets:commit", {"offsets": offsets})
    ask(node, "PUT", "/groups/mix/configs/consumer.stuck.timeout.ms", {"value": "1000"})
    await beat(node, "mix")
    await tab.goto(f"{address(node)}/groups?group=mix")
    notice = tab.locator(".notice.warning").filter(has_text="stuck in mix-0 at offset 0")
    await expect(notice).to_contain_text("no commit in mix-1, so the consumer may hang there instead")
    await beat(node, "mix", leaves=True)
    ask(node, "DELETE", "/consumer-groups/mix")


async def test_the_notice_of_a_group_that_never_committed_leads_to_its_deletion(tab, node):
    create(node, "left")
    write(node, "left", {"value": text("before")})
    ask(node, "PUT", "/groups/left/configs/consumer.stuck.timeout.ms", {"value": "1000"})
    await beat(node, "left")
    write(node, "left", {"value": text("after")})
    await until(lambda: "'left'" in str(ask(node, "GET", "/health")["notices"]))
    await beat(node, "left", leaves=True)
    await beat(node, "witness")
    await beat(node, "witness", leaves=True)
    await until(lambda: "witness" not in str(ask(node, "GET", "/consumer-groups")))  # unused groups have expired
    await tab.goto(address(node))
    await tab.locator(".verdict .notice").filter(has_text="'left'").get_by_role("link", name="Open the group").click()
    await expect(figure(tab, "State")).to_have_text("stuck")
    await button(tab, "Delete group").click()
    await confirm(tab.get_by_role("dialog"), "Delete group", "left")
    await expect(tab.get_by_text("left is deleted.")).to_be_visible()
    await until(lambda: "'left'" not in str(ask(node, "GET", "/health")["notices"]))


def commit_charge(cluster, partition, metadata):
    offset = {"topic_name": "charges", "partition_id": partition, "offset": 1 - partition, "metadata": metadata}
    ask(cluster, "POST", "/consumer-groups/charging/offsets:commit", {"offsets": [offset]})


async def test_an_inbox_without_lag_shows_its_parked_records_and_its_stop(tab, cluster):
    ask(cluster, "POST", "/topics", {"topic_name": "charges", "partitions_count": 2})
    ask(cluster, "POST", "/topics/charges/records", {"partition_id": 0, "value": {"type": "STRING", "data": "x"}})
    parked_ms = time.time_ns() // 1_000_000 - 3 * 3_600_000
    commit_charge(cluster, 0, mark(parked_count=5000, failed_count=4000, parked_since_ms=parked_ms))
    commit_charge(cluster, 1, "")
    for page, table, shown in [
        ("groups", "Consumer groups", re.compile("parked.*5,000")),
        ("topics?topic=charges&show=consumers", "Consumers", "parked"),
        ("", "Consumer lag", "parked"),
    ]:
        await tab.goto(f"{address(cluster)}/{page}")
        row = tab.get_by_role("grid", name=table).locator("tbody tr").filter(has_text="charging")
        await expect(row).to_contain_text(shown)
    await row.get_by_role("link", name="charging").click()
    await expect(tab.get_by_text("The inbox has 5,000 parked records.")).to_be_visible()
    for title, value in (
        ("Lag", "0"),
        ("Parked", "5,000"),
        ("Failed", "4,000"),
        ("Oldest parked", "3 h"),
        ("Caught up", "no"),
    ):
        await expect(figure(tab, title)).to_contain_text(value)

    commit_charge(cluster, 1, mark(stop="recreated", stopped_since_ms=parked_ms))
    await expect(figure(tab, "State")).to_have_text("stopped")
    await expect(tab.get_by_role("grid", name="Lag by partition")).to_contain_text("recreated 3 h")

    await button(tab, "Reset offsets").click()
    await tab.get_by_label("Read again from").select_option("earliest")
    await expect(tab.get_by_role("dialog")).to_contain_text("belongs to an inbox, which a seek does not move")
    await button(tab.get_by_role("dialog"), "Cancel").click()
    ask(cluster, "DELETE", "/consumer-groups/charging")
