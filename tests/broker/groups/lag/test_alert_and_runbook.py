"""A real consumer is stuck in one of 12 partitions: the alert fires, outlasts the coordinator, and the runbook ends it.

The group's timeout is 4 s instead of 15 minutes. Prometheus' rule tests get the nodes' real scrapes, as if 30 s had
passed between each two.
"""

import contextlib
import json
import os
import re
import subprocess
import sys
import threading
import time
import urllib.request
from pathlib import Path
from types import SimpleNamespace

import pytest
from confluent_kafka import Consumer, TopicPartition

from kraft_log import Message, testing
from tests.api.http.harness.rule_tests import RULES, run_promtool
from tests.waiting import wait_until

RUNBOOK = (RULES.parents[1] / "consumer-lag.md").read_text().partition("## A stuck consumer")[2]
STUCK = 'kraft_consumer_group_stuck_partitions{consumergroup="billing",topic="orders"}'
NOTICE = "group 'billing' is stuck in orders-7 at offset 666:"


@contextlib.contextmanager
def billing(cluster, protocol, processed):
    """Run a consumer with automatic commits that retries a bad record for ever, and reads the other partitions."""
    settings = {"group.id": "billing", "group.protocol": protocol, "auto.offset.reset": "earliest", "log_level": 0}
    settings |= {"enable.auto.offset.store": False, "auto.commit.interval.ms": 200}
    consumer = Consumer(settings | {"bootstrap.servers": cluster.bootstrap_servers})
    ends = threading.Event()

    def consume():
        while not ends.is_set():
            if (record := consumer.poll(0.1)) is None or record.error():
                continue
            if record.value() == b"bad":
                consumer.pause([TopicPartition("orders", record.partition())])
            else:
                processed.add(record.value())
                consumer.store_offsets(record)

    consumer.subscribe(["orders"])
    thread = threading.Thread(target=consume)
    thread.start()
    try:
        yield
    finally:
        ends.set()
        thread.join()
        consumer.close()


def shell(cluster, command):
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    environment = os.environ | {"PATH": path, "KRAFT_BOOTSTRAP_SERVER": cluster.http_servers}
    ended = subprocess.run(["bash", "-ec", command], env=environment, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout + ended.stderr


def scrape(nodes):
    """Return the series about stuck groups, with the labels that Prometheus adds."""
    series = {}
    for node in nodes:
        with urllib.request.urlopen(f"{node.http_url}/metrics") as response:
            for line in response.read().decode().splitlines():
                if line.startswith("kraft_") and "stuck" in line:
                    name, value = line.rsplit(" ", 1)
                    series[name.replace("}", f',job="c",instance="{node.node_id}"}}')] = value
    return series


def is_reported(scraped):
    return any(name.startswith(STUCK[:-1]) for name in scraped)


def check_alert(folder, scrapes, firing):
    """Check for each index of a scrape in `firing` whether the alert fires then, and that no notice alert ever does."""
    names = {name for scraped in scrapes for name in scraped}
    rows = [{"series": name, "values": " ".join(one.get(name, "stale") for one in scrapes)} for name in names]
    alerts = 'group by (alertname, consumergroup) (ALERTS{alertstate="firing", alertname!="KraftClusterAbsent"})'
    sample = {"labels": '{alertname="KraftConsumerStuck",consumergroup="billing"}', "value": 1}
    checks = [
        {"expr": alerts, "eval_time": f"{30 * at}s", "exp_samples": [sample] * fires} for at, fires in firing.items()
    ]
    run_promtool(folder, SimpleNamespace(input_series=lambda: rows), checks)


@pytest.mark.parametrize(
    "protocol",
    [pytest.param("classic", marks=pytest.mark.regression), pytest.param("consumer", marks=pytest.mark.long)],
)
def test_the_alert_fires_until_the_runbook_has_skipped_the_record(tmp_path, protocol):
    describe, look, skip = re.findall(r"```sh\n(.*?)```", RUNBOOK, re.DOTALL)
    processed = set()
    with testing.cluster(3, settings={"offsets.topic.num.partitions": 3}) as cluster, cluster.client() as client:
        cluster.create_topic("orders", partitions=12)
        for partition in range(12):
            values = [*(b"%d" % number for number in range(666)), b"bad", b"after"] if partition == 7 else [b"x"]
            client.send_many("orders", [Message(value, partition=partition) for value in values])
        shell(cluster, "kraft group config billing -c consumer.stuck.timeout.ms=4s")
        scrapes = [scrape(cluster.nodes)]

        def notices():
            with urllib.request.urlopen(f"{cluster.http_url}/v3/clusters/-/health") as response:
                return response.read().decode()

        def row():
            return client.api.get_consumer_lag("billing", "orders", 7)

        with billing(cluster, protocol, processed):
            wait_until(lambda: is_reported(scrape(cluster.nodes)), "a metric names the group")
            scrapes.append(scrape(cluster.nodes))
            assert row()["current_offset"] == 666
            stuck_s = time.monotonic()
            first_id = client.api.get_consumer_group("billing")["coordinator_id"]
            cluster.kill(first_id)
            others = [node for node in cluster.nodes if node.node_id != first_id]
            scrapes.append(scrape(others))
            wait_until(lambda: is_reported(scrape(others)), "the next coordinator names the group")
            scrapes += [scrape(others)] * 8
            wait_until(lambda: row()["stalled_ms"] is not None, "the partition's leader responds")
            since_ms = 1000 * (time.monotonic() - stuck_s)
            assert row()["stalled_ms"] >= 3_000 + since_ms, "the next coordinator continues the time"
            cluster.start(first_id)
            wait_until(lambda: NOTICE in notices(), "health has the notice")
            assert NOTICE in shell(cluster, "kraft status || true")
            assert "Group 'billing' is stuck in orders-7 at offset 666." in shell(cluster, describe)
            assert json.loads(shell(cluster, look).splitlines()[0])["value"] == "bad"
        shell(cluster, skip)
        with billing(cluster, protocol, processed):
            wait_until(lambda: b"after" in processed and row()["lag"] == 0, "the group passes the record")
            wait_until(lambda: "is stuck" not in notices(), "the notice ends")
            scrapes += [scrape(cluster.nodes)] * 9
    check_alert(tmp_path, scrapes, {0: False} | dict.fromkeys(range(1, 11), True) | {19: False})
