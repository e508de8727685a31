"""The estimates of stored state are within a factor of 1.5 of what a real node's process takes (L10)."""

import sys
from functools import partial
from itertools import islice
from pathlib import Path
from uuid import uuid4

import pytest

from scripts.bench.nodes import cluster
from scripts.bench.sizing.costs import client_of
from scripts.bench.sizing.new_names import TOPIC, gauge, kafka_rounds, new_groups, new_queues, new_transactional_ids
from wire.messages import ApiKey
from wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol

pytestmark = [pytest.mark.long, pytest.mark.skipif(sys.platform != "linux", reason="not applicable: it reads /proc")]
SETTINGS = ["node.memory.bytes=1GiB", "group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=2"]
SHARE_BYTES = 2**30 / 4


@pytest.fixture(autouse=True)
def without_samples(tmp_path, monkeypatch):
    """Keep the node from sampling lags. The samples are not stored state, and have a bound of their own."""
    folder = tmp_path / "site"
    folder.mkdir()
    (folder / "sitecustomize.py").write_text("from broker.groups.lag import watch\nwatch.PAUSE_S_MIN += 3_600\n")
    monkeypatch.setenv("PYTHONPATH", str(folder), prepend=":")
    monkeypatch.setenv("KRAFT_COMPILED", "no")  # that import comes before a node can choose its compiled modules


def classic_members(made):
    protocols = [JoinGroupRequestProtocol("range", bytes(500))]
    join = partial(JoinGroupRequest, session_timeout_ms=600_000, rebalance_timeout_ms=600_000, protocols=protocols)
    return kafka_rounds(made, ApiKey.JOIN_GROUP, 3, partial(join, protocol_type="consumer"))


def consumer_members(made):
    def join(name):
        return ConsumerGroupHeartbeatRequest(name, str(uuid4()), 0, None, None, 60_000, [TOPIC], None, None, [])

    return kafka_rounds(made, ApiKey.CONSUMER_GROUP_HEARTBEAT, 1, join)


def used_transactional_ids(made):
    with client_of(made) as kraft:
        while True:
            entries = [{"topic_name": TOPIC, "value": {"type": "JSON", "data": 1}}]
            kraft.api.produce_records_atomically(
                {"atomic": True, "writer": str(uuid4()), "sequence": 1, "entries": entries}
            )
            yield 1


def queues_with_gaps(made):
    """Leave every second job of each queue unfinished."""
    with client_of(made) as kraft:
        kraft.send_many(TOPIC, range(1_000))
        while True:
            name = str(uuid4())
            jobs = kraft.api.acquire_share_group_records(
                name, {"topics": [TOPIC], "max_records": 1_000, "timeout": 30_000}
            )
            receipts = [job["receipt"] for job in jobs["records"]]
            verdicts = {"accept": receipts[::2], "release": receipts[1::2], "delay_ms": 600_000}
            kraft.api.acknowledge_share_group_records(name, verdicts)
            yield 1


@pytest.mark.parametrize(
    ("partitions", "start", "rounds_count"),
    [
        pytest.param(1, partial(new_groups, partitions=1), 80, id="small groups"),
        pytest.param(50, partial(new_groups, partitions=50), 16, id="offsets", marks=pytest.mark.ci),
        pytest.param(2, partial(new_groups, partitions=2, metadata="x" * 4_000), 30, id="metadata"),
        pytest.param(1, classic_members, 40, id="classic members"),
        pytest.param(1, consumer_members, 30, id="members"),
        pytest.param(50, consumer_members, 12, id="assignments"),
        pytest.param(1, new_queues, 200, id="small queues"),
        pytest.param(50, new_queues, 24, id="wide queues"),
        pytest.param(1, queues_with_gaps, 40, id="unfinished jobs"),
        pytest.param(1, new_transactional_ids, 160, id="transactional ids"),
        pytest.param(1, used_transactional_ids, 2_000, id="writers"),
    ],
)
def test_estimate_of_stored_state_is_near_the_growth_of_the_process(partitions, start, rounds_count, tmp_path):
    def sizes(node):
        status = Path(f"/proc/{node.pid}/status").read_text()
        series = [f'kraft_stored_state_used_ratio{{kind="{kind}"}}' for kind in ("groups", "transactional_ids")]
        estimate = SHARE_BYTES * sum(gauge(node, name) for name in series)
        return 1024 * int(status.partition("RssAnon:")[2].split()[0]), estimate

    with cluster(directory=str(tmp_path), settings=SETTINGS) as made, client_of(made) as kraft:
        kraft.create_topic(TOPIC, partitions=partitions)
        rounds, node = start(made), made.nodes[0]
        sizes(node)
        sum(islice(rounds, rounds_count // 2))  # the first names also cost imports, buffers and the internal topic
        before = sizes(node)
        count = sum(islice(rounds, rounds_count))
        real, estimated = ((late - early) / count for early, late in zip(before, sizes(node), strict=True))
        rounds.close()
    assert 1 / 1.5 < real / estimated < 1.5
