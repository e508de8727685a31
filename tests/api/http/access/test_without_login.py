"""Every route for a client without a login, under ACLs for `*` and for ANONYMOUS, at each kind of node (S38).

Only the node that the client reaches gets the kind's rules. The others need no login, so they can't hide its mistake.
"""

import asyncio
from contextlib import contextmanager
from dataclasses import replace
from types import SimpleNamespace
from typing import NamedTuple

import pytest
import pytest_asyncio

from api.http.access.needs import NamedIn
from api.http.routing.context import CONTEXT
from api.server import _http_settings
from broker.configuration.config import load_config
from broker.configuration.from_kafka.container_settings import container_settings
from metadata.access.access_state import AccessControl
from metadata.access.acls import Operation, ResourceType
from metadata.requests import SetAccessControlRequest
from tests.api.http.harness.real_groups import C
from tests.api.http.harness.rights_world import NAMES, ROOT, acl_of, every_route, is_let_in, rights_world, shown_by
from tests.api.http.previews.examples import acl as acl_body
from tests.api.kafka.harness.rights import allow, deny, set_acls
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")

ANONYMOUS = "ANONYMOUS"
RECORDS = f"{C}/topics/{NAMES.topic}/partitions/0/records"
MIXED = "PLAINTEXT://127.0.0.1:9092,SASL_PLAINTEXT://127.0.0.1:9192"
REACHABLE = (
    f"listeners={MIXED}",
    "http.listeners=http://0.0.0.0:8082",
    "advertised.http.listeners=http://localhost:8082",
    "insecure.listeners=true",
)


def configured(*settings):
    return load_config(None, {}, settings)[0]


def container(**environ):
    return load_config(None, container_settings(environ, {}, "kafka").environ, ())[0]


class Entrance(NamedTuple):
    """The configuration of the node that a client reaches, and whether the client is on that node's machine."""

    config: object
    is_local: bool


SECURE = Entrance(configured("listeners=SASL_PLAINTEXT://127.0.0.1:9092"), is_local=True)
BESIDE_OPEN = Entrance(configured(*REACHABLE, "http.anonymous=auto"), is_local=False)
NEEDING_LOGIN = {
    "secure": SECURE,
    "open and secure listener": BESIDE_OPEN,
    "container with SASL": Entrance(container(KAFKA_LISTENERS=MIXED.replace("127.0.0.1", "")), is_local=False),
}
FREE = {
    "own machine beside an open listener": BESIDE_OPEN._replace(is_local=True),
    "plain container": Entrance(container(), is_local=False),
}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def world(tmp_path_factory):
    async with rights_world(tmp_path_factory.mktemp("without-login"), owner=ANONYMOUS) as made:
        yield made


@contextmanager
def entering(world, entrance, node_id):
    """Let one node treat its HTTP clients as a node with the entrance's configuration does."""
    context = world.api.cluster.members[node_id].http._app[CONTEXT]
    real = _http_settings(entrance.config, SimpleNamespace(proxy=None))
    rules = {name: getattr(real, name) for name in ("needs_login", "trusts_own_machine", "acls_may_waive_login")}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(context, "settings", replace(context.settings, **rules))
        patch.setattr("api.http.access.login.is_loopback", lambda _: entrance.is_local)
        yield


def bystander(world):
    """Return the id of a node that neither leads the topic nor coordinates the group."""
    return min({2, 3} - {world.api.coordinator(NAMES.group)})


async def ask(world, route, entrance, node_id):
    with entering(world, entrance, node_id):
        return await world.ask(route, None, node=node_id)


async def spread(world, *acls):
    await set_acls(world.node, *acls)
    index = world.node.image.applied_index
    await until(lambda: all(node.image.applied_index >= index for node in world.api.cluster.running_nodes))


def is_without(answer, need):
    if answer.status == 401:
        return need.operation.name in answer.body["message"] and "names User:ANONYMOUS" in answer.body["message"]
    return need.named_in is NamedIn.ANSWER and answer.status < 300 and shown_by(need) not in str(answer.body)


