"""The parts of the overload bench that decide its verdict, and each of its floods against a real node."""

import asyncio
import time

import pytest

from kraft_log import Client
from scripts.bench.nodes import cluster
from scripts.bench.overload.__main__ import FLOODS, Figure
from scripts.bench.overload.cpu_limits import CpuLimit, find_cgroups
from scripts.bench.overload.flood import PARTITIONS, TOPIC, VALUE
from scripts.bench.overload.kafka_floods import NumberedProduce
from scripts.bench.overload.links import HOST, Network, Target
from scripts.bench.replication import kafka_port
from wire.connection import ServerConnection
from wire.record_batch import build_batch, iterate_batches


def test_figure_misses_only_beyond_its_bound():
    assert [Figure("fences", count, 0).misses for count in (0, 1)] == [False, True]
    assert [Figure("useful", ratio, at_least=0.6).misses for ratio in (0, 0.59, 0.6)] == [True, True, False]


def test_numbered_produce_equals_a_request_from_the_codec():
    (frame,) = ServerConnection(1000).receive(bytearray(NumberedProduce(3, acks=1).encode(77)))
    (data,) = frame.request().topic_data[0].partition_data
    (batch,) = iterate_batches(data.records)
    assert (frame.header.correlation_id, data.index) == (77, 3)
    assert bytes(data.records) == bytes(build_batch([(None, VALUE % 77, (), batch.max_timestamp)]))


def test_cgroup_of_version_2_goes_below_an_ancestor_that_passes_on_the_cpu_controller(tmp_path):
    (own := tmp_path / "user/app/shell").mkdir(parents=True)
    for folder, controllers in ((tmp_path, "cpu io"), (own.parents[1], "cpu"), (own.parent, "cpuset"), (own, "")):
        (folder / "cgroup.subtree_control").write_text(controllers)
    found = find_cgroups(f"cgroup2 {tmp_path} cgroup2 rw 0 0", "0::/user/app/shell")
    assert found == (own, [tmp_path / "user", tmp_path])
    (own / "cpu.max").touch()
    CpuLimit(own).set(0.25)
    assert (own / "cpu.max").read_text() == "25000 100000\n"


def test_cgroup_of_version_1_is_preferred_where_it_has_the_cpu_controller(tmp_path):
    mounts = (
        f"cgroup2 /none cgroup2 rw 0 0\ncgroup /x cgroup rw,cpuset 0 0\ncgroup {tmp_path} cgroup rw,cpu,cpuacct 0 0"
    )
    assert find_cgroups(mounts, "2:cpuset:/\n1:cpu,cpuacct:/\n0::/") == (tmp_path, [tmp_path])


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name, kind in FLOODS.items() if not kind.is_secure])
def test_flood_at_a_low_rate_does_useful_work_and_notices_lost_records(name, tmp_path):
    class Few(FLOODS[name]):
        many_clients = 6

    async def run(target, client):
        with Network(target) as network:
            flood = Few(network)
            flood.prepare(client)
            async with flood.connected():
                deadline_s = time.monotonic() + 60
                while not (await flood.offer(100, until_s=time.monotonic() + 3)).useful:
                    assert time.monotonic() < deadline_s, flood.last_error
            return flood

    with cluster(3, directory=str(tmp_path)) as made, Client(f"{HOST}:{made.nodes[0].port}") as client:
        target = Target([node.port for node in made.nodes], [kafka_port(node.directory) for node in made.nodes])
        flood = asyncio.run(run(target, client))
        assert flood.acknowledged or flood.unit not in {"writes", "batches", "transactions"}
        assert flood.count_lost(client) == 0
        client.api.delete_topic(TOPIC)
        client.create_topic(TOPIC, partitions=PARTITIONS)
        assert flood.count_lost(client) == len(flood.acknowledged)
