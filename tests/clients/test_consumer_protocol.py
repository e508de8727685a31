"""Real clients in groups of KIP-848: while members and coordinators fail, and with classic members (G1 to G3)."""

import itertools
import json
import threading
import urllib.request
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Producer

from broker.coordination.host import key_hash
from tests.clients.members import PARTITIONS, SESSION_MS, TIMEOUT_S, Member, fill, new_group
from tests.clients.observer import OFFSETS
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]
SPEAKERS = ("confluent-kafka", "franz-go", "java")


class Group:
    """A group with short times, and a topic that gets records whenever its members have changed."""

    def __init__(self, name, clients, cluster, topics):
        self.group_id, self.topic, self.members = new_group(), topics.new(partitions=PARTITIONS), []
        self._name, self._clients, self._cluster, self._topics = name, clients, cluster, topics
        self._numbers = itertools.count(0, 40)
        self.taken = []
        times = {"consumer.session.timeout.ms": SESSION_MS, "consumer.heartbeat.interval.ms": 500}
        data = [{"name": key, "value": value} for key, value in times.items()]
        self._ask(f"groups/{self.group_id}/configs:alter", {"data": data})

    def _ask(self, path, document=None):
        node = next(one for one in self._cluster.nodes.values() if one.is_running)
        body = None if document is None else json.dumps(document).encode()
        url = f"http://127.0.0.1:{node.port}/v3/clusters/-/{path}"
        with urllib.request.urlopen(urllib.request.Request(url, body, {"Content-Type": "application/json"})) as answer:
            return json.loads(answer.read() or "null")

    def kind(self):
        found = self._ask(f"consumer-groups/{self.group_id}")
        return found["type"], found["is_mixed_consumer_group"]

    def join(self, strategy="consumer", name=None):
        client = self._clients.another(name or self._name)
        self.members.append(Member(client, self.group_id, self.topic, strategy=strategy))
        self.work()

    def remove(self, *, kills=False):
        """The oldest member."""
        client = self.members.pop(0).client
        if not kills:
            client.call("leave")
        client.kill()
        self.work()

    def kill_coordinator(self):
        partitions = self._topics.ask(f"/{OFFSETS}")["partitions_count"]
        self._cluster.wait_well(OFFSETS, partitions)
        self._cluster.leader_of(OFFSETS, key_hash(self.group_id) % partitions).kill()

    def work(self):
        """Wait until the members share the partitions evenly; they then read new records and commit."""

        def is_shared():
            shares = [member.poll() for member in self.members]
            is_even = max(map(len, shares)) - min(map(len, shares)) <= 1
            return is_even and [*range(PARTITIONS)] == sorted(itertools.chain(*shares))

        def has_read():
            for member in self.members:
                member.poll()
                self.taken += member.taken
                member.taken = []
            return set(numbers) <= set(self.taken)

        wait_until(is_shared, "each partition has one member", timeout_s=TIMEOUT_S)
        numbers = range(first := next(self._numbers), first + 40)
        fill(self._clients.usual(self._name), self.topic, numbers)
        wait_until(has_read, "the members have the new records", timeout_s=TIMEOUT_S)
        for member in self.members:
            member.client.call("commit")

    def has_read_each_once(self):
        return [*range(next(self._numbers))] == sorted(self.taken)


@pytest.fixture
def group(name, clients, cluster, topics, request):
    if name not in SPEAKERS:
        pytest.skip("cannot: has only the classic protocol")
    request.getfixturevalue("client")  # it reports the version
    return Group(name, clients, cluster, topics)


@pytest.mark.feature("consumer protocol")
@pytest.mark.suite("clients")
def test_members_come_go_and_die_and_so_does_their_coordinator(group, whole_again):
    group.join()
    group.join()
    group.join()
    assert group.kind() == ("CONSUMER", False)
    group.remove()
    group.kill_coordinator()
    group.work()
    group.join()
    group.remove(kills=True)
    assert group.has_read_each_once()


@pytest.mark.feature("consumer conversion")
def test_a_group_moves_member_by_member_and_back(group):
    group.join("cooperative")
    group.join("cooperative")
    kinds = []
    for strategy in ("consumer", "consumer", "range", "range"):
        group.remove()
        group.join(strategy)
        kinds.append(group.kind())
    assert kinds == [("CONSUMER", True), ("CONSUMER", False), ("CONSUMER", True), ("CLASSIC", False)]
    assert group.has_read_each_once()


@pytest.mark.feature("consumer beside")
def test_a_classic_member_reads_beside_one_of_the_new_protocol(name, client, clients, cluster, topics):
    group = Group("confluent-kafka", clients, cluster, topics)
    group.join("range", name)
    group.join("consumer")
    assert group.kind() == ("CONSUMER", True)
    group.members.reverse()
    group.remove()
    assert (group.kind(), group.has_read_each_once()) == (("CLASSIC", False), True)


@pytest.mark.feature("consumer transactions")
def test_an_application_copies_each_record_once(name, group, clients, observer, topics, whole_again):
    """A process that has failed is started again, as by a supervisor."""

    def start():
        client, ids = clients.another(name), {"group": group.group_id, "transactional_id": uuid.uuid4().hex}
        client.call("copy", topics=[group.topic], topic=target, timeout_ms=8_000, **ids)
        return client

    def wait_for_copies(count):
        def has_copied():
            workers[:] = [one if one.is_usable else start() for one in workers]
            return len(observer.read(target)) >= count

        wait_until(has_copied, f"{count} records are copied", timeout_s=2 * TIMEOUT_S)

    def feed():
        while not stop.wait(0.02):
            producer.produce(group.topic, b"%d" % len(sent), partition=len(sent) % PARTITIONS)
            sent.append(len(sent))

    target, producer = topics.new(partitions=2), Producer(observer.settings | {"enable.idempotence": True})
    sent, stop, workers = [], threading.Event(), [start()]
    events = [
        lambda: workers.append(start()),
        lambda: workers.pop(0).kill(),
        lambda: workers.append(start()),
        group.kill_coordinator,
        lambda: workers.pop(1).kill(),
    ]
    with ThreadPoolExecutor(1) as pool:
        feeding = pool.submit(feed)
        try:
            for event in [lambda: None, *events]:
                event()
                wait_for_copies(len(sent) + 150)
        finally:
            stop.set()
        feeding.result()
    assert producer.flush(TIMEOUT_S) == 0
    wait_for_copies(len(sent))
    observer.wait_stable(target)
    assert sorted(int(message.value()) for message in observer.read(target)) == sent
