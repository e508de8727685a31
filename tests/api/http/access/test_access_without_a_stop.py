"""An open cluster gets access control while clients use every node."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager

import pytest

from metadata.access.access_state import AccessControl
from metadata.access.acls import Operation, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterUserRequest, SetAccessControlRequest
from tests.api.http.harness.logins import basic
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.kafka.harness.rights import CLOSED, allow, set_acls
from tests.waiting import until


@pytest.fixture
async def api(tmp_path):
    """Three nodes, each leading one partition, whose authorizer is off, as after an upgrade from the first release."""
    async with group_cluster(tmp_path, replicas=1, settings=CLOSED) as made:
        await made.cluster.running_nodes[0].admin(SetAccessControlRequest(control=AccessControl.OFF), timeout_s=30)
        await made.cluster.create("t", 3)
        yield made


class Load:
    """Clients of all nodes that write, read and commit, each in turn to all partitions."""

    def __init__(self, api, headers):
        self.api, self.headers = api, headers
        self.statuses = Counter()
        self.rounds = [0, 0, 0]

    async def use(self, node):
        while True:
            for partition in range(3):
                path = f"{C}/topics/t/partitions/{partition}/records"
                await self.ask("POST", path, node, json={"value": None})
                await self.ask("GET", f"{path}?max_records=1", node)
                offset = {"topic_name": "t", "partition_id": partition, "offset": 0}
                group = f"{C}/consumer-groups/g{partition}"
                await self.ask("POST", f"{group}/offsets:commit", node, json={"offsets": [offset]})
            self.rounds[node - 1] += 1

    async def ask(self, method, path, node, **options):
        answer = await self.api(method, path, node=node, headers=self.headers, **options)
        self.statuses[answer.status, str(answer.body) if answer.status != 200 else ""] += 1

    async def go_on(self):
        """Until each client has sent all its requests once more."""
        wanted = min(self.rounds) + 1
        await until(lambda: min(self.rounds) >= wanted)


@asynccontextmanager
async def load(api, headers=None):
    """Every request must succeed."""
    made = Load(api, headers)
    users = [asyncio.create_task(made.use(node)) for node in (1, 2, 3)]
    try:
        await made.go_on()
        yield made
        await made.go_on()
    finally:
        for user in users:
            user.cancel()
        await asyncio.gather(*users, return_exceptions=True)
    assert set(made.statuses) == {(200, "")}


async def test_no_request_fails_on_the_way_to_access_control(api):
    node = api.cluster.running_nodes[0]
    await node.admin(AlterUserRequest(name="alice", credentials=credentials_of("alice", salt=b"a")), timeout_s=30)
    groups = [allow("alice", Operation.READ, ResourceType.GROUP, f"g{partition}") for partition in range(3)]
    topic = [allow("alice", right, ResourceType.TOPIC, "t") for right in (Operation.READ, Operation.WRITE)]
    await set_acls(node, *groups, *topic)
    await until(lambda: all(one.image.access == node.image.access for one in api.cluster.running_nodes))
    async with load(api, basic("alice")) as running:
        for control in (AccessControl.REPORT, AccessControl.ON, AccessControl.OFF, AccessControl.ON):
            await node.admin(SetAccessControlRequest(control=control), timeout_s=30)
            await running.go_on()
    assert (await api.fetch("t", 0)).status == 401
