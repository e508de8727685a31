"""An unclean election chooses the running replica with the best log, however it is requested (L2)."""

import shutil
import uuid
from contextlib import closing
from pathlib import Path
from unittest.mock import AsyncMock

import aiohttp
import pytest

from api.http.settings import HttpSettings
from broker.controller import unclean_elections
from broker.controller.unclean_elections import Choice
from kraft.errors import PeerUnavailable
from metadata.deciding.controller import Controller
from metadata.deciding.recovery_plan import LogEnd, log_rank
from metadata.requests import AlterConfigsRequest, ConfigChange, CreateTopicRequest, PartitionName
from tests.api.kafka.harness.raw_client import RawClient
from tests.broker.nodes import Three, leader_on, ready, send, three_nodes, values
from tests.clusters import RealCluster, create
from tests.metadata.harness.world import SESSION_MS, World
from tests.waiting import until
from wire.messages import ApiKey
from wire.messages.elect_leaders import UNCLEAN, ElectLeadersRequest, TopicPartitions

ALLOWED = ConfigChange(name="unclean.leader.election.enable", value="true")
PARTITIONS = [{"topic_name": "t", "partition_id": 0}]
VALUES = [b"on all", b"on two", b"on two too"]


def log_end(end_offset: int, *, last_epoch: int = 1, is_intact: bool = True, size_bytes: int = 1) -> LogEnd:
    replica_fields = {"topic_id": uuid.UUID(int=1), "topic_name": "t", "partition": 0, "size_bytes": size_bytes}
    return LogEnd(**replica_fields, is_intact=is_intact, last_epoch=last_epoch, end_offset=end_offset)


def test_an_intact_log_is_best_and_then_the_later_epoch_and_then_the_longer_log():
    logs = [None, log_end(99, last_epoch=9, is_intact=False), log_end(50), log_end(6, last_epoch=2)]
    logs.append(log_end(25, last_epoch=2))
    assert sorted(logs[2:] + logs[:2], key=log_rank) == logs


def test_the_loss_names_a_longer_log_that_the_operator_passes_over():
    choice = Choice(leader=2, logs={1: log_end(25), 2: log_end(6), 3: None}, silent_ids=(), absent_ids=(4,))
    assert choice.describe_loss() == (
        "Any records from offset 6 on are lost. Broker 2's log ends at 6. Broker 1's log ends at 25, and it sets "
        "the rest aside. Broker 3 has no records. Broker 4 does not respond. If it returns with more records, it sets "
        "them aside."
    )


@pytest.mark.parametrize(
    ("intact", "leader"),
    [
        pytest.param(log_end(0, size_bytes=0), 2, id="emptied"),
        pytest.param(log_end(10, size_bytes=0), 2, id="emptied at its log start"),
        pytest.param(log_end(40, size_bytes=0), 1, id="all records expired"),
        pytest.param(log_end(30), 2, id="an unfinished copy"),
        pytest.param(log_end(30, last_epoch=2), 1, id="shorter, but of a later epoch"),
    ],
)
async def test_l2_an_election_prefers_a_damaged_log_to_an_unfinished_copy(monkeypatch, intact, leader):
    world, name = World(brokers=2), PartitionName(name="t", partition=0)
    world.ask(CreateTopicRequest(name="t", replicas_assignments=((1, 2),)))
    world.pass_time(SESSION_MS + 1000, alive=())
    for broker_id in (1, 2):
        world.start(broker_id, incarnation=2, directory=900 + broker_id)
    key = world.image.topic_ids["t"], 0
    listed = {1: {key: intact}, 2: {key: log_end(40, is_intact=False)}}
    monkeypatch.setattr(unclean_elections, "list_logs", AsyncMock(return_value=listed))
    choice = (await unclean_elections.choose_leaders(world, [name]))[name]
    assert (choice.leader, "refuses writes" in choice.describe_loss()) == (leader, leader == 2)


async def leave_two_incomplete_logs(three: Three, *configs: ConfigChange) -> uuid.UUID:
    """Stop all nodes. Node 1, the first replica, has one record and node 2 has three. Node 3 has lost its log."""
    request = CreateTopicRequest(name="t", replicas_assignments=((1, 3, 2),), configs=configs)
    topic_id = (await three.nodes[1].admin(request, timeout_s=30)).topic_id
    await three.send(topic_id, VALUES[0])
    await three.stop(1)
    for value in VALUES[1:]:
        await three.send(topic_id, value)
    folder = three.nodes[3].replica(topic_id, 0).log.folder
    three.nodes[2]._reconciler.unregistered()  # it stops following, and still votes
    await three.send(topic_id, b"on the last")
    await three.close()
    shutil.rmtree(folder)
    return topic_id


