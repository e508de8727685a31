"""A numbered instance skips nothing, whatever happens to its requests (P3), and resumes only its own member (G7)."""

import asyncio
import random
from functools import partial
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from api.http.consumers.request_order import RequestOrder
from metadata.image import Image
from tests.api.http.harness.instance_client import Client, NumberedClient, instance_of, reload_coordinator
from tests.api.http.harness.real_groups import C, group_cluster
from tests.waiting import until

COUNT = 40
GONE, USED_UP = (404, 40403), (409, 40912)


@pytest.fixture
async def api(tmp_path, monkeypatch):
    monkeypatch.setattr("broker.groups.membership.HEARTBEAT_S", 0.02)
    async with group_cluster(tmp_path, size=1) as made:
        await made.ready("t", 1)
        await made.produce("t", 0, *map(str, range(COUNT)))
        yield made


@pytest.fixture
async def member(api):
    return await NumberedClient(api).make()


def failure(answer):
    return answer.status, answer.body["error_code"]


def group_of(api):
    return api.cluster.running_nodes[0].groups.group("g")


def position(offset):
    return {"offsets": [{"topic": "t", "partition": 0, "offset": offset}]}


@pytest.mark.sampled(1)
@pytest.mark.parametrize("seed", range(2))
async def test_each_record_comes_once_although_requests_are_lost_repeated_and_late(api, member, seed):
    chance, earlier, got = random.Random(seed), [], []

    async def send(*request, **options):
        for _ in range(200):
            send_copy = member.prepare(*request, **options)
            late = chance.sample(earlier, min(len(earlier), 2))
            earlier.append(send_copy)
            copies = [send_copy] * chance.choice([0, 1, 1, 2]) + late
            chance.shuffle(copies)
            answers = await asyncio.gather(*(copy() for copy in copies))
            assert all(answer.status < 300 or failure(answer) == USED_UP for answer in answers), answers
            if (
                send_copy in copies
                and (answer := answers[copies.index(send_copy)]).status < 300
                and chance.random() < 0.7
            ):
                member.received = member.sequence
                return answer.body
        return pytest.fail("no answer")

    while len(got) < COUNT:
        polled = await send("GET", "/records", {"max_records": 3, "timeout": 30_000})
        assert polled[0]["offset"] == len(got)
        got += polled
        if chance.random() < 0.3:
            await send("POST", "/positions", json=position(len(got)))
        if chance.random() < 0.5:
            await member.prepare("GET", "/records", {"timeout": 0})()  # the commit must not cover this lost answer
            await send("POST", "/offsets")
            await send("POST", "/release")
            assert await api.committed("g") == {("t", 0): len(got)}
    assert group_of(api).generation_id == 1


async def test_a_poll_that_the_client_has_given_up_does_not_delay_the_next_request(api, member):
    await member.offsets(COUNT)
    waiting = asyncio.ensure_future(member.prepare("GET", "/records", {"timeout": 60_000})())
    await until(instance_of(api, member).polling.locked)
    async with asyncio.timeout(30):
        assert (await member("POST", "/offsets")).status == 204
        assert (await waiting).body == []


@pytest.mark.ci
async def test_wrong_numbers_and_settings_are_refused(api, member):
    for query in ("", "sequence=5", f"incarnation={member.incarnation}&sequence=5&received=5"):
        assert (await api("GET", f"{member.path}/records?{query}")).status == 400
    assert (await api("GET", f"{member.path}/assignments")).status == 200
    assert failure(await api("POST", "/consumers/g", json={"numbered.requests": True})) == (422, 42204)


# ---- a new coordinator


@pytest.mark.ci
async def test_an_instance_resumes_after_a_restart_without_a_rebalance_and_still_leads(api, member):
    assert await member.offsets(2) == [0, 1]
    await api.cluster.members[1].stop()
    await api.cluster.start_node(1)
    await api.cluster.led("t", 1)
    assert failure(await member("POST", "/offsets")) == GONE
    assert (await member.resume(2)).status == 200
    assert (await member.offsets(1), group_of(api).generation_id) == ([2], 1)
    assert (await api("PATCH", f"{C}/topics/t", json={"partitions_count": 2})).status == 200
    await until(lambda: instance_of(api, member).must_release)


