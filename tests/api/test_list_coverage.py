"""Every route and API that takes or gives a list has its way to stay short on the event loop, and a benchmark."""

import pytest

from api.http.protocol import list_limits
from api.http.routes import routes
from api.kafka.lists.list_rule import NO_LISTS
from api.kafka.registry import VERSIONS, load_api
from scripts.bench.bounds.http_cases import http_cases, lists_of
from scripts.bench.bounds.kafka_cases import build, kafka_cases, list_paths
from wire.codec import encode
from wire.messages import API

ANSWERED_IN_STEPS = """
    /topics /topics/-/configs /topics/-/summaries /topics/{topic}/partitions /partitions /users /acls /quotas
    /consumer-groups /consumer-groups/{group}/consumers /consumer-groups/{group}/consumers/{consumer}/assignments
    /consumer-groups/{group}/lags /consumer-groups/{group}/offsets /consumer-groups/{group}/offsets:commit
    /consumer-groups/{group}/offsets:reset /consumer-groups/{group}/offsets:delete
    /share-groups /share-groups/{group} /share-groups/{group}/offsets:reset
    /schedules /schedule-owners /brokers/{broker_id}/rack-reads
    /subjects /schemas/ids/{schema_id}/subjects /schemas/ids/{schema_id}/versions
"""
ANSWERED_UP_TO_A_LIMIT = """
    /records:batch /topics/{topic}/records:batch /topics/{topic}/records /topics/{topic}/records:stream
    /topics/{topic}/records:bundle /topics/{topic}
    /topics/{topic}/partitions/{partition}/records /topics/{topic}/partitions/{partition}/records:consume
    /topics/{topic}/partitions/{partition}/records:stream /topics/{topic}/schemas/{schema_id} /topics/-/rates
    /topics/{topic}/schemas/{schema_key}/types
    /topics/-/partitions/-/reassignment /topics/{topic}/partitions/-/reassignment /partitions:elect-leaders
    /topics/{topic}/partitions/{partition}/replicas:compare /topics/{topic}/partitions/{partition}/replicas:repair
    /partitions:reassign /brokers/{broker_id}/partition-replicas /health /transactions /hanging-transactions
    /transactions/{transactional_id} /transactions/{transactional_id}/abort /access-control /quorum:recover
    /topics/{topic}/schedules /topics/{topic}/schedules:batch /topics/{topic}/schedules/{schedule_id}
    /topics/{topic}/schedule-preview /topics/{topic}/positions:check
    /consumer-lags /remote-storage/checkpoints /remote-storage:adopt /group-offsets:copy
    /consumers/{group}/instances/{instance}/records /consumers/{group}/instances/{instance}/subscription
    /consumers/{group}/instances/{instance}/assignments /consumers/{group}/instances/{instance}/offsets
    /share-groups/{group}/records:acquire /share-groups/{group}/records:acknowledge
    /share-groups/{group}/dead-letters /share-groups/{group}/dead-letters:retry /share-groups/{group}/jobs
    /share-groups/{group}/jobs:run-now /changes:preview
    /schemas /schemas/ids/{schema_id} /schemas/guids/{guid} /subjects/{subject} /subjects/{subject}/metadata
    /subjects/{subject}/versions /subjects/{subject}/versions/{version} /schemas:export /topics/{topic}/records:encode
    /subjects/{subject}/versions/{version}/referencedby /compatibility/subjects/{subject}/versions
    /compatibility/subjects/{subject}/versions/{version} /topics/{topic}/records:decode
"""
SHORT_ANSWERS = """
    /users:restore /share-groups/{group}/offsets:restore /quorum/voters/{broker_id}
    / /v3/clusters /readyz /caughtupz /quorum /metadata-version /console/{path:.+} /console/manual/{path:.+}
    /topics/{topic} /topics/{topic}/rates
    /topics/{topic}/configs /topics/{topic}/configs/{config} /topics/{topic}/partitions/{partition}
    /topics/{topic}/partitions/{partition}/replicas /topics/{topic}/partitions/{partition}/reassignment
    /brokers /brokers/{broker_id} /brokers/-/configs /brokers/{broker_id}/configs /brokers/{broker_id}/configs/{config}
    /file-defaults
    /broker-configs /broker-configs/{config} /brokers/-/rates /brokers/{broker_id}/rates /brokers/-/log-directories
    /brokers/-/versions /brokers/{broker_id}/log-directories /groups/{group}/configs /groups/{group}/configs/{config}
    /schemas/types /contexts /associations/resources/{namespace}/{resource}
    /topics/{topic}/partitions/{partition}/replicas/{broker_id}
    /consumer-groups/{group}/lag-summary /consumer-groups/{group}/lags/{topic}/partitions/{partition}
"""
"""Lists of brokers, replicas, settings or samples, or only the names in `unanswered`."""
APIS_WITH_LISTS_ONLY_IN_ANSWERS = {"ApiVersions", "SaslHandshake", "DescribeCluster", "DescribeAcls"}
LIST_RULES = {key: rule for key in VERSIONS if (rule := load_api(key).lists) is not NO_LISTS}


