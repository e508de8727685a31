"""The consumer of each REST proxy finds its routes and defaults, and misses no record in a restart or a failover."""

import base64

import pytest

from broker.health.conditions import Condition
from tests.api.http.harness.proxy_client import PRODUCTS, V2, ProxyClient
from tests.api.http.harness.real_groups import group_cluster
from tests.waiting import until

EARLIEST = {"auto.offset.reset": "earliest"}
PARTITION = {"topic": "t", "partition": 0}
PARTITIONS = {"partitions": [PARTITION]}
HEADERS = [{"key": "shop", "value": "Nw=="}]


def under(*dialects):
    return pytest.mark.parametrize("dialect", dialects)


@pytest.fixture
async def api(tmp_path, dialect):
    async with group_cluster(tmp_path, size=1, proxy_dialect=dialect) as api:
        await api.ready("t", 1)
        yield api


@pytest.fixture
def client(api):
    return ProxyClient(api)


@pytest.mark.sampled(1)
@under(*PRODUCTS)
async def test_a_restarted_consumer_continues_after_the_record_that_it_has_committed(client, dialect):
    product = PRODUCTS[dialect]
    await client.write("a", "b", "c")
    await client.join(EARLIEST | product.manual_commits)
    await client.commit(product, (await client.records_until("c"))[0])
    await client.delete()
    await client.join(product.manual_commits)
    assert await client.values_until("c") == ["b", "c"]


@pytest.mark.regression
@under(*PRODUCTS)
async def test_a_consumer_with_default_settings_misses_nothing_in_a_failover_and_a_restart(tmp_path, dialect):
    async with group_cluster(tmp_path, proxy_dialect=dialect) as api:
        await api.ready("t", 1, replicas=3)
        client = ProxyClient(api)
        await client.join()
        coordinator = api.coordinator("g")
        client.node = coordinator % 3 + 1
        await client.write("a")
        assert await client.values_until("a") == ["a"]
        await client.write("b")

        await api.cluster.members[coordinator].stop()
        await until(lambda: all(node.image.brokers[coordinator].fenced for node in api.cluster.running_nodes))
        await client.poll(status=404)
        await client.join()
        await client.write("c")
        assert await client.values_until("c") == ["a", "b", "c"]

        if dialect == "pandaproxy":
            await client.post("/offsets")
        await client.delete()
        await client.write("d")
        await client.join()
        await client.write("e")
        assert await client.values_until("e") == ["d", "e"]


@pytest.mark.ci
@pytest.mark.parametrize(
    ("dialect", "values", "commits"),
    [
        ("kraft", "b", []),
        ("confluent", "b", [2]),
        ("karapace", "ab", [2]),
        ("strimzi", "b", [2]),
        ("pandaproxy", "ab", []),
    ],
)
async def test_an_instance_starts_and_commits_as_its_product_does_by_default(client, values, commits):
    await client.write("a")
    await client.join()
    await client.write("b")
    assert await client.values_until("b") == list(values)
    await client.delete()
    await client.join()
    assert [row["offset"] for row in (await client.get("/offsets", PARTITIONS))["offsets"]] == commits


@pytest.mark.long
@under("confluent", "karapace", "strimzi")
async def test_the_routes_for_topics_assignments_and_seeks_work(client, dialect):
    await client.write("a", "b", path="/topics/t/partitions/0")
    assert "t" in await client.send("GET", "/topics")
    partition = {"partition": 0, "leader": 1, "replicas": [{"broker": 1, "leader": True, "in_sync": True}]}
    assert (await client.send("GET", "/topics/t"))["partitions"] == [partition]
    assert await client.send("GET", "/topics/t/partitions") == [partition]
    assert await client.send("GET", "/topics/t/partitions/0") == partition
    assert await client.send("GET", "/topics/t/partitions/0/offsets") == {"beginning_offset": 0, "end_offset": 2}

    await client.join(EARLIEST | {"fetch.min.bytes": 1, "consumer.request.timeout.ms": 30_000})
    await client.records_until("b")
    assigned = {"partitions": [{"t": [0]}]} if dialect == "strimzi" else {}
    assert await client.get("/subscription") == {"topics": ["t"], **assigned}
    await client.delete("/subscription")
    await client.post("/assignments", PARTITIONS)
    if dialect == "strimzi":
        assert await client.get("/subscription") == {"topics": ["t"], **assigned}
    else:
        assert await client.get("/assignments") == PARTITIONS

    await client.post("/positions", {"offsets": [PARTITION | {"offset": 1}]})
    assert await client.values_until("b") == ["b"]
    await client.post("/positions/beginning", PARTITIONS)
    assert await client.values_until("b") == ["a", "b"]
    await client.write("c")
    await client.post("/positions/end", PARTITIONS)
    assert await client.poll() == []
    await client.delete()


@pytest.mark.long
@under("pandaproxy")
async def test_a_client_of_pandaproxy_reads_without_a_group(client):
    await client.write("a", partition=0)
    assert await client.send("GET", "/brokers") == {"brokers": [1]}
    assert await client.send("GET", "/topics") == ["t"]
    path = "/topics/t/partitions/0/records?offset=0&timeout=1000&max_bytes=100000"
    assert await client.send("GET", path, accept=client.records_type) == [
        PARTITION | {"key": None, "value": "a", "offset": 0}
    ]


