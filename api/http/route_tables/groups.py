"""Declares the routes for the members, offsets and lags of consumer groups, and for the settings of all groups."""

from typing import Final

from api.http.access.needs import (
    DESCRIBE_GROUP,
    DESCRIBE_TOPIC,
    NAME_DEAD_LETTERS,
    READ_IN_GROUP,
    SEE_GROUPS,
    SEE_OFFSETS,
    Place,
    group,
    topic,
)
from api.http.groups import consumer_groups, group_configs, group_lags, group_listing, group_offsets, group_resources
from api.http.protocol.config_changes import AlteredConfigs, ConfigValue
from api.http.routing.path_templates import CLUSTER, GROUP
from api.http.routing.route import Route, SecondCopy
from metadata.access.acls import Operation

CONSUMER: Final = GROUP + "/consumers/{consumer}"
CONFIGS: Final = CLUSTER + "/groups/{group}/configs"
HAS_MEMBERS: Final = {409: "the group has members: stop its consumers first"}


def routes() -> list[Route]:
    return [*_groups(), *_members(), *_lags(), *_offsets(), *_configs()]


def _groups() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/consumer-groups",
            group_listing.list_groups,
            needs=SEE_GROUPS,
            name="listKafkaConsumerGroups",
            summary="List the consumer groups, in pages if you give a `limit`.",
            query=group_listing.GroupQuery,
            answers={200: group_resources.ConsumerGroupDataList},
            errors={503: "a coordinator does not answer, and the list would be incomplete: try again"},
        ),
        Route(
            "GET",
            GROUP,
            consumer_groups.get_group,
            needs=DESCRIBE_GROUP,
            name="getKafkaConsumerGroup",
            summary="Describe a consumer group.",
            answers={200: group_resources.ConsumerGroupData},
        ),
        Route(
            "DELETE",
            GROUP,
            consumer_groups.delete_group,
            needs=(group(Operation.DELETE),),
            name="deleteKafkaConsumerGroup",
            second_copy=SecondCopy.FINDS_IT_DONE,
            summary="Delete a consumer group with its committed offsets.",
            answers={204: None},
            errors=HAS_MEMBERS,
        ),
    ]


def _members() -> list[Route]:
    return [
        Route(
            "GET",
            GROUP + "/consumers",
            consumer_groups.list_consumers,
            needs=DESCRIBE_GROUP,
            name="listKafkaConsumers",
            summary="List the members of a group.",
            answers={200: group_resources.ConsumerDataList},
        ),
        Route(
            "GET",
            CONSUMER,
            consumer_groups.get_consumer,
            needs=DESCRIBE_GROUP,
            name="getKafkaConsumer",
            summary="Describe a member of a group.",
            answers={200: group_resources.ConsumerData},
        ),
        Route(
            "GET",
            CONSUMER + "/assignments",
            consumer_groups.list_assignments,
            needs=DESCRIBE_GROUP,
            name="listKafkaConsumerAssignment",
            summary="List the partitions that a member reads.",
            about="The list is empty while a classic group rebalances.",
            answers={200: consumer_groups.ConsumerAssignmentDataList},
        ),
        Route(
            "GET",
            CONSUMER + "/assignments/{topic}/partitions/{partition}",
            consumer_groups.get_assignment,
            needs=DESCRIBE_GROUP,
            name="getKafkaConsumerAssignment",
            summary="Describe the assignment of a partition to a member.",
            answers={200: consumer_groups.ConsumerAssignmentData},
        ),
    ]


def _lags() -> list[Route]:
    return [
        Route(
            "GET",
            GROUP + "/lags",
            group_lags.list_lags,
            needs=SEE_OFFSETS,
            name="listKafkaConsumerLags",
            summary="List a group's lag on each partition.",
            about="The list has every partition that has a committed offset or that a member reads.",
            answers={200: group_lags.ConsumerLagDataList},
        ),
        Route(
            "GET",
            GROUP + "/lags/{topic}/partitions/{partition}",
            group_lags.get_lag,
            needs=(*DESCRIBE_GROUP, *DESCRIBE_TOPIC),
            name="getKafkaConsumerLag",
            summary="Get a group's lag on one partition.",
            answers={200: group_lags.ConsumerLagData},
        ),
        Route(
            "GET",
            GROUP + "/lag-summary",
            group_lags.get_lag_summary,
            needs=SEE_OFFSETS,
            name="getKafkaConsumerGroupLagSummary",
            summary="Get a group's largest and total lag.",
            answers={200: group_lags.ConsumerGroupLagSummaryData},
        ),
    ]


