"""A node answers writes while the files of a deleted topic are slow to remove."""

import os
import threading

from broker.disks.log_directories import THREADS
from logstore.storage import PosixStorage
from metadata.requests import DeleteTopicRequest
from tests.api.kafka.harness.messages import produce, produced
from tests.waiting import until
from wire.messages import ApiKey


async def test_l1_a_node_keeps_threads_for_syncs_while_it_removes_a_topic(cluster, client, tmp_path, monkeypatch):
    may_remove = threading.Event()

    def unlink(path):
        assert ".deleted/" not in path or may_remove.wait(60)
        os.unlink(path)  # noqa: PTH108 - as the real storage does

    monkeypatch.setattr(PosixStorage, "unlink", staticmethod(unlink))
    kept, large = await cluster.create("kept"), await cluster.create("large", partitions=THREADS)
    try:
        await cluster.nodes[0].node.admin(DeleteTopicRequest(topic_id=large.topic_id), timeout_s=30)
        await until(lambda: len(list(tmp_path.rglob("*.deleted"))) == THREADS)
        answer = produced(await client.ask(ApiKey.PRODUCE, produce(kept.topic_id, b"now")))
        assert (answer.error_code, len(list(tmp_path.rglob("*.deleted")))) == (0, THREADS)
    finally:
        may_remove.set()
