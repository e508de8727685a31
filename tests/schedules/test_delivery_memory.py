"""All due schedules of a node share one budget, and a delivery that drops its records still writes them once (D2)."""

import asyncio

import pytest

from broker.errors import OutcomeUnknownError
from broker.schedules import deliveries
from broker.schedules.calls import AppendDueRecords, IssueTicket, RevokeTicket
from broker.schedules.deliveries import Deliveries
from tests.schedules.sites import HOUR_S, eventually
from tests.waiting import until
from wire.errors import ErrorCode

pytestmark = pytest.mark.ci
MAIL = "x" * 50_000
TOPICS = [f"mails-{number}" for number in range(6)]


@pytest.fixture
async def budget(site, monkeypatch):
    """Give the node memory for two mails, and schedule one in each topic. Every delivery outlasts its round."""
    monkeypatch.setattr(deliveries, "ROUND_WAIT_S", 0)
    total = site.node.coordinators.schedules.budget.total
    total.bytes_max = 2 * len(MAIL)
    for name in TOPICS:
        await site.create(name)
        await site.schedule(MAIL + name, name, delay_s=HOUR_S)
    return total


@pytest.mark.parametrize("keep_s", [0, HOUR_S])
async def test_schedules_of_many_topics_are_read_only_as_memory_becomes_free(site, budget, monkeypatch, keep_s):
    ask, sent, may_append = Deliveries._ask_leader, [], asyncio.Event()

    async def ask_slowly(self, topic_id, partition, call):
        if isinstance(call, AppendDueRecords):
            sent.append(topic_id)
            await may_append.wait()
        return await ask(self, topic_id, partition, call)

    monkeypatch.setattr(Deliveries, "_ask_leader", ask_slowly)
    monkeypatch.setattr(deliveries, "KEEP_S", keep_s)
    site.move_time(HOUR_S + 1)
    await until(lambda: len(sent) > 2 or (len(sent) == 2 and len(budget._queue._waiters or ()) == 3))
    assert len(sent) == 2
    may_append.set()
    assert [await site.delivered(name) for name in TOPICS] == [[MAIL + name] for name in TOPICS]
    await until(lambda: not budget.held_bytes)


@pytest.mark.parametrize("unanswered", [IssueTicket, RevokeTicket])
async def test_unavailable_topics_leave_the_memory_to_others(site, budget, monkeypatch, unanswered):
    ask, stuck, is_back = Deliveries._ask_leader, set(), asyncio.Event()

    async def ask_silent_leader(self, topic_id, partition, call):
        is_silent = topic_id != site.node.image.topic_ids["t"] and not is_back.is_set()
        if is_silent and isinstance(call, unanswered):
            stuck.add(topic_id)
            await is_back.wait()
        result = await ask(self, topic_id, partition, call)
        if is_silent and isinstance(call, AppendDueRecords):
            raise OutcomeUnknownError(ErrorCode.REQUEST_TIMED_OUT, "the response was lost")
        return result

    async def has_run():
        return (await site.pending("hourly"))[0]["due"] != first["due"]

    monkeypatch.setattr(Deliveries, "_ask_leader", ask_silent_leader)
    await site.create("hourly")
    first = await site.schedule(MAIL, "hourly", id="report", every_s=HOUR_S)
    site.move_time(HOUR_S + 1)
    await until(lambda: len(stuck) == len(TOPICS) + 1 and not budget.held_bytes)
    await site.schedule("goes", delay_s=0)
    assert await site.delivered() == ["goes"]
    is_back.set()
    assert [await site.delivered(name) for name in TOPICS] == [[MAIL + name] for name in TOPICS]
    await eventually(has_run)
    assert await site.values("hourly") == [MAIL]