def has_list(message, versions):
    return any(any(list_paths(message, version)) for version in versions)


def test_each_api_whose_request_has_a_list_has_a_rule():
    taking = {key for key, versions in VERSIONS.items() if has_list(API[key].request, versions)}
    assert taking == set(LIST_RULES), "give the API a rule with `lists=` at its handler"


def test_the_lists_that_a_rule_names_exist():
    for key, rule in LIST_RULES.items():
        asked, answered = (
            {path for version in VERSIONS[key] for path in list_paths(message, version)}
            for message in (API[key].request, API[key].response)
        )
        for path in getattr(rule, "paths", ()):
            if isinstance(path, str):
                assert tuple(path.split(".")) in asked, (key, path)
            else:
                assert tuple(path[0]) in asked, (key, path)
                assert tuple(path[1]) in answered, (key, path)


def test_each_api_that_only_gives_a_list_is_known():
    giving = {API[key].name for key, versions in VERSIONS.items() if has_list(API[key].response, versions)}
    assert giving - {API[key].name for key in LIST_RULES} == APIS_WITH_LISTS_ONLY_IN_ANSWERS, (
        "if its answer grows with the cluster, build it with broker/steps.py and declare `one_at_a_time`"
    )


def test_each_list_in_a_body_has_a_limit():
    counted = set(list_limits._Item.__struct_fields__)
    for route in routes():
        for names, found in lists_of(route.body).items():
            is_checked = names[-1] in counted or route.path.endswith("/quotas:alter")
            assert found.max_length or is_checked, f"{route.path}: declare max_length for {names}"


def test_each_route_that_gives_a_list_is_known():
    giving = {
        route.path.removeprefix("/v3/clusters/{cluster_id}") or "/"
        for route in routes()
        if any(map(lists_of, route.answers.values()))
    }
    known = {*ANSWERED_IN_STEPS.split(), *ANSWERED_UP_TO_A_LIMIT.split(), *SHORT_ANSWERS.split()}
    assert giving - known == set(), "answer with `Links.reply` if the list grows with the cluster, and name it above"


@pytest.mark.ci
def test_the_benchmark_has_each_list():
    assert set(LIST_RULES) <= {case.key for case in kafka_cases()}
    with_body = [case for case in http_cases() if ": 16 MB of " in case.name]
    generated = [route for route in routes() if route.name != "produceKraftBundle"]  # a bundle has hand-made cases
    assert len(with_body) == sum(len(lists_of(route.body)) for route in generated)


def test_the_benchmark_can_send_each_list():
    for key, versions in VERSIONS.items():
        request, version = API[key].request, versions[-1]
        for path in list_paths(request, version):
            short, long = (b"".join(encode(build(request, version, path, count), version)) for count in (1, 300))
            assert len(short) < len(long), (key, path)
