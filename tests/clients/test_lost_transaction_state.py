"""A node with the only replica of `__transaction_state` is restored from an older copy, as the manual describes."""

import contextlib
import shutil

import pytest

from kraft_log import Client
from tests.clients.conversation import ClientError
from tests.clients.observer import Observer
from tests.clients.transactions import Setup
from tests.faults.harness.cluster import Cluster

pytestmark = [pytest.mark.regression, pytest.mark.timeout(400)]
ONE_REPLICA = [f"transaction.state.log.{key}=1" for key in ("replication.factor", "num.partitions", "min.isr")]


@pytest.mark.parametrize("name", ["confluent-kafka", "java"])
def test_t4_the_running_producer_is_fenced_and_new_ones_lose_no_commit(name, clients, tmp_path):
    with contextlib.closing(Cluster(tmp_path / "cluster", 3, [*ONE_REPLICA, "offsets.topic.num.partitions=1"])) as own:
        setup = Setup(clients.another(name, own.kafka_servers), Observer(own.kafka_servers))
        node, first = own[setup.coordinator], setup.new_producer()
        batches = setup.observer.new_topic(setup.leaders[:1])

        def deploy(number):
            """The atomic batch goes to a node that keeps running, and so remembers its producer."""
            producer = first.successor()
            producer.transact([number])
            with Client(f"127.0.0.1:{own[setup.leaders[0]].port}") as kraft:
                kraft.api.produce_records_atomically({"atomic": True, "entries": [{"topic_name": batches}]})
            return producer

        def stop_and_copy(source, target):
            node.kill()
            shutil.rmtree(target, ignore_errors=True)
            shutil.copytree(source, target)
            node.start()
            node.wait_ready()

        deploy(0)
        stop_and_copy(node.directory / "data", tmp_path / "copy")
        survivor = [deploy(number) for number in (1, 2, 3)][-1]
        assert setup.committed(first.topic) == [0, 1, 2, 3]
        stop_and_copy(tmp_path / "copy", node.directory / "data")
        assert "__transaction_state-0" in own.kraft("--yes", "partition", "transfer-leader", "--unclean")

        survivor.call("begin")
        with pytest.raises(ClientError, match=r"(?i)fenced|old epoch|producer_?epoch"):
            survivor.finish([99])
        for number in (4, 5, 6):
            deploy(number)
        assert setup.committed(first.topic) == [*range(7)]
        assert len(setup.observer.read(batches)) == 7
