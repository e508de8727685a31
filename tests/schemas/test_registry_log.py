"""The registry's log: its name, a coordinator that moves, writes that outlive their request, and damage (C1, C2)."""

import asyncio
import random
import subprocess
import sys
from unittest.mock import AsyncMock, Mock

import pytest

from broker.errors import OutcomeUnknownError
from broker.schemas import calls
from broker.schemas.client import SchemaClient
from broker.schemas.shard import RegistryShard
from runtime.background.backoff import Alarm
from schemas import decisions
from schemas.errors import RegistryError
from schemas.model import SKIPPED_IDS, Level, SchemaSource
from schemas.records import decode_entry, encode_change
from schemas.registry import Registry
from tests.api.http.harness.real_groups import C
from tests.broker.nodes import three_nodes
from tests.schemas.conftest import registry_cluster
from tests.schemas.examples import ORDER, ORDER_WITH_NOTE, record
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import build_batch


@pytest.mark.ci
async def test_a_topic_of_a_user_keeps_the_name_and_the_log_outlives_a_restart_and_damage(tmp_path):
    async with registry_cluster(tmp_path) as api:
        assert await api.ok("GET", "/subjects") == []
        await api.cluster.create("_.schemas")
        await api.cluster.create("__schemas_2")
        first = await api.register("s", ORDER)
        assert (await api.ok("GET", f"{C}/topics/__schemas_3"))["is_internal"]
        assert not (await api.ok("GET", f"{C}/topics/__schemas_2"))["is_internal"]
        assert (await api("DELETE", f"{C}/topics/_.schemas")).status == 204
        lost = await api.register("t", "int")
        [shard] = api.cluster.running_nodes[0].coordinators.schema_host.shards()
        damage = [(key, b"{", (), 1) for key in (b"schema/%d" % lost, b"version/1/t")]
        await shard.replica.append(build_batch(damage), acks=-1, timeout_ms=30_000)
        await api.cluster.members[1].stop()
        started = await api.cluster.start_node(1)
        await until(lambda: started.is_ready)
        assert await api.register("s", ORDER) == first
        assert lost < await api.register("s", ORDER_WITH_NOTE)
        assert "__schemas" not in started.node.image.topic_ids


@pytest.mark.ci
async def test_known_ids_are_served_while_the_coordinator_moves_and_the_next_one_goes_on(tmp_path):
    async with registry_cluster(tmp_path, 3) as api:
        first = await api.register("s", ORDER)
        former = api.coordinator_id
        other = former % 3 + 1
        await api.ok("GET", f"/schemas/ids/{first}", node=other)
        api.cluster.members[former].node.coordinators.schema_host.resign()
        await api.ok("GET", f"/schemas/ids/{first}", node=other)
        registering = asyncio.create_task(api.register("s", ORDER_WITH_NOTE, node=other))
        await api.cluster.members[former].leave()
        assert await registering == first + 1
        assert await api.ok("GET", "/subjects/s/versions", node=other) == [1, 2]


@pytest.mark.ci
async def test_a_write_that_outlives_its_request_counts_for_the_next_one(tmp_path, monkeypatch):
    async with registry_cluster(tmp_path) as api:
        await api.register("s", record())
        coordinator = api.cluster.running_nodes[0].coordinators.schema_host.shard_at(0).coordinator
        append = RegistryShard._append

        def source(kind, default):
            return SchemaSource(schema_type="AVRO", text=str(record(("n", kind, default))).replace("'", '"'))

        def append_and_give_up(shard, write):
            append(shard, write)
            given_up.cancel()

        waiting = []
        monkeypatch.setattr(RegistryShard, "_append", append_and_give_up)
        monkeypatch.setattr(RegistryShard, "_wait", lambda _shard, appended, _ms: waiting.append(appended))
        given_up = asyncio.create_task(coordinator.answer(calls.RegisterSchema("s", source("int", 0))))
        await asyncio.wait([given_up])
        assert (given_up.cancelled(), len(waiting)) == (True, 1)
        monkeypatch.undo()
        with pytest.raises(RegistryError, match="incompatible"):
            await coordinator.answer(calls.RegisterSchema("s", source("string", "")))


