"""Every route for every kind of client, made from the declarations: a new route is tested as soon as it exists.

Node 2 gets the requests, and forwards those about the topic to node 1.
"""

import asyncio

import aiohttp
import pytest
import pytest_asyncio

from api.http.access.needs import NamedIn
from api.http.forwarding.forwarder import Forwarder
from api.http.protocol.errors import NODE_ONLY, ApiError
from api.http.routes import routes
from api.http.shares.receipts import ReceiptLock, receipt_prefix
from archive.schedule_pages import decode_export
from broker.groups.share.state import SharedPartition
from metadata.access.acls import CLUSTER_NAME, Operation, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterUserRequest
from tests.api.http.harness.instance_client import NumberedClient, reload_coordinator
from tests.api.http.harness.open_transactions import Transactions
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.http.harness.route_requests import Names, body_of, name_of, path_of, ref_of
from tests.api.kafka.harness.rights import CLOSED, allow, deny, set_acls
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")

NAMES = Names("secret-topic", "secret-group", "secret-instance", "secret-id")
UNKNOWN = Names("unknown-topic", "unknown-group", "unknown-instance", "unknown-id")
PASSWORD = "päss: word"
RETENTION = "987654321"
ROOT, ALICE = ({"Authorization": aiohttp.encode_basic_auth(user, PASSWORD)} for user in ("root", "alice"))
READ_GROUP = allow("alice", Operation.READ, ResourceType.GROUP, NAMES.group)
READ_TOPIC = allow("alice", Operation.READ, ResourceType.TOPIC, NAMES.topic)

every_route = pytest.mark.parametrize("route", routes(), ids=name_of)


