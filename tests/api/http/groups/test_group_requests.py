"""Invalid, late and repeated requests for groups and instances: each refusal names the fix. One node."""

import asyncio
import base64

import pytest

from api.http.consumers import consumer_instance, instance_records, instances
from api.http.protocol.errors import RETRIABLE, ApiError, damaged_range_error
from broker.groups.classic.member import Joining
from broker.groups.offsets import CommittedOffset, TopicPartition
from metadata.requests import CreateTopicRequest
from tests.api.http.harness.instance_client import Client, instance_of
from tests.api.http.harness.real_groups import C, group_cluster
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError
from wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol

G = f"{C}/consumer-groups"


@pytest.fixture
async def api(tmp_path):
    async with group_cluster(tmp_path, size=1) as made:
        await made.ready("t", 2)
        yield made


@pytest.mark.ci
async def test_a_reset_moves_to_its_target_and_never_beyond_a_partition(api):
    await api.produce("t", 0, *"abcdefgh")
    await api.produce("t", 1, *"ab")
    assert (await api.commit("g", {("t", 0): 5})).status == 200

    async def reset(**wish):
        answer = await api("POST", f"{G}/g/offsets:reset", json=wish)
        assert answer.status == 200, answer
        return [(one["partition_id"], one["old_offset"], one["new_offset"]) for one in answer.body["data"]]

    assert await reset(to="earliest", dry_run=True) == [(0, 5, 0), (1, None, 0)]
    assert await api.committed("g") == {("t", 0): 5}, "a dry run changes nothing"
    assert await reset(shift=-2) == [(0, 5, 3)]
    assert await reset(shift=-1000) == [(0, 3, 0)]
    assert await reset(topics=["t"], to="latest") == [(0, 0, 8), (1, None, 2)]
    assert await reset(topics=["t"], offset=6) == [(0, 8, 6), (1, 2, 2)]
    assert await reset(partitions=[{"topic_name": "t", "partition_id": 1}], timestamp=0) == [(1, 2, 0)]
    assert await reset(timestamp="2100-01-01T00:00:00Z") == [(0, 6, 8), (1, 0, 2)]
    deleted = {"partitions": [{"topic_name": "t", "partition_id": 1}]}
    assert (await api("POST", f"{G}/g/offsets:delete", json=deleted)).status == 200
    assert await api.committed("g") == {("t", 0): 8}


@pytest.mark.sampled(3)
@pytest.mark.parametrize(
    ("path", "body", "status", "error_code", "said"),
    [
        ("/offsets:reset", {"to": "earliest", "shift": 1}, 400, 40002, "give exactly one target"),
        ("/offsets:reset", {"topics": ["t"]}, 400, 40002, "give exactly one target"),
        ("/offsets:reset", {"to": "middle"}, 400, 40002, "to"),
        ("/offsets:reset", {"topics": ["no"], "to": "latest"}, 404, 40401, "'no' does not exist"),
        (
            "/offsets:reset",
            {"partitions": [{"topic_name": "t", "partition_id": 9}], "offset": 1},
            404,
            40402,
            "it has 0 to 1",
        ),
        ("/offsets:reset", {"topics": [], "partitions": [], "to": "latest"}, 400, 40002, "exclude each other"),
        ("/offsets:reset", {"to": "latest"}, 404, 40405, "there is no group"),
        ("/offsets:commit", {"offsets": []}, 400, 40002, "offsets"),
        (
            "/offsets:commit",
            {"offsets": [{"topic_name": "t", "partition_id": 0, "offset": -1}]},
            400,
            40002,
            "offsets[0].offset",
        ),
        (
            "/offsets:commit",
            {"offsets": [{"topic_name": "t", "partition_id": 0, "offset": 1}] * 2},
            400,
            40002,
            "twice",
        ),
        (
            "/offsets:commit",
            {"offsets": [{"topic_name": "t", "partition_id": 0, "offset": 1, "metadata": "x" * 5000}]},
            400,
            40002,
            "4096 bytes",
        ),
    ],
)
async def test_what_cannot_be_set_is_refused_with_the_fix(api, path, body, status, error_code, said):
    answer = await api("POST", f"{G}/g{path}", json=body)
    assert (answer.status, answer.body["error_code"]) == (status, error_code), answer.body
    assert said in answer.body["message"]
    assert (await api("GET", f"{G}/g")).status == 404, "nothing was made of it"


