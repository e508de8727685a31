"""Declares the routes for the consumer instances of the v2 API, which are group members that use HTTP."""

from typing import Any, Final

from api.http.access.needs import JOIN_GROUP, READ_IN_GROUP
from api.http.access.quotas import READS
from api.http.consumers import consumer_instances, instance_records, instance_settings, polled_records
from api.http.consumers.request_order import IncarnationQuery, NumberedQuery
from api.http.routing.path_templates import INSTANCE
from api.http.routing.route import Route, SecondCopy

ORDERS: Final[dict[str, Any]] = {"topic": "orders", "partition": 0}
NOT_ASSIGNED: Final = {409: "a partition is not assigned to the instance"}


def routes() -> list[Route]:
    return [*_instances(), _resumption(), *_subscriptions(), *_assignments(), *_positions(), *_offsets()]


def _instances() -> list[Route]:
    return [
        Route(
            "GET",
            INSTANCE + "/records",
            instance_records.get_records,
            needs=READ_IN_GROUP,
            name="pollConsumerInstance",
            second_copy=SecondCopy.RECOGNIZED_BY_ID,
            summary="Poll a consumer instance for its next records.",
            about=(
                "Waits for records up to `timeout`. With `format`, the answer is a `PolledPartitions`. Without it, the"
                " answer is a list of records, which may be empty, and `Accept` selects the format of keys and values,"
                " by default that of the instance. The next request continues after the records of this one."
            ),
            query=instance_records.PollQuery,
            answers={200: polled_records.CONTENT},
            errors={
                409: "a rebalance waits for the instance (40911): commit what is finished, and call `release`",
                416: "a position is outside its partition, and may not move by itself: seek",
                422: "the next record does not fit the format: take another format, or seek to `next_offset`",
                500: "the next record is damaged: seek to `next_offset`",
            },
            quota=READS,
            changes_state=True,
        ),
        Route(
            "POST",
            "/consumers/{group}",
            consumer_instances.post_instance,
            needs=JOIN_GROUP,
            name="createConsumerInstance",
            second_copy=SecondCopy.RECOGNIZED_BY_ID,
            summary="Create a consumer instance: a member of a group that reads over HTTP.",
            about="Without a body the instance has the defaults.",
            body=instance_settings.NewInstance,
            body_is_optional=True,
            example={"name": "one", "format": "json", "auto.offset.reset": "earliest"},
            answers={200: consumer_instances.CreatedInstance},
            answer_headers={"Location": "The address of the instance."},
            errors={
                409: "the group has an instance of this name",
                422: "a setting is unknown, or its value invalid",
                429: "the node holds as many instances as it can: delete unused ones",
            },
        ),
        Route(
            "DELETE",
            INSTANCE,
            consumer_instances.delete_instance,
            needs=JOIN_GROUP,
            name="deleteConsumerInstance",
            query=IncarnationQuery,
            second_copy=SecondCopy.FINDS_IT_DONE,
            summary="Delete a consumer instance; its partitions go to the other members.",
            answers={204: None},
        ),
    ]


def _resumption() -> Route:
    return Route(
        "POST",
        INSTANCE + "/resume",
        consumer_instances.post_resume,
        needs=READ_IN_GROUP,
        name="resumeConsumerInstance",
        query=NumberedQuery,
        second_copy=SecondCopy.RECOGNIZED_BY_ID,
        summary="Take an instance with `numbered.requests` to its group's new coordinator.",
        about="Send this after the error 40403. The instance keeps its partitions, and the group does not rebalance.",
        body=consumer_instances.Resumption,
        example={
            "settings": {"numbered.requests": True, "rebalance.timeout.ms": 60000},
            "topics": ["orders"],
            "offsets": [{**ORDERS, "offset": 1}],
        },
        answers={200: consumer_instances.ResumedInstance},
        errors={
            404: "the instance has lost its partitions: delete it, drop its records, and create a new instance",
            409: "the sequence is used up (40912): send the request again with a higher sequence",
            422: "the value of a setting is invalid",
        },
    )


def _subscriptions() -> list[Route]:
    return [
        Route(
            "GET",
            INSTANCE + "/subscription",
            consumer_instances.get_subscription,
            needs=JOIN_GROUP,
            name="getConsumerInstanceSubscription",
            query=NumberedQuery,
            summary="List the topics that an instance is subscribed to.",
            answers={200: consumer_instances.Subscription},
        ),
        Route(
            "POST",
            INSTANCE + "/subscription",
            consumer_instances.post_subscription,
            needs=READ_IN_GROUP,
            name="subscribeConsumerInstance",
            query=NumberedQuery,
            second_copy=SecondCopy.HARMLESS,
            summary="Subscribe an instance to topics, replacing its earlier subscription.",
            about="The group shares the partitions of the topics among its members.",
            body=consumer_instances.NewSubscription,
            example={"topics": ["orders"]},
            answers={204: None},
            errors={409: "the instance has chosen its partitions itself"},
        ),
        Route(
            "DELETE",
            INSTANCE + "/subscription",
            consumer_instances.delete_subscription,
            needs=JOIN_GROUP,
            name="unsubscribeConsumerInstance",
            query=NumberedQuery,
            second_copy=SecondCopy.HARMLESS,
            summary="End the subscription or the assignment of an instance.",
            answers={204: None},
        ),
    ]


