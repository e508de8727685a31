"""Declares the routes of the v2 API for topics and records."""

from typing import Any, Final

from api.http import v2_topics
from api.http.access.needs import (
    DESCRIBE_TOPIC,
    LOGIN,
    READ_TOPIC,
    SEE_TOPICS,
    WRITE_TOPIC,
    Place,
    topic,
)
from api.http.access.quotas import READS, WRITES
from api.http.cluster import brokers
from api.http.protocol.media import BINARY_V2, JSON, JSON_V2, MSGPACK, PLAIN_V1, PLAIN_V2, WITH_SCHEMA_V2
from api.http.reads import partition_records
from api.http.reads.isolation import IsolationQuery
from api.http.reads.leader_reads import ABOUT_FETCH
from api.http.reads.record_rendering import BinaryFetchedRecordV2, JsonFetchedRecordV2, PackedFetchedRecord
from api.http.routing.paths import ABOUT_LEADER
from api.http.routing.route import Route, SecondCopy
from api.http.writes import request_writes
from api.http.writes.idempotence import ABOUT_HEADERS
from api.http.writes.records_v2 import BinaryRecords, JsonRecords, OffsetsV2, PackedRecords, SchemaRecords
from metadata.access.acls import Operation

TOPIC: Final = "/topics/{topic}"
PARTITION: Final = TOPIC + "/partitions/{partition}"


def in_v2(kind: Any) -> dict[str, Any]:
    """Declare a JSON answer of type `kind`, which is sent as plain JSON or, on request, with v2's media type."""
    return {JSON: kind, PLAIN_V2: kind}


def routes() -> list[Route]:
    return [*_topics(), *_records()]


def _topics() -> list[Route]:
    return [
        Route(
            "GET",
            "/topics",
            v2_topics.list_topics,
            needs=SEE_TOPICS,
            name="listTopicsV2",
            summary="List the names of the topics.",
            answers={200: in_v2(list[str])},
        ),
        Route(
            "GET",
            TOPIC,
            v2_topics.get_topic,
            needs=(*DESCRIBE_TOPIC, topic(Operation.DESCRIBE_CONFIGS, Place.ANSWER)),
            name="getTopicV2",
            summary="Describe a topic with its settings and partitions.",
            answers={200: in_v2(v2_topics.TopicV2)},
        ),
        Route(
            "GET",
            TOPIC + "/partitions",
            v2_topics.list_partitions,
            needs=DESCRIBE_TOPIC,
            name="listPartitionsV2",
            summary="List the partitions of a topic.",
            answers={200: in_v2(list[v2_topics.PartitionV2])},
        ),
        Route(
            "GET",
            PARTITION,
            v2_topics.get_partition,
            needs=DESCRIBE_TOPIC,
            name="getPartitionV2",
            summary="Describe a partition.",
            answers={200: in_v2(v2_topics.PartitionV2)},
        ),
        Route(
            "GET",
            PARTITION + "/offsets",
            v2_topics.get_offsets,
            needs=DESCRIBE_TOPIC,
            name="getPartitionOffsetsV2",
            summary="Return the first and the next offset of a partition.",
            query=IsolationQuery,
            answers={200: in_v2(v2_topics.PartitionOffsetsV2)},
            answer_headers=ABOUT_LEADER,
        ),
        Route(
            "GET",
            "/brokers",
            brokers.list_brokers_v2,
            needs=LOGIN,
            name="listBrokersV2",
            summary="List the ids of the brokers.",
            answers={200: in_v2(brokers.BrokersV2)},
        ),
    ]


def _records() -> list[Route]:
    in_json = dict.fromkeys((JSON_V2, JSON, PLAIN_V2, PLAIN_V1), JsonRecords)
    return [
        *(
            Route(
                "POST",
                path,
                v2_topics.post_records,
                needs=WRITE_TOPIC,
                name=name,
                summary=f"Write records to a {what}.",
                about="If only some of them fail, the answer is 200, and each of these has an `error_code`.",
                query=request_writes.ProduceQuery,
                headers=ABOUT_HEADERS,
                second_copy=SecondCopy.RECOGNIZED_BY_ID,
                body={
                    **in_json,
                    BINARY_V2: BinaryRecords,
                    **dict.fromkeys(WITH_SCHEMA_V2, SchemaRecords),
                    MSGPACK: PackedRecords,
                },
                example={"records": [{"key": "k", "value": {"n": 1}}]},
                answers={200: in_v2(OffsetsV2)},
                answer_headers=ABOUT_LEADER,
                errors={412: "the partition does not end at `expected_offset`"},
                quota=WRITES,
            )
            for path, name, what in (
                (TOPIC, "produceRecordsV2", "topic"),
                (PARTITION, "produceRecordsToPartitionV2", "partition"),
            )
        ),
        Route(
            "GET",
            PARTITION + "/records",
            v2_topics.get_records,
            needs=READ_TOPIC,
            name="fetchRecordsV2",
            summary="Read records of a partition.",
            about="Continue at the offset in the header `Stream-Next-Offset`.",
            query=partition_records.ReadQuery,
            answer_headers=ABOUT_FETCH,
            answers={
                200: {
                    JSON_V2: list[JsonFetchedRecordV2],
                    BINARY_V2: list[BinaryFetchedRecordV2],
                    **dict.fromkeys(WITH_SCHEMA_V2, list[JsonFetchedRecordV2]),
                    MSGPACK: list[PackedFetchedRecord],
                }
            },
            errors={
                416: "the partition does not have the offset: `earliest_offset` and `latest_offset` are its bounds",
                422: f"the next record is not JSON: read it with `Accept: {BINARY_V2}`, or continue at `next_offset`",
            },
            quota=READS,
        ),
    ]
