"""Members of a group, each a real client in a process of its own."""

import uuid

from tests.clients.calls import produce
from tests.clients.records import numbered, values

PARTITIONS = 4
SESSION_MS = 6_000
TIMEOUT_S = 60.0


class Member:
    """The process of one member, and everything that it has reported."""

    def __init__(self, client, group, topic, *, strategy="range", session_ms=SESSION_MS):
        self.client = client
        self.taken = []
        self.assignment = []
        client.call("join", group=group, topics=[topic], strategy=strategy, session_timeout_ms=session_ms)

    def poll(self):
        state = self.client.call("state")
        self.assignment = [partition for _, partition in state["assignment"]]
        self.taken += values(state["records"])
        return self.assignment

    def has(self, numbers):
        self.poll()
        return set(numbers) <= set(self.taken)


def new_group():
    return f"g-{uuid.uuid4().hex[:12]}"


def fill(client, topic, numbers):
    for partition in range(PARTITIONS):
        produce(client, topic, numbered([one for one in numbers if one % PARTITIONS == partition], partition=partition))
