"""The rules against a plain reading of Kafka's, over all ACLs one by one."""

import os
import random

import pytest

from metadata.access.acl_rules import AclRules, canonical_host
from metadata.access.acl_set import AclSet
from metadata.access.acls import Acl, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType

SEED = int(os.environ.get("KRAFT_TEST_SEED", "0"))
CASES = 1_500
NAMES = ["*", "a", "ab", "abc", "b", "hardcode"]
PRINCIPALS = ["User:alice", "User:alice", "User:bob", "User:*", "Group:alice"]
HOSTS = ["*", "*", "*", "10.0.0.1", "::1", "0:0:0:0:0:0:0:1"]
OPERATIONS = [Operation.ALL, Operation.READ, Operation.WRITE, Operation.DESCRIBE, Operation.ALTER_CONFIGS]


def any_acl(chance):
    types = [ResourceType.TOPIC, ResourceType.TOPIC, ResourceType.GROUP]
    pattern = ResourcePattern(chance.choice(types), chance.choice(list(PatternType)), chance.choice(NAMES))
    operation, permission = chance.choice(OPERATIONS), chance.choice(list(Permission))
    return Acl(pattern, AclEntry(chance.choice(PRINCIPALS), chance.choice(HOSTS), operation, permission))


def any_acls(chance):
    return frozenset(any_acl(chance) for _ in range(chance.choice((1, 2, 3, 5, 8, 13))))


def questions():
    """ACLs, and whether someone may do something where no ACL is about a resource."""
    chance = random.Random(SEED)
    for _ in range(CASES):
        principal = chance.choice(["User:alice", "User:alice", "User:bob", "User:carol", "Group:alice"])
        host = chance.choice(["10.0.0.1", "10.0.0.2", "::1", "::ffff:10.0.0.1"])
        operation = chance.choice([*OPERATIONS[1:], Operation.DESCRIBE_CONFIGS, Operation.CREATE])
        yield any_acls(chance), (principal, host, operation), chance.random() < 0.3


def matches(acl, name):
    pattern = acl.pattern
    if pattern.pattern_type is PatternType.PREFIXED:
        return name.startswith(pattern.name)
    return pattern.name in {"*", name}


def concerns(acl, principal, host):
    plain_host = {"::1": "0:0:0:0:0:0:0:1", "::ffff:10.0.0.1": "10.0.0.1"}
    hosts = {"*", plain_host.get(host, host)}
    return acl.entry.principal in {"User:*", principal} and plain_host.get(acl.entry.host, acl.entry.host) in hosts


def expected(acls, principal, host, operation, name, *, is_open):
    about = [acl for acl in acls if acl.pattern.resource_type is ResourceType.TOPIC and matches(acl, name)]
    mine = [acl.entry for acl in about if concerns(acl, principal, host)]
    allowing = {Operation.ALL, operation}
    if operation is Operation.DESCRIBE:
        allowing |= {Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER}
    if operation is Operation.DESCRIBE_CONFIGS:
        allowing |= {Operation.ALTER_CONFIGS}
    if any(one.permission is Permission.DENY and one.operation in {Operation.ALL, operation} for one in mine):
        return False
    return any(one.permission is Permission.ALLOW and one.operation in allowing for one in mine) or (
        is_open and not about
    )


def expected_on_any(acls, principal, host, operation, *, is_open):
    """As Kafka's `Authorizer.authorizeByResourceType`."""
    if expected(acls, principal, host, operation, "hardcode", is_open=is_open):
        return True
    mine = [
        acl
        for acl in acls
        if acl.pattern.resource_type is ResourceType.TOPIC
        and concerns(acl, principal, host)
        and acl.entry.operation in {Operation.ALL, operation}
    ]
    denied = {acl.pattern for acl in mine if acl.entry.permission is Permission.DENY}
    allowed = {acl.pattern for acl in mine if acl.entry.permission is Permission.ALLOW}
    wildcard = ResourcePattern(ResourceType.TOPIC, PatternType.LITERAL, "*")
    if wildcard in denied:
        return False
    prefixes = [pattern.name for pattern in denied if pattern.pattern_type is PatternType.PREFIXED]
    return any(
        one == wildcard or (one not in denied and not any(one.name.startswith(prefix) for prefix in prefixes))
        for one in allowed
    )


@pytest.mark.ci
def test_a_check_follows_kafkas_rules():
    for acls, who, is_open in questions():
        rules = AclRules(AclSet(acls), allow_if_no_acl=is_open)
        for name in ("a", "abcd", "c"):
            right = expected(acls, *who, name, is_open=is_open)
            decision = rules.decide(*who, ResourceType.TOPIC, name)
            assert decision.is_allowed == right, (SEED, who, name, acls)
            assert rules.allows(*who, ResourceType.TOPIC, name) == right
            assert rules.allows(*who, ResourceType.TOPIC, name) == right, "remembered"
            if decision.acl is not None:
                assert decision.acl in acls
                assert matches(decision.acl, name)
                assert (decision.acl.entry.permission is Permission.ALLOW) == right


@pytest.mark.ci
def test_any_resource_of_a_type_follows_kafkas_rules():
    for acls, who, is_open in questions():
        rules = AclRules(AclSet(acls), allow_if_no_acl=is_open)
        right = expected_on_any(acls, *who, is_open=is_open)
        assert rules.allows_on_any(*who, ResourceType.TOPIC) == right, (SEED, who, is_open, acls)


def test_a_prefix_of_one_star_is_no_wildcard():
    pattern = ResourcePattern(ResourceType.TOPIC, PatternType.PREFIXED, "*")
    acls = [Acl(pattern, AclEntry("User:alice", "*", Operation.WRITE, permission)) for permission in Permission]
    assert not AclRules(AclSet(acls)).allows_on_any("User:alice", "10.0.0.1", Operation.WRITE, ResourceType.TOPIC)


@pytest.mark.ci
def test_changed_acls_are_those_of_a_new_set():
    chance = random.Random(SEED)
    changed, plain = AclSet(), frozenset()
    for _ in range(100):
        before, added, removed = changed, any_acls(chance), any_acls(chance) | any_acls(chance)
        changed, plain = changed.changed(added=added, removed=removed), (plain - removed) | added
        assert (set(before) == plain) == (changed is before)
        assert changed == AclSet(plain)
        for name in NAMES:
            for principal in ("", *PRINCIPALS):
                matching = {
                    one
                    for one in plain
                    if one.pattern.resource_type is ResourceType.TOPIC
                    and matches(one, name)
                    and principal in {"", one.entry.principal}
                }
                found = [one for acls in changed.matching(ResourceType.TOPIC, name, principal) for one in acls]
                assert set(found) == matching


@pytest.mark.parametrize(
    ("host", "canonical"),
    [
        ("10.0.0.1", "10.0.0.1"),
        ("0:0:0:0:0:0:0:1", "::1"),
        ("::ffff:10.0.0.1", "10.0.0.1"),
        ("fe80::1%eth0", "fe80::1%eth0"),
        ("no:address", "no:address"),
    ],
)
def test_an_address_has_one_spelling(host, canonical):
    assert canonical_host(host) == canonical


def test_a_client_that_asks_for_many_names_fills_no_memory():
    rules = AclRules(AclSet())
    for number in range(25_000):
        rules.allows("User:alice", "10.0.0.1", Operation.READ, ResourceType.GROUP, str(number))
    rules.allows("User:alice", "10.0.0.1", Operation.READ, ResourceType.GROUP, "x" * 30_000)
    assert len(rules._decisions) <= 10_000
    assert max(len(key[4]) for key in rules._decisions) < 250
