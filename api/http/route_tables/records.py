"""Declares the routes that write, read, stream and delete records."""

from typing import Any, Final

from api.http.access.needs import DELETE_TOPIC, DESCRIBE_TOPIC, READ_TOPIC, WRITE_ATOMICALLY, WRITE_TOPIC
from api.http.access.quotas import READS, WRITES
from api.http.atomic import atomic_batches, bodies
from api.http.protocol.media import EVENT_STREAM, JSON, MSGPACK, NDJSON, OCTET_STREAM, RECORD_BATCH
from api.http.reads import consume, partition_records, record_rendering
from api.http.reads.leader_reads import ABOUT_FETCH
from api.http.routing.path_templates import CLUSTER, PARTITION, TOPIC
from api.http.routing.paths import ABOUT_LEADER, ABOUT_TOPIC_ID
from api.http.routing.route import Route, SecondCopy
from api.http.schemas import schemas_by_id
from api.http.streams import events, stream
from api.http.topics import partitions, record_deletion
from api.http.writes import (
    encoded_documents,
    records,
    records_batch,
    records_v2,
    records_v3,
    request_writes,
    webhook,
    webhook_query,
)
from api.http.writes.idempotence import ABOUT_HEADERS

_RECORD: Final = {"key": {"type": "STRING", "data": "k"}, "value": {"type": "JSON", "data": {"n": 1}}}
_BODIES: Final = {
    JSON: records_v3.ProduceRequest,
    NDJSON: Any,
    MSGPACK: records_v2.PackedRecords,
    OCTET_STREAM: bytes,
    RECORD_BATCH: bytes,
}
_RECEIPTS: Final = records_v3.ProduceResponse | records_v2.OffsetsV2 | records.RecordBatchResponse
_ABOUT_BODIES: Final = """\
| body | writes |
|---|---|
| `application/json` | a record; or several one after another, each with a line in the answer, while the body goes on |
| `application/octet-stream` | one record, whose value are these bytes |
| `application/x-ndjson` | a record for each line, which is its value |
| `application/msgpack` | records without base64 |
| `application/vnd.kafka.recordbatch` | Kafka's record batches as they are, to one partition |"""
_PRODUCE_ERRORS: Final = {
    409: "the producer's sequence is not the next one, or the records were written too long ago to know their offset",
    412: "the partition does not end at `expected_offset`",
    413: "a record is above the topic's `max.message.bytes`, or the body above `http.body.max.bytes`",
    422: "the body has no records, or too many; or a key or value does not fit its schema",
}
_READ_ERRORS: Final = {
    416: "the partition does not have the offset: `earliest_offset` and `latest_offset` are its bounds",
    422: "the next record does not fit the `format`: continue at `next_offset`",
}
_STREAM: Final = record_rendering.FetchedRecord | events.StreamEvent


def routes() -> list[Route]:
    return [*_writes(), *_webhook(), *_reads(), _atomic_batch(), *_streams(), _schema(), _encoding(), *_log_bounds()]


