"""The error about an unknown field or query parameter lists the valid ones."""

import msgspec
import pytest

from api.http.consumers.consumer_instances import InstanceOffsets
from api.http.protocol.query import LenientQuery, fields_of
from api.http.routes import routes
from api.http.routing.route import by_media_type
from tests.api.http.harness.real_groups import group_cluster
from tests.api.http.harness.route_requests import Names, name_of, path_of

RECORDS = "/v3/clusters/-/topics/t/records"
DATA_FIELDS = "data, type, schema_id, subject, schema_version, schema, subject_name_strategy"


def listed(answer):
    return set(answer.body["message"].partition(". To store the body")[0].partition(" takes ")[2].split(", "))


@pytest.mark.ci
async def test_every_route_lists_the_fields_and_parameters_that_it_declares(tmp_path):
    """The routes of the schema registry and of webhooks have their own rules for what they do not know."""
    # Only this dialect takes all media types.
    async with group_cluster(tmp_path, replicas=1, proxy_dialect="strimzi") as api:
        await api.replicated("t", [[1]])
        await api.cluster.led("t", 1)
        assert (await api("POST", "/consumers/g", json={"name": "i"})).status == 200
        wrong, bodies_count = {}, 0
        for route in routes():
            path = path_of(route, Names())
            if not route.is_open and not (route.query and issubclass(route.query, LenientQuery)):
                answer = await api(route.method, f"{path}?nonesuch=1", json=route.example if route.body else None)
                if listed(answer) != (set(fields_of(route.query)) if route.query else {"none"}):
                    wrong[name_of(route), "query"] = answer.body
            for media_type, kind in by_media_type(route.body).items():
                if isinstance(kind, msgspec.StructMeta) and kind.__struct_config__.forbid_unknown_fields:
                    encode = msgspec.msgpack.encode if "msgpack" in media_type else msgspec.json.encode
                    headers = {"Content-Type": media_type}
                    answer = await api(route.method, path, data=encode({"nonesuch": 1}), headers=headers)
                    bodies_count += 1
                    of_dialects = {"partitions"} if kind is InstanceOffsets and path.endswith("/offsets") else set()
                    if listed(answer) != set(kind.__struct_encode_fields__) | of_dialects:
                        wrong[name_of(route), media_type] = answer.body
    assert wrong == {}
    assert bodies_count > 50


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("path", "body", "name", "valid"),
    [
        (RECORDS, {"a`b": 1}, "a`b", "the body takes partition_id, headers, key, value, timestamp"),
        (RECORDS, {"value": {"type": "STRING", "date": ""}}, "value.date", f"value takes {DATA_FIELDS}"),
        (RECORDS, {"key": {"schema_idd": 1}}, "key.schema_idd", f"key takes {DATA_FIELDS}"),
        (
            f"{RECORDS}:batch",
            {"entries": [{"id": "a"}, {"headers": [{"key": "k"}]}]},
            "entries[1].headers[0].key",
            "entries[1].headers[0] takes name, value",
        ),
        (
            "/v3/clusters/-/topics",
            {"replicas_assignments": [{"brokers": []}]},
            "replicas_assignments[0].brokers",
            "replicas_assignments[0] takes partition_id, broker_ids",
        ),
    ],
)
async def test_the_listed_fields_are_those_of_the_object_that_has_the_unknown_field(api, path, body, name, valid):
    await api.topic()
    answer = await api("POST", path, json=body)
    problem = answer.body["message"].partition(". To store the body")[0]
    assert (answer.status, problem) == (400, f"{name} is not a field of this request: {valid}")


async def test_a_long_name_that_looks_like_a_path_is_shortened_and_not_followed(api):
    """Splitting such a path into its steps takes quadratic time."""
    answer = await api("POST", "/v3/clusters/-/topics", json={"x` - at `$" + "[" * 20_000: 1})
    assert answer.status == 400
    assert "topic_name" in listed(answer)
    assert len(answer.body["message"]) < 500