def has_all(answer, route):
    listed = (need for need in route.needs if need.named_in is NamedIn.ANSWER)
    return is_let_in(answer) and all(shown_by(need) in str(answer.body) for need in listed)


# -- the matrix -------------------------------------------------------------------------------------------------------


@pytest.mark.sampled(12)
@every_route
async def test_no_need_is_met_by_an_acl_for_every_user_or_despite_a_deny_for_every_user(world, route):
    await world.restore(route)
    named = [acl_of(need, user=ANONYMOUS) for need in route.needs]
    for need in (need for need in route.needs if need.named_in not in (NamedIn.CREATED, NamedIn.DEAD_LETTERS)):
        others = [acl for acl in named if acl.pattern.resource_type is not need.resource_type]
        # This lets a list begin, so that the nodes which it asks must leave the resource out.
        unrelated = allow(ANONYMOUS, Operation.ALL, need.resource_type, "unrelated")
        everything = [allow("*", Operation.ALL, kind, "*") for kind in ResourceType]
        if need.or_on_cluster is not None:
            others = [acl for acl in others if acl.pattern.resource_type is not ResourceType.CLUSTER]
        if need.named_in is NamedIn.ANSWER:
            others.append(unrelated)
        lacking = [one for one in route.needs if acl_of(one, user=ANONYMOUS) not in others]
        for acls, missed in (([*others, *everything], lacking), ([*named, acl_of(need, deny, user="*")], [need])):
            await set_acls(world.node, *acls)
            for name, entrance in NEEDING_LOGIN.items():
                for node_id in (1, 2, 3) if entrance is SECURE else (bystander(world),):
                    answer = await ask(world, route, entrance, node_id)
                    assert any(is_without(answer, one) for one in missed), (need, name, node_id, answer)


@pytest.mark.sampled(12)
@every_route
async def test_acls_for_anonymous_waive_the_login_and_those_for_every_user_serve_who_needs_none(world, route):
    for entrances, user in ((NEEDING_LOGIN, ANONYMOUS), (FREE, "*")):
        for name, entrance in entrances.items():
            await world.restore(route)
            await set_acls(world.node, *(acl_of(need, user=user) for need in route.needs))
            answer = await ask(world, route, entrance, bystander(world))
            assert has_all(answer, route), (name, answer)


# -- beside the matrix ------------------------------------------------------------------------------------------------

READING = (Operation.READ, ResourceType.TOPIC, NAMES.topic)


@pytest_asyncio.fixture(loop_scope="module")
async def with_topic(world):
    await world.restore(SimpleNamespace(path=""))
    yield world
    await world.node.admin(SetAccessControlRequest(control=AccessControl.ON), timeout_s=30)


@pytest.mark.parametrize("ending", ["the ACL is removed", "ACLs are no longer enforced"])
async def test_a_stream_ends_with_its_waiver(with_topic, ending):
    world = with_topic
    await spread(world, allow("*", *READING), allow(ANONYMOUS, *READING))
    cluster = world.api.cluster
    url = cluster.url(f"{C}/topics/{NAMES.topic}/records:stream", node=2)
    with entering(world, SECURE, 2):
        async with asyncio.timeout(30), cluster.client.get(url) as response:
            assert response.status == 200
            if ending == "the ACL is removed":
                await set_acls(world.node, allow("*", *READING))
            else:
                await world.node.admin(SetAccessControlRequest(control=AccessControl.OFF), timeout_s=30)
            assert b"needs a login" in await response.read()


async def test_a_super_user_named_anonymous_needs_no_login_unless_resources_are_open_to_everyone(
    with_topic, monkeypatch
):
    world = with_topic
    authorizer = world.api.cluster.members[1].node.authorizer
    monkeypatch.setattr(authorizer, "_super_users", {"User:root", "User:ANONYMOUS"})
    with entering(world, SECURE, 1):
        assert (await world.api("GET", f"{RECORDS}?timeout=0")).status == 200
        monkeypatch.setattr(authorizer, "_settings", authorizer._settings._replace(allows_everyone=True))
        assert (await world.api("GET", f"{RECORDS}?timeout=0")).status == 401