def _writes() -> list[Route]:
    return [
        Route(
            "POST",
            TOPIC + "/records:batch",
            records_batch.post_records_batch,
            needs=WRITE_TOPIC,
            name="produceRecordsBatch",
            second_copy=SecondCopy.RECOGNIZED_BY_ID,
            summary="Write many records, each with its own outcome.",
            query=request_writes.ProduceQuery,
            headers=ABOUT_HEADERS,
            body=records_v3.ProduceBatchRequest,
            example={"entries": [{"id": "1", **_RECORD}, {"id": "2", "value": {"type": "STRING", "data": "text"}}]},
            answers={207: records_v3.ProduceBatchResponse},
            answer_headers=ABOUT_LEADER,
            errors=_PRODUCE_ERRORS,
            quota=WRITES,
        ),
        Route(
            "POST",
            PARTITION + "/records",
            records.post_to_partition,
            needs=WRITE_TOPIC,
            name="produceRecordToPartition",
            second_copy=SecondCopy.RECOGNIZED_BY_ID,
            summary="Write one or more records to a partition.",
            about=_ABOUT_BODIES,
            query=records.PartitionProduceQuery,
            headers=ABOUT_HEADERS,
            body=_BODIES,
            example=_RECORD,
            answers={200: _RECEIPTS},
            answer_headers=ABOUT_LEADER,
            errors=_PRODUCE_ERRORS,
            quota=WRITES,
        ),
        Route(
            "POST",
            TOPIC + "/records",
            records.post_to_topic,
            needs=WRITE_TOPIC,
            name="produceRecord",
            second_copy=SecondCopy.RECOGNIZED_BY_ID,
            summary="Write one or more records to a topic.",
            about=_ABOUT_BODIES,
            query=records.TopicProduceQuery,
            headers=ABOUT_HEADERS,
            body=_BODIES,
            example=_RECORD,
            answers={200: _RECEIPTS},
            answer_headers=ABOUT_LEADER,
            errors=_PRODUCE_ERRORS,
            quota=WRITES,
        ),
    ]


def _webhook() -> list[Route]:
    store = Route(
        "POST",
        TOPIC + "/webhook",
        webhook.post_webhook,
        needs=WRITE_TOPIC,
        name="produceKraftWebhook",
        second_copy=SecondCopy.ACTS_AGAIN,
        summary="Store a body of any type as one record, byte for byte.",
        about="The record has the request's `content-type` and `content-encoding`, and the `headers` that you name.",
        query=webhook_query.WebhookQuery,
        body={OCTET_STREAM: bytes},
        example={"headers": "X-Signature"},
        answers={200: records_v3.ProduceResponse},
        answer_headers=ABOUT_LEADER,
        errors={413: _PRODUCE_ERRORS[413]},
        quota=WRITES,
    )
    check = Route(
        "GET",
        TOPIC + "/webhook",
        webhook.check_webhook,
        needs=WRITE_TOPIC,
        name="checkKraftWebhook",
        summary="Check a webhook's URL, as senders do before they accept it. Nothing is stored.",
        query=webhook_query.WebhookQuery,
        example={"headers": "X-Signature"},
        answers={200: webhook.WebhookCheck},
        errors={405: "the request has a body or parameters of the sender, so it may be an event, which needs a POST"},
    )
    return [store, check]


def _atomic_batch() -> Route:
    return Route(
        "POST",
        CLUSTER + "/records:batch",
        atomic_batches.post_atomic_batch,
        needs=WRITE_ATOMICALLY,
        name="produceRecordsAtomically",
        second_copy=SecondCopy.RECOGNIZED_BY_ID,
        summary="Write records to any topics, all or none.",
        about="A repeated request writes nothing if it has `writer` and `sequence`, or `offsets`.",
        query=bodies.AtomicQuery,
        body=bodies.AtomicBatchRequest,
        example={"atomic": True, "entries": [{"topic_name": "orders", **_RECORD}]},
        answers={200: bodies.AtomicBatchResponse},
        errors={
            404: "a topic, a partition or the consumer instance does not exist",
            409: "the `sequence` is used up, `from` is not the committed offset, or the instance has lost a partition",
            413: _PRODUCE_ERRORS[413],
            422: "the body has no records, or too many records or partitions",
        },
        quota=WRITES,
    )


