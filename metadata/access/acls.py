"""ACLs in Kafka's model, with its numbers.

An ACL allows or denies one principal, from one host, one operation on the resources that its pattern matches.
"""

from collections.abc import Mapping
from enum import IntEnum
from typing import Annotated, Final

from msgspec import Meta, Struct

ANY_NAME: Final = "*"
"""The wildcard, which stands for all resource names, all hosts, or all names of principals."""
CLUSTER_NAME: Final = "kafka-cluster"
"""The name of the one resource of type CLUSTER."""
MAX_NAME_CHARACTERS: Final = 1024


class _Code(IntEnum):
    """Base of the enums with Kafka's numeric codes. They hash as plain integers, because a check looks up several."""

    __hash__ = int.__hash__


class ResourceType(_Code):
    TOPIC = 2
    GROUP = 3
    CLUSTER = 4
    TRANSACTIONAL_ID = 5
    DELEGATION_TOKEN = 6
    USER = 7


class PatternType(_Code):
    LITERAL = 3
    PREFIXED = 4


class Operation(_Code):
    ALL = 2
    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    CLUSTER_ACTION = 9
    DESCRIBE_CONFIGS = 10
    ALTER_CONFIGS = 11
    IDEMPOTENT_WRITE = 12
    CREATE_TOKENS = 13
    DESCRIBE_TOKENS = 14
    TWO_PHASE_COMMIT = 15


OPERATIONS: Final[Mapping[ResourceType, tuple[Operation, ...]]] = {
    ResourceType.TOPIC: (
        Operation.READ,
        Operation.WRITE,
        Operation.CREATE,
        Operation.DELETE,
        Operation.ALTER,
        Operation.DESCRIBE,
        Operation.DESCRIBE_CONFIGS,
        Operation.ALTER_CONFIGS,
    ),
    ResourceType.GROUP: (
        Operation.READ,
        Operation.DELETE,
        Operation.DESCRIBE,
        Operation.DESCRIBE_CONFIGS,
        Operation.ALTER_CONFIGS,
    ),
    ResourceType.CLUSTER: (
        Operation.CREATE,
        Operation.ALTER,
        Operation.DESCRIBE,
        Operation.CLUSTER_ACTION,
        Operation.DESCRIBE_CONFIGS,
        Operation.ALTER_CONFIGS,
        Operation.IDEMPOTENT_WRITE,
    ),
}
"""The operations that ACLs can allow on each type of resource."""


class Permission(_Code):
    DENY = 2
    ALLOW = 3


NameField = Annotated[str, Meta(min_length=1, max_length=MAX_NAME_CHARACTERS)]


class ResourcePattern(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, order=True):
    """The resources that an ACL is about: one name, or all names with a prefix. The literal name `*` matches all."""

    resource_type: ResourceType
    pattern_type: PatternType
    name: NameField


class AclEntry(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, order=True):
    """Who may, or may not, do what: `principal` as `User:alice`, `host` as an address."""

    principal: NameField
    host: NameField
    operation: Operation
    permission: Permission


class Acl(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, order=True, cache_hash=True):
    pattern: ResourcePattern
    entry: AclEntry