async def test_a_name_that_is_no_utf8_is_the_text_that_kafka_reads(api):
    assert (await api.commit("g%FF", {("t", 0): 3})).status == 200
    assert [one["consumer_group_id"] for one in (await api("GET", G)).body["data"]] == ["g\ufffd"]
    assert await api.committed("g%EF%BF%BD") == await api.committed("g%FE") == {("t", 0): 3}
    assert (await api("GET", f"{G}/g%25FF")).status == 404, "that is a percent sign and two letters"


@pytest.mark.ci
async def test_an_instance_names_what_is_wrong_with_a_request(api):
    base = "/consumers/g"
    for body, said in (
        ({"format": "thrift"}, "one of binary, json, avro"),
        ({"auto.offset.reset": "middle"}, "earliest, latest, none"),
        ({"auto.commit.enable": "perhaps"}, "true or false"),
        ({"fetch.min.bytes": "many"}, "must be a number"),
        ({"consumer.instance.timeout.ms": 1}, "between 1000 and"),
        ({"name": "a/b"}, "no slash"),
        ({"nonsense": 1}, "nonsense"),
    ):
        answer = await api("POST", base, json=body)
        assert (answer.status, answer.body["error_code"]) == (422, 42204), answer.body
        assert said in answer.body["message"]
    path = f"{base}/instances/c1"
    assert ((lost := await api("GET", f"{path}/records")).status, lost.body["error_code"]) == (404, 40403)
    assert (await api("POST", base, json={"name": "c1", "auto.commit.enable": "true"})).status == 200
    twice = await api("POST", base, json={"name": "c1"})
    assert (twice.status, twice.body["error_code"]) == (409, 40902)
    nothing = await api("GET", f"{path}/records")
    assert nothing.status == 400
    assert "POST its subscription" in nothing.body["message"]
    for body in ({}, {"topics": []}, {"topic_pattern": "t.*"}, {"topics": ["a/b"]}):
        assert (await api("POST", f"{path}/subscription", json=body)).status == 400, body
    one = {"topic": "t", "partition": 0}
    assert (await api("POST", f"{path}/assignments", json={"partitions": [one]})).status == 204
    both = await api("POST", f"{path}/subscription", json={"topics": ["t"]})
    assert (both.status, both.body["error_code"]) == (409, 40903)
    foreign = await api("POST", f"{path}/positions", json={"offsets": [{"topic": "t", "partition": 1, "offset": 0}]})
    assert (foreign.status, foreign.body["error_code"]) == (409, 40904)
    absent = await api("POST", f"{path}/assignments", json={"partitions": [{"topic": "t", "partition": 7}]})
    assert (absent.status, absent.body["error_code"]) == (404, 40402)
    assert (await api("GET", f"{path}/records", headers={"Accept": "image/png"})).status == 406
    assert (await api("GET", f"{path}/records?timeout=-1")).status == 400


@pytest.mark.ci
async def test_an_assignment_ends_as_a_subscription_does(api):
    await api.produce("t", 0, *"abc")
    client = await Client(api, nodes=(1,)).make(auto_commit_enable="true")
    mine = {"partitions": [{"topic": "t", "partition": 0}]}
    await client("POST", "/assignments", json=mine)
    assert await client.values(3) == [*"abc"]
    assert await client.poll(0) == []
    assert (await client("DELETE", "/subscription")).status == 204
    assert await client.assigned() == set()
    assert [row["offset"] for row in (await client("GET", "/offsets", json=mine)).body["offsets"]] == [3]
    assert (await client("POST", "/subscription", json={"topics": ["t"]})).status == 204


async def test_an_instance_that_assigns_itself_seeks_and_commits(api):
    await api.produce("t", 0, *"abcde")
    client = await Client(api, nodes=(1,)).make()
    one = {"topic": "t", "partition": 0}
    assert (await client("POST", "/assignments", json={"partitions": [one]})).status == 204
    assert await client.values(5) == [*"abcde"]
    assert (await client("POST", "/positions", json={"offsets": [one | {"offset": 3}]})).status == 204
    assert await client.values(2) == [*"de"]
    assert (await client("POST", "/positions/beginning", json={"partitions": [one]})).status == 204
    assert await client.values(5) == [*"abcde"]
    assert (await client("POST", "/positions/end", json={"partitions": [one]})).status == 204
    assert await client.poll(0) == []
    done = [one | {"offset": 1, "metadata": "mine"}]
    assert (await client("POST", "/offsets", json={"offsets": done})).status == 204
    committed = (await client("GET", "/offsets", json={"partitions": [one]})).body
    assert committed == {"offsets": [one | {"offset": 2, "metadata": "mine"}]}
    described = (await api("GET", f"{G}/g")).body
    assert (described["is_simple"], described["state"]) == (True, "EMPTY")