def _assignments() -> list[Route]:
    return [
        Route(
            "GET",
            INSTANCE + "/assignments",
            consumer_instances.get_assignments,
            needs=JOIN_GROUP,
            name="getConsumerInstanceAssignment",
            query=NumberedQuery,
            summary="List the partitions that an instance reads.",
            answers={200: consumer_instances.Assignment},
        ),
        Route(
            "POST",
            INSTANCE + "/assignments",
            consumer_instances.post_assignments,
            needs=READ_IN_GROUP,
            name="assignConsumerInstance",
            query=NumberedQuery,
            second_copy=SecondCopy.HARMLESS,
            summary="Choose the partitions that an instance reads, without the group.",
            body=consumer_instances.InstancePartitions,
            example={"partitions": [ORDERS]},
            answers={204: None},
            errors={409: "the instance is subscribed to topics"},
        ),
        Route(
            "POST",
            INSTANCE + "/release",
            consumer_instances.post_release,
            needs=JOIN_GROUP,
            name="releaseConsumerInstance",
            query=NumberedQuery,
            second_copy=SecondCopy.RECOGNIZED_BY_ID,
            summary="Give back an instance's uncommitted records, and let a waiting rebalance go on.",
            about=(
                "Every partition continues at its committed offset, at this instance or at its next owner. An instance"
                " with `rebalance.timeout.ms` keeps its partitions in a rebalance until this request."
            ),
            answers={204: None},
        ),
    ]


def _positions() -> list[Route]:
    return [
        Route(
            "POST",
            INSTANCE + "/positions",
            consumer_instances.post_positions,
            needs=READ_IN_GROUP,
            name="seekConsumerInstance",
            query=NumberedQuery,
            second_copy=SecondCopy.HARMLESS,
            summary="Set the next offsets that an instance reads.",
            body=consumer_instances.InstanceOffsets,
            example={"offsets": [{**ORDERS, "offset": 0}]},
            answers={204: None},
            errors=NOT_ASSIGNED,
        ),
        Route(
            "POST",
            INSTANCE + "/positions/beginning",
            consumer_instances.post_beginning,
            needs=READ_IN_GROUP,
            name="seekConsumerInstanceToBeginning",
            query=NumberedQuery,
            second_copy=SecondCopy.HARMLESS,
            summary="Move an instance to the beginning of partitions.",
            body=consumer_instances.InstancePartitions,
            example={"partitions": [ORDERS]},
            answers={204: None},
            errors=NOT_ASSIGNED,
        ),
        Route(
            "POST",
            INSTANCE + "/positions/end",
            consumer_instances.post_end,
            needs=READ_IN_GROUP,
            name="seekConsumerInstanceToEnd",
            query=NumberedQuery,
            second_copy=SecondCopy.RECOGNIZED_BY_ID,
            summary="Move an instance to the end of partitions.",
            body=consumer_instances.InstancePartitions,
            example={"partitions": [ORDERS]},
            answers={204: None},
            errors=NOT_ASSIGNED,
        ),
    ]


def _offsets() -> list[Route]:
    return [
        Route(
            "GET",
            INSTANCE + "/offsets",
            consumer_instances.get_offsets,
            needs=READ_IN_GROUP,
            name="getConsumerInstanceOffsets",
            query=NumberedQuery,
            summary="List committed offsets of an instance's group.",
            about="Without a body, the answer covers the partitions that the instance reads.",
            body=consumer_instances.InstancePartitions,
            body_is_optional=True,
            example={"partitions": [ORDERS]},
            answers={200: consumer_instances.InstanceCommits},
        ),
        Route(
            "POST",
            INSTANCE + "/offsets",
            consumer_instances.post_offsets,
            needs=READ_IN_GROUP,
            name="commitConsumerInstanceOffsets",
            query=NumberedQuery,
            second_copy=SecondCopy.HARMLESS,
            summary="Commit the records that an instance has processed.",
            about=(
                "`offset` names the last processed record, so the group continues at the next record. Without a body,"
                " the request commits all records that the instance has returned."
            ),
            body=consumer_instances.InstanceOffsets,
            body_is_optional=True,
            example={"offsets": [{**ORDERS, "offset": 0}]},
            answers={204: None},
            errors=NOT_ASSIGNED,
        ),
    ]
