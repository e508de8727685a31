"""With a node down, each reading route and command gives the complete result, or fails, or names what it lacks.

The cases come from the tables of routes and commands. Each is read in a healthy cluster and again after the fault. A
result that has changed must say so, except in the fields that report the fault itself or that change with time.
"""

import json
import re
import shlex
from urllib.parse import urlencode

import aiohttp
import pytest

from api.http.routes import routes
from api.http.routing.path_templates import PATH_PARTS
from broker.schemas.worker_process import WorkerProcess
from tests.cli.harness.command_table import all_commands
from tests.simulation.everything.cluster import WholeCluster, http_port_of
from tests.simulation.exceptions.world import exchange_without_process
from tests.simulation.harness.machines.cluster import simulated_cluster
from tests.simulation.queues.expiring import SimulatedWorld, as_client

pytestmark = pytest.mark.regression
ASKED_ID = 1
LOST_ID = 3
PATIENT = aiohttp.ClientTimeout(total=90)
FAULTS = {"a partition is offline": [LOST_ID], "no quorum": [2, LOST_ID]}

PATH_VALUES = {name: part.example for name, part in PATH_PARTS.items()} | {"partition": 2, "schema_id": 1}
QUERIES = {
    "listKafkaBrokers": [{}, {"lag": 1}],
    "getKafkaBroker": [{}, {"lag": 1}],
    "listKafkaAllPartitions": [{}, {"state": "unavailable"}],
}
NOT_COMPARED = re.compile(r"^/(metrics|docs|console|openapi\.json|healthz)|/instances/")
"""The routes that show only the node's own state, or its documentation."""

READING = {
    "acl check": ["alice read orders"],
    "acl enforce": [""],
    "acl list": [""],
    "broker list": [""],
    "cluster version": [""],
    "consume": ["orders -o start:end"],
    "group config": ["billing"],
    "group describe": ["", "billing", "senders", "senders --members", "--state"],
    "group jobs": ["senders"],
    "group list": [""],
    "group retry": ["senders --summary"],
    "partition keep": [""],
    "partition list": ["", "--unavailable", "--under-min-isr"],
    "quorum keep": [""],
    "quorum status": [""],
    "quota list": [""],
    "schedule describe": ["orders cart-17"],
    "schedule list": ["", "orders"],
    "schema get": ["orders-value"],
    "schema list": [""],
    "status": [""],
    "topic config": ["orders"],
    "topic describe": ["orders"],
    "topic list": [""],
    "transaction describe": ["billing-1"],
    "transaction list": ["", "--hanging"],
    "user list": [""],
    "shims kafka-topics": ["--describe --topic orders", "--describe --unavailable-partitions"],
    "shims kafka-consumer-groups": ["--describe --group billing", "--list"],
    "shims kafka-cluster": ["list-endpoints --include-fenced-brokers"],
    "shims kafka-metadata-quorum": ["describe --status"],
}
"""The arguments with which each reading command runs."""
NOT_RUN = {"open", "client-config", "log dirs", "log verify", "log dump", "log export", "doctor", "top"}
"""These read local files, or are reports about faults that need threads, and have their own tests."""

VOLATILE = re.compile(r"_ms$|_ago$|_per_s$|^samples$|^bytes_(in|out)$|_percent$|^memory_|^usable_bytes$|^cursor$")
LIVENESS = re.compile(
    r"leader|fenced|_sync|^is_under_|under_replicated|^under_min|^offline_|epoch$|^followers$|^coordinator|controller|^lag_offsets"
)
"""The fields that report the fault itself."""
CLAIMS_LIVENESS = re.compile(r"'(leader|leader_id|controller_id)': \d|'is_(fenced|in_sync)'|Leader: \d|unfenced")
"""What a node without a controller must not say without a warning."""
REPORTS = re.compile(r"/(health|quorum|state)\?|^quorum status|metadata-quorum")
"""The results that are about the fault, and the metadata for backups, which is binary and has the time in it."""
FOLLOW_LEADERS = re.compile(r"--un|/partition-replicas|^shims kafka-(cluster|topics)")
"""The results that rightly change with the leaders, if there is a controller."""
USAGE_ERROR = 2


def test_every_command_that_only_prints_is_listed():
    commands = all_commands()
    printing = {name for name, command in commands.items() if getattr(command, "only_prints", False)}
    assert printing - NOT_RUN - READING.keys() == set()
    assert (NOT_RUN | READING.keys()) - commands.keys() == set()


async def must(world, method, path, body):
    for _ in range(100):
        status, document = await world.ask(method, path, body)
        if status < 500:
            break
        await world.sleep(0.2)
    assert status < 300, (method, path, status, document)
    return document


async def prepare(world):
    """Give each route something to read, with the last partition of `orders` on the node that will be lost."""
    layout = [{"partition_id": index, "broker_ids": [index + 1]} for index in range(3)]
    await must(world, "POST", "/topics", {"topic_name": "orders", "replicas_assignments": layout})
    await world.kraft(*shlex.split("group config senders -c share.auto.offset.reset=earliest"))
    for index in (0, 1, 2, 2):
        await must(world, "POST", f"/topics/orders/partitions/{index}/records", {"value": {"type": "JSON", "data": 1}})
    await world.kraft(*shlex.split("group seek billing --to start -t orders"))
    await must(world, "PUT", "/share-groups/senders", {"topics": ["orders"]})
    for _ in range(4):
        wanted = {"topics": ["orders"], "max_records": 1, "timeout": 3_000}
        (job,) = (await must(world, "POST", "/share-groups/senders/records:acquire", wanted))["records"]
        delayed = {"release": [job["receipt"]], "delay_ms": 43_200_000}
        await must(world, "POST", "/share-groups/senders/records:acknowledge", delayed)
    await world.kraft(*shlex.split("schedule create orders soon --delay 1d --id cart-17"))
    subject = url_of("/subjects/orders-value/versions")
    async with world.session.post(subject, json={"schema": '"int"'}, timeout=PATIENT) as answer:
        assert answer.status == 200, await answer.text()
    await world.sleep(40)


