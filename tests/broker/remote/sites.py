"""A cluster of real nodes with a store: wait for what it stores, and ask as a Kafka client."""

import contextlib

from tests.api.kafka.harness.messages import fetch, fetched
from tests.api.kafka.harness.raw_client import RawClient
from tests.cli.backups.sites import Site, running_site
from tests.waiting import until
from wire.messages import ApiKey
from wire.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from wire.record_batch import iterate_batches

TIERED = {"local_retention_bytes": "0", "segment_bytes": "3000"}
"""The disks keep nothing that the store has."""


@contextlib.asynccontextmanager
async def tiered_site(folder, url, size=1, settings=()):
    async with running_site(folder, size, (f"remote.storage.url={url}", *settings)) as site:
        yield TieredSite(site.cluster)


def files_in(folder):
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


class TieredSite(Site):
    def uploaded(self, name="t", partition=0):
        image = self.node.image
        return image.remote.partition(image.topic_ids[name], partition)

    def reasons(self):
        return " ".join(self.node.health().reasons)

    async def checkpoint(self):
        """Write one, and wait for its sweep."""
        written = await self.http("POST", "/remote-storage/checkpoints")
        sweeps = [node.remote.service.checkpoints._sweeping for node in self.cluster.running_nodes]
        await until(lambda: all(sweep is None or sweep.done() for sweep in sweeps))
        return written

    async def free(self, name="t", partition=0):
        """Wait until the leader's disk has none of the partition's records."""
        await self.checkpoint()
        log = self.replica(name, partition).log
        await until(lambda: log.log_start_offset == log.log_end_offset and not log.waiting_starts)

    async def configure(self, name="t", *, status=None, **configs):
        changes = [{"name": key.replace("_", "."), "value": value} for key, value in configs.items()]
        return await self.http("POST", f"/topics/{name}/configs:alter", json={"data": changes}, status=status)

    async def kafka(self, name="t", partition=0):
        return await RawClient.connect(self.cluster.leader(self.node.image.topic(name), partition).clients.port)

    async def fetch(self, offset, name="t", **options):
        request = fetch(self.node.image.topic_ids[name], offset, max_wait_ms=20_000, min_bytes=1, **options)
        return fetched(await (await self.kafka(name)).ask(ApiKey.FETCH, request))

    async def fetch_all(self, name="t"):
        """The batches that a Kafka client gets."""
        batches, offset = [], (await self.offset(-2, name)).offset
        while offset < self.replica(name).high_watermark:
            batches += iterate_batches(bytes((await self.fetch(offset, name)).records))
            offset = batches[-1].next_offset
        return batches

    async def offset(self, timestamp, name="t"):
        wanted = [ListOffsetsTopic(name=name, partitions=[ListOffsetsPartition(0, timestamp=timestamp)])]
        answer = await (await self.kafka(name)).ask(
            ApiKey.LIST_OFFSETS, ListOffsetsRequest(replica_id=-1, topics=wanted)
        )
        return answer.topics[0].partitions[0]