async def test_http_anonymous_local_lets_no_acl_waive_the_login_of_other_machines(with_topic):
    world = with_topic
    await spread(world, allow(ANONYMOUS, *READING))
    config = configured(*REACHABLE, "http.anonymous=local")
    for is_local, status in ((True, 200), (False, 401)):
        with entering(world, Entrance(config, is_local), 2):
            assert (await world.api("GET", f"{RECORDS}?timeout=0", node=2)).status == status


async def test_a_denial_is_listed_until_an_acl_names_anonymous(with_topic):
    world = with_topic
    right = (Operation.READ, ResourceType.TOPIC, "denied-lately")

    async def listed():
        refusals = (await world.api("GET", f"{C}/access-control", headers=ROOT)).body["refusals"]
        return [refusal["principal"] for refusal in refusals if refusal["name"] == "denied-lately"]

    await spread(world, allow("*", *right))
    audit = world.api.cluster.members[2].node.audit
    audit._lines.clear()  # the matrix may have used up this minute's lines
    with entering(world, SECURE, 2):
        assert (await world.api("GET", f"{C}/topics/denied-lately/partitions/0/records", node=2)).status == 401
    assert await listed() == ["User:ANONYMOUS"]
    await spread(world, allow(ANONYMOUS, *right))
    assert await listed() == []


async def test_an_anonymous_administrator_is_not_locked_out_by_relying_on_an_acl_for_every_user(with_topic):
    world = with_topic
    await spread(world, *(allow(user, Operation.ALTER, ResourceType.CLUSTER) for user in ("*", ANONYMOUS)))
    own = f"{C}/acls?principal=User:ANONYMOUS&resource_type=ANY&pattern_type=ANY&operation=ANY&permission=ANY"
    with entering(world, SECURE, 2):
        refused = await world.api("DELETE", own, node=2)
        assert (refused.status, "locked out" in refused.body["message"]) == (409, True)
        assert (await world.api("DELETE", f"{own}&force=true", node=2)).status == 200


NOBODY = "With the nodes' present settings, that lets in no client without a login."
KAFKA = "That lets in clients without a login: at the Kafka listener PLAINTEXT, and over HTTP"


@pytest.mark.parametrize(
    ("entrance", "for_every_user", "for_anonymous"),
    [
        (SECURE, NOBODY, "That lets in clients without a login: over HTTP."),
        (BESIDE_OPEN, f"{KAFKA} from a node's own machine.", f"{KAFKA}."),
        (Entrance(configured("http.anonymous=any"), is_local=True), f"{KAFKA}.", f"{KAFKA}."),
    ],
    ids=["secure", "open and secure listener", "open"],
)
async def test_warnings_and_checks_say_whether_clients_without_a_login_are_meant(
    with_topic, monkeypatch, entrance, for_every_user, for_anonymous
):
    world = with_topic

    async def warnings(*acls):
        change = {"method": "POST", "path": f"{C}/acls:batch", "body": {"data": acls}}
        answer = await world.api("POST", f"{C}/changes:preview", json={"changes": [change]}, headers=ROOT)
        return [consequence["sentence"] for consequence in answer.body["consequences"]]

    every_user = acl_body("*", "READ", "ALLOW")
    monkeypatch.setattr(world.api.cluster.members[1].node, "config", entrance.config)
    await spread(world)
    with entering(world, entrance, 1):
        assert await warnings(every_user) == [f"With the new ACL, every user may read topic jobs. {for_every_user}"]
        assert await warnings(acl_body(ANONYMOUS, "READ", "ALLOW")) == [
            f"With the new ACL, anonymous clients may read topic jobs. {for_anonymous}"
        ]
        (warning,) = await warnings(every_user, acl_body(ANONYMOUS, "ALL", "DENY"))
        assert warning.endswith("A deny keeps that from clients without a login.")
        await spread(world, allow("*", *READING))
        check = f"{C}/acls:check?principal=User:ANONYMOUS&operation=READ&resource_name={NAMES.topic}"
        assert (await world.api("GET", check, headers=ROOT)).body["is_allowed"] == (entrance is not SECURE)
