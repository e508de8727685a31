"""Declares the metrics of disks and of remote storage, as a part of `declarations.py`."""

from typing import Final

from api.http.metrics.metric import Kind, Metric

OF_STORAGE: Final = {
    "Disks": [
        Metric("kraft_log_directory_size_bytes", Kind.GAUGE, "Size of the file system.", ["path"]),
        Metric("kraft_log_directory_free_bytes", Kind.GAUGE, "Space that is left for records.", ["path"]),
        Metric(
            "kraft_log_directory_slow",
            Kind.GAUGE,
            "1 after fsyncs have taken over 0.5 s for 10 s, until the disk recovers.",
            ["path"],
            page="docs/operate/disk-failures.md#disk-slow",
        ),
        Metric(
            "kraft_log_directory_repairs_total",
            Kind.COUNTER,
            "Damaged ranges that were repaired, in place or by a copy of the whole log.",
            ["path"],
            page="docs/operate/damage.md#find-the-runbook",
        ),
        Metric(
            "kraft_log_directory_scrub_age_seconds",
            Kind.GAUGE,
            "Time since the last pass of the scrub has ended, or since the first has begun. It is 0 before that.",
            ["path"],
            page="docs/operate/damage.md#the-scrub",
        ),
        Metric(
            "kraft_log_directory_set_aside_bytes",
            Kind.GAUGE,
            "Bytes of records that are set aside until an operator deletes them.",
            ["path"],
            page="docs/operate/set-aside-records.md",
        ),
        Metric(
            "kraft_log_directory_producer_bytes",
            Kind.GAUGE,
            "Memory of the idempotent producers, whose budget is `log.dir.producer.memory.bytes`.",
            ["path"],
            page="docs/reference/guarantees.md#how-long-producers-are-remembered",
        ),
        Metric(
            "kraft_log_directory_forgotten_producer_age_seconds",
            Kind.GAUGE,
            "How long the producers that were last forgotten for lack of memory had been idle. Absent while none is "
            "forgotten early.",
            ["path"],
            page="docs/reference/guarantees.md#how-long-producers-are-remembered",
        ),
        Metric("kraft_log_sync_seconds", Kind.HISTOGRAM, "Latency of fsyncs and of redo log writes."),
        Metric(
            "kraft_redo_log_size_bytes",
            Kind.GAUGE,
            "Size of the redo log, or 0 while the log directory uses none.",
            ["path"],
            page="docs/reference/node-files.md#the-redo-log",
        ),
        Metric(
            "kraft_redo_log_used_bytes",
            Kind.GAUGE,
            "The part of the redo log that waits for fsyncs of partition files.",
            ["path"],
            page="docs/operate/sizing.md#disk-speed-fsync-latency-and-iops",
        ),
    ],
    "Tiered storage": [
        Metric(
            "kafka_server_brokertopicmetrics_remotelogsizebytes",
            Kind.GAUGE,
            "Bytes in remote storage, of the partitions led here.",
            ["topic"],
        ),
        Metric(
            "kafka_server_brokertopicmetrics_remotecopylagbytes",
            Kind.GAUGE,
            "Bytes not yet uploaded, of the partitions led here.",
            ["topic"],
        ),
        Metric("kafka_server_brokertopicmetrics_remotecopybytes_total", Kind.COUNTER, "Bytes of batches uploaded."),
        Metric("kafka_server_brokertopicmetrics_remotecopyerrors_total", Kind.COUNTER, "Uploads that failed."),
        Metric(
            "kafka_server_brokertopicmetrics_remotefetchbytes_total",
            Kind.COUNTER,
            "Bytes of batches downloaded for readers.",
        ),
        Metric("kafka_server_brokertopicmetrics_remotefetcherrors_total", Kind.COUNTER, "Downloads that failed."),
        Metric("kraft_store_in_use", Kind.GAUGE, "1 if remote storage is reachable and belongs to this cluster."),
        Metric(
            "kraft_store_checkpoint_age_seconds",
            Kind.GAUGE,
            "The age of the last checkpoint, which is how much a lost cluster would lose.",
        ),
        Metric("kraft_store_checkpoint_interval_seconds", Kind.GAUGE, "How often a checkpoint is due."),
        Metric(
            "kraft_store_deleted_files_total",
            Kind.COUNTER,
            "Files that this node has deleted because no checkpoint needs them.",
        ),
    ],
}