@pytest.mark.long
@pytest.mark.parametrize(
    ("dialect", "path", "body", "status", "commits"),
    [
        ("kraft", "/offsets", {}, 204, [1]),
        ("kraft", "/offsets", {"offsets": []}, 204, []),
        ("confluent", "/offsets?async=true", None, 200, [1]),
        ("karapace", "/offsets", {}, 204, [1]),
        ("karapace", "/offsets", {"offsets": []}, 204, [1]),
        ("strimzi", "/offsets", {"offsets": []}, 204, []),
        ("strimzi", "/offsets", {"offsets": None}, 400, []),
        ("pandaproxy", "/offsets", {"partitions": []}, 204, [1]),
        ("pandaproxy", "/offsets", {"partitions": [], "offsets": []}, 400, []),
    ],
)
async def test_a_commit_without_offsets_covers_what_it_covers_at_the_product(client, path, body, status, commits):
    await client.write("a")
    await client.join(EARLIEST | {"auto.commit.enable": False})
    await client.records_until("a")
    await client.post(path, body, status)
    assert [row["offset"] for row in (await client.get("/offsets", PARTITIONS))["offsets"]] == commits


@pytest.mark.ci
@pytest.mark.parametrize(
    ("dialect", "form"), [*((name, "json") for name in PRODUCTS), ("strimzi", "binary"), ("strimzi", "text")]
)
async def test_polled_records_have_the_fields_of_the_product(api, dialect, form):
    client = ProxyClient(api, form=form)
    has_headers = PRODUCTS[dialect].has_headers
    await client.write("YQ==", key="aw==", timestamp=1234, headers=HEADERS if has_headers else [{"name": "shop"}])
    await client.write("Yg==", timestamp=1235)
    await client.join(EARLIEST)
    first = PARTITION | {"key": "aw==", "value": "YQ==", "offset": 0}
    second = PARTITION | {"key": None, "value": "Yg==", "offset": 1}
    if has_headers:
        first |= {"timestamp": 1234, "headers": HEADERS}
        second |= {"timestamp": 1235}
    assert await client.records_until("Yg==") == [first, second]


@pytest.mark.long
@under("karapace")
@pytest.mark.parametrize(("form", "stored_key"), [("avro", "\x04ü"), ("jsonschema", '"ü"')])
async def test_records_with_a_schema_have_headers_and_one_spelling_of_a_key(api, form, stored_key):
    client = ProxyClient(api, form=form)
    body = dict.fromkeys(("key_schema", "value_schema"), '{"type":"string"}')
    body["records"] = [{"key": "ü", "value": "a", "headers": HEADERS}]
    await client.send("POST", "/topics/t", body, content_type=client.records_type)
    await client.join()
    assert [(record["key"], record["headers"]) for record in await client.records_until("a")] == [("ü", HEADERS)]
    (stored,) = (await api.fetch(query="offset=0&format=binary")).body["records"]
    assert base64.b64decode(stored["key"]["data"])[5:].decode() == stored_key


@pytest.mark.long
@under("strimzi")
async def test_a_record_that_is_no_text_is_reported_and_not_skipped(api):
    await ProxyClient(api, form="binary").write("YQ==", "/w==")
    client = ProxyClient(api, form="text")
    await client.join(EARLIEST)
    assert await client.values_until("a") == ["a"]
    assert (await client.poll(status=422))["offset"] == 1


@pytest.mark.ci
@under("strimzi")
@pytest.mark.parametrize(("content_type", "own"), [("application/json", {}), (V2, {"rebalance.timeout.ms": 9000})])
async def test_an_instance_that_was_written_for_kraft_keeps_krafts_rules(api, client, content_type, own):
    await client.write("a", "b")
    await client.join(EARLIEST | own, content_type)
    assert "timestamp" not in (await client.records_until("b"))[0]
    await client.post("/offsets", {"offsets": [PARTITION | {"offset": 0}]})
    await client.delete()
    assert await api.committed("g") == {("t", 0): 1}


@pytest.mark.sampled(1)
@under("kraft", "karapace")
async def test_a_request_for_another_product_is_refused_with_the_setting(api, client):
    await client.join()
    for error, needed in [
        (await client.send("POST", "/consumers/g", {"enable.auto.commit": False}, status=422), "strimzi"),
        (await client.send("POST", "/consumers/g", {"format": "text"}, status=422), "strimzi"),
        (await ProxyClient(api, form="text").poll(status=406), "strimzi"),
        (await client.post("/offsets", {"partitions": []}, 400), "pandaproxy"),
        (await client.post("/offsets?async=true", None, 400), "confluent"),
    ]:
        assert f"http.proxy.dialect={needed}," in error["message"]


def notices(api):
    reporter = api.cluster.running_nodes[0].reporter
    findings = reporter.health(reporter.survey()).findings
    return [text for condition, text, _ in findings if condition is Condition.GROUP_NOT_COMMITTED]


@pytest.mark.ci
@under("kraft")
async def test_health_names_only_the_group_that_seems_to_rely_on_automatic_commits(api):
    await ProxyClient(api).write("a")
    for group in ("idle", "commits", "opts-out", "plain", "billing"):
        client = ProxyClient(api, group)
        settings = {"auto.commit.enable": False} if group == "opts-out" else {}
        await client.join(EARLIEST | settings, "application/json" if group == "plain" else V2)
        if group != "idle":
            await client.records_until("a")
        if group == "commits":
            await client.post("/offsets")
        assert notices(api) == []
        await client.delete()
    (notice,) = notices(api)
    assert all(words in notice for words in ("group 'billing'", "http.proxy.dialect", "auto.commit.enable"))


@pytest.mark.long
@under("kraft")
async def test_health_names_the_group_of_an_instance_that_has_expired_without_a_commit(api, client):
    await client.write("a")
    await client.join(EARLIEST | {"consumer.instance.timeout.ms": 2000})
    await client.records_until("a")
    await until(lambda: notices(api))
    assert "group 'g'" in notices(api)[0]
