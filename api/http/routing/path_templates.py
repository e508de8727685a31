"""The path prefixes that many routes share, and the description of each path parameter, such as `{topic}`."""

from typing import Final, NamedTuple

CLUSTER: Final = "/v3/clusters/{cluster_id}"
TOPIC: Final = CLUSTER + "/topics/{topic}"
PARTITION: Final = TOPIC + "/partitions/{partition}"
GROUP: Final = CLUSTER + "/consumer-groups/{group}"
SHARE_GROUP: Final = CLUSTER + "/share-groups/{group}"
INSTANCE: Final = "/consumers/{group}/instances/{instance}"
BROKER: Final = CLUSTER + "/brokers/{broker_id}"
SCHEDULES: Final = TOPIC + "/schedules"
SUBJECT: Final = "/subjects/{subject}"

A_SHARE_GROUP: Final = {"group": "senders"}
"""The `path_values` of a route for share groups, because the example in `PATH_PARTS` is a consumer group."""


class PathPart(NamedTuple):
    """The description and the example of one path parameter, for the OpenAPI document."""

    about: str
    example: str | int
    is_text: bool = True


PATH_PARTS: Final = {
    "cluster_id": PathPart("The cluster's id; `-` is this cluster.", "-"),
    "topic": PathPart("The topic's name.", "orders"),
    "partition": PathPart("The partition's number, from 0.", 0, is_text=False),
    "broker_id": PathPart("The broker's `node.id`.", 1, is_text=False),
    "schema_id": PathPart("The id in bytes 2 to 5 of a key or value that begins with 0.", 42, is_text=False),
    "schema_key": PathPart("The id or the GUID by which a record names its schema.", "42"),
    "subject": PathPart("The subject's name, such as `TOPIC-value`; write a slash as `%2F`.", "orders-value"),
    "version": PathPart("The version's number, from 1, or `latest`.", "1"),
    "guid": PathPart("The schema's GUID, as a record's header may have it.", "0c6f8c1e-5b0a-4a55-9d5c-7f3a1b2c4d6e"),
    "namespace": PathPart("The cluster's id, or `-`.", "-"),
    "resource": PathPart("The topic's name.", "orders"),
    "config": PathPart("The setting's name.", "retention.ms"),
    "user": PathPart("The user's name.", "alice"),
    "group": PathPart("The group's name.", "billing"),
    "consumer": PathPart("The member's id, from the list of consumers.", "billing-1"),
    "transactional_id": PathPart("The producer's `transactional.id`.", "billing-1"),
    "schedule_id": PathPart("The schedule's id; write a slash as `%2F`.", "cart-17"),
    "instance": PathPart("The consumer instance's name.", "one"),
}
