"""The rights that routes require of their clients. Each route declares them in `needs`."""

from enum import Enum, auto
from typing import Final, NamedTuple, TypeAlias

from metadata.access.acls import Operation, ResourceType


class NamedIn(Enum):
    """Where a request names the resources on which a right is needed. This also decides which code checks the right."""

    PATH = auto()
    """The path names the resource, or the resource is the cluster. The right is checked before the handler runs."""
    BODY = auto()
    """The body or the query names the resources. The handler calls `Rights.check` before it looks them up."""
    OFFSETS = auto()
    """The optional `offsets` field of the body names the resources. The handler calls `Rights.check_offsets`."""
    CREATED = auto()
    """The request may create the resource as a side effect. If it does, the handler calls `Rights.check_creation`."""
    DEAD_LETTERS = auto()
    """A setting in the body may name a group's topic of dead letters. If so, the handler calls `Rights.require`."""
    ANSWER = auto()
    """The request names no resource. The handler leaves out of its answer what `Rights.may_see` does not allow."""
    SUBJECT = auto()
    """The resource is the topic of the schema subject in the path. The right is checked before the handler runs."""
    SCHEMA = auto()
    """The resource is the topic of any subject that has or refers to the schema. The handler calls `Rights.require`."""
    ANY = auto()
    """The client needs the right on at least one resource of the type, whatever its name (KIP-679)."""


class Need(NamedTuple):
    """One right that a route requires: an operation on a type of resource."""

    operation: Operation
    resource_type: ResourceType
    named_in: NamedIn = NamedIn.PATH
    or_on_cluster: Operation | None = None
    """An alternative right: a client that may do this operation on the cluster also meets the need."""
    or_login: bool = False
    """If True, every client that has logged in meets the need."""
    is_reported: bool = True
    """Whether a client that lacks this right is listed while access control is in the mode `report`."""


Needs: TypeAlias = tuple[Need, ...]
"""The rights that a route requires. A client must have all of them."""
NOTHING: Final[Needs] = ()


def on_cluster(operation: Operation) -> Need:
    return Need(operation, ResourceType.CLUSTER)


def on_topic(operation: Operation, named_in: NamedIn = NamedIn.PATH) -> Need:
    return Need(operation, ResourceType.TOPIC, named_in)


def on_group(operation: Operation, named_in: NamedIn = NamedIn.PATH) -> Need:
    return Need(operation, ResourceType.GROUP, named_in)


READ_TOPIC: Final = (on_topic(Operation.READ),)
WRITE_TOPIC: Final = (on_topic(Operation.WRITE),)
ALTER_TOPIC: Final = (on_topic(Operation.ALTER),)
DELETE_TOPIC: Final = (on_topic(Operation.DELETE),)
DESCRIBE_TOPIC: Final = (on_topic(Operation.DESCRIBE),)
DESCRIBE_TOPIC_CONFIGS: Final = (on_topic(Operation.DESCRIBE_CONFIGS),)
ALTER_TOPIC_CONFIGS: Final = (on_topic(Operation.ALTER_CONFIGS),)
CREATE_TOPIC: Final = (Need(Operation.CREATE, ResourceType.TOPIC, NamedIn.BODY, or_on_cluster=Operation.CREATE),)
WRITE_ANY_TOPIC: Final = (
    Need(Operation.WRITE, ResourceType.TOPIC, NamedIn.ANY, or_on_cluster=Operation.IDEMPOTENT_WRITE),
)
WRITE_ATOMICALLY: Final = (
    on_topic(Operation.WRITE, NamedIn.BODY),
    Need(Operation.READ, ResourceType.GROUP, NamedIn.OFFSETS),
    on_topic(Operation.READ, NamedIn.OFFSETS),
)
DESCRIBE_SUBJECT: Final = (on_topic(Operation.DESCRIBE, NamedIn.SUBJECT),)
REGISTER_SCHEMA: Final = (on_topic(Operation.WRITE, NamedIn.SUBJECT),)
ALTER_SUBJECT: Final = (on_topic(Operation.ALTER_CONFIGS, NamedIn.SUBJECT),)
DESCRIBE_SCHEMA: Final = (on_topic(Operation.DESCRIBE, NamedIn.SCHEMA),)
SEE_TOPICS: Final = (on_topic(Operation.DESCRIBE, NamedIn.ANSWER),)
SEE_TOPIC_CONFIGS: Final = (on_topic(Operation.DESCRIBE_CONFIGS, NamedIn.ANSWER),)
SEE_GROUPS: Final = (Need(Operation.DESCRIBE, ResourceType.GROUP, NamedIn.ANSWER, or_on_cluster=Operation.DESCRIBE),)

DESCRIBE_GROUP: Final = (on_group(Operation.DESCRIBE),)
SEE_OFFSETS: Final = (*DESCRIBE_GROUP, *SEE_TOPICS)
SEE_LAGS: Final = (Need(Operation.DESCRIBE, ResourceType.GROUP, NamedIn.ANSWER), *SEE_TOPICS)
NAME_DEAD_LETTERS: Final = on_topic(Operation.WRITE, NamedIn.DEAD_LETTERS)
CREATE_DEAD_LETTERS: Final = Need(Operation.CREATE, ResourceType.TOPIC, NamedIn.CREATED, or_on_cluster=Operation.CREATE)
JOIN_GROUP: Final = (on_group(Operation.READ),)
READ_IN_GROUP: Final = (*JOIN_GROUP, on_topic(Operation.READ, NamedIn.BODY))
READ_IN_NAMED_GROUP: Final = (on_group(Operation.READ, NamedIn.BODY), on_topic(Operation.READ, NamedIn.BODY))

DESCRIBE_CLUSTER: Final = (on_cluster(Operation.DESCRIBE),)
ALTER_CLUSTER: Final = (on_cluster(Operation.ALTER),)


def unreported(needs: Needs) -> Needs:
    """Mark needs as not reported, so that an operator who reads the report of refusals does not appear in it."""
    return tuple(need._replace(is_reported=False) for need in needs)


DESCRIBE_CONFIGS: Final = (on_cluster(Operation.DESCRIBE_CONFIGS),)
ALTER_CONFIGS: Final = (on_cluster(Operation.ALTER_CONFIGS),)
LOGIN: Final = (Need(Operation.DESCRIBE, ResourceType.CLUSTER, or_login=True),)
"""The need that any logged-in client meets. Kafka's listeners also describe the cluster to every such client."""
