"""The cluster on which the matrices of access try every route, and what a route's needs mean there."""

import asyncio
from contextlib import asynccontextmanager

import aiohttp
import pytest

from api.http.access.needs import READ_IN_GROUP
from api.http.routes import routes
from api.http.shares.receipts import ReceiptLock, receipt_prefix
from archive.schedule_pages import decode_export
from broker.groups.share.state import SharedPartition
from metadata.access.acls import CLUSTER_NAME, Operation, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterUserRequest
from tests.api.http.harness.open_transactions import Transactions
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.http.harness.route_requests import Names, body_of, name_of, path_of, ref_of
from tests.api.kafka.harness.rights import CLOSED, allow, set_acls
from tests.waiting import until

NAMES = Names("secret-topic", "secret-group", "secret-instance", "secret-id")
UNKNOWN = Names("unknown-topic", "unknown-group", "unknown-instance", "unknown-id")
PASSWORD = "päss: word"
RETENTION = "987654321"
ROOT, ALICE = ({"Authorization": aiohttp.encode_basic_auth(user, PASSWORD)} for user in ("root", "alice"))

every_route = pytest.mark.parametrize("route", routes(), ids=name_of)


class World:
    """A cluster that applies ACLs, with a topic, a group, two users, and an instance of alice's or of ANONYMOUS."""

    def __init__(self, api, owner):
        self.api = api
        self.owner = owner
        self.node = api.cluster.running_nodes[1]
        self.is_share = False

    async def begin(self):
        for user in ("root", "alice"):
            credentials = credentials_of(PASSWORD, salt=user.encode())
            request = AlterUserRequest(name=user, credentials=credentials)
            await self.node.admin(request, timeout_s=30)
        transactions = await Transactions(self.api.cluster).start()
        await transactions.init(NAMES.transactional_id)
        schema = {"schema_id": 1, "guid": NAMES.guid, "source": {"schema_type": "AVRO", "text": '"int"'}}
        part = {"schemas": [schema], "versions": [{"subject": f"{NAMES.topic}-value", "version": 1, "schema_id": 1}]}
        assert (await self.api("POST", f"{C}/schemas:import", json=part, headers=ROOT)).status == 200

    async def restore(self, route):
        """What the last request may have deleted; alice has no rights then."""
        body = {
            "topic_name": NAMES.topic,
            "configs": [{"name": "retention.ms", "value": RETENTION}],
            "replicas_assignments": [{"partition_id": 0, "broker_ids": [1]}],
        }
        await self.api("POST", f"{C}/topics", json=body, headers=ROOT, node=2)
        await self.api.cluster.led(NAMES.topic, 1)
        await self._restore_group(is_share="/share-groups" in route.path)
        if route.path.endswith("/dead-letters"):
            await self._reject_a_job()
        if route.path.endswith("/jobs"):
            await self._acquire_a_job()
        if route.path.endswith("/topics/-/rates"):  # which has only topics that are being written or read
            answer = await self.api("POST", f"{C}/topics/{NAMES.topic}/records", json={}, headers=ROOT, node=2)
            assert answer.status == 200, answer
        if route.path.endswith("/rack-reads"):  # which has only replicas that have served their rack
            node = self.api.cluster.members[1].node
            node.replica(node.image.topic_ids[NAMES.topic], 0).rack_bytes_out = 1
        if route.path.endswith(("}/schedules", "/schedules:export", "-owners")):  # only topics with schedules
            later = {"id": "later", "delay_s": 3_600}
            await self.api("POST", f"{C}/topics/{NAMES.topic}/schedules", json=later, headers=ROOT, node=2)
        if route.path.startswith(("/subjects", "/schemas")):
            await self.api("POST", f"/subjects/{NAMES.topic}-value/versions", json={"schema": '"int"'}, headers=ROOT)
        if "{instance}" in route.path:
            await set_acls(self.node, *(acl_of(need, user=self.owner) for need in READ_IN_GROUP))
            login = ALICE if self.owner == "alice" else None
            instance = f"/consumers/{NAMES.group}/instances/{NAMES.instance}"
            await self.api("POST", f"/consumers/{NAMES.group}", json={"name": NAMES.instance}, headers=login, node=2)
            partition = {"topic": NAMES.topic, "partition": 0}
            answer = await self.api(
                "POST", f"{instance}/assignments", json={"partitions": [partition]}, headers=login, node=2
            )
            assert answer.status == 204, answer
        await set_acls(self.node)

    async def _acquire_a_job(self):
        queue, how = f"{C}/share-groups/{NAMES.group}", {"headers": ROOT, "node": 2}
        await self.api("POST", f"{C}/topics/{NAMES.topic}/records", json={}, **how)
        wanted = {"topics": [NAMES.topic], "timeout": 30_000}
        (job,) = (await self.api("POST", f"{queue}/records:acquire", json=wanted, **how)).body["records"]
        return job

    async def _reject_a_job(self):
        queue, how = f"{C}/share-groups/{NAMES.group}", {"headers": ROOT, "node": 2}
        job = await self._acquire_a_job()
        await self.api("POST", f"{queue}/records:acknowledge", json={"reject": [job["receipt"]]}, **how)
        async with asyncio.timeout(60):
            while not (await self.api("GET", queue, **how)).body["dead_count"]:  # noqa: ASYNC110 - only a request shows it
                await asyncio.sleep(0.02)  # sleeps: until the copy is committed

    async def _restore_group(self, *, is_share):
        if is_share != self.is_share:
            self.is_share = is_share
            deleted = await self.api("DELETE", f"{C}/consumer-groups/{NAMES.group}", headers=ROOT, node=2)
            assert deleted.status in (204, 404), deleted
        if is_share:  # with its dead letters, so that no client needs to create them
            path = f"{C}/share-groups/{NAMES.group}/records:acquire"
            assert (await self.api("POST", path, json={"topics": [NAMES.topic]}, headers=ROOT, node=2)).status == 200
        else:
            await self.api.commit(NAMES.group, {(NAMES.topic, 0): 0}, headers=ROOT, node=2)

    async def ask(self, route, user, names=NAMES, node=2):
        nodes, index = self.api.cluster.running_nodes, self.node.image.applied_index
        await until(lambda: all(one.image.applied_index >= index for one in nodes), "coordinators have the ACLs too")
        body = body_of(route, names)
        if route.path.endswith("/records:acknowledge"):
            lock = ReceiptLock(SharedPartition(self.node.image.topic_ids[NAMES.topic], 0), (0, 0))
            body = {"accept": [f"{receipt_prefix(names.group, lock)}0"]}
        params = {"timeout": "0"} if route.method == "GET" and route.path.endswith(("/records", ":stream")) else None
        if route.path.endswith("/jobs:state"):
            params = {"ref": ref_of(names)}
        if route.path.endswith("/schedules:export"):
            return await self._exported_topics(user, node)
        return await self.api(route.method, path_of(route, names), json=body, headers=user, params=params, node=node)

    async def _exported_topics(self, user, node):
        """The export comes in parts and names topics by id, so its answer is replaced by the names of its topics."""
        names, following = [], (0, 0)
        while following:
            path = f"{C}/schedules:export?shard={following[0]}&offset={following[1]}"
            if (answer := await self.api("GET", path, headers=user, node=node)).status != 200:
                return answer
            part = decode_export(answer.body, label=path)
            names += [self.node.image.topics[page.topic_id].name for page in part.pages]
            following = part.following
        return answer._replace(body=names)


@asynccontextmanager
async def rights_world(folder, *, owner):
    async with group_cluster(folder, replicas=1, settings=CLOSED) as api:
        made = World(api, owner)
        await made.begin()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("broker.transactions.search.ANSWER_WAIT_S", 60)  # for a busy machine
            patch.setattr("api.http.previews.usage.COUNTING_S", 60)
            patch.setattr("broker.groups.share.group.ShareGroup.has_http_workers", lambda *_: False)
            yield made


def acl_of(need, make=allow, user="alice"):
    names = {
        ResourceType.CLUSTER: CLUSTER_NAME,
        ResourceType.TOPIC: NAMES.topic,
        ResourceType.GROUP: NAMES.group,
        ResourceType.TRANSACTIONAL_ID: NAMES.transactional_id,
    }
    return make(user, need.operation, need.resource_type, names[need.resource_type])


def shown_by(need):
    """What only clients with this right find in the answer."""
    if need.operation is Operation.DESCRIBE_CONFIGS:
        return RETENTION
    return acl_of(need).pattern.name


def is_let_in(answer):
    return answer.status not in (401, 403)