@pytest.mark.ci
async def test_a_late_resumption_does_not_move_the_positions(api, member):
    await member.offsets(9)
    await reload_coordinator(api, "g")
    await member.resume(9)
    late = member.send_copy
    await member("POST", "/release")
    assert failure(await late()) == USED_UP
    await reload_coordinator(api, "g")
    assert (await late()).status == 200
    assert failure(await member("GET", "/records")) == GONE
    await member.resume()
    assert await member.offsets(1) == [0]


@pytest.mark.ci
async def test_a_rebalance_waits_for_a_member_that_has_not_resumed_yet(api, member):
    await member.offsets(2)
    await reload_coordinator(api, "g")
    second = await Client(api, nodes=(1,)).make(["t"], name="a")
    await member.resume(2)
    assert failure(await member("GET", "/records")) == (409, 40911)
    assert (await member("POST", "/offsets")).status == 204
    await member("POST", "/release")
    assert (await second.values(1))[0] == "2"


@pytest.mark.ci
async def test_a_member_leaves_without_resuming_and_cannot_take_over_from_its_namesake(api, member):
    await reload_coordinator(api, "g")
    await member.delete()
    assert len(group_of(api).members) == 0
    namesake = await NumberedClient(api).make()
    await member.delete()
    await reload_coordinator(api, "g")
    assert failure(await member.resume(2)) == GONE
    assert failure(await namesake.resume(2, 2)) == GONE, "it does not own the second partition"
    assert (await namesake.resume(2)).status == 200


@pytest.mark.ci
async def test_a_member_whose_session_has_ended_does_not_resume(api, monkeypatch):
    monkeypatch.setattr("broker.groups.membership.RESUME_TIMEOUT_MS", 1_000)
    member = await NumberedClient(api).make()
    await reload_coordinator(api, "g")
    await (await Client(api, nodes=(1,)).make(["t"])).values(1)
    assert failure(await member.resume()) == GONE


@pytest.mark.ci
async def test_no_position_is_resumed_in_another_log(api, member, monkeypatch):
    await reload_coordinator(api, "g")
    await api.committed("g")
    topic = Image.topic
    for lossy_topic in ("t", "__consumer_offsets"):

        def with_log_loss(image, name, lossy_topic=lossy_topic):
            return replace(topic(image, name), cut_epochs={0: (1,)}) if name == lossy_topic else topic(image, name)

        with monkeypatch.context() as patch:
            patch.setattr(Image, "topic", with_log_loss)
            assert failure(await member.resume(2)) == GONE
    await api("DELETE", f"{C}/topics/t")
    await api.ready("t", 1)
    assert failure(await member.resume(2)) == GONE
    assert len(group_of(api).members) == 1


@pytest.mark.parametrize("waiting", [(1,), (2, 3)], ids=["a copy of the running request", "an overtaken request"])
async def test_p3_a_request_whose_number_is_used_up_while_it_waits_in_line_does_not_run(waiting):
    order, may_end, ran = RequestOrder(None, take_back=Mock(), wake=Mock()), asyncio.Event(), []

    async def work(sequence):
        ran.append(sequence)
        await may_end.wait()

    # The tasks begin in this order, so all requests have arrived when the first one ends.
    requests = [asyncio.create_task(order.run(sequence, 0, partial(work, sequence))) for sequence in (1, *waiting)]
    asyncio.get_running_loop().call_soon(may_end.set)
    _, refusal, *_ = await asyncio.gather(*requests, return_exceptions=True)
    assert ran == [1, *waiting[1:]]
    assert (refusal.status, refusal.error_code) == USED_UP
