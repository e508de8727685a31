"""The base types of JSON answers, and the body of an error.

Every field of an answer is declared, so that it appears in the OpenAPI document and in the clients generated from it.
"""

from typing import Any, TypeAlias

from msgspec import UNSET, Struct, UnsetType

Count: TypeAlias = int


class Answer(Struct, kw_only=True, forbid_unknown_fields=True):
    """The base class of all JSON objects in responses. A field that may be left out has the default `UNSET`."""


class ResourceMetadata(Answer):
    self: str
    """The URL of this resource."""
    resource_name: str


class ListMetadata(Answer):
    self: str
    next: str | None
    """The URL of the next page, or null on the last page."""


class Relationship(Answer):
    related: str
    """The URL of the related resource or list."""


class Resource(Answer, tag_field="kind"):
    """The base class of the resources of the v3 API. A subclass sets its `kind` field with `tag=`."""

    metadata: ResourceMetadata
    cluster_id: str


class Listing(Answer, tag_field="kind"):
    """The base class of the lists of the v3 API. An instance is a whole list or one page of it.

    A subclass sets its `kind` field with `tag=`, and declares the type of the items in `data`.
    """

    metadata: ListMetadata
    data: list[Any]


class PartialListing(Listing, kw_only=True):
    """The base class of the lists that are collected from several nodes, and are also sent if some are down."""

    unanswered: list[str] = []
    """What has not responded, such as `orders-2`, `broker 3` or `the controller`. If empty, the list is complete."""


class RecordError(Answer):
    index: int
    message: str


class CommittedPosition(Answer):
    topic_name: str
    partition_id: int
    offset: int | None
    """The offset that the group has committed for the partition, or null if it has committed none."""


class PositionReset(Answer):
    topic: str
    partition: int
    offset: int
    """The position of the consumer instance, which is outside the partition."""
    next_offset: int
    """Where `auto.offset.reset` would move the position."""


class Error(Answer):
    """The response to a request that failed; `message` says what to do."""

    error_code: int
    message: str
    outcome: str | UnsetType = UNSET
    """What became of a failed write: `not_written`, `unknown` or `written`.

    With `unknown` the records may be in the log. With `written` an earlier request has written them.
    """
    field: str | UnsetType = UNSET
    """The field of the request that was refused: `replication_factor`, if a topic can't get that many replicas."""
    missing_topic: str | UnsetType = UNSET
    """The name of the topic that the request names, if that does not exist."""
    topic_exists: bool | UnsetType = UNSET
    """True if a topic was not created because a topic of that name exists already."""
    record_errors: list[RecordError] | UnsetType = UNSET
    """The invalid records that made a write fail, if that write had to store either all of its records or none."""
    schema_error_code: int | UnsetType = UNSET
    """The schema registry's own error code, if a write has failed because the registry refused a record's schema."""
    expected_offset: int | UnsetType = UNSET
    log_end_offset: int | UnsetType = UNSET
    earliest_offset: int | UnsetType = UNSET
    latest_offset: int | UnsetType = UNSET
    partition_id: int | UnsetType = UNSET
    """The partition that failed, if the request was about several partitions."""
    offset: int | UnsetType = UNSET
    next_offset: int | UnsetType = UNSET
    """The offset at which a reader can continue."""
    reason: str | UnsetType = UNSET
    """Why a position does not apply any more, or an ACL or a quota was refused.

    It is the part of `message` that has no advice on fields or options.
    """
    cause: str | UnsetType = UNSET
    """Why a batch can't be read although it is intact on the disk: `too_large` to decompress, or `malformed`.

    For a request that may succeed later, it is the limit that was reached: `overloaded`, `schedule_limit` or
    `state_limit`. For a refused ACL or quota, it is what the name seems to mean: a `pattern`, or the `default_quota`.
    """
    topic: str | UnsetType = UNSET
    partition: int | UnsetType = UNSET
    members_count: int | UnsetType = UNSET
    """How many members the group has, if the request was refused because the group is not empty."""
    sequence: int | UnsetType = UNSET
    """The last sequence that this writer has committed, if an atomic batch was refused for its sequence."""
    offsets: list[CommittedPosition] | UnsetType = UNSET
    """The group's committed offsets, if an atomic batch was refused because it does not begin at these offsets."""
    resets: list[PositionReset] | UnsetType = UNSET
    """The positions that are outside their partitions, if a poll with `auto_reset=false` was refused for that."""