def _reads() -> list[Route]:
    return [
        Route(
            "GET",
            PARTITION + "/records",
            partition_records.get_records,
            needs=READ_TOPIC,
            name="fetchRecords",
            summary="Read records of a partition, by offset or by time.",
            about="Continue at `next_offset`, which is also in the header `Stream-Next-Offset`.",
            query=partition_records.RecordsQuery,
            answer_headers=ABOUT_FETCH | ABOUT_TOPIC_ID,
            answers={
                200: {
                    JSON: record_rendering.FetchedRecords,
                    NDJSON: record_rendering.FetchedRecord,
                    MSGPACK: record_rendering.PackedFetchedRecords,
                    RECORD_BATCH: bytes,
                }
            },
            errors=_READ_ERRORS,
            quota=READS,
        ),
        Route(
            "POST",
            PARTITION + "/records:consume",
            consume.post_consume,
            needs=READ_TOPIC,
            name="consumeRecords",
            second_copy=SecondCopy.HARMLESS,
            summary="Read records of several partitions.",
            about="The partition `-` means all partitions. Without a start, reading begins at their ends.",
            query=consume.ConsumeQuery,
            body=consume.ConsumeRequest,
            body_is_optional=True,
            example={"from_beginning": True},
            answer_headers=ABOUT_TOPIC_ID,
            answers={200: {JSON: consume.ConsumeResponse, MSGPACK: consume.PackedConsumeResponse}},
            errors=_READ_ERRORS,
            path_values={"partition": "-"},
            quota=READS,
        ),
    ]


def _streams() -> list[Route]:
    return [
        Route(
            "GET",
            path + "/records:stream",
            stream.get_stream,
            needs=READ_TOPIC,
            name=name,
            summary=f"Follow or search the records of a {what}.",
            about="Sends records as they are written, as Server-Sent Events or as lines of JSON.",
            query=stream.StreamQuery,
            example={"offset": "earliest", "timeout": 0},
            headers={
                events.LAST_EVENT_ID: "The `id` of the last event that the client has: the stream continues there."
            },
            answer_headers=ABOUT_TOPIC_ID,
            answers={200: {EVENT_STREAM: _STREAM, NDJSON: _STREAM}},
            errors={416: _READ_ERRORS[416]},
            quota=READS,
            is_stream=True,
        )
        for path, name, what in ((TOPIC, "streamRecords", "topic"), (PARTITION, "streamPartitionRecords", "partition"))
    ]


def _schema() -> Route:
    return Route(
        "GET",
        TOPIC + "/schemas/{schema_id}",
        schemas_by_id.get_record_schema,
        needs=READ_TOPIC,
        name="getKraftRecordSchema",
        summary="Get the schema that a record names, and all schemas that it refers to.",
        answers={200: schemas_by_id.RecordSchema},
        errors={
            404: "the topic or the schema does not exist",
            502: "the registry of `schema.registry.url` cannot be reached, or refuses the node",
        },
    )


def _encoding() -> Route:
    return Route(
        "POST",
        TOPIC + "/records:encode",
        encoded_documents.post_encode,
        needs=WRITE_TOPIC,
        name="encodeKraftRecords",
        second_copy=SecondCopy.HARMLESS,
        summary="Encode JSON by a schema, without writing it.",
        body=encoded_documents.EncodeRequest,
        example={"documents": ["eyJpZCI6MX0="]},
        answers={200: encoded_documents.EncodeResponse},
        errors={422: "the schema does not exist"},
    )


def _log_bounds() -> list[Route]:
    return [
        Route(
            "POST",
            PARTITION + "/records:trim",
            record_deletion.post_trim,
            needs=DELETE_TOPIC,
            name="trimKafkaPartition",
            second_copy=SecondCopy.RESOLVES_AGAIN,
            summary="Delete the oldest records of a partition.",
            about="Deletes the records below `before_offset`, or all records if `before_offset` is null.",
            body=record_deletion.Trim,
            example={"before_offset": None},
            answers={200: record_deletion.TrimmedPartition},
            answer_headers=ABOUT_LEADER,
            errors={416: "`before_offset` is beyond the records that can be read"},
        ),
        Route(
            "GET",
            PARTITION + "/offset",
            partitions.get_offset,
            needs=DESCRIBE_TOPIC,
            name="listKafkaPartitionOffsets",
            summary="Show the earliest and the latest offset of a partition, or the first offset from a time on.",
            query=partitions.OffsetQuery,
            answers={200: partitions.PartitionWithOffsetsData},
            answer_headers=ABOUT_LEADER,
        ),
    ]
