"""What the OpenAPI document says holds at three real nodes: its examples work, and each answer is a described one."""

import asyncio
import contextlib
import itertools
import re
from collections.abc import Mapping

import hypothesis
import pytest
import pytest_asyncio
from jsonschema import Draft202012Validator

from api.http.access.quotas import WRITES
from api.http.protocol.media import BINARY_V2
from api.http.routes import routes
from api.http.routing.path_templates import PATH_PARTS
from tests.api.http.harness.open_transactions import UNKNOWN_PRODUCER, Transactions, hang_at_once
from tests.api.http.harness.real_groups import C, group_cluster

OPERATIONS = {route.name: route for route in routes() if route.name}
MEMBERSHIP = [
    *("createConsumerInstance", "subscribeConsumerInstance", "getConsumerInstanceSubscription", "pollConsumerInstance"),
    *("commitConsumerInstanceOffsets", "releaseConsumerInstance", "getConsumerInstanceOffsets"),
    *(name for name, route in OPERATIONS.items() if route.method == "GET" and "/consumer-groups" in route.path),
    *("unsubscribeConsumerInstance", "assignConsumerInstance", "getConsumerInstanceAssignment"),
    *("seekConsumerInstance", "seekConsumerInstanceToBeginning", "seekConsumerInstanceToEnd", "deleteConsumerInstance"),
    *("commitKafkaConsumerGroupOffsets", "resetKafkaConsumerGroupOffsets", "deleteKafkaConsumerGroupOffsets"),
    "deleteKafkaConsumerGroup",
]
"""A group from its first member to its end."""
UNUSED_QUEUE = ["resetKraftShareGroupOffsets", "restoreKraftShareGroupOffsets", "deleteKraftShareGroup"]
"""Refused once a worker has come."""
MOVES = [
    *("electKafkaLeaders", "updateKafkaReassignments", "updateKafkaReassignment"),
    *("listKafkaAllReassignments", "listKafkaReassignmentsByTopic", "getKafkaReassignment", "deleteKafkaReassignment"),
]
"""Leaders change, and what is under way then may have to be sent again (503)."""
CLOSING = ["updateKraftQuotas", "updateKraftAccessControl"]
"""After these, most requests may be refused."""
REFUSED = {"deleteKafkaBroker": 400, "recoverKraftQuorum": 409} | dict.fromkeys(
    ("getKafkaReassignment", "deleteKafkaReassignment"), 404
)
REFUSED |= dict.fromkeys(("createKraftCheckpoint", "adoptKraftStoredTopics", "takeOverKraftStore"), 409)
"""Only a broker that has stopped for good can be deleted; a healthy cluster has nothing to recover; a small partition
has moved before one can look; and the nodes know no store."""
REFUSED["restoreKraftSchedules"] = 400  # its body comes from a checkpoint, so the document has no example of it
REFUSED["produceKraftBundle"] = 415  # its body is MessagePack, so the document has no example of it
REFUSED["resumeConsumerInstance"] = 400  # its query comes from an earlier answer
REFUSED["getKraftShareGroupJobState"] = 400  # its query comes from `enqueue`
REFUSED["cancelKraftShareGroupJob"] = 409  # its job comes from a list of jobs
REFUSED["cancelKraftShareGroupKey"] = 409  # the queue is not ordered
EXAMPLES = 12
"""Requests of each kind that are made up for an operation."""
QUICK = {"timeout": 0}
"""For what waits for records."""


def in_a_sensible_order():
    """Changes, reads, the group, moves of partitions, then deletions, inner resources first."""
    others = [name for name in OPERATIONS if name not in (*UNUSED_QUEUE, *MEMBERSHIP, *MOVES, *CLOSING)]
    others.sort(key=lambda name: ["POST", "PUT", "PATCH", "GET", "DELETE"].index(OPERATIONS[name].method))
    first = [name for name in others if OPERATIONS[name].method != "DELETE"]
    last = sorted(set(others) - set(first), key=lambda name: (-OPERATIONS[name].path.count("/"), name))
    return [*UNUSED_QUEUE, *first, *MEMBERSHIP, *MOVES, *last, *CLOSING]


