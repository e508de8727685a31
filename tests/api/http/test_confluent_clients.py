"""What clients of Confluent's REST Proxy send and expect beyond the list of its routes."""

import pytest

from tests.api.http.conftest import quick
from tests.api.http.harness.logins import basic

C = "/v3/clusters/-"
TOPICS = f"{C}/topics"
V2 = "application/vnd.kafka.v2+json"


async def test_assignments_by_partition(two_nodes):
    async def create(name, assignments):
        return await two_nodes("POST", TOPICS, json={"topic_name": name, "replicas_assignments": assignments})

    assert (await create("t", {"1": [2, 1], "0": [1, 2]})).status == 201
    partitions = (await two_nodes("GET", f"{TOPICS}/t/partitions")).body["data"]
    assert [partition["replica_ids"] for partition in partitions] == [[1, 2], [2, 1]]
    for wrong, said in (
        ({"1": [1]}, "every partition from 0 up, each once"),
        ({"x": [1]}, "each name in replicas_assignments must be an integer, not a string"),
        ({"0": 1}, "must be an array, not an integer"),
        (7, "replicas_assignments must be an object or an array or null"),
    ):
        answer = await create("u", wrong)
        assert answer.status == 400, answer
        assert said in answer.body["message"], answer
    twice = await two_nodes("POST", TOPICS, data=b'{"topic_name":"u","replicas_assignments":{"0":[1],"0":[2]}}')
    assert twice.body["message"] == "replicas_assignments.0 is given twice: leave one out"


async def test_a_slash_at_the_end_of_a_path_changes_nothing(api):
    await api.topic()
    for path in (C, TOPICS, f"{TOPICS}/t", f"{TOPICS}/t/configs", "/topics/t"):
        assert (await api("GET", f"{path}/")).body == (await api("GET", path)).body
    written = await api("POST", f"{TOPICS}/t/records/?acks=1", json={"value": {"type": "STRING", "data": "a/"}})
    assert (written.status, await api.values()) == (200, ["a/"])
    assert (await api("DELETE", f"{TOPICS}/")).status == 405, "a script whose variable is empty deletes no topic"


async def test_the_root_leads_to_the_clusters(api):
    address = (await api("GET", "/")).body["clusters"]["related"]
    assert (await api("GET", address.removeprefix(api.cluster.url("")))).status == 200


async def test_a_v2_answer_has_the_type_that_the_client_accepts(api):
    await api.topic()
    for path, status in (("/topics", 200), ("/topics/t", 200), ("/topics/none", 404)):
        for accepted, sent in ((V2, V2), (f"{V2}, application/json", V2), ("*/*", "application/json")):
            answer = await api("GET", path, headers={"Accept": accepted})
            assert (answer.status, answer.headers["Content-Type"]) == (status, sent)
    assert (await api("GET", TOPICS, headers={"Accept": V2})).headers["Content-Type"] == "application/json"


@pytest.mark.parametrize(
    ("value", "status", "reason"),
    [
        ({"data": {"a": 1}}, 400, "value.type is missing"),
        ({"type": "AVRO", "data": {}}, 422, "Subject 't-value' not found"),
        ({"schema_id": 1, "data": {}}, 422, "Schema 1 not found"),
        ({"type": "JSON", "schema_id": 1, "data": {}}, 400, "takes no schema"),
    ],
    ids=str,
)
async def test_a_record_whose_schema_is_missing_is_refused_with_the_reason(api, value, status, reason):
    await api.topic()
    answer = await api("POST", f"{TOPICS}/t/records", json={"value": value})
    assert answer.status == status, answer
    assert reason in answer.body["message"], answer
    answer = await api("POST", f"{TOPICS}/t/records:batch", json={"entries": [{"id": "1", "value": value}]})
    assert reason in str(answer.body), answer


async def test_receipts_have_milliseconds_as_in_release_1(api):
    await api.topic()
    record = {"value": {"type": "STRING", "data": "x"}, "timestamp": "2023-11-14T22:13:20.123Z"}
    assert (await api("POST", f"{TOPICS}/t/records", json=record)).body["timestamp"] == 1_700_000_000_123


