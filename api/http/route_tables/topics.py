"""Declares the routes for topics, their settings and their partitions."""

from api.http.access.needs import (
    ALTER_TOPIC,
    ALTER_TOPIC_CONFIGS,
    CREATE_TOPIC,
    DELETE_TOPIC,
    DESCRIBE_TOPIC,
    DESCRIBE_TOPIC_CONFIGS,
    SEE_TOPIC_CONFIGS,
    SEE_TOPICS,
)
from api.http.protocol.config_changes import AlteredConfigs, ConfigValue
from api.http.routing.path_templates import CLUSTER, PARTITION, TOPIC
from api.http.routing.paths import ABOUT_LEADER
from api.http.routing.route import Route, SecondCopy
from api.http.topics import partition_resources, partitions, topic_configs, topics


def routes() -> list[Route]:
    return [*_topics(), *_configs(), *_partitions()]


def _topics() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/topics",
            topics.list_topics,
            needs=SEE_TOPICS,
            name="listKafkaTopics",
            summary="List the topics.",
            query=topics.TopicQuery,
            answers={200: topics.TopicDataList},
        ),
        Route(
            "POST",
            CLUSTER + "/topics",
            topics.create_topic,
            needs=CREATE_TOPIC,
            name="createKafkaTopic",
            second_copy=SecondCopy.FINDS_IT_DONE,
            summary="Create a topic.",
            about="With `validate_only`, the node only checks the request and says what it would create.",
            body=topics.NewTopic,
            example={
                "topic_name": "payments",
                "partitions_count": 3,
                "configs": [{"name": "retention.ms", "value": "3600000"}],
            },
            answers={201: topics.TopicData, 200: topics.TopicData},
            answer_headers={"Location": "Of a new topic: its address."},
        ),
        Route(
            "GET",
            TOPIC,
            topics.get_topic,
            needs=DESCRIBE_TOPIC,
            name="getKafkaTopic",
            summary="Describe a topic.",
            query=topics.TopicQuery,
            answers={200: topics.TopicData},
        ),
        Route(
            "PATCH",
            TOPIC,
            topics.grow_topic,
            needs=ALTER_TOPIC,
            name="updatePartitionCountKafkaTopic",
            second_copy=SecondCopy.FINDS_IT_DONE,
            summary="Add partitions to a topic.",
            about="Records with a key may go to another partition from then on.",
            body=topics.GrownTopic,
            example={"partitions_count": 6},
            answers={200: topics.TopicData},
        ),
        Route(
            "DELETE",
            TOPIC,
            topics.delete_topic,
            needs=DELETE_TOPIC,
            name="deleteKafkaTopic",
            second_copy=SecondCopy.FINDS_IT_DONE,
            summary="Delete a topic with its records.",
            query=topics.TopicDeletionQuery,
            answers={204: None},
        ),
    ]


def _configs() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/topics/-/configs",
            topic_configs.list_all_configs,
            needs=SEE_TOPIC_CONFIGS,
            name="listKafkaAllTopicConfigs",
            summary="List the settings of all topics, in pages.",
            query=topic_configs.TopicConfigsQuery,
            answers={200: topic_configs.TopicConfigDataList},
        ),
        Route(
            "GET",
            TOPIC + "/configs",
            topic_configs.of_topic.list_configs,
            needs=DESCRIBE_TOPIC_CONFIGS,
            name="listKafkaTopicConfigs",
            summary="List the settings of a topic.",
            answers={200: topic_configs.TopicConfigDataList},
        ),
        Route(
            "POST",
            TOPIC + "/configs:alter",
            topic_configs.of_topic.alter_configs,
            needs=ALTER_TOPIC_CONFIGS,
            name="updateKafkaTopicConfigBatch",
            second_copy=SecondCopy.HARMLESS,
            summary="Change several settings of a topic, all or none.",
            body=AlteredConfigs,
            example={
                "data": [{"name": "flush.ms", "value": "1000"}, {"name": "retention.ms", "operation": "DELETE"}],
            },
            answers={204: None},
        ),
        Route(
            "GET",
            TOPIC + "/configs/{config}",
            topic_configs.of_topic.get_config,
            needs=DESCRIBE_TOPIC_CONFIGS,
            name="getKafkaTopicConfig",
            summary="Show a setting of a topic.",
            answers={200: topic_configs.TopicConfigData},
        ),
        Route(
            "PUT",
            TOPIC + "/configs/{config}",
            topic_configs.of_topic.put_config,
            needs=ALTER_TOPIC_CONFIGS,
            name="updateKafkaTopicConfig",
            second_copy=SecondCopy.HARMLESS,
            summary="Change a setting of a topic.",
            body=ConfigValue,
            example={"value": "3600000"},
            answers={204: None},
        ),
        Route(
            "DELETE",
            TOPIC + "/configs/{config}",
            topic_configs.of_topic.delete_config,
            needs=ALTER_TOPIC_CONFIGS,
            name="deleteKafkaTopicConfig",
            second_copy=SecondCopy.HARMLESS,
            summary="Reset a setting of a topic to the brokers' default.",
            answers={204: None},
        ),
    ]


def _partitions() -> list[Route]:
    return [
        Route(
            "GET",
            TOPIC + "/partitions",
            partitions.list_partitions,
            needs=DESCRIBE_TOPIC,
            name="listKafkaPartitions",
            summary="List the partitions of a topic.",
            answers={200: partition_resources.PartitionDataList},
        ),
        Route(
            "GET",
            PARTITION,
            partitions.get_partition,
            needs=DESCRIBE_TOPIC,
            name="getKafkaPartition",
            summary="Describe a partition: leader, replicas, offsets, size.",
            answers={200: partition_resources.PartitionData},
            answer_headers=ABOUT_LEADER,
        ),
        Route(
            "GET",
            PARTITION + "/replicas",
            partitions.list_replicas,
            needs=DESCRIBE_TOPIC,
            name="listKafkaReplicas",
            summary="List the replicas of a partition, and how far each is behind.",
            answers={200: partition_resources.ReplicaDataList},
        ),
        Route(
            "GET",
            PARTITION + "/replicas/{broker_id}",
            partitions.get_replica,
            needs=DESCRIBE_TOPIC,
            name="getKafkaReplica",
            summary="Describe the replica of a partition on one broker.",
            answers={200: partition_resources.ReplicaData},
        ),
    ]
