"""ACLs over Kafka's protocol: what kafka-acls and admin clients send."""

import pytest
from structlog.testing import capture_logs

from metadata.access.access_state import AccessControl
from metadata.access.acls import Operation, PatternType, Permission, ResourceType
from metadata.requests import SetAccessControlRequest
from tests.api.kafka.harness.raw_client import RawClient
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import API, ApiKey
from wire.messages.create_acls import AclCreation, CreateAclsRequest
from wire.messages.delete_acls import DeleteAclsFilter, DeleteAclsRequest
from wire.messages.delete_groups import DeleteGroupsRequest
from wire.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from wire.messages.describe_acls import DescribeAclsRequest

ANY, MATCH = 1, 2
VERSIONS = API[ApiKey.CREATE_ACLS].versions


async def begin(cluster):
    """ACLs are managed, and not yet applied."""
    await cluster.nodes[0].node.admin(SetAccessControlRequest(control=AccessControl.REPORT), timeout_s=5)
    await until(lambda: not any(node.authorizer.is_off for node in cluster.running_nodes))


def creation(name="orders", principal="User:alice", **fields):
    wanted = {
        "resource_type": ResourceType.TOPIC,
        "resource_name": name,
        "principal": principal,
        "host": "*",
        "operation": Operation.WRITE,
        "permission_type": Permission.ALLOW,
    }
    return AclCreation(**(wanted | fields))


async def create(client, *creations, version=3):
    results = (await client.ask(ApiKey.CREATE_ACLS, CreateAclsRequest(list(creations)), version)).results
    return [ErrorCode(one.error_code) for one in results]


def fields(name, pattern_type, principal=None):
    """Of a filter for topics."""
    return {
        "resource_type_filter": ResourceType.TOPIC,
        "resource_name_filter": name,
        "pattern_type_filter": pattern_type,
        "principal_filter": principal,
        "host_filter": None,
        "operation": ANY,
        "permission_type": ANY,
    }


async def describe(client, name=None, pattern_type=ANY, principal=None, version=3):
    asked = DescribeAclsRequest(**fields(name, pattern_type, principal))
    answer = await client.ask(ApiKey.DESCRIBE_ACLS, asked, version)
    assert answer.error_code == ErrorCode.NONE
    return [(one.resource_name, acl.principal) for one in answer.resources for acl in one.acls]


async def delete(client, *filters, version=3):
    asked = DeleteAclsRequest([DeleteAclsFilter(**one) for one in filters])
    results = (await client.ask(ApiKey.DELETE_ACLS, asked, version)).filter_results
    assert [ErrorCode(one.error_code) for one in results] == [ErrorCode.NONE] * len(filters)
    return [sorted((acl.resource_name, acl.principal) for acl in one.matching_acls) for one in results]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("version", VERSIONS)
async def test_acls_are_created_listed_and_deleted(cluster, client, version):
    await begin(cluster)
    assert await create(client, creation(), creation("bills"), creation(), version=version) == [ErrorCode.NONE] * 3
    assert await describe(client, version=version) == [("bills", "User:alice"), ("orders", "User:alice")]
    gone = await delete(client, fields("orders", PatternType.LITERAL), fields("none", ANY), version=version)
    assert gone == [[("orders", "User:alice")], []]
    assert await describe(client, version=version) == [("bills", "User:alice")]


async def test_filters_find_patterns_by_their_name_or_by_what_they_match(cluster, client):
    await begin(cluster)
    prefixed = creation("ord", "User:bob", resource_pattern_type=PatternType.PREFIXED)
    await create(client, creation(), prefixed, creation("*", "User:carol"), creation("other", "User:dave"))
    everyone = [("*", "User:carol"), ("ord", "User:bob"), ("orders", "User:alice")]
    assert sorted(await describe(client, "orders", MATCH)) == everyone
    assert await describe(client, "orders", ANY) == [("orders", "User:alice")]
    assert await describe(client, "ord", PatternType.LITERAL) == []
    assert await describe(client, "ord", PatternType.PREFIXED) == [("ord", "User:bob")]
    assert await describe(client, principal="User:carol") == [("*", "User:carol")]
    assert await delete(client, fields("orders", MATCH)) == [everyone]
    assert await describe(client) == [("other", "User:dave")]