@pytest.mark.parametrize("settings", [quick(receipts_have_date_times=True)], ids=[""])
async def test_receipts_have_date_times_by_a_setting(api):
    """A client made from Confluent's document fails to read a number, after the record was written."""
    await api.topic(message_timestamp_after_max_ms=str(2**63 - 1))
    for given, shown in (
        ("2023-11-14T22:13:20.123Z", "2023-11-14T22:13:20.123Z"),
        (0, "1970-01-01T00:00:00.000Z"),
        (2**62, None),
    ):
        record = {"value": {"type": "STRING", "data": "x"}, "timestamp": given}
        assert (await api("POST", f"{TOPICS}/t/records", json=record)).body["timestamp"] == shown
        batch = await api("POST", f"{TOPICS}/t/records:batch", json={"entries": [record | {"id": "1"}]})
        assert batch.body["successes"][0]["timestamp"] == shown


async def test_operations_that_the_client_may_do(api):
    await api.topic()
    asked = {"include_authorized_operations": "true"}
    everything = (await api("GET", f"{TOPICS}/t", params=asked)).body["authorized_operations"]
    assert {"READ", "WRITE", "DELETE", "DESCRIBE"} < set(everything)
    assert "authorized_operations" not in (await api("GET", f"{TOPICS}/t")).body
    assert [one["authorized_operations"] for one in (await api("GET", TOPICS, params=asked)).body["data"]] == [
        everything
    ]
    api.cluster.apply_acls("alice")
    acl = {"resource_type": "TOPIC", "resource_name": "t", "pattern_type": "LITERAL", "principal": "User:alice"}
    acl |= {"host": "*", "operation": "READ", "permission": "ALLOW"}
    api.cluster.apply_acls("root")
    assert (await api("POST", f"{C}/acls", json=acl, headers=basic("root"))).status == 201
    answer = await api("GET", f"{TOPICS}/t", params=asked, headers=basic("alice"))
    assert answer.body["authorized_operations"] == ["READ", "DESCRIBE"], "who reads may describe"


async def test_only_one_offset_type_is_known(api):
    await api.topic()
    path = f"{TOPICS}/t/partitions/0/offset"
    assert (await api("GET", path, params={"offset_type": "earliest_and_latest"})).status == 200
    assert (await api("GET", path, params={"offset_type": "latest"})).status == 400


async def test_the_configs_of_all_topics_come_in_pages(api):
    for name in "abc":
        await api.topic(name, retention_ms="5")
    path, names = f"{TOPICS}/-/configs?limit=2", []
    while path:
        listing = (await api("GET", path)).body
        names.append(sorted({config["topic_name"] for config in listing["data"]}))
        path = (listing["metadata"]["next"] or "").removeprefix(api.cluster.url(""))
    assert names == [["a", "b"], ["c"]]
    one = (await api("GET", f"{TOPICS}/c/configs")).body["data"]
    assert [config for config in listing["data"] if config["topic_name"] == "c"] == one


async def test_the_replicas_of_a_broker(two_nodes):
    await two_nodes.replicated("a", [[1], [2], [2]])
    await two_nodes.replicated("b", [[2]])
    for node in (1, 2):
        path, found = f"{C}/brokers/2/partition-replicas?limit=2", []
        while path:
            listing = (await two_nodes("GET", path, node=node)).body
            found += [(one["topic_name"], one["partition_id"], one["broker_id"]) for one in listing["data"]]
            assert {one["log_end_offset"] for one in listing["data"]} == {0}, "its leader is asked"
            path = (listing["metadata"]["next"] or "").removeprefix(two_nodes.cluster.url("", node=node))
        assert found == [("a", 1, 2), ("a", 2, 2), ("b", 0, 2)]
    assert (await two_nodes("GET", f"{C}/brokers/7/partition-replicas")).status == 404