class World:
    """A cluster that applies ACLs, with a topic, a group, an instance of alice's, and two users."""

    def __init__(self, api):
        self.api = api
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
        await self._restore_group(is_share="/share-groups" in route.path or route.path.endswith("/trim-preview"))
        if route.path.endswith("/dead-letters"):
            await self._reject_a_job()
        if route.path.endswith(("/jobs", "/trim-preview")):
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
            await set_acls(self.node, READ_GROUP, READ_TOPIC)
            instance = f"/consumers/{NAMES.group}/instances/{NAMES.instance}"
            await self.api("POST", f"/consumers/{NAMES.group}", json={"name": NAMES.instance}, headers=ALICE, node=2)
            partition = {"topic": NAMES.topic, "partition": 0}
            answer = await self.api(
                "POST", f"{instance}/assignments", json={"partitions": [partition]}, headers=ALICE, node=2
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


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def world(tmp_path_factory):
    async with group_cluster(tmp_path_factory.mktemp("rights"), replicas=1, settings=CLOSED) as api:
        made = World(api)
        await made.begin()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("broker.transactions.search.ANSWER_WAIT_S", 60)  # for a busy machine
            patch.setattr("api.http.previews.usage.COUNTING_S", 60)
            patch.setattr("broker.groups.share.group.ShareGroup.has_http_workers", lambda *_: False)
            yield made


# -- what a route's needs mean ----------------------------------------------------------------------------------------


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


def is_refused(answer, need):
    """By name of operation and type, for a client that is known."""
    if answer.status != 403:
        return False
    words = ("User:alice", need.operation.name, need.resource_type.name.lower())
    return answer.body["error_code"] == 40301 and all(word in answer.body["message"] for word in words)


def is_without(answer, need):
    """As a client without this right must find it."""
    if need.named_in is not NamedIn.ANSWER:
        return need.or_login or is_refused(answer, need)
    return is_let_in(answer) and shown_by(need) not in str(answer.body)


# -- the matrix -------------------------------------------------------------------------------------------------------


@pytest.mark.sampled(24)
@every_route
async def test_an_anonymous_client_is_asked_to_log_in(world, route):
    await world.restore(route)
    answer = await world.ask(route, None)
    if route.needs:
        assert (answer.status, answer.body["error_code"]) == (401, 40101)
        assert answer.headers["WWW-Authenticate"].startswith("Basic ")
    else:
        assert is_let_in(answer), answer


@pytest.mark.sampled(24)
@every_route
async def test_an_anonymous_client_finds_what_everybody_may_see(world, route):
    if not route.needs or any(need.named_in is not NamedIn.ANSWER for need in route.needs):
        return
    await world.restore(route)
    await set_acls(world.node, *(acl_of(need, user="*") for need in route.needs))
    answer = await world.ask(route, None)
    assert is_let_in(answer), answer
    assert all(shown_by(need) in str(answer.body) for need in route.needs), answer


@pytest.mark.ci
@every_route
@pytest.mark.parametrize("user", ["alice", "unknown"])
async def test_a_wrong_password_is_refused(world, route, user):
    if route.path.endswith("/records:acknowledge"):  # its receipt needs the topic, which another test may have deleted
        await world.restore(route)
    answer = await world.ask(route, {"Authorization": aiohttp.encode_basic_auth(user, "wrong")})
    assert (answer.status, answer.body["message"]) == (401, "wrong user name or password")
    assert answer.headers["WWW-Authenticate"].startswith("Basic ")


@every_route
async def test_a_user_without_rights_is_refused_and_learns_nothing(world, route):
    await world.restore(route)
    answer = await world.ask(route, ALICE)
    if route.needs:
        assert is_without(answer, route.needs[0]), answer
    if any(need.or_login for need in route.needs):
        assert (await world.ask(route, None)).status == 401
    if answer.status == 403:
        unknown = await world.ask(route, ALICE, UNKNOWN)
        said = unknown.body["message"].replace("unknown-", "secret-")
        assert (unknown.status, said) == (403, answer.body["message"])


@pytest.mark.sampled(24)
@every_route
async def test_just_the_rights_that_it_needs_are_enough(world, route, monkeypatch):
    """Also for what a node asks others on the client's behalf: some routes would hide a refusal, and answer less."""
    refusals, call = [], Forwarder._call

    async def watched_call(*arguments, **options):
        try:
            return await call(*arguments, **options)
        except ApiError as error:
            if error.status in (401, 403) or error.error_code == NODE_ONLY:
                refusals.append(error.message)
            raise

    await world.restore(route)
    await set_acls(world.node, *map(acl_of, route.needs))
    monkeypatch.setattr(Forwarder, "_call", watched_call)
    for node in (1, 2) if route.method == "GET" else (2,):  # at least one of two does not lead the quorum
        answer = await world.ask(route, ALICE, node=node)
        assert is_let_in(answer), answer
        for need in route.needs:
            assert need.named_in is not NamedIn.ANSWER or shown_by(need) in str(answer.body), answer
    assert refusals == []


@pytest.mark.parametrize(
    "route",
    [pytest.param(one, marks=() if len(one.needs) > 1 else pytest.mark.ci) for one in routes()],
    ids=name_of,
)
async def test_each_right_that_is_denied_is_missed(world, route):
    """A user without rights fails at a route's first need, so only this test reaches the later ones."""
    await world.restore(route)
    conditional = NamedIn.CREATED, NamedIn.DEAD_LETTERS  # test_queues.py and test_group_configs.py have these
    for need in (need for need in route.needs if need.named_in not in conditional):
        await set_acls(world.node, *map(acl_of, route.needs), acl_of(need, deny))
        answer = await world.ask(route, ALICE)
        assert is_without(answer, need), (need, answer)


@pytest.mark.sampled(24)
@every_route
async def test_a_right_on_the_cluster_may_stand_for_one_on_the_resource(world, route):
    for need in route.needs:
        if need.or_on_cluster is not None and need.named_in is not NamedIn.CREATED:
            await world.restore(route)
            await set_acls(world.node, allow("alice", need.or_on_cluster, ResourceType.CLUSTER))
            assert not is_without(await world.ask(route, ALICE), need)


@pytest.mark.ci
@every_route
async def test_a_super_user_may_do_everything(world, route):
    await world.restore(route)
    answer = await world.ask(route, ROOT)
    assert is_let_in(answer) or "{instance}" in route.path, answer
    for need in route.needs:
        assert need.named_in is not NamedIn.ANSWER or shown_by(need) in str(answer.body), answer


async def test_only_its_creator_resumes_an_instance_or_removes_its_stored_member(world):
    """Not even a super user who knows the incarnation can (G7)."""
    await world.restore(routes()[0])
    await set_acls(world.node, allow("alice", Operation.READ, ResourceType.GROUP, "resumed"), READ_TOPIC)
    index = world.node.image.applied_index
    await until(lambda: all(node.image.applied_index >= index for node in world.api.cluster.running_nodes))
    member = await NumberedClient(world.api, "resumed", [NAMES.topic], headers=ALICE).make()
    await reload_coordinator(world.api, "resumed")
    assert (await member.resume(headers=ROOT)).status == 404
    await member.delete(headers=ROOT)
    assert (await member.resume()).status == 200
    await member.delete()
    await world.api("DELETE", f"{C}/consumer-groups/resumed", headers=ROOT)


@pytest.mark.sampled(3)
@pytest.mark.parametrize(
    "route", [one for one in routes() if "{instance}" in one.path and not one.path.endswith("/resume")], ids=name_of
)
async def test_an_instance_is_unknown_to_all_but_its_creator(world, route):
    await world.restore(route)
    others = await world.ask(route, ROOT)
    unknown = await world.ask(route, ROOT, NAMES._replace(instance=UNKNOWN.instance))
    assert (others.status, others.body["error_code"]) == (404, 40403)
    assert others.body["message"].replace(NAMES.instance, UNKNOWN.instance) == unknown.body["message"]


async def test_a_transaction_hides_topics_that_the_client_may_not_describe(world):
    await world.restore(routes()[0])
    transactions = Transactions(world.api.cluster)
    producer = await transactions.begin("open", NAMES.topic)
    await set_acls(world.node, allow("alice", Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, "open"))
    answers = [await world.api("GET", f"{C}/transactions/open", headers=user, node=2) for user in (ROOT, ALICE)]
    await transactions.commit("open", producer)
    assert [len(answer.body["partitions"]) for answer in answers] == [1, 0]


async def test_the_list_of_partitions_does_not_reveal_which_topics_exist(world):
    await world.restore(routes()[0])
    await set_acls(world.node)
    for name in (NAMES.topic, UNKNOWN.topic):
        assert (await world.api("GET", f"{C}/partitions?topic={name}", headers=ALICE, node=2)).status == 403


async def test_needs_about_bodies_have_one():
    """Otherwise the matrix could not name a topic there."""
    for route in routes():
        named_in = {need.named_in for need in route.needs}
        has_own_request = route.path.endswith(("/records", "/jobs:state"))
        assert route.body is not None or NamedIn.BODY not in named_in or has_own_request, name_of(route)