async def test_records_come_in_every_form(api):
    await api("POST", "/topics/t", json={"records": [{"key": "k", "value": {"n": 1}, "partition": 0}]})
    client = await Client(api, nodes=(1,)).make(["t"], format="json")
    at_first = [{"topic": "t", "partition": 0, "offset": 0}]
    assert await client.poll(30_000) == [{"topic": "t", "key": "k", "value": {"n": 1}, "partition": 0, "offset": 0}]
    again = {"offsets": at_first}
    assert (await client("POST", "/positions", json=again)).status == 204
    (in_base64,) = await client.poll(headers={"Accept": "application/vnd.kafka.binary.v2+json"})
    assert in_base64["value"] == base64.b64encode(b'{"n": 1}').decode()
    assert (await client("POST", "/positions", json=again)).status == 204
    answer = await client("GET", "/records?format=auto")
    (part,) = answer.body["partition_data_list"]
    assert (part["topic_name"], part["partition_id"], part["next_offset"], part["high_watermark"]) == ("t", 0, 1, 1)
    assert part["records"][0]["value"] == {"type": "STRING", "data": '{"n": 1}'}
    await api.produce("t", 0, "no json")
    refused = await client("GET", "/records?timeout=30000")
    assert (refused.status, refused.body["error_code"]) == (422, 42207)
    (part,) = (await client("GET", "/records?format=string")).body["partition_data_list"]
    assert [one["value"]["data"] for one in part["records"]] == ["no json"], "what was not shown was not passed over"


@pytest.mark.ci
async def test_one_record_of_another_form_holds_up_its_partition_only(api):
    """Its client gets what the others have, again and again the place of what needs a seek, and then all the rest."""
    await api.produce("t", 0, "1", "no json", "2")
    client = await Client(api, nodes=(1,)).make(["t"], format="json")
    assert [one["value"] for one in await client.poll(30_000)] == [1]
    for _ in range(2):
        await api.produce("t", 1, "7")
        refused = await client("GET", "/records?timeout=30000")
        details = tuple(refused.body[name] for name in ("error_code", "topic", "partition", "offset", "next_offset"))
        assert (refused.status, *details) == (422, 42207, "t", 0, 1, 2)
        assert "offset 1 of partition 0 of topic 't'" in refused.body["message"]
        assert [(one["partition"], one["value"]) for one in await client.poll(30_000)] == [(1, 7)]
    seek = {"offsets": [{"topic": "t", "partition": 0, "offset": refused.body["next_offset"]}]}
    assert (await client("POST", "/positions", json=seek)).status == 204
    assert [one["value"] for one in await client.poll(30_000)] == [2]


async def test_a_poll_waits_for_other_partitions_after_it_has_named_the_one_that_needs_a_seek(api):
    await api.produce("t", 0, "no json")
    client = await Client(api, nodes=(1,)).make(["t"], format="json")
    assert (await client("GET", "/records?timeout=30000")).status == 422
    assert (await client("GET", "/records?timeout=0")).status == 422, "nothing came: that is no empty answer"
    polling = asyncio.create_task(client.poll(60_000))
    await until(instance_of(api, client).polling.locked)
    await api.produce("t", 1, "7")
    assert [one["value"] for one in await polling] == [7]


@pytest.mark.ci
async def test_a_damaged_range_is_named_while_other_partitions_are_read(api, monkeypatch):
    """If only polls without any record reported errors, a single blocked partition would go unnoticed."""
    await api.produce("t", 0, "a")
    pull, lost = instance_records._pull, TopicPartition("t", 1)

    async def pull_damaged(context, positions, *arguments, **options):
        found = await pull(context, positions, *arguments, **options)
        return found | ({lost: damaged_range_error("gone", 0, 5)} if positions.get(lost) == 0 else {})

    monkeypatch.setattr(instance_records, "_pull", pull_damaged)
    client = await Client(api, nodes=(1,)).make(["t"])
    refused = await client("GET", "/records?timeout=30000")
    assert (refused.status, *(refused.body[n] for n in ("error_code", "partition", "next_offset"))) == (
        500,
        50002,
        1,
        5,
    )
    assert await client.values(1) == ["a"]


