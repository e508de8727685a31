"""Who may do what, by the state of access control."""

import pytest
from msgspec import structs

from broker.access.audit import Audit
from broker.access.authorizer import Authorizer, access_state_of
from broker.access.identity import ANONYMOUS, Identity
from metadata.access.access_state import NO_ACCESS_STATE, AccessControl, AccessState
from metadata.access.acl_set import AclSet
from metadata.access.acls import Acl, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType
from metadata.requests import SetAccessControlRequest, SetMetadataVersionRequest
from tests.metadata.harness.world import World

ALICE, BOB = Identity("User:alice", "10.0.0.1"), Identity("User:bob", "10.0.0.1")
ORDERS = ResourcePattern(ResourceType.TOPIC, PatternType.LITERAL, "orders")
ALICE_WRITES, BOB_WRITES, ALL_WRITE = (
    Acl(ORDERS, AclEntry(principal, "*", Operation.WRITE, Permission.ALLOW))
    for principal in ("User:alice", "User:bob", "User:*")
)


def denying(acl):
    return structs.replace(acl, entry=structs.replace(acl.entry, permission=Permission.DENY))


class Cluster:
    """An authorizer over a state that a test changes, and the refusals that it logs."""

    def __init__(self, state, acls=(ALICE_WRITES,), **options):
        self.state: AccessState = structs.replace(NO_ACCESS_STATE, control=state, acls=AclSet(acls))
        self.audit = Audit(now_s=lambda: 0.0, set_timer=lambda *_: None)
        self.logged = []
        self.audit.refused = lambda *refusal, control, **_: self.logged.append((*refusal, control))
        self.authorizer = Authorizer(lambda: self.state, audit=self.audit, **options)

    def may(self, identity, operation=Operation.WRITE, name="orders", **options):
        return self.authorizer.may(identity, operation, ResourceType.TOPIC, name, **options)


def test_without_access_control_everything_is_allowed():
    cluster = Cluster(AccessControl.OFF)
    assert cluster.may(BOB)
    assert cluster.authorizer.may_on_any(BOB, Operation.WRITE, ResourceType.TOPIC)
    assert cluster.logged == []


def test_reports_allow_and_log_what_would_be_refused():
    cluster = Cluster(AccessControl.REPORT)
    assert cluster.may(ALICE)
    assert cluster.may(BOB)
    assert cluster.logged == [(BOB, Operation.WRITE, ResourceType.TOPIC, "orders", AccessControl.REPORT)]


def test_only_whom_an_acl_allows():
    cluster = Cluster(AccessControl.ON)
    assert cluster.may(ALICE)
    assert cluster.may(ALICE, Operation.DESCRIBE)
    assert not cluster.may(BOB)
    assert not cluster.may(Identity(ANONYMOUS, "10.0.0.1"))
    assert len(cluster.logged) == 2
    assert not cluster.may(BOB, logs_refusal=False)
    assert len(cluster.logged) == 2


def test_a_change_of_acls_counts_at_once():
    cluster = Cluster(AccessControl.ON)
    assert not cluster.may(BOB)
    cluster.state = structs.replace(cluster.state, acls=cluster.state.acls.changed(added=[BOB_WRITES]))
    assert cluster.may(BOB)
    cluster.state = structs.replace(cluster.state, acls=cluster.state.acls.changed(removed=[BOB_WRITES]))
    assert not cluster.may(BOB)


def test_only_changes_of_acls_and_control_make_clients_ask_again():
    cluster = Cluster(AccessControl.ON)
    authorizer, counts = cluster.authorizer, []
    authorizer.observe(lambda: counts.append(authorizer.changes))
    for change in ({"users": {"bob": {}}}, {"acls": AclSet()}, {"control": AccessControl.REPORT}, {"quotas": {}}):
        cluster.state = structs.replace(cluster.state, **change)
        authorizer.on_image_change()
    assert counts == [0, 1, 2, 2]


@pytest.mark.parametrize(
    ("added", "removed", "options", "losers"),
    [
        ([BOB_WRITES], [], {}, set()),
        ([], [ALICE_WRITES], {}, {"User:alice"}),
        ([denying(BOB_WRITES)], [], {}, {"User:bob"}),
        ([denying(ALL_WRITE)], [], {}, None),
        ([], [ALL_WRITE], {}, None),
        ([BOB_WRITES], [], {"allow_if_no_acl": True}, None),
    ],
)
def test_the_users_who_may_have_lost_a_right_are_found(added, removed, options, losers):
    cluster = Cluster(AccessControl.ON, acls=[ALICE_WRITES, ALL_WRITE], **options)
    assert not cluster.authorizer.lost_by
    cluster.state = structs.replace(cluster.state, acls=cluster.state.acls.changed(added=added, removed=removed))
    cluster.authorizer.on_image_change()
    assert cluster.authorizer.lost_by == losers
    cluster.state = structs.replace(cluster.state, control=AccessControl.REPORT)
    cluster.authorizer.on_image_change()
    assert cluster.authorizer.lost_by is None
    cluster.state = structs.replace(cluster.state, users={})
    cluster.authorizer.on_image_change()
    assert cluster.authorizer.lost_by == ()


def test_super_users_and_nodes_may_do_everything():
    cluster = Cluster(AccessControl.ON, super_users=["User:bob"])
    assert cluster.may(BOB, Operation.DELETE, "any")
    assert cluster.authorizer.may_on_any(BOB, Operation.CREATE, ResourceType.GROUP)
    assert cluster.may(Identity("User:node", "10.0.0.2", is_node=True))
    assert not cluster.may(ALICE, Operation.DELETE, "any")


def test_an_idempotent_producer_needs_one_topic_that_it_may_write():
    cluster = Cluster(AccessControl.ON)
    assert cluster.authorizer.may_on_any(ALICE, Operation.WRITE, ResourceType.TOPIC)
    assert not cluster.authorizer.may_on_any(BOB, Operation.WRITE, ResourceType.TOPIC)


def test_the_nodes_setting_holds_until_the_clusters_is_set():
    cluster = Cluster(None, control=AccessControl.ON)
    assert not cluster.may(BOB)
    cluster.state = structs.replace(cluster.state, control=AccessControl.OFF)
    assert cluster.may(BOB)


def configured(world):
    """An authorizer of a node with `authorizer.class.name`."""
    audit = Audit(now_s=lambda: 0.0, set_timer=lambda *_: None)
    return Authorizer(lambda: access_state_of(world.image), audit=audit, control=AccessControl.ON)


def may_write(world):
    return configured(world).may(BOB, Operation.WRITE, ResourceType.TOPIC, "t")


def test_the_nodes_setting_closes_new_clusters_only():
    """The first release ignored it: an upgraded node must not lock out every client."""
    new, used = World(brokers=1), World(brokers=1)
    assert not may_write(new)
    used.create("t", (1,))
    assert may_write(used)
    for world in (new, used):
        world.ask(SetMetadataVersionRequest(version=2))
    assert not may_write(new)
    assert may_write(used)
    used.ask(SetAccessControlRequest(control=AccessControl.ON))
    assert not may_write(used)
