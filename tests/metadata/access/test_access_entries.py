"""Users, ACLs and quotas in the image: each change is whole, and what is refused changes nothing."""

import pytest

from metadata.access.access_state import AccessControl
from metadata.access.acls import Acl, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType
from metadata.access.client_quotas import QuotaEntity, QuotaKey
from metadata.access.credentials import ScramCredential, ScramMechanism
from metadata.requests import (
    AlterAclsRequest,
    AlterClientQuotasRequest,
    AlterUserRequest,
    SetAccessControlRequest,
)
from tests.metadata.harness.world import World, outcome
from wire.errors import ErrorCode

SHA_256, SHA_512 = ScramMechanism.SHA_256, ScramMechanism.SHA_512
OLD, NEW = (ScramCredential(salt, 4096, b"k" * 32, b"s" * 32) for salt in (b"old", b"new"))


@pytest.fixture
def world() -> World:
    world = World(brokers=1)
    world.upgrade()
    return world


def alter_user(world: World, name: str = "alice", *, exists: bool | None = None, replaces: bool = True, **credentials):
    by_mechanism = {ScramMechanism[mechanism]: credential for mechanism, credential in credentials.items()}
    return outcome(world.ask(AlterUserRequest(name=name, credentials=by_mechanism, exists=exists, replaces=replaces)))


def test_a_user_has_the_credentials_that_were_set_last(world):
    assert alter_user(world, exists=False, SHA_256=OLD, SHA_512=OLD) == ErrorCode.NONE
    assert alter_user(world, exists=False, SHA_256=NEW) == ErrorCode.DUPLICATE_RESOURCE
    assert world.image.access.users == {"alice": {SHA_256: OLD, SHA_512: OLD}}
    assert alter_user(world, exists=True, SHA_256=NEW) == ErrorCode.NONE
    assert world.image.access.users == {"alice": {SHA_256: NEW}}
    assert world.history[-1][1].access_changed


def test_one_mechanism_changes_without_the_others(world):
    alter_user(world, SHA_256=OLD)
    assert alter_user(world, replaces=False, SHA_512=NEW) == ErrorCode.NONE
    assert world.image.access.users["alice"] == {SHA_256: OLD, SHA_512: NEW}
    assert alter_user(world, replaces=False, SHA_256=None) == ErrorCode.NONE
    assert alter_user(world, replaces=False, SHA_256=None) == ErrorCode.RESOURCE_NOT_FOUND
    assert world.image.access.users["alice"] == {SHA_512: NEW}


def test_a_user_goes_with_the_last_credential(world):
    alter_user(world, SHA_256=OLD)
    alter_user(world, "bob", SHA_256=OLD)
    assert alter_user(world, replaces=False, SHA_256=None) == ErrorCode.NONE
    assert alter_user(world, "bob", exists=True) == ErrorCode.NONE
    assert world.image.access.users == {}
    assert alter_user(world, "bob", exists=True) == ErrorCode.RESOURCE_NOT_FOUND


def test_a_repeated_change_leaves_the_values_as_they_are(world):
    """What is computed from them holds for as long as they exist."""
    read = AclEntry("User:alice", "*", Operation.READ, Permission.ALLOW)
    acl = Acl(ResourcePattern(ResourceType.TOPIC, PatternType.LITERAL, "orders"), read)
    quota = (QuotaEntity(user="alice"), {QuotaKey.PRODUCER_BYTE_RATE: 1e6})
    requests = [
        AlterUserRequest(name="alice", credentials={SHA_256: OLD}),
        AlterAclsRequest(added=(acl,)),
        AlterClientQuotasRequest(quotas=(quota,)),
        SetAccessControlRequest(control=AccessControl.REPORT),
    ]
    for request in requests:
        world.ask(request)
    access = world.image.access
    assert [*access.acls] == [acl]
    assert access.quotas == dict([quota])
    assert AccessControl.REPORT is access.control
    for request in requests:
        world.ask(request)
        assert access is world.image.access
        assert world.history[-1][1].is_empty
    world.restore()
    assert world.image.access == access
    world.ask(AlterAclsRequest(removed=(acl,)))
    world.ask(AlterClientQuotasRequest(quotas=((quota[0], {QuotaKey.PRODUCER_BYTE_RATE: None}),)))
    assert (len(world.image.access.acls), len(world.image.access.quotas)) == (0, 0)
