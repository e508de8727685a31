"""What a client must be allowed to do, as `api/http/route_tables` declares it for each route."""

from enum import Enum, auto
from typing import Final, NamedTuple, TypeAlias

from metadata.access.acls import Operation, ResourceType


class Place(Enum):
    """Where a request has the names of the resources."""

    PATH = auto()
    """In the path; or the cluster, which has no name. Checked before the handler runs."""
    BODY = auto()
    """In the body or the query: the handler calls `Rights.check` before it looks them up."""
    OFFSETS = auto()
    """In the `offsets` that a body may have: the handler calls `Rights.check_offsets`."""
    CREATED = auto()
    """The request may create one on its way: the handler calls `Rights.check_creation` then."""
    DEAD_LETTERS = auto()
    """A setting in the body may name the topic of a group's dead letters: the handler calls `Rights.require` then."""
    ANSWER = auto()
    """The request names none: the handler leaves out what `Rights.may_see` hides."""
    SUBJECT = auto()
    """The topic that the subject in the path follows. Checked before the handler runs."""
    SCHEMA = auto()
    """The topic of any subject that has the schema or refers to it: the handler calls `Rights.require`."""
    ANY = auto()
    """One resource of the type is enough, whatever its name (KIP-679)."""


class Need(NamedTuple):
    operation: Operation
    resource_type: ResourceType
    place: Place = Place.PATH
    or_on_cluster: Operation | None = None
    """This operation on the cluster is enough too."""
    or_login: bool = False
    """A client that has logged in needs no more."""
    is_reported: bool = True
    """False: while access control only reports, a client that lacks it is not listed."""


Needs: TypeAlias = tuple[Need, ...]
"""The rights of a route; a client must have all of them."""
NOTHING: Final[Needs] = ()


def cluster(operation: Operation) -> Need:
    return Need(operation, ResourceType.CLUSTER)


def topic(operation: Operation, place: Place = Place.PATH) -> Need:
    return Need(operation, ResourceType.TOPIC, place)


def group(operation: Operation, place: Place = Place.PATH) -> Need:
    return Need(operation, ResourceType.GROUP, place)


READ_TOPIC: Final = (topic(Operation.READ),)
WRITE_TOPIC: Final = (topic(Operation.WRITE),)
ALTER_TOPIC: Final = (topic(Operation.ALTER),)
DELETE_TOPIC: Final = (topic(Operation.DELETE),)
DESCRIBE_TOPIC: Final = (topic(Operation.DESCRIBE),)
DESCRIBE_TOPIC_CONFIGS: Final = (topic(Operation.DESCRIBE_CONFIGS),)
ALTER_TOPIC_CONFIGS: Final = (topic(Operation.ALTER_CONFIGS),)
CREATE_TOPIC: Final = (Need(Operation.CREATE, ResourceType.TOPIC, Place.BODY, or_on_cluster=Operation.CREATE),)
WRITE_ANY_TOPIC: Final = (
    Need(Operation.WRITE, ResourceType.TOPIC, Place.ANY, or_on_cluster=Operation.IDEMPOTENT_WRITE),
)
WRITE_ATOMICALLY: Final = (
    topic(Operation.WRITE, Place.BODY),
    Need(Operation.READ, ResourceType.GROUP, Place.OFFSETS),
    topic(Operation.READ, Place.OFFSETS),
)
DESCRIBE_SUBJECT: Final = (topic(Operation.DESCRIBE, Place.SUBJECT),)
REGISTER_SCHEMA: Final = (topic(Operation.WRITE, Place.SUBJECT),)
ALTER_SUBJECT: Final = (topic(Operation.ALTER_CONFIGS, Place.SUBJECT),)
DESCRIBE_SCHEMA: Final = (topic(Operation.DESCRIBE, Place.SCHEMA),)
SEE_TOPICS: Final = (topic(Operation.DESCRIBE, Place.ANSWER),)
SEE_TOPIC_CONFIGS: Final = (topic(Operation.DESCRIBE_CONFIGS, Place.ANSWER),)
SEE_GROUPS: Final = (Need(Operation.DESCRIBE, ResourceType.GROUP, Place.ANSWER, or_on_cluster=Operation.DESCRIBE),)

DESCRIBE_GROUP: Final = (group(Operation.DESCRIBE),)
SEE_OFFSETS: Final = (*DESCRIBE_GROUP, *SEE_TOPICS)
SEE_LAGS: Final = (Need(Operation.DESCRIBE, ResourceType.GROUP, Place.ANSWER), *SEE_TOPICS)
NAME_DEAD_LETTERS: Final = topic(Operation.WRITE, Place.DEAD_LETTERS)
JOIN_GROUP: Final = (group(Operation.READ),)
READ_IN_GROUP: Final = (*JOIN_GROUP, topic(Operation.READ, Place.BODY))

DESCRIBE_CLUSTER: Final = (cluster(Operation.DESCRIBE),)
ALTER_CLUSTER: Final = (cluster(Operation.ALTER),)


def unreported(needs: Needs) -> Needs:
    """Mark needs as not reported, so that an operator who reads the report of refusals does not appear in it."""
    return tuple(need._replace(is_reported=False) for need in needs)


DESCRIBE_CONFIGS: Final = (cluster(Operation.DESCRIBE_CONFIGS),)
ALTER_CONFIGS: Final = (cluster(Operation.ALTER_CONFIGS),)
LOGIN: Final = (Need(Operation.DESCRIBE, ResourceType.CLUSTER, or_login=True),)
"""A login is enough, as on Kafka's listeners, where every client that has logged in learns about the cluster."""
