"""Three real nodes behind HTTP and Kafka listeners, with a small offsets topic: what tests of groups need."""

import contextlib
from collections.abc import Iterable
from pathlib import Path

from api.http.settings import HttpSettings
from tests.api.http.conftest import Answer, Api
from tests.clusters import RealCluster

C = "/v3/clusters/-"


class GroupApi(Api):
    """Requests to the nodes, with what tests of groups do again and again."""

    async def ready(self, name: str, partitions: int, *, replicas: int = 1) -> None:
        """A topic that every node knows and whose partitions are led."""
        body = {"topic_name": name, "partitions_count": partitions, "replication_factor": replicas}
        answer = await self("POST", f"{C}/topics", json=body)
        assert answer.status == 201, answer
        await self.cluster.led(name, partitions)

    def coordinator(self, group_id: str) -> int:
        """The node id of the broker that coordinates the group."""
        return self.cluster.running_nodes[0].groups.coordinator_of(group_id).broker_id

    async def produce(self, topic: str, partition: int, *values: str) -> None:
        entries = [
            {"id": str(n), "partition_id": partition, "value": {"type": "STRING", "data": value}}
            for n, value in enumerate(values)
        ]
        answer = await self("POST", f"{C}/topics/{topic}/records:batch", json={"entries": entries})
        assert (answer.status, answer.body["failures"]) == (207, [])

    async def commit(self, group_id: str, offsets: dict[tuple[str, int], int], **options) -> Answer:
        body = [{"topic_name": t, "partition_id": p, "offset": offset} for (t, p), offset in offsets.items()]
        path = f"{C}/consumer-groups/{group_id}/offsets:commit"
        return await self("POST", path, json={"offsets": body}, **options)

    async def committed(self, group_id: str, **options) -> dict[tuple[str, int], int]:
        answer = await self("GET", f"{C}/consumer-groups/{group_id}/offsets", **options)
        assert answer.status == 200, answer
        return {(one["topic_name"], one["partition_id"]): one["offset"] for one in answer.body["data"]}


@contextlib.asynccontextmanager
async def group_cluster(
    folder: Path,
    *,
    size: int = 3,
    replicas: int | None = None,
    settings: Iterable[str] = (),
    proxy_dialect: str = "kraft",
):
    """A cluster and its `GroupApi`; `replicas` of the offsets topic, by default on every node."""
    settings = [
        *settings, "offsets.topic.num.partitions=6", f"offsets.topic.replication.factor={replicas or size}",
        "group.min.session.timeout.ms=1000", "transaction.state.log.num.partitions=3",
    ]  # fmt: skip
    long_waits = HttpSettings(
        leader_wait_s=20.0, unknown_topic_wait_s=2.0, fetch_timeout_s=10.0, proxy_dialect=proxy_dialect
    )
    async with RealCluster(folder, size, settings, http=long_waits) as cluster:
        yield GroupApi(cluster)
