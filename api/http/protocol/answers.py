"""The types of answers: every field is declared, so that the OpenAPI document and the clients made from it know it."""

from typing import Any, TypeAlias

from msgspec import UNSET, Struct, UnsetType

Count: TypeAlias = int


class Answer(Struct, kw_only=True, forbid_unknown_fields=True):
    """The base of all JSON objects in answers. A field that is not always there has the default `UNSET`."""


class ResourceMetadata(Answer):
    self: str
    """The resource's own address."""
    resource_name: str


class ListMetadata(Answer):
    self: str
    next: str | None
    """The address of the next page; null on the last one."""


class Relationship(Answer):
    related: str
    """The address of the related resource or list."""


class Resource(Answer, tag_field="kind"):
    """A resource of v3. Subclasses name their `kind` with `tag=`."""

    metadata: ResourceMetadata
    cluster_id: str


class Listing(Answer, tag_field="kind"):
    """A list of v3, or one page of it. Subclasses name their `kind` with `tag=` and the type of `data`."""

    metadata: ListMetadata
    data: list[Any]


class RecordError(Answer):
    index: int
    message: str


class CommittedPosition(Answer):
    topic_name: str
    partition_id: int
    offset: int | None
    """null if the group has committed none."""


class Error(Answer):
    """The answer to a request that failed; `message` says what to do."""

    error_code: int
    message: str
    outcome: str | UnsetType = UNSET
    """Of a write: `not_written`, `unknown` (it may be in the log) or `written` (by an earlier request)."""
    field: str | UnsetType = UNSET
    """`replication_factor`, if the cluster can't give a topic that many replicas."""
    record_errors: list[RecordError] | UnsetType = UNSET
    """The invalid records of a write that writes all or none."""
    schema_error_code: int | UnsetType = UNSET
    """Of a write: the code with which the schema registry has refused the schema of a record."""
    expected_offset: int | UnsetType = UNSET
    log_end_offset: int | UnsetType = UNSET
    earliest_offset: int | UnsetType = UNSET
    latest_offset: int | UnsetType = UNSET
    partition_id: int | UnsetType = UNSET
    """The partition that failed, of several."""
    offset: int | UnsetType = UNSET
    next_offset: int | UnsetType = UNSET
    """Where a reader can go on."""
    cause: str | UnsetType = UNSET
    """Why a batch that the disk has whole can't be read: it is `too_large` or `malformed`."""
    topic: str | UnsetType = UNSET
    partition: int | UnsetType = UNSET
    members_count: int | UnsetType = UNSET
    """Of a group that must be empty."""
    sequence: int | UnsetType = UNSET
    """The last one that the writer of an atomic batch has committed."""
    offsets: list[CommittedPosition] | UnsetType = UNSET
    """The group's committed offsets, if an atomic batch does not begin there."""