@pytest.mark.ci
async def test_latest_counts_from_the_subscription_not_from_the_first_poll(api):
    await api.produce("t", 0, "before")
    by_group = await Client(api, nodes=(1,)).make(["t", "later"], auto_offset_reset="latest")
    by_hand = await Client(api, "h", nodes=(1,)).make(auto_offset_reset="latest")
    mine = {"partitions": [{"topic": "t", "partition": 0}]}
    assert (await by_hand("POST", "/assignments", json=mine)).status == 204
    await api.produce("t", 0, "after")
    await api.ready("later", 1)
    await api.produce("later", 0, "in a topic that was made after it")
    assert await by_hand.values(1) == ["after"]
    assert set(await by_group.values(2)) == {"after", "in a topic that was made after it"}


@pytest.mark.ci
async def test_a_partition_whose_leader_does_not_answer_keeps_no_other_from_being_read(api, monkeypatch):
    ask = consumer_instance.offsets_at_leader

    async def one_is_away(context, topic, partition, **options):
        if partition == 1:
            raise ApiError(503, RETRIABLE, "no leader")
        return await ask(context, topic, partition, **options)

    monkeypatch.setattr(consumer_instance, "offsets_at_leader", one_is_away)
    await api.produce("t", 0, "a")
    await api.produce("t", 1, "b")
    client = await Client(api, nodes=(1,)).make(["t"])
    assert await client.values(1) == ["a"]
    monkeypatch.undo()
    assert await client.values(1) == ["b"]


@pytest.mark.ci
async def test_what_a_client_committed_is_not_taken_back_by_an_automatic_commit(api):
    await api.produce("t", 0, *"abc")
    client = await Client(api, nodes=(1,)).make(["t"], auto_commit_enable=True)
    assert await client.values(3) == [*"abc"]
    assert (await client("POST", "/offsets")).status == 204
    assert (await api.committed("g"))["t", 0] == 3
    assert (await client("DELETE", "/subscription")).status == 204
    assert (await api.committed("g"))["t", 0] == 3


@pytest.mark.ci
async def test_s17_nothing_is_committed_of_a_topic_that_is_gone(api):
    await api.produce("t", 0, *"abc")
    client = await Client(api, nodes=(1,)).make()
    one = {"topic": "t", "partition": 0}
    assert (await client("POST", "/assignments", json={"partitions": [one]})).status == 204
    assert await client.values(3) == [*"abc"]
    assert (await api("DELETE", f"{C}/topics/t")).status == 204
    assert (await client("POST", "/offsets")).status == 204
    refused = await client("POST", "/offsets", json={"offsets": [one | {"offset": 1}]})
    assert (refused.status, refused.body["error_code"]) == (404, 40401)
    assert not api.cluster.running_nodes[0].groups.shard("g").offsets.committed("g")


async def test_a_position_starts_at_an_offset_that_was_committed_while_it_was_looked_up(api, monkeypatch):
    """L1: otherwise records would be read twice, and the next commit would move the group back."""
    await api.produce("t", 0, *"abcde")
    assert (await api.commit("g", {("t", 0): 1})).status == 200
    client = await Client(api, nodes=(1,)).make(["t"])
    await until(lambda: instance_of(api, client).assignment)
    instance = instance_of(api, client)
    generation_id = instance._membership.generation_id

    async def meanwhile(partitions):
        await instance._commit_at_coordinator({TopicPartition("t", 0): CommittedOffset(4)})
        instance._membership.generation_id += 2
        return dict.fromkeys(partitions, 0)

    with monkeypatch.context() as patch:
        patch.setattr(instance, "_find_start", meanwhile)
        await instance.find_positions()
    instance._membership.generation_id = generation_id
    await instance.find_positions()
    assert instance.positions == {TopicPartition("t", 0): 4, TopicPartition("t", 1): 0}


@pytest.mark.ci
async def test_members_share_and_an_unused_one_gives_its_partitions_up(api, monkeypatch):
    first = await Client(api, nodes=(1,)).make(["t"])
    second = await Client(api, nodes=(1,)).make(["t"], consumer_instance_timeout_ms=3000)

    async def shares():
        return [len(await one.assigned()) for one in (first, second)]

    async with asyncio.timeout(60):
        while await shares() != [1, 1]:  # noqa: ASYNC110 - the other end of a socket
            await asyncio.sleep(0.02)  # sleeps: only members are notified
    (own,) = await second.assigned()
    late = [{"topic": "t", "partition": own, "offset": 0}]
    refused = await first("POST", "/offsets", json={"offsets": late})
    assert (refused.status, refused.body["error_code"]) == (409, 40904), "it is another's to commit"
    async with asyncio.timeout(60):
        while {0, 1} != await first.assigned():  # noqa: ASYNC110 - the other end of a socket
            await asyncio.sleep(0.1)  # sleeps: the other is not to be asked for anything
    assert (await second("GET", "/assignments")).status == 404
    monkeypatch.setattr(instances, "INSTANCES_MAX", 1)
    full = await api("POST", "/consumers/g", json={})
    assert (full.status, full.body["error_code"]) == (429, 42901)


