"""`kraft group delete --matching` deletes only the unused groups that it has shown (P4)."""

import asyncio
from functools import partial

import pytest
import pytest_asyncio

from cli.terminal.invocation import Invocation
from tests.api.http.harness.queues import HttpQueue, run_command
from tests.api.http.harness.real_groups import C, group_cluster
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api(tmp_path_factory):
    async with group_cluster(tmp_path_factory.mktemp("deletion"), size=1) as made:
        await made.cluster.create("t")
        yield made


@pytest.fixture
def delete(api, capfd):
    return partial(run_command, api, capfd, "group", "delete")


async def create(api, *names, topic="t", kind="consumer"):
    for name in names:
        reset = await api("POST", f"{C}/{kind}-groups/{name}/offsets:reset", json={"topics": [topic], "to": "earliest"})
        assert reset.status == 200, reset


async def existing(api, prefix):
    names = [one["consumer_group_id"] for one in (await api("GET", f"{C}/consumer-groups")).body["data"]]
    return [name for name in names if name.startswith(prefix)]


async def test_a_pattern_needs_a_confirmation_and_matches_whole_names(api, delete):
    await create(api, "a-1", "a-2", "a-2x")
    code, said = await delete("--matching", r"a-\d")
    assert (code, await existing(api, "a-")) == (1, ["a-1", "a-2", "a-2x"])
    assert "To delete: a-1 a-2 A group without members may still be in use" in said
    assert "For any text, write .*" in (await delete("--matching", "a-*", "-y"))[1]
    assert ((await delete("--matching", r"a-\d", "-y"))[0], await existing(api, "a-")) == (0, ["a-2x"])


async def test_a_group_without_a_name_does_not_stop_the_deletion_of_the_others(api, delete):
    offsets = [{"topic_name": "t", "partition_id": 0, "offset": 0}]
    for name in ("", "z-1", "z-" + 9_000 * "x"):  # no URL can have the first or the last
        body = {"group_id": name, "offsets": offsets}
        assert (await api("POST", f"{C}/consumer-groups:commit", json=body)).status == 204
    said = (await delete("--matching", "(z-.*)?", "-y"))[1]
    assert "Keeping a group: its name is empty" in said
    assert "Deleted group z-1." in said
    assert "z-1" not in await existing(api, "z-")


@pytest.mark.parametrize("words", [(), ("g", "--matching", "g"), ("g", "--queues"), ("--matching", "*")])
async def test_wrong_arguments_of_a_deletion_are_a_usage_error(delete, words):
    assert (await delete(*words))[0] == 2


async def test_p4_a_group_or_a_job_that_comes_during_the_question_stays(api, delete, monkeypatch):
    queue, loop = await HttpQueue(api).create(), asyncio.get_running_loop()
    await create(api, "b-old")
    await create(api, "b-queue", topic=queue.name, kind="share")

    async def meanwhile():
        await create(api, "b-new")
        await queue.produce("job")

    monkeypatch.setattr(Invocation, "confirm", lambda *_: asyncio.run_coroutine_threadsafe(meanwhile(), loop).result())
    code, said = await delete("--matching", "b-.*", "--queues")
    assert (code, await existing(api, "b-")) == (1, ["b-new", "b-queue"])
    assert "Keeping b-queue: it has 1 unfinished job." in said


@pytest.mark.ci
async def test_a_queue_is_deleted_only_on_request_and_without_dead_letters(api, delete):
    failed = await HttpQueue(api).create("job")
    await failed.acknowledge("reject", await failed.acquire(timeout=30_000))
    await failed.described(lag=0, dead_count=1)
    await create(api, "c-idle", kind="share")
    words = "--matching", f"c-idle|{failed.name}", "-y"
    assert "Keeping c-idle: it is a queue, which needs --queues." in (await delete(*words))[1]
    code, said = await delete(*words, "--queues")
    assert (code, await existing(api, ("c-", failed.name))) == (0, [failed.name])
    assert "it has 1 waiting dead letter" in said


async def test_a_queue_whose_leader_gives_no_counts_stays(api, delete, monkeypatch):
    async def refuse(*_):
        raise RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "it has stopped")

    await create(api, "d-queue", kind="share")
    monkeypatch.setattr("broker.shares.leader.ShareLeader.inspect", refuse)
    assert "its counts are unknown" in (await delete("--matching", "d-.*", "--queues", "-y"))[1]
    assert await existing(api, "d-") == ["d-queue"]


@pytest.mark.ci
async def test_groups_with_members_or_of_mirrored_topics_stay(api, delete):
    await api.cluster.create("copy", **{"mirror.source": "other:AAAAAAAAAAAAAAAAAAAAAQ"})
    await create(api, "e-mirrored", topic="copy")
    await create(api, "e-unused", "e-used")
    await api("POST", "/consumers/e-used", json={"name": "one"})
    await api("POST", "/consumers/e-used/instances/one/subscription", json={"topics": ["t"]})
    await api("GET", "/consumers/e-used/instances/one/records?timeout=0")
    await until(lambda: api.cluster.running_nodes[0].groups.group("e-used").members)
    code, said = await delete("--matching", "e-.*", "-y")
    assert (code, await existing(api, "e-")) == (0, ["e-mirrored", "e-used"])
    assert "it reads the mirrored topic copy. Keeping e-used: it has members." in said


async def test_topic_option_deletes_only_the_offsets_of_a_topic_that_no_member_reads(api, delete):
    await api.ready("old", 2)
    await api.produce("old", 1, "a", "b")
    await create(api, "moved")
    await create(api, "moved", topic="old")
    await create(api, "moved-queue", topic="old", kind="share")
    await api("POST", "/consumers/moved", json={"name": "i"})
    await api("POST", "/consumers/moved/instances/i/subscription", json={"topics": ["t"]})
    await until(lambda: api.cluster.running_nodes[0].groups.group("moved").state == "Stable")

    assert "still reads topic t" in (await delete("moved", "-t", "t"))[1]
    assert "is a queue" in (await delete("moved-queue", "-t", "old"))[1]
    assert (await delete("moved", "other", "-t", "old"))[0] == 2
    code, said = await delete("moved", "-t", "old")
    assert (code, "has offsets in 2 of these partitions, and 2 unread records" in said) == (0, True)
    offsets = (await api("GET", f"{C}/consumer-groups/moved/offsets")).body["data"]
    assert {row["topic_name"] for row in offsets} == {"t"}
    assert "has no offsets in topic old" in (await delete("moved", "-t", "old"))[1]
    assert (await delete("moved", "-t", "old", "--if-exists"))[0] == 0
    await api("DELETE", "/consumers/moved/instances/i")