@pytest.mark.long
async def test_l2_an_operator_gets_the_best_log_and_learns_what_is_given_up(tmp_path: Path, monkeypatch) -> None:
    async with three_nodes(tmp_path, http=HttpSettings()) as three:
        topic_id = await leave_two_incomplete_logs(three)
        await three.start(1, 2, 3)
        await until(lambda: not three.nodes[1].image.partition(topic_id, 0).eligible_leader_replicas)
        await until(lambda: all(broker.in_service for broker in three.nodes[1].image.brokers.values()))

        async def elect(**fields) -> dict:
            url = three.cluster.url(f"/v3/clusters/{three.cluster.cluster_id}/partitions:elect-leaders")
            async with aiohttp.ClientSession() as client:
                answer = await client.post(url, json={"election": "UNCLEAN", "partitions": PARTITIONS, **fields})
                return await answer.json()

        (planned,) = (await elect(dry_run=True))["successes"]
        assert (planned["leader_id"], planned["changed"], three.state(topic_id).leader) == (2, False, -1)
        assert [log["end_offset"] for log in planned["logs"]] == [1, 3, 0]

        with monkeypatch.context() as patched:
            ask = unclean_elections.ask

            async def ask_all_but_the_second(quorum, node_id, *arguments, **options):
                if node_id == 2:
                    raise PeerUnavailable("no link")
                return await ask(quorum, node_id, *arguments, **options)

            patched.setattr(unclean_elections, "ask", ask_all_but_the_second)
            (failure,) = (await elect(accept_data_loss=True))["failures"]
            assert "broker 2 is online but does not say how long its log is" in failure["message"]

        (elected,) = (await elect(accept_data_loss=True))["successes"]
        assert (elected["leader_id"], elected["changed"]) == (2, True)
        assert elected["loss"].startswith("Any records from offset 3 on are lost.")
        assert await values(await three.leading(topic_id)) == VALUES


@pytest.mark.long
@pytest.mark.parametrize("partitions", [None, [TopicPartitions("t", [0])]])
async def test_l2_elect_leaders_of_kafka_gets_the_best_log(tmp_path: Path, partitions) -> None:
    async with three_nodes(tmp_path) as three:
        topic_id = await leave_two_incomplete_logs(three)
        await three.start(1, 2, 3)
        await until(lambda: all(broker.in_service for broker in three.nodes[1].image.brokers.values()))
        with closing(await RawClient.connect(three.cluster.members[1].listener.port)) as client:
            answer = await client.ask(ApiKey.ELECT_LEADERS, ElectLeadersRequest(UNCLEAN, partitions))
        assert [result.error_code for result in answer.replica_election_results[0].partition_result] == [0]
        assert await values(await three.leading(topic_id)) == VALUES


@pytest.mark.long
@pytest.mark.parametrize("is_allowed_later", [False, True])
async def test_l2_an_automatic_election_waits_for_the_best_log(tmp_path: Path, monkeypatch, is_allowed_later) -> None:
    async with three_nodes(tmp_path) as three:
        topic_id = await leave_two_incomplete_logs(three, *[ALLOWED][is_allowed_later:])
        may_return = Controller._may_return

        def return_last(controller, broker, *arguments) -> bool:
            """Node 2 runs, but comes into service only after a first attempt at the election."""
            is_due = broker.broker_id != 2 or is_allowed_later or len(attempts) > 1
            return is_due and may_return(controller, broker, *arguments)

        async def note_attempt(*arguments, **options):
            if choices := await unclean_elections.choose_leaders(*arguments, **options):
                attempts.append(choices)
            return choices

        attempts: list[dict] = []
        monkeypatch.setattr(Controller, "_may_return", return_last)
        monkeypatch.setattr("broker.controller.automatic_elections.choose_leaders", note_attempt)
        await three.start(2, 1, 3)
        if is_allowed_later:
            assert not attempts
            await three.nodes[1].admin(AlterConfigsRequest(name="t", changes=(ALLOWED,)), timeout_s=30)
        await until(lambda: three.state(topic_id).leader in (1, 2))
        assert await values(await three.leading(topic_id)) == VALUES


@pytest.mark.ci
async def test_l2_an_empty_log_is_served_rather_than_none_if_all_topics_allow_that(tmp_path: Path) -> None:
    cluster = RealCluster(tmp_path, 1, ())
    async with cluster.running() as node:
        topic_id = await create(await ready(node), "t")
        await send(replica := await leader_on(node, topic_id), b"lost")
    shutil.rmtree(replica.log.folder)
    async with cluster.running(1, "unclean.leader.election.enable=true") as node:
        assert await values(await leader_on(await ready(node), topic_id)) == []
        assert [loss.cause for loss in node.image.losses] == ["unclean election"]
