"""Metrics and groups of a fake cluster, for `kraft top`."""

import itertools

EVIL = "a\x1b]0;title\x07\nb\x9b31m\u202e"
METRICS = """\
# HELP process_cpu_seconds_total User and system time.
kafka_server_brokertopicmetrics_messagesin_total {records}
kafka_server_brokertopicmetrics_messagesin_total{{topic="orders"}} {records}
kafka_server_brokertopicmetrics_bytesin_total{{topic="orders"}} {records}0
kafka_server_brokertopicmetrics_bytesin_total {records}0
kafka_network_requestmetrics_requests_total{{request="Produce"}} {records}
kafka_network_requestmetrics_requests_total{{request="FetchFollower"}} 99999
kafka_network_requestmetrics_requests_total{{request="Fetch"}} 99999
kraft_http_requests_total 0
kraft_log_directory_free_bytes{{path="/a b\\"}}"}} 2e9
kraft_log_directory_free_bytes{{path="/c"}} 1e9
process_cpu_seconds_total {seconds}
process_resident_memory_bytes 7e7
"""


def serve(cluster, *ports, groups=()):
    """Brokers at these ports, metrics that grow with each request, and groups with a lag each."""
    cluster.replication.brokers.clear()
    for broker_id, port in enumerate(ports, 1):
        cluster.replication.add_broker(broker_id, http={"host": "127.0.0.1", "port": port})
    asked = itertools.count(1)

    def answer(_, target):
        path = target.removeprefix("/v3/clusters/-/consumer-groups")
        if target == "/metrics":
            number = next(asked)
            return 200, METRICS.format(records=1000 * number, seconds=number / 10).encode()
        if path == target:
            return None
        if path:
            lag = {"total_lag": 7, "max_lag": 7, "max_lag_topic_name": "orders", "max_lag_partition_id": 0}
            return 200, lag
        return 200, {
            "data": [{"consumer_group_id": g, "type": "CLASSIC", "state": "EMPTY", "members_count": 0} for g in groups]
        }

    cluster.rules.append(answer)