@pytest_asyncio.fixture
async def api(tmp_path, monkeypatch):
    hang_at_once(monkeypatch)
    async with group_cluster(tmp_path) as api:
        await api.replicated("orders", [[2, 1], [3, 1], [1, 2]])
        await api.cluster.led("orders", 3)
        await api.cluster.create("restored-orders", mirror_source="a backup")
        await api.produce("orders", 0, *["x" * 1000] * 100)
        transactions = await Transactions(api.cluster).start()
        await transactions.begin("billing-1", "orders")
        await transactions.write(UNKNOWN_PRODUCER._replace(producer_id=7), "orders")
        for subject, schema in (("orders-value", OPERATIONS["registerSchema"].example["schema"]), ("other", '"int"')):
            await api("POST", f"/subjects/{subject}/versions", json={"schema": schema})
        named = {
            "schema_id": 42,
            "guid": PATH_PARTS["guid"].example,
            "source": {"schema_type": "AVRO", "text": '"long"'},
        }
        part = {"schemas": [named], "versions": [{"subject": "other", "version": 2, "schema_id": 42}]}
        assert (await api("POST", f"{C}/schemas:import", json=part)).status == 200
        assert (await api("PUT", f"{C}/access-control", json={"control": "report"})).status < 300
        user = {"user_name": "alice", "password": "correct horse battery"}
        assert (await api("POST", f"{C}/users", json=user)).status == 201
        yield api


def parts_of(route, **known):
    examples = {name: part.example for name, part in PATH_PARTS.items()}
    return examples | known | dict(route.path_values)


async def send_example(api, route, consumer):
    parts = parts_of(route, consumer=consumer)
    path = re.sub(r"\{(\w+)\}", lambda part: str(parts[part[1]]), route.path)
    if not route.has_json_body:
        reads_v2 = route.name in ("pollConsumerInstance", "fetchRecordsV2")
        headers = {"Accept": BINARY_V2} if reads_v2 else {}  # not all records are JSON
        return await api(route.method, path, params=route.example, headers=headers)
    media_type = next(iter(route.body)) if isinstance(route.body, Mapping) else "application/json"
    return await api(route.method, path, json=route.example, headers={"Content-Type": media_type})


def undescribed(document, route, answer):
    """Why the answer is not what the document says; None if it is."""
    response = document["paths"][route.path][route.method.lower()]["responses"][str(answer.status)]
    if "$ref" in response:
        response = document["components"]["responses"][response["$ref"].rpartition("/")[2]]
    media_type = answer.headers.get("Content-Type", "").partition(";")[0]
    if "content" not in response or not media_type.endswith("json"):
        return None if ("content" in response) == bool(media_type) else "has a body, or none"
    schema = {**response["content"][media_type]["schema"], "components": document["components"]}
    errors = Draft202012Validator(schema).iter_errors(answer.body)
    return next((f"{error.json_path}: {error.message}" for error in errors), None)


@pytest.mark.ci
async def test_every_example_works_and_its_answer_is_as_described(api):
    document = (await api("GET", "/openapi.json")).body
    consumer = ""
    failed = []
    for name in in_a_sensible_order():
        route = OPERATIONS[name]
        if name == "pollConsumerInstance":
            await api.produce("orders", 0, "1")
        if name == "deleteSubject":  # its only version has just been deleted
            await send_example(api, OPERATIONS["registerSchema"], consumer)
        if "{consumer}" in route.path:
            consumer = (await api("GET", f"{C}/consumer-groups/billing/consumers")).body["data"][0]["consumer_id"]
        if route.body_is_optional and route.has_json_body:
            without = await send_example(api, route._replace(body=None, example=None), consumer)
            assert without.status in route.answers, (name, without)
        answer = await send_example(api, route, consumer)
        if answer.status not in (*route.answers, REFUSED.get(name), 503 if name in MOVES else None):
            failed.append((name, answer.status, answer.body))
        elif (difference := undescribed(document, route, answer)) is not None:
            failed.append((name, answer.status, difference))
    assert not failed, failed


