"""What the files say that a cluster should have, checked and in the cluster's own units."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Generic, NamedTuple, TypeVar

from cli.applying.places import Place
from metadata.access.acls import Acl, Permission
from metadata.access.client_quotas import QuotaEntity, QuotaKey

DEFAULT: Final = "default"
"""The value that resets a setting or a compatibility level."""
DEFAULT_NAME: Final = "(default)"
"""The name of the quota for all users, clients or addresses that have none of their own, as `kraft quota` lists it."""
QUOTA_SECTIONS: Final = {"users": "user", "clients": "client_id", "addresses": "ip"}
"""The field of a `QuotaEntity` for each table in `quotas`."""
LIMITS: Final = {
    "write": QuotaKey.PRODUCER_BYTE_RATE,
    "read": QuotaKey.CONSUMER_BYTE_RATE,
    "request_time": QuotaKey.REQUEST_PERCENTAGE,
    "partitions": QuotaKey.CONTROLLER_MUTATION_RATE,
    "connections": QuotaKey.CONNECTION_CREATION_RATE,
}
"""The keys of a quota's limits, which are the options of `kraft quota set`."""
RESOURCE_KEYS: Final = {"topics": "TOPIC", "groups": "GROUP", "transactional_ids": "TRANSACTIONAL_ID"}
"""The type of resource for each list of names in an entry of `allow` or `deny`."""

T = TypeVar("T")


class Placed(NamedTuple, Generic[T]):
    value: T
    place: Place


Settings = dict[str, Placed[str | None]]
"""Values in their canonical text, by the names of their settings. None stands for `default`."""


@dataclass
class WantedTopic:
    place: Place
    partitions: Placed[int] | None = None
    replication_factor: Placed[int] | None = None
    settings: Settings = field(default_factory=dict)


@dataclass
class WantedGroup:
    place: Place
    settings: Settings = field(default_factory=dict)


class WantedAcl(NamedTuple):
    acl: Acl
    place: Place
    is_literal: bool


@dataclass
class WantedUser:
    place: Place
    acls: dict[Permission, list[WantedAcl]] = field(default_factory=dict)


@dataclass
class WantedQuota:
    place: Place
    limits: dict[QuotaKey, float | None] = field(default_factory=dict)
    is_literal: bool = False


class WantedReference(NamedTuple):
    name: str
    subject: str
    version: int | None
    """None means the schema that the files give to that subject, or else the subject's latest version."""


@dataclass
class WantedSubject:
    place: Place
    schema: Placed[Path | str] | None = None
    """The schema's file, or its text."""
    type: str | None = None
    references: list[WantedReference] = field(default_factory=list)
    import_folders: list[Path] = field(default_factory=list)
    level: Placed[str | None] | None = None
    """The compatibility level, whose value is None for `default`."""


@dataclass
class Wanted:
    cluster_id: Placed[str] | None = None
    topics: dict[str, WantedTopic] = field(default_factory=dict)
    groups: dict[str, WantedGroup] = field(default_factory=dict)
    users: dict[str, WantedUser] = field(default_factory=dict)
    """The users by principal, such as `User:alice`."""
    quotas: dict[QuotaEntity, WantedQuota] = field(default_factory=dict)
    subjects: dict[str, WantedSubject] = field(default_factory=dict)
    default_level: Placed[str | None] | None = None