@pytest.mark.parametrize(
    ("call", "first", "expected"),
    [
        (calls.SetSubjectLevel("s", Level.FULL), OutcomeUnknownError, OutcomeUnknownError),
        (calls.SetSubjectLevel("s", Level.FULL), RefusedError, RefusedError),
        (calls.GetHighestSchemaId(), OutcomeUnknownError, RefusedError),
    ],
)
async def test_s15_a_refusal_does_not_hide_that_an_earlier_attempt_may_have_written(call, first, expected):
    send = AsyncMock(
        side_effect=[
            first(ErrorCode.NOT_COORDINATOR, "moved"),
            RefusedError(ErrorCode.THROTTLING_QUOTA_EXCEEDED, "busy"),
        ]
    )
    with pytest.raises(expected, match="busy"):
        await SchemaClient(send, Mock(), Mock(leader_changes=Alarm(), is_controller_unreachable=False)).ask(call)


@pytest.mark.ci
async def test_c1_ids_that_only_the_lost_nodes_had_are_not_given_again(tmp_path):
    async def register(node, text):
        call = calls.RegisterSchema(text, SchemaSource(schema_type="AVRO", text=f'"{text}"'))
        return (await node.schemas.ask(call)).version.schema_id

    async with three_nodes(tmp_path, "offsets.topic.replication.factor=3", "min.insync.replicas=1") as three:
        assert await register(three.nodes[1], "int") == 1
        await three.cluster.members[1].leave()
        del three.nodes[1]
        lost = await register(three.nodes[2], "long")
        await three.close()
        survivor = (await three.cluster.start_node(1, *three.settings)).node
        await survivor.recovery.recover(lost=[2, 3], dry_run=False, timeout_s=30)
        await until(survivor.failed.is_set)
        await three.cluster.members[1].stop()
        await three.start(1)
        await three.nodes[1].schemas.ask(calls.SetSubjectLevel("s", Level.FULL))  # a write without an id
        await three.stop(1)
        await three.start(1)
        assert (await register(three.nodes[1], "int"), await register(three.nodes[1], "null")) == (
            1,
            lost + SKIPPED_IDS,
        )


def any_changes(registry, chance):
    subject, text, luck = chance.choice("abc"), chance.choice("uvwxyzabcdefghijkl"), chance.random()
    if luck < 0.2:
        return decisions.register(registry, subject, SchemaSource(schema_type="AVRO", text=text), text.encode() * 16, 0)
    if luck < 0.9:
        return decisions.delete(registry, subject, chance.choice([None, -1, 1, 2]), permanent=luck < 0.6)
    return decisions.set_level(registry, subject, chance.choice([None, Level.FULL]))


@pytest.mark.sampled(2)
@pytest.mark.parametrize("seed", range(5))
def test_the_compacted_log_gives_the_same_registry_in_any_order(seed):
    chance, registry, log, named = random.Random(seed), Registry(), {}, {}
    for _ in range(1000):
        try:
            changes = any_changes(registry, chance)
        except RegistryError:
            continue
        for change in changes[: chance.choice([None, None, None, 1])]:  # a write may be torn
            registry.apply(change)
            log.update([encode_change(change)])
        assert all(named.setdefault(one, schema.source) == schema.source for one, schema in registry.schemas.items())
    loaded, records = Registry(), [one for one in log.items() if one[1] is not None]
    for key, value in chance.sample(records, len(records)):
        loaded.apply(decode_entry(key, value))
    assert vars(loaded) == vars(registry)
    assert loaded.next_id > max(named) > len(registry.schemas)


PROGRAM = """
import asyncio, pathlib, sys
from api.http.settings import HttpSettings
from tests.clusters import RealCluster

async def main():
    async with RealCluster(pathlib.Path(sys.argv[1]), http=HttpSettings()) as cluster:
        await cluster.create("t")
        records = "/v3/clusters/-/topics/t/partitions/0/records"
        await cluster.client.post(cluster.url(records), json={"value": {"type": "STRING", "data": "a"}})
        for path in (records + "?format=schema", "/subjects", "/metrics", "/v3/clusters/-/health"):
            assert (await cluster.client.get(cluster.url(path))).status == 200
        host = cluster.running_nodes[0].coordinators.schema_host
        assert not any(one._process for one in (host.worker, host.client.converter, host.client.validator))
    libraries = ("avro", "fastavro", "jsonschema_rs", "google.protobuf", "grpc", "schemas.formats")
    print([name for name in sys.modules if name.startswith(libraries)])

asyncio.run(main())
"""


@pytest.mark.ci
def test_a_node_that_meets_no_schema_imports_no_library_for_them_and_starts_no_worker(tmp_path, request):
    command = [sys.executable, "-c", PROGRAM, str(tmp_path)]
    ran = subprocess.run(command, cwd=request.config.rootpath, capture_output=True, text=True, check=False)
    assert (ran.returncode, ran.stdout.splitlines()[-1:]) == (0, ["[]"]), ran.stderr