def load_document(url):
    """The operations by name."""
    import schemathesis  # noqa: PLC0415 - takes seconds, which only this test should pay

    for binary_type in ("application/vnd.kafka.recordbatch", "application/msgpack"):
        schemathesis.serializer.alias(binary_type, "application/octet-stream")
    made = [one.ok() for one in schemathesis.openapi.from_url(url).get_all_operations()]
    return {operation.definition.raw["operationId"]: operation for operation in made}


def is_no_bug(_context, response, _case):
    assert response.status_code != 500


def check_operation(operation, mode):
    """Send made-up requests about resources that exist."""
    from schemathesis import GenerationMode, checks  # noqa: PLC0415 - see load_document
    from schemathesis.specs.openapi import checks as openapi_checks  # noqa: PLC0415 - see load_document

    declared = operation.definition.raw
    route = OPERATIONS[declared["operationId"]]
    wanted = [
        is_no_bug if route.name in MOVES else checks.not_a_server_error,
        openapi_checks.status_code_conformance,
        openapi_checks.content_type_conformance,
        openapi_checks.response_schema_conformance,
    ]
    parts = {name: value for name, value in parts_of(route).items() if f"{{{name}}}" in route.path}
    waits = any(parameter.get("name") == "timeout" for parameter in declared.get("parameters", ()))
    cases = operation.as_strategy(GenerationMode(mode), path_parameters=parts, query=QUICK if waits else None)

    @hypothesis.seed(1)
    @hypothesis.settings(
        max_examples=EXAMPLES,
        database=None,
        phases=[hypothesis.Phase.generate],
        suppress_health_check=[*hypothesis.HealthCheck],
    )
    @hypothesis.given(case=cases)
    def check(case):
        case.call_and_validate(checks=wanted, timeout=20)

    with contextlib.suppress(hypothesis.errors.Unsatisfiable):  # without parameters, nothing can be wrong
        check()


@pytest.mark.filterwarnings("ignore:Do not use the `random` module")  # the nodes do, in this process
@pytest.mark.long
@pytest.mark.timeout(1200)
async def test_the_answers_to_made_up_requests_are_described_ones(api):
    operations = await asyncio.to_thread(load_document, api.cluster.url("/openapi.json"))
    failures = []
    for name in in_a_sensible_order():
        if name == CLOSING[0]:
            assert (await api("GET", C)).status == 200, "the requests before this one were refused, and showed little"
        for mode in ("positive", "negative"):
            try:
                await asyncio.to_thread(check_operation, operations[name], mode)
            except (BaseExceptionGroup, Exception) as failure:  # noqa: BLE001 - the list of all is the result
                parts = failure.exceptions if isinstance(failure, BaseExceptionGroup) else [failure]
                failures += [f"{name}, {mode}: {part}" for part in parts]
    assert not failures, "\n\n".join(failures)


@pytest.mark.ci
async def test_the_document_has_the_refusals_of_empty_writes_and_of_writes_to_a_copy(tmp_path):
    async with group_cluster(tmp_path, size=1) as api:
        await api.cluster.create("orders")
        await api.cluster.create("copy", mirror_source="a backup")
        document, statuses = (await api("GET", "/openapi.json")).body, set()
        for route in OPERATIONS.values():
            if route.method != "POST" or "{topic}" not in route.path or route.quota is not WRITES:
                continue
            for topic, body in itertools.product(("orders", "copy"), ({}, {"records": []}, {"entries": []})):
                path = route.path.format(**parts_of(route) | {"topic": topic, "partition": 0})
                statuses.add(status := (await api("POST", path, json=body)).status)
                assert str(status) in document["paths"][route.path]["post"]["responses"], (path, body)
        assert statuses >= {409, 422}
