"""Scenes that remove records which the redo logs still hold: by a truncation, a compaction, a trim or a deleted topic.

Each scene works on a well cluster of three nodes, and ends as soon as the records are gone, so that a power failure can
follow at once. It returns a check for afterwards: no removed record is back, and every acknowledged one is there.
"""

import contextlib
import json
import signal
from collections.abc import Callable, Iterable

from tests.faults.harness.checkers.history import Outcome
from tests.faults.harness.checkers.record_batches import Serializer, without_key
from tests.faults.harness.checkers.replica_logs import replica_folders, settled_replicas
from tests.faults.harness.clients.client import TOPICS, DoubtfulError, NotSentError
from tests.faults.harness.cluster import HEALED_S, Cluster, Deadline, Node
from tests.waiting import wait_until

Check = Callable[[], None]
PADDING = "." * 300
SMALL_SEGMENTS = {"segment.bytes": "1024"}


def truncation(cluster: Cluster, topic: str) -> Check:
    """A leader takes records that no follower gets, and truncates them when it follows the next leader."""
    _create(cluster, topic)
    kept = _write(cluster[1], topic, _texts("before", 5))
    leader = cluster.leader_of(topic, 0)
    followers = [node for node in cluster.nodes.values() if node is not leader]
    with contextlib.ExitStack() as paused:
        for node in followers:
            node.signal(signal.SIGSTOP)
            paused.callback(node.signal, signal.SIGCONT)
        with leader.client() as client:
            # The first records answer the fetches that the followers have left behind, so they may survive.
            for text in (*_texts("doubtful", 5), *_texts("removed", 10)):
                client.send_batch(topic, 0, (text,), acks="1")
        assert b"removed" in _logged(leader, topic), "the leader has no tail to cut"
        leader.signal(signal.SIGSTOP)
    try:
        wait_until(lambda: _leader_id(followers[0], topic) not in {None, leader.node_id}, "a follower leads")
        # These take fewer bytes than the tail, so they can't hide a tail that a replay writes again.
        kept += _write(followers[0], topic, ["after"])
    finally:
        leader.signal(signal.SIGCONT)
    wait_until(lambda: b"after" in _logged(leader, topic), "the old leader has cut its tail and copied the new record")
    return lambda: _expect(cluster, topic, kept)


def deleted_topic(cluster: Cluster, topic: str) -> Check:
    """A topic is deleted and created again, so that its new files have the old names."""
    _create(cluster, topic)
    _write(cluster[1], topic, _texts("removed", 10))
    cluster.kraft("topic", "delete", topic)
    _create(cluster, topic)
    kept = _write(cluster[1], topic, ["after"])
    return lambda: _expect(cluster, topic, kept)


def trim(cluster: Cluster, topic: str) -> Check:
    """All segments of a log are deleted, and it goes on in a new one."""
    _create(cluster, topic, SMALL_SEGMENTS)
    trimmed = _write(cluster[1], topic, _texts("trimmed", 10))
    with cluster[1].client() as client:
        body = json.dumps({"before_offset": trimmed[-1][0] + 1}).encode()
        answer = client.request("POST", f"{TOPICS}/{topic}/partitions/0/records:trim", body)
    assert answer.status == 200, answer.body
    kept = _write(cluster[1], topic, _texts("after", 2))
    return lambda: _expect(cluster, topic, kept)


def compaction(cluster: Cluster, topic: str) -> Check:
    """The cleaner replaces segments by smaller files of the same names."""

    def keyed(text: str) -> tuple[bytes, bytes]:
        return text.split()[1].encode(), text.encode()

    _create(cluster, topic, {**SMALL_SEGMENTS, "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"})
    _write(cluster[1], topic, _texts("removed", 4), keyed)
    kept = _write(cluster[1], topic, _texts("after", 10), keyed)
    nodes = list(cluster.nodes.values())
    wait_until(lambda: not any(b"removed" in _logged(node, topic) for node in nodes), "all replicas are compacted")

    def check() -> None:
        cluster.wait_well(topic, 1)
        # A power failure may take back a compaction that was not durable yet. The cleaner then does it again.
        wait_until(lambda: not any(b"removed" in _logged(node, topic) for node in nodes), "all are compacted again")
        served: list[tuple[int, str]] = []

        def has_read_all() -> bool:
            with cluster[1].client() as client:
                polled = client.poll(topic, 0, served[-1][0] + 1 if served else 0)
            served.extend(polled.records if polled else ())
            return kept[-1] in served

        wait_until(has_read_all, f"{topic} is served to its end")
        assert served == kept

    return check


SCENES = (truncation, deleted_topic, trim, compaction)


def _texts(word: str, count: int) -> list[str]:
    return [f"{word} {number} {PADDING}" for number in range(count)]


def _create(cluster: Cluster, topic: str, configs: dict[str, str] | None = None) -> None:
    with cluster[1].client(timeout_s=HEALED_S) as client:
        assert (
            client.create_topic(topic, 1, {"retention.ms": "-1", **(configs or {})}, replication_factor=3).topic_id
            is not None
        )
    cluster.wait_well(topic, 1)


def _write(node: Node, topic: str, texts: Iterable[str], serialize: Serializer = without_key) -> list[tuple[int, str]]:
    """Write each text exactly once, as a batch of its own. Return the offsets with their texts."""
    written: list[tuple[int, str]] = []
    with node.client() as client:
        producers = []
        wait_until(lambda: producers.append(client.new_producer()) or producers[-1], "a producer gets an id")

        def is_acknowledged(text: str) -> bool:
            producer = producers[-1]._replace(base_sequence=len(written))
            sent, _ = client.send_batch(topic, 0, (text,), producer=producer, serialize=serialize)
            written.extend((offset, text) for offset in sent.offsets)
            return sent.outcome is Outcome.ACKNOWLEDGED

        for text in texts:
            wait_until(lambda text=text: is_acknowledged(text), f"{topic} takes a write")
    return written


def _leader_id(asked: Node, topic: str) -> int | None:
    with contextlib.suppress(AssertionError, NotSentError, DoubtfulError):
        return asked.ask(f"{TOPICS}/{topic}/partitions/0", timeout_s=1)["leader_id"]
    return None


def _logged(node: Node, topic: str) -> bytes:
    """Return the bytes of all segments of the node's replica."""
    while True:
        with contextlib.suppress(FileNotFoundError):  # the cleaner has just replaced a file
            folders = replica_folders(node.directory, topic, 0)
            return b"".join(segment.read_bytes() for folder in folders for segment in folder.glob("*.log"))


def _expect(cluster: Cluster, topic: str, kept: list[tuple[int, str]]) -> None:
    """The leader serves exactly these records, each replica has them, and no file has a removed one."""
    cluster.wait_well(topic, 1)
    nodes, served = list(cluster.nodes.values()), []

    def has_read_all() -> bool:
        with contextlib.suppress(NotSentError, DoubtfulError), nodes[0].client() as client:
            served[:] = [record for record in client.read_all(topic, 0).records if "doubtful" not in record[1]]
        return kept[-1] in served

    with contextlib.suppress(AssertionError):  # the comparison below says more
        wait_until(has_read_all, f"{topic} is served to its end")
    assert served == kept
    for replica in settled_replicas(nodes, topic, 0, replicas=len(nodes), deadline=Deadline(HEALED_S)):
        assert (replica.damage, set(kept) - set(replica.records)) == ("", set()), replica.source
    assert [node.node_id for node in nodes if b"removed" in _logged(node, topic)] == []
