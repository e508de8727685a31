"""A deny that a node accepts denies some request."""

import socket

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from metadata.access.acl_rules import AclRules
from metadata.access.acl_set import AclSet
from metadata.access.acls import Acl, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType
from metadata.access.rule_flaws import acl_flaw, never_applies
from metadata.topic_names import check_name
from schemas.subjects import subject_named, topic_of
from wire.errors import RefusedError

NEEDED = {
    "TOPIC": "READ WRITE CREATE DELETE ALTER DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS",
    "GROUP": "READ DELETE DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS",
    "CLUSTER": "CREATE ALTER DESCRIBE CLUSTER_ACTION DESCRIBE_CONFIGS ALTER_CONFIGS IDEMPOTENT_WRITE",
    "TRANSACTIONAL_ID": "WRITE DESCRIBE",
}
"""What Kafka's requests need, without those for delegation tokens and two-phase commits, which Kraft does not serve."""


def joined(*parts):
    return st.lists(st.sampled_from(parts), min_size=1, max_size=4).map("".join)


hosts = st.one_of(
    st.just("*"),
    st.ip_addresses().map(str),
    st.ip_addresses(v=6).map(lambda address: address.exploded.upper()),
    joined("10.0.0.", "1", "01", "*", "/8", ",", " ", "localhost", "0.0.0.0", "::", "::ffff:", "fe80::1", "%eth0", "["),
)
principals = st.one_of(
    st.sampled_from(["User:alice", "User:*", "User:CN=a,O=b"]),
    joined("User:", "user:", "Group:", "alice", "*", ",", " "),
)
names = joined("orders", "-", ".", "*", ",", "?", " ", "/", "é", "\n", "x" * 125)
denies = st.builds(
    Acl,
    st.builds(ResourcePattern, st.sampled_from(ResourceType), st.sampled_from(PatternType), names),
    st.builds(AclEntry, principals, hosts, st.sampled_from(Operation), st.just(Permission.DENY)),
)


def deny(name="orders", principal="User:alice", host="*", kind=ResourceType.TOPIC, pattern=PatternType.LITERAL):
    return Acl(ResourcePattern(kind, pattern, name), AclEntry(principal, host, Operation.READ, Permission.DENY))


def client_address(host):
    """The address that a socket would report for a client at this host."""
    if host == "*":
        return "10.0.0.1"
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    packed = socket.inet_pton(family, host)
    assert any(packed), "no client has the unspecified address"
    return socket.inet_ntop(family, packed)


def existing_name(pattern):
    """The name of a resource that can exist, and that the pattern is meant to cover."""
    name = "orders" if pattern.name == "*" and pattern.pattern_type is PatternType.LITERAL else pattern.name
    if pattern.resource_type is not ResourceType.TOPIC:
        return name
    name += "x" if pattern.pattern_type is PatternType.PREFIXED and not name.strip(".") else ""
    try:
        check_name(name)
    except RefusedError:
        assert not set(name) & set("*,?"), "this is a pattern or a list"
        return topic_of(subject_named(name))
    return name


@pytest.mark.parametrize("subject", ["com.shop.Order$Item", "pay roll", "x" * 500])
def test_a_deny_for_a_subject_that_no_topic_could_be_called_is_legal(subject):
    assert acl_flaw(deny(subject_named(subject))).is_legal


@pytest.mark.ci
@settings(max_examples=1500, deadline=None)
@given(denies)
@example(deny(host="::ffff:10.0.0.1"))
@example(deny(host="fe80::1%eth0"))
@example(deny(".."))
@example(deny("orders-Café"))
@example(deny("*", pattern=PatternType.PREFIXED))
def test_each_accepted_deny_denies_a_request(acl):
    if never_applies(acl_flaw(acl)):
        return
    kind, _, user = acl.entry.principal.partition(":")
    assert kind == "User"
    assert user.strip()
    resource_type = acl.pattern.resource_type
    needed = [Operation[name] for name in NEEDED[resource_type.name].split()]
    operation = needed[0] if acl.entry.operation is Operation.ALL else acl.entry.operation
    assert operation in needed
    client = ("User:bob" if user == "*" else f"User:{user}", client_address(acl.entry.host))
    request = (*client, operation, resource_type, existing_name(acl.pattern))
    everything = Acl(
        ResourcePattern(resource_type, PatternType.LITERAL, "*"),
        AclEntry("User:*", "*", Operation.ALL, Permission.ALLOW),
    )
    assert AclRules(AclSet([everything])).allows(*request)
    assert not AclRules(AclSet([everything, acl])).allows(*request)


@pytest.mark.parametrize(
    "acl",
    [
        deny("*"),
        deny("dlq.pay-", pattern=PatternType.PREFIXED),
        deny(host="0:0:0:0:0:0:0:1"),
        deny(principal="User:CN=alice,OU=R\\, D,O=Shop"),
        deny(principal="User:system:serviceaccount:shop:app"),
        deny(principal="User:auth0|1234"),
        deny("$Default", kind=ResourceType.GROUP),
    ],
)
def test_usual_names_have_no_flaw(acl):
    assert acl_flaw(acl) is None
