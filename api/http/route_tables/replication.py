"""Declares the routes that show and change where replicas are, which broker leads, and how fast replicas are copied."""

from api.http.access.needs import (
    ALTER_CLUSTER,
    ALTER_CONFIGS,
    DESCRIBE_CLUSTER,
    DESCRIBE_CONFIGS,
    SEE_TOPICS,
    WRITE_ANY_TOPIC,
)
from api.http.cluster import elections, reassignments, replica_comparisons, replication_throttle
from api.http.routing.path_templates import CLUSTER, PARTITION, TOPIC
from api.http.routing.route import Route, SecondCopy
from api.http.topics import partition_listing
from api.http.topics.partition_resources import PartitionDataList
from api.http.writes import producer_ids


def routes() -> list[Route]:
    return [*_cluster_wide(), *_reassignments(), *_throttle()]


def _cluster_wide() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/partitions",
            partition_listing.list_partitions,
            needs=SEE_TOPICS,
            name="listKafkaAllPartitions",
            summary="List the partitions of all topics, in pages.",
            query=partition_listing.PartitionQuery,
            answers={200: PartitionDataList},
        ),
        Route(
            "POST",
            CLUSTER + "/producers",
            producer_ids.post_producers,
            needs=WRITE_ANY_TOPIC,
            name="createProducer",
            second_copy=SecondCopy.HARMLESS,
            summary="Get the id and epoch of an idempotent producer, or raise its epoch.",
            about="Sequences start at 0 with each epoch, and records of older epochs are refused.",
            body=producer_ids.KnownProducer,
            body_is_optional=True,
            example={},
            answers={200: producer_ids.ProducerData},
        ),
        Route(
            "POST",
            CLUSTER + "/partitions:elect-leaders",
            elections.post_elect_leaders,
            needs=ALTER_CLUSTER,
            name="electKafkaLeaders",
            second_copy=SecondCopy.HARMLESS,
            summary="Elect the leaders of partitions: by default their preferred leaders.",
            body=elections.Election,
            body_is_optional=True,
            example={"partitions": [{"topic_name": "orders", "partition_id": 0}]},
            answers={207: elections.ElectionOutcomes},
        ),
        Route(
            "POST",
            PARTITION + "/replicas:compare",
            replica_comparisons.post_compare,
            needs=ALTER_CLUSTER,
            name="compareReplicas",
            second_copy=SecondCopy.HARMLESS,
            summary="Find out whether the in-sync replicas of a partition have the same records.",
            about="Each replica reads its whole log. Repeat the request at the same node while the verdict is "
            "`running`. In a compacted log, the last value of each key counts.",
            answers={200: replica_comparisons.ReplicaComparisonData},
        ),
        Route(
            "POST",
            CLUSTER + "/partitions:reassign",
            reassignments.post_reassign,
            needs=ALTER_CLUSTER,
            name="updateKafkaReassignments",
            second_copy=SecondCopy.HARMLESS,
            summary="Move many partitions to other brokers, or cancel their moves.",
            body=reassignments.Reassignments,
            example={"reassignments": [{"topic_name": "orders", "partition_id": 0, "replicas": [1]}]},
            answers={207: reassignments.ReassignmentOutcomes},
        ),
    ]


def _reassignments() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/topics/-/partitions/-/reassignment",
            reassignments.list_reassignments,
            needs=DESCRIBE_CLUSTER,
            name="listKafkaAllReassignments",
            summary="List the moves of partitions that are in progress, in pages.",
            query=partition_listing.PageQuery,
            answers={200: reassignments.ReassignmentDataList},
        ),
        Route(
            "GET",
            TOPIC + "/partitions/-/reassignment",
            reassignments.list_reassignments,
            needs=DESCRIBE_CLUSTER,
            name="listKafkaReassignmentsByTopic",
            summary="List the moves of a topic's partitions that are in progress, in pages.",
            query=partition_listing.PageQuery,
            answers={200: reassignments.ReassignmentDataList},
        ),
        Route(
            "GET",
            PARTITION + "/reassignment",
            reassignments.get_reassignment,
            needs=DESCRIBE_CLUSTER,
            name="getKafkaReassignment",
            summary="Show the progress of a partition's move.",
            answers={200: reassignments.ReassignmentData},
            errors={404: "the partition is not being moved"},
        ),
        Route(
            "PUT",
            PARTITION + "/reassignment",
            reassignments.put_reassignment,
            needs=ALTER_CLUSTER,
            name="updateKafkaReassignment",
            second_copy=SecondCopy.HARMLESS,
            summary="Move a partition to other brokers, while clients write and read it.",
            body=reassignments.NewReplicas,
            example={"replicas": [1]},
            answers={202: reassignments.ReassignmentData},
        ),
        Route(
            "DELETE",
            PARTITION + "/reassignment",
            reassignments.delete_reassignment,
            needs=ALTER_CLUSTER,
            name="deleteKafkaReassignment",
            second_copy=SecondCopy.FINDS_IT_DONE,
            summary="Cancel the move of a partition: it returns to its former replicas.",
            answers={204: None},
            errors={404: "the partition is not being moved"},
        ),
    ]


def _throttle() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/replication-throttle",
            replication_throttle.get_throttle,
            needs=DESCRIBE_CONFIGS,
            name="getKraftReplicationThrottle",
            summary="Show how fast a broker may copy the replicas that move to it.",
            answers={200: replication_throttle.ReplicationThrottleData},
        ),
        Route(
            "PUT",
            CLUSTER + "/replication-throttle",
            replication_throttle.put_throttle,
            needs=ALTER_CONFIGS,
            name="updateKraftReplicationThrottle",
            second_copy=SecondCopy.HARMLESS,
            summary="Limit how fast a broker may copy the replicas that move to it.",
            about="It does not slow down replicas that are in place, so a forgotten throttle does no harm.",
            body=replication_throttle.NewReplicationThrottle,
            example={"bytes_per_s": 50_000_000},
            answers={200: replication_throttle.ReplicationThrottleData},
        ),
    ]
