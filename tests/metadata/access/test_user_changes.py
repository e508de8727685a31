"""A credential ends when it is replaced, a user's rules end with the user, and no change locks its sender out."""

import pytest

from metadata import codec
from metadata.access.acl_rules import AclRules
from metadata.access.acls import Acl, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType
from metadata.access.credentials import ScramCredential, ScramMechanism
from metadata.access.lockout import Requester
from metadata.requests import AlterAclsRequest, AlterUserRequest
from tests.metadata.harness.world import World, outcome
from wire.errors import ErrorCode

SHA_256, SHA_512 = ScramMechanism.SHA_256, ScramMechanism.SHA_512
OLD, NEW = (ScramCredential(salt, 4096, b"k" * 32, b"s" * 32) for salt in (b"old", b"new"))
NOW_MS = 1_800_000_000_000
MINUTE_MS = 60_000
KIM = Requester(principal="User:kim", host="10.0.0.1", needs_password=True, needs_acl=True)


@pytest.fixture
def world():
    world = World(brokers=1)
    world.upgrade()
    return world


def create(world, *mechanisms, name="kim"):
    world.ask(AlterUserRequest(name=name, credentials=dict.fromkeys(mechanisms, OLD)))


def set_alone(world, mechanism, time_ms=NOW_MS):
    world.ask(AlterUserRequest(name="kim", credentials={mechanism: NEW}, replaces=False, time_ms=time_ms))
    return world.image.access.users["kim"]


def acl(name, user="kim", operation=Operation.READ, kind=ResourceType.TOPIC):
    is_prefix = name.endswith("-")
    pattern = ResourcePattern(kind, PatternType.PREFIXED if is_prefix else PatternType.LITERAL, name)
    return Acl(pattern, AclEntry(f"User:{user}", "*", operation, Permission.ALLOW))


def of_cluster(operation):
    return acl("kafka-cluster", operation=operation, kind=ResourceType.CLUSTER)


@pytest.mark.parametrize("before", [(SHA_256,), (SHA_512,), (SHA_256, SHA_512)])
@pytest.mark.parametrize("order", [(SHA_256, SHA_512), (SHA_512, SHA_256)])
def test_two_requests_set_both_mechanisms_in_either_order_also_across_a_snapshot(world, before, order):
    create(world, *before)
    set_alone(world, order[0])
    world.image = codec.decode_snapshot(codec.encode_snapshot(world.image))
    assert set_alone(world, order[1], NOW_MS + 10 * MINUTE_MS) == {SHA_256: NEW, SHA_512: NEW}


def test_a_replaced_credential_ends_the_other_and_an_added_one_does_not(world):
    create(world, SHA_256, SHA_512)
    assert set_alone(world, SHA_512) == {SHA_512: NEW}
    create(world, SHA_256)
    assert set_alone(world, SHA_512) == {SHA_256: OLD, SHA_512: NEW}


@pytest.mark.parametrize("later_ms", [10 * MINUTE_MS + 1, -60 * MINUTE_MS])
def test_a_credential_outlasts_a_replacement_for_only_ten_minutes(world, later_ms):
    create(world, SHA_512)
    set_alone(world, SHA_256)
    assert set_alone(world, SHA_512, NOW_MS + later_ms) == {SHA_512: NEW}


def test_a_password_for_both_mechanisms_is_not_set_on_its_own(world):
    set_alone(world, SHA_256)
    create(world, SHA_256, SHA_512)
    assert set_alone(world, SHA_512) == {SHA_512: NEW}
    both = AlterUserRequest(name="kim", credentials={SHA_256: OLD, SHA_512: OLD}, replaces=False, time_ms=NOW_MS)
    world.ask(both)
    assert set_alone(world, SHA_256) == {SHA_256: NEW}


def test_a_deletion_opens_no_resource_and_leaves_no_permission_to_a_namesake(world):
    create(world, SHA_256)
    shared = [acl("news", "bob"), acl("team-", "bob"), acl("pay-", "bob", kind=ResourceType.GROUP)]
    covered = [acl("news"), acl("team-a"), acl("team-b-")]
    last = [acl("salaries"), acl("salaries", operation=Operation.WRITE), acl("pay-"), acl("*", kind=ResourceType.GROUP)]
    world.ask(AlterAclsRequest(added=(*shared, *covered, *last)))
    world.ask(AlterUserRequest(name="kim", credentials={}, deletes_rules="but last ACLs"))
    acls = world.image.access.acls
    assert not set(acls) & set(covered)
    rules = AclRules(acls, allow_if_no_acl=True)
    resources = [*((ResourceType.TOPIC, name) for name in ("salaries", "pay-1", "team-a")), (ResourceType.GROUP, "any")]
    for user in ("User:kim", "User:stranger"):
        for operation in (Operation.READ, Operation.WRITE, Operation.DESCRIBE):
            assert not any(rules.allows(user, "10.0.0.1", operation, *resource) for resource in resources)


def test_two_changes_that_are_each_harmless_do_not_lock_their_sender_out_together(world):
    create(world, SHA_256)
    either = (of_cluster(Operation.ALTER), of_cluster(Operation.ALL))
    world.ask(AlterAclsRequest(added=either))
    proposals = [
        world.controller.decide(
            world.image,
            AlterAclsRequest(removed=(one,), requester=KIM),
            command_id=None,
            new_id=world.new_id(),
            now_ms=0,
        )
        for one in either
    ]
    assert [outcome(world.propose(proposal)) for proposal in proposals] == [ErrorCode.NONE, ErrorCode.POLICY_VIOLATION]
