"""Every route for every kind of client, made from the declarations: a new route is tested as soon as it exists.

Node 2 gets the requests, and forwards those about the topic to node 1.
"""

import aiohttp
import pytest
import pytest_asyncio

from api.http.access.needs import NamedIn
from api.http.forwarding.forwarder import Forwarder
from api.http.protocol.errors import NODE_ONLY, ApiError
from api.http.routes import routes
from metadata.access.acls import Operation, ResourceType
from tests.api.http.harness.instance_client import NumberedClient, reload_coordinator
from tests.api.http.harness.open_transactions import Transactions
from tests.api.http.harness.real_groups import C
from tests.api.http.harness.rights_world import (
    ALICE,
    NAMES,
    ROOT,
    UNKNOWN,
    acl_of,
    every_route,
    is_let_in,
    rights_world,
    shown_by,
)
from tests.api.http.harness.route_requests import name_of
from tests.api.kafka.harness.rights import allow, deny, set_acls
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")

READ_GROUP = allow("alice", Operation.READ, ResourceType.GROUP, NAMES.group)
READ_TOPIC = allow("alice", Operation.READ, ResourceType.TOPIC, NAMES.topic)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def world(tmp_path_factory):
    async with rights_world(tmp_path_factory.mktemp("rights"), owner="alice") as made:
        yield made


# -- what a route's needs mean ----------------------------------------------------------------------------------------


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