def url_of(path):
    return f"http://127.0.0.1:{http_port_of(ASKED_ID)}{path}"


def reading_paths():
    for route in routes():
        if route.is_write or NOT_COMPARED.search(route.path):
            continue
        groups = ["senders"] if "share-groups" in route.path else ["billing", "senders"]
        usual = [{"offset": "earliest", "timeout": 0}] if route.is_stream else [{}]
        for group in groups:
            for broker_id in (ASKED_ID, LOST_ID):
                values = PATH_VALUES | dict(route.path_values) | {"group": group, "broker_id": broker_id}
                for query in QUERIES.get(
                    route.name, [route.example] if route.example and not route.is_stream else usual
                ):
                    yield f"{route.path.format_map(values)}?{urlencode(query)}"


async def read_all(cluster, world):
    """Return the result of each case, or None if it has failed or has named what it lacks."""
    results = {}
    for path in dict.fromkeys(reading_paths()):
        headers = {"Accept": "application/x-ndjson"} if ":stream" in path else {}
        async with world.session.get(url_of(path), timeout=PATIENT, headers=headers) as answer:
            result = parsed(await answer.read())
        last = result[-1] if isinstance(result, list) and result else result
        says_so = isinstance(last, dict) and (
            last.get("unanswered") or last.get("unanswered_partition_ids") or last.get("is_complete") is False
        )
        assert answer.status != 500, (path, result)
        results[path] = None if answer.status >= 500 or says_so else [answer.status, result]
    for name, lines in READING.items():
        for line in lines:
            finished = await run_command(cluster, name, line)
            has_failed = finished.exit_code in (1, 5) and (finished.stderr or finished.stdout)
            results[f"{name} {line}"] = None if has_failed else [finished.exit_code, parsed(finished.stdout)]
    return results


async def run_command(cluster, name, line):
    options = (
        ["--bootstrap-server", url_of("")] if name.startswith("shims") else ["--format", "json", "--timeout", "10"]
    )
    return await cluster.kraft(*name.split(), *shlex.split(line), *options, at=ASKED_ID)


def parsed(text):
    try:
        return json.loads(text)
    except ValueError:
        try:
            return [json.loads(line) for line in text.splitlines()]
        except ValueError:
            return text


def differences(before, after, ignored, place=""):
    if isinstance(before, dict) and isinstance(after, dict):
        for key in sorted(before.keys() | after.keys()):
            if not any(pattern.search(key) for pattern in ignored):
                yield from differences(before.get(key), after.get(key), ignored, f"{place}.{key}")
    elif isinstance(before, list) and isinstance(after, list) and len(before) == len(after):
        for index, pair in enumerate(zip(before, after, strict=True)):
            yield from differences(*pair, ignored, f"{place}[{index}]")
    elif before != after:
        yield f"{place}: {before!r:.100} -> {after!r:.100}"


async def check_brokers_before_they_are_fenced(world, lost_ids):
    """The lost nodes lead partitions that the asked node follows, so the sum of its lags is unknown."""
    async with world.session.get(url_of(f"/v3/clusters/-/brokers/{ASKED_ID}?lag=1")) as answer:
        broker = await answer.json()
    assert (broker["unanswered"], broker["lag_offsets_total"]) == ([f"broker {lost}" for lost in lost_ids], None)


@pytest.mark.parametrize("fault", FAULTS)
def test_each_result_is_complete_or_fails_or_names_what_it_lacks(fault, monkeypatch):
    monkeypatch.setattr(WorkerProcess, "_exchange", exchange_without_process)

    async def live(cluster):
        world = SimulatedWorld(cluster)
        try:
            await prepare(world)
            before = await read_all(cluster, world)
            for node_id in FAULTS[fault]:
                cluster.kept_down.add(node_id)
                cluster.kill(node_id)
            await check_brokers_before_they_are_fenced(world, FAULTS[fault])
            await world.sleep(20)
            after = await read_all(cluster, world)
        finally:
            await world.session.close()
        assert [case for case, result in before.items() if result is None or result[0] == USAGE_ERROR] == []
        complete = {case: result for case, result in after.items() if result and not REPORTS.search(case)}
        compared = [case for case in complete if fault == "no quorum" or not FOLLOW_LEADERS.search(case)]
        changes = {case: list(differences(before[case], after[case], [VOLATILE, LIVENESS])) for case in compared}
        assert {case: found for case, found in changes.items() if found} == {}
        if fault == "no quorum":
            assert [case for case, result in complete.items() if CLAIMS_LIVENESS.search(repr(result))] == []
        else:
            assert len(complete) > len(after) / 2, "most results do not depend on the lost node"

    async def begin(cluster):
        cluster.heal()
        await cluster.until(cluster.is_ready, "all nodes ready", 20)
        await as_client(cluster, live(cluster))

    with simulated_cluster(1, WholeCluster, nodes_count=3, voters_count=3) as cluster:
        cluster.loop.run_until_complete(begin(cluster))