@pytest.mark.ci
async def test_a_poll_ends_with_its_instance_and_a_second_one_waits_for_the_first(api):
    client = await Client(api, nodes=(1,)).make(["t"])
    async with asyncio.timeout(60):
        while not await client.assigned():  # noqa: ASYNC110 - the other end of a socket
            await asyncio.sleep(0.02)  # sleeps: only members are notified
    long_one = asyncio.create_task(client("GET", "/records?timeout=60000"))
    (instance,) = api.cluster.members[1].http._app[instances.INSTANCES]._by_name.values()
    await until(instance.polling.locked)
    assert await client.poll(50) == [], "it does not take what the other waits for"
    assert (await client("DELETE")).status == 204
    async with asyncio.timeout(20):
        ended = await long_one
    assert (ended.status, ended.body["error_code"]) == (404, 40403)


async def test_what_was_read_before_a_seek_or_a_rebalance_is_not_given_out_after_it(api, monkeypatch):
    """Otherwise a position that the instance has given up would return, and two members would read one partition."""
    await api.produce("t", 0, *"abc")
    client = await Client(api, nodes=(1,)).make()
    one = {"topic": "t", "partition": 0}
    assert (await client("POST", "/assignments", json={"partitions": [one]})).status == 204
    read = instance_records._next_records

    async def meanwhile(context, instance, *arguments):
        found = await read(context, instance, *arguments)
        assert found
        changes.pop(0)(instance)
        return found

    monkeypatch.setattr(instance_records, "_next_records", meanwhile)
    partition = TopicPartition("t", 0)
    changes = [lambda instance: instance.seek({partition: 2}), lambda instance: instance.assign([])]
    for left in ({partition: 2}, {}):
        assert await client.poll() == []
        (instance,) = api.cluster.members[1].http._app[instances.INSTANCES]._by_name.values()
        assert instance.positions == left


@pytest.mark.ci
async def test_what_was_given_out_is_committed_by_itself_once_it_is_done(api, monkeypatch):
    monkeypatch.setattr(consumer_instance, "AUTO_COMMIT_INTERVAL_S", 0.0)
    await api.produce("t", 0, *"abc")
    client = await Client(api, nodes=(1,)).make(["t"], auto_commit_enable=True)
    assert len(await client.values(3)) == 3
    assert (await api.committed("g")).get(("t", 0), 0) == 0, "the last poll's records may still be worked on"
    await api.produce("t", 0, "d")
    assert await client.values(1) == ["d"]
    assert (await api.committed("g"))["t", 0] == 3
    assert (await client("DELETE")).status == 204
    assert (await api.committed("g"))["t", 0] == 4, "its client said that it is done"


@pytest.mark.ci
async def test_a_group_of_something_else_is_not_joined(api):
    """Kafka Connect's workers form a group too, which HTTP consumers cannot join."""
    await api.commit("g", {("t", 0): 0})
    groups = api.cluster.running_nodes[0].groups
    request = JoinGroupRequest(
        group_id="g",
        session_timeout_ms=30_000,
        protocol_type="connect",
        protocols=[JoinGroupRequestProtocol("sessioned", b"")],
    )
    joining = Joining(request, "worker", "/127.0.0.1", "worker-1", requires_member_id=False)
    joined = await groups.join(joining)
    assert joined.member_id == "worker-1"
    client = await Client(api, nodes=(1,)).make(["t"])
    refused = await client("GET", "/records?timeout=10000")
    assert (refused.status, refused.body["error_code"]) == (409, 40906)
    groups.leave("g", [("worker-1", None)])
    async with asyncio.timeout(60):
        while not await client.assigned():  # noqa: ASYNC110 - the other end of a socket
            await asyncio.sleep(0.05)  # sleeps: only members are notified


async def test_the_first_commit_waits_for_an_offsets_topic_that_another_node_has_just_created(api, monkeypatch):
    """The controller has the topic before this node's image does."""
    link = api.cluster.running_nodes[0]._link
    ask, refusals = link.ask, [RefusedError(ErrorCode.TOPIC_ALREADY_EXISTS, "the topic exists")]

    async def refuse_once(request, **options):
        if isinstance(request, CreateTopicRequest) and refusals:
            raise refusals.pop()
        return await ask(request, **options)

    monkeypatch.setattr(link, "ask", refuse_once)
    assert ((await api.commit("g", {("t", 0): 0})).status, refusals) == (200, [])