async def test_a_bad_acl_is_refused_alone(cluster, client):
    await begin(cluster)
    bad = [
        creation(""),
        creation(principal="alice"),
        creation(host=""),
        creation("x" * 2000),
        creation(resource_type=ANY),
        creation(resource_type=99),
        creation(operation=ANY),
        creation(permission_type=ANY),
        creation(resource_pattern_type=MATCH),
        creation("my-cluster", resource_type=ResourceType.CLUSTER),
    ]
    assert await create(client, *bad, creation()) == [ErrorCode.INVALID_REQUEST] * len(bad) + [ErrorCode.NONE]
    assert await describe(client) == [("orders", "User:alice")]
    asked = DescribeAclsRequest(**(fields(None, ANY) | {"operation": 0}))
    assert (await client.ask(ApiKey.DESCRIBE_ACLS, asked)).error_code == ErrorCode.INVALID_REQUEST


@pytest.mark.ci
async def test_more_acls_than_one_command_holds(cluster, client):
    await begin(cluster)
    long = "x" * 800
    creations = [creation(f"{long}-{number}", f"User:{long}-{number % 7}") for number in range(1500)]
    assert set(await create(client, *creations)) == {ErrorCode.NONE}
    assert len(await describe(client)) == 1500
    assert [len(one) for one in await delete(client, fields(None, ANY))] == [1500]
    assert await describe(client) == []


async def test_without_access_control_kafkas_tools_learn_that(cluster, client):
    assert await create(client, creation()) == [ErrorCode.SECURITY_DISABLED]
    asked = DeleteAclsRequest([DeleteAclsFilter(**fields(None, ANY))])
    (result,) = (await client.ask(ApiKey.DELETE_ACLS, asked)).filter_results
    assert result.error_code == ErrorCode.SECURITY_DISABLED


@pytest.mark.ci
async def test_any_node_removes_what_another_has_added(three):
    """Also when it has not applied that yet."""
    await begin(three)
    first, second, third = [await RawClient.connect(one.listener.port) for one in three.nodes]
    for number in range(10):
        assert await create(first, creation(f"t{number}")) == [ErrorCode.NONE]
        assert await delete((second, third)[number % 2], fields(None, ANY)) == [[(f"t{number}", "User:alice")]]


async def test_changes_over_kafkas_protocol_are_audited(cluster, client):
    await begin(cluster)
    await cluster.create("t")
    trim = DeleteRecordsRequest([DeleteRecordsTopic("t", [DeleteRecordsPartition(0, -1)])], 5000)
    with capture_logs() as events:
        await create(client, creation())
        await client.ask(ApiKey.DELETE_RECORDS, trim)
        await client.ask(ApiKey.DELETE_GROUPS, DeleteGroupsRequest(["none"]))
    changes = [one for one in events if one["event"] == "administrative change"]
    assert {(one["principal"], one["host"]) for one in changes} == {("User:ANONYMOUS", "127.0.0.1")}
    assert [(one["change"], one["outcome"]) for one in changes[:2]] == [
        ("alter ACLs", "done"),
        ("delete records", "done"),
    ]
    assert changes[0]["added"] == ["ALLOW User:alice WRITE TOPIC orders"]
    assert (changes[2]["change"], changes[2]["name"]) == ("delete group", "none")
    assert changes[2]["outcome"] != "done"


async def test_only_who_may_alter_the_cluster_manages_acls(cluster, client):
    await cluster.nodes[0].node.admin(SetAccessControlRequest(control=AccessControl.ON), timeout_s=5)
    refused = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    assert await create(client, creation(), creation("bills")) == [refused] * 2
    asked = DeleteAclsRequest([DeleteAclsFilter(**fields(None, ANY))])
    assert [one.error_code for one in (await client.ask(ApiKey.DELETE_ACLS, asked)).filter_results] == [refused]
    assert (await client.ask(ApiKey.DESCRIBE_ACLS, DescribeAclsRequest(**fields(None, ANY)))).error_code == refused
