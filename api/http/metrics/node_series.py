"""Metrics of this node's process, disks and load, and the cluster-wide metrics that the active controller reports."""

from __future__ import annotations

import asyncio
import resource
import time
from typing import TYPE_CHECKING, Final

from api.http.metrics.exposition import Family, LoopTurns, counter, gauge, histogram, labels_of
from runtime.system.limits import open_files_count, resident_bytes

if TYPE_CHECKING:
    from api.http.metrics.loop_delay import LoopDelay
    from api.http.routing.context import Context
    from broker.node import Node
    from metadata.image import Broker

AT_ONCE: Final = 500


async def controller_families(node: Node, turns: LoopTurns) -> list[Family]:
    """Return the cluster-wide metrics.

    A node that is not the active controller reports its gauges as 0, as in Kafka.
    """
    is_controller, image, leaderless = node.quorum.is_leader, node.image, 0
    families = [
        gauge(
            "kafka_controller_kafkacontroller_activecontrollercount", "1 on the active controller, 0 on other nodes."
        ).add(int(is_controller))
    ]
    if is_controller:
        families += _broker_families([broker for broker in image.brokers.values() if not broker.fenced])
        for topic in image.topics.values():
            for start in range(0, len(topic.partitions), AT_ONCE):
                indexes = range(start, min(start + AT_ONCE, len(topic.partitions)))
                leaderless += sum(image.leader_of(topic, index) is None for index in indexes)
                await turns.pause_if_due()
    return [
        *families,
        gauge("kafka_controller_kafkacontroller_offlinepartitionscount", "Partitions without a leader.").add(
            leaderless
        ),
        counter(
            "kafka_controller_controllerstats_uncleanleaderelections_total",
            "Elections of a leader that may lack records, decided by this node.",
        ).add(node.counts.unclean_elections),
    ]


def _broker_families(in_service: list[Broker]) -> list[Family]:
    info = gauge("kafka_broker_info", "1 for each broker in service, with the address for its followers.")
    for broker in in_service:
        endpoint = broker.listeners.get(broker.replication_listener or "")
        address = "" if endpoint is None else f"{endpoint.host}:{endpoint.port}"
        info.add(1, labels_of(id=str(broker.broker_id), address=address))
    return [gauge("kafka_brokers", "Brokers in service.").add(len(in_service)), info]


async def node_families(context: Context, loop_delay: LoopDelay) -> list[Family]:
    """Return the metrics of this process and its disks."""
    node = context.node
    open_files, memory_bytes = await asyncio.to_thread(_process_state)
    free, total = (
        gauge("kraft_log_directory_free_bytes", "Space that is left for records."),
        gauge("kraft_log_directory_size_bytes", "Size of the file system."),
    )
    set_aside = gauge("kraft_log_directory_set_aside_bytes", "Records that only an operator deletes.")
    slow = gauge("kraft_log_directory_slow", "1 from 10 s of syncs over 0.5 s until the disk counts as well again.")
    redo_used, redo_size = (
        gauge("kraft_redo_log_used_bytes", "The part of the redo log that waits for the syncs of partition files."),
        gauge("kraft_redo_log_size_bytes", "Size of the redo log, or 0 while the log directory uses none."),
    )
    unmet = gauge("kraft_setting_not_enforced", "1 for each setting that forbids what this node allows.")
    for key in sorted({text.split()[0].partition("=")[0] for text in node.config.unmet_prohibitions}):
        unmet.add(1, labels_of(setting=key))
    for directory in node.directory_states():
        if not directory.is_offline and directory.total_bytes >= 0:
            labels = labels_of(path=directory.path)
            free.add(directory.usable_bytes, labels)
            total.add(directory.total_bytes, labels)
            set_aside.add(directory.set_aside_bytes, labels)
            slow.add(int(directory.is_slow), labels)
            redo_used.add(directory.redo_used_bytes, labels)
            redo_size.add(directory.redo_capacity_bytes, labels)
    return [
        free,
        total,
        set_aside,
        slow,
        redo_used,
        redo_size,
        histogram("kraft_log_sync_seconds", "How long syncs and writes of the redo log took.", node.counts.log_syncs),
        histogram("kraft_event_loop_delay_seconds", "How late the event loop ran a timer.", loop_delay.delays),
        gauge("kraft_kafka_held_bytes", "Memory for Kafka requests and answers under way.").add(
            node.counts.request_bytes()
        ),
        gauge("kraft_http_held_bytes", "Memory for HTTP requests and answers under way.").add(
            context.in_flight.held_bytes
        ),
        gauge("kraft_requests_wait_seconds", "How long the oldest Kafka request has waited to be handled.").add(
            max(0.0, node.reporter.requests_wait_ms() / 1000)
        ),
        unmet,
        *_time_families(node),
        gauge("process_open_fds", "Open files and connections.").add(open_files),
        gauge("process_max_fds", "How many the process may have.").add(resource.getrlimit(resource.RLIMIT_NOFILE)[0]),
        gauge("process_resident_memory_bytes", "Memory in use.").add(memory_bytes),
        counter("process_cpu_seconds_total", "User and system time.").add(time.process_time()),
    ]


def _time_families(node: Node) -> list[Family]:
    start = gauge("kraft_node_start_time_seconds", "When the node started, in seconds since 1970.")
    expiry = gauge("kraft_certificate_expiry_time_seconds", "When the certificate in use or its authority expires.")
    for link, end_s in node.counts.certificate_ends_s.items():
        expiry.add(end_s, labels_of(link=link))
    return [start.add(node.started_ms // 1000, labels_of(node_id=str(node.broker_id))), expiry]


def _process_state() -> tuple[int, int]:
    """Return the number of open files and the resident memory in bytes.

    It runs in a thread, because counting is slow.
    """
    return open_files_count(), resident_bytes()