def _offsets() -> list[Route]:
    return [
        Route(
            "GET",
            GROUP + "/offsets",
            group_offsets.list_offsets,
            needs=SEE_OFFSETS,
            name="listKafkaConsumerGroupOffsets",
            summary="List the committed offsets of a group.",
            answers={200: group_offsets.CommittedOffsetDataList},
        ),
        Route(
            "POST",
            GROUP + "/offsets:commit",
            group_offsets.post_commit,
            needs=READ_IN_GROUP,
            name="commitKafkaConsumerGroupOffsets",
            second_copy=SecondCopy.HARMLESS,
            summary="Commit offsets for a group without members.",
            about="All offsets are committed, or none. A group that does not exist is created.",
            body=group_offsets.GroupOffsetCommit,
            example={"offsets": [{"topic_name": "orders", "partition_id": 0, "offset": 0}]},
            answers={200: group_offsets.ConsumerGroupOffsetDataList},
            errors=HAS_MEMBERS,
        ),
        Route(
            "POST",
            GROUP + "/offsets:reset",
            group_offsets.post_reset,
            needs=READ_IN_GROUP,
            name="resetKafkaConsumerGroupOffsets",
            second_copy=SecondCopy.RESOLVES_AGAIN,
            summary="Reset the offsets of a group that has no members.",
            about=(
                "Name the target with `to`, `offset`, `offsets`, `timestamp` or `shift`. A target outside a partition "
                "becomes its nearer end. Without `topics` and `partitions`, all committed offsets move."
            ),
            body=group_offsets.GroupOffsetReset,
            example={"topics": ["orders"], "to": "earliest"},
            answers={200: group_offsets.ResetOffsetDataList},
            errors=HAS_MEMBERS,
        ),
        Route(
            "POST",
            GROUP + "/offsets:delete",
            group_offsets.post_delete,
            needs=(group(Operation.DELETE), topic(Operation.READ, Place.BODY)),
            name="deleteKafkaConsumerGroupOffsets",
            second_copy=SecondCopy.FINDS_IT_DONE,
            summary="Delete committed offsets of a group.",
            body=group_offsets.GroupOffsetDeletion,
            example={"partitions": [{"topic_name": "orders", "partition_id": 0}]},
            answers={200: group_offsets.ConsumerGroupOffsetDataList},
            errors={409: "a member of the group is subscribed to the topic"},
        ),
    ]


def _configs() -> list[Route]:
    describe, alter = (group(Operation.DESCRIBE_CONFIGS),), (group(Operation.ALTER_CONFIGS),)
    example = {"config": "consumer.session.timeout.ms"}
    return [
        Route(
            "GET",
            CONFIGS,
            group_configs.of_group.list_configs,
            needs=describe,
            name="listKafkaGroupConfigs",
            summary="List the settings of a group, which need not exist.",
            answers={200: group_configs.GroupConfigDataList},
        ),
        Route(
            "POST",
            CONFIGS + ":alter",
            group_configs.of_group.alter_configs,
            needs=(*alter, NAME_DEAD_LETTERS),
            name="updateKafkaGroupConfigBatch",
            second_copy=SecondCopy.HARMLESS,
            summary="Change several settings of a group, all or none.",
            body=AlteredConfigs,
            example={"data": [{"name": "consumer.session.timeout.ms", "value": "10000"}]},
            answers={204: None},
        ),
        Route(
            "GET",
            CONFIGS + "/{config}",
            group_configs.of_group.get_config,
            needs=describe,
            name="getKafkaGroupConfig",
            path_values=example,
            summary="Show a setting of a group.",
            answers={200: group_configs.GroupConfigData},
        ),
        Route(
            "PUT",
            CONFIGS + "/{config}",
            group_configs.of_group.put_config,
            needs=(*alter, NAME_DEAD_LETTERS),
            name="updateKafkaGroupConfig",
            second_copy=SecondCopy.HARMLESS,
            path_values=example,
            summary="Change a setting of a group.",
            body=ConfigValue,
            example={"value": "10000"},
            answers={204: None},
        ),
        Route(
            "DELETE",
            CONFIGS + "/{config}",
            group_configs.of_group.delete_config,
            needs=alter,
            name="deleteKafkaGroupConfig",
            second_copy=SecondCopy.HARMLESS,
            path_values=example,
            summary="Reset a setting of a group to its preset or the brokers' default.",
            answers={204: None},
        ),
    ]
