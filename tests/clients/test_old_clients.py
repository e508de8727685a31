"""Applications pin old clients. These work, and the stored headers of their batches fit the records (E2).

Each client runs the same small application, with the arguments SERVERS TOPIC CODEC BATCH... A batch is a list of
timestamps with commas. The application writes the batches, reads them in a group that has the topic's name, prints each
record's timestamp, and commits.
"""

import subprocess
from itertools import chain, permutations

import pytest
from aiokafka.record.memory_records import MemoryRecords

from tests.clients.conversation import CALL_S
from tests.clients.installation import OLD_CLIENTS, MissingError, environment_of
from tests.clients.records import now_ms
from tests.faults.harness.cluster import Deadline

pytestmark = pytest.mark.long


def stored_batches(node, topic):
    """Return the batches in the node's file, as another parser than Kraft's reads them."""
    (file,) = node.directory.glob(f"data/{topic}-0.*/*.log")
    return iter(MemoryRecords(file.read_bytes()).next_batch, None)


@pytest.mark.parametrize("codec", ["none", "gzip"])
@pytest.mark.parametrize("name", OLD_CLIENTS)
def test_an_old_client_writes_reads_and_commits_and_its_stored_headers_are_true(cluster, topics, observer, name, codec):
    try:
        command = OLD_CLIENTS[name]()
    except MissingError as error:
        pytest.skip(f"not here: {error}")
    topic = topics.new()
    cluster.wait_well(topic, 1, Deadline(60))
    first_ms = now_ms() - 3_600_000
    # These are more batches than a connection's sample begins with, and the newest record has every position.
    batches = list(permutations([first_ms, first_ms + 5, first_ms + 3000, first_ms + 600_000]))
    arguments = [cluster.kafka_servers, topic, codec, *(",".join(map(str, batch)) for batch in batches)]
    printed = subprocess.check_output([*command, *arguments], env=environment_of(name), timeout=CALL_S)

    sent = list(chain.from_iterable(batches))
    assert list(map(int, printed.split())) == sent
    assert observer.group_offset(topic, topic) == len(sent)
    for node in cluster.nodes.values():
        stored = []
        for batch in stored_batches(node, topic):
            assert batch.validate_crc()
            timestamps = [record.timestamp for record in batch]
            assert batch.max_timestamp == max(timestamps)
            stored += timestamps
        assert stored == sent
