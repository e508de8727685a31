"""Logs the changes that clients make to the cluster.

An event has the old values of changed settings, so that a change can be undone. It never has a value from the request,
where a password may stand in the wrong field, nor credentials.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import islice
from typing import Any, Final

from msgspec import structs

from broker.access.audit import REQUESTER
from broker.access.identity import Identity
from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from metadata.access.acls import ANY_NAME, Acl, PatternType
from metadata.access.client_quotas import QuotaEntity
from metadata.broker_settings import DYNAMIC_SETTINGS
from metadata.group_configs import GROUP_CONFIGS, STREAMS_CONFIGS
from metadata.image import Image
from metadata.requests import (
    BARRIER,
    AdminRequest,
    AlterAclsRequest,
    AlterBrokerConfigsRequest,
    AlterClientQuotasRequest,
    AlterConfigsRequest,
    AlterGroupConfigsRequest,
    AlterUserRequest,
    ChangeVoterRequest,
    CreatePartitionsRequest,
    CreateTopicRequest,
    DeleteTopicRequest,
    DrainBrokerRequest,
    ElectLeadersRequest,
    PartitionName,
    PartitionReassignment,
    ReassignPartitionsRequest,
    SetAccessControlRequest,
    SetMetadataVersionRequest,
    SetReplicationThrottleRequest,
    SetTransactionVersionRequest,
    UnregisterBrokerRequest,
)
from metadata.topic_configs import TOPIC_CONFIGS, ConfigType, TopicConfig
from wire.errors import RefusedError

_log: Final = logger(log="audit")
Fields = dict[str, object]
LISTED_MAX: Final = 20
"""The most partitions, ACLs or quotas of one request that are logged. The field `count` has their full number."""
OLD_CHARACTERS_MAX: Final = 16_000
"""About how much of an event its old settings or offsets may take. The field `old_count` has their full number."""
VALUE_CHARACTERS_MAX: Final = 1000
_DETAILS: Final = ContextVar[Fields | None]("audit details", default=None)


@contextmanager
def with_details(fields: Fields) -> Iterator[None]:
    """Add fields that the metadata lacks to the event of the request that the `with` block sends to the controller."""
    token = _DETAILS.set(fields)
    try:
        yield
    finally:
        _DETAILS.reset(token)


@contextmanager
def audited(change: Fields | None) -> Iterator[None]:
    """Write a client's change to the audit log when the `with` block ends, together with its outcome.

    The outcome is `done`, the name of the error code, or `unknown` after any other exception. Nothing is logged if
    `change` is None, or if the node acts by itself and not for a client.
    """
    outcome = "unknown"
    try:
        yield
        outcome = "done"
    except (RefusedError, OutcomeUnknownError) as error:
        outcome = error.code.name
        raise
    finally:
        if change is not None:
            log_change(change, outcome)


def log_change(change: Fields, outcome: str, requester: Identity | None = None) -> None:
    """Write a change that has ended to the audit log, with its outcome.

    `requester` defaults to the client whose request is being handled. Without any client, nothing is logged.
    """
    if (requester := requester or REQUESTER.get()) is not None:
        origin = {"principal": requester.principal, "host": requester.host}
        _log.info("administrative change", **origin, **change, outcome=outcome)


def change_of(request: AdminRequest, image: Image) -> Fields | None:
    """Return the fields that describe a request in the audit log. `image` is the metadata before the change.

    Returns None for a request that is not logged, because it changes nothing or only brokers send it.
    """
    describe = None if request == BARRIER else _CHANGES.get(type(request))
    if describe is None or getattr(request, "validate_only", False) or getattr(request, "internal", False):
        return None
    if isinstance(request, DeleteTopicRequest) and request.topic_id and (topic := image.topics.get(request.topic_id)):
        request = structs.replace(request, name=topic.name)  # operators search the log for the name
    return describe(request) | _old_settings(request, image) | (_DETAILS.get() or {})


def old_fields(entries: Iterable[tuple[str, object]], count: int) -> Fields:
    """Return the fields `old` and `old_count` for `count` old values. `old` has as many `entries` as fit."""
    old = dict[str, object]()
    length = 0
    for name, value in entries:
        if (length := length + len(name) + len(str(value)) + len('"": , ')) > OLD_CHARACTERS_MAX:
            break
        old[name] = value
    return {"old": old, "old_count": count}


def _old_settings(request: AdminRequest, image: Image) -> Fields:
    """Return the old values of the settings that the request changes or deletes. None stands for the default."""
    declared: Mapping[str, TopicConfig] = TOPIC_CONFIGS
    match request:
        case AlterClientQuotasRequest():
            limits = [
                (f"{_entity_text(entity)} {key}", image.access.quotas.get(entity, {}).get(key))
                for entity, changes in request.quotas
                for key in changes
            ]
            return old_fields(limits, len(limits))
        case SetReplicationThrottleRequest():
            return old_fields([("bytes_per_s", image.replication_throttle_bytes_per_s)], 1)
        case SetAccessControlRequest():
            return old_fields([("control", image.access.control and image.access.control.value)], 1)
        case DeleteTopicRequest():
            topic = image.topics.get(request.topic_id) if request.topic_id else image.topic(request.name or "")
            own = {} if topic is None else topic.configs
        case AlterConfigsRequest():
            own = {} if (topic := image.topic(request.name)) is None else topic.configs
        case AlterGroupConfigsRequest():
            own = image.group_configs.get(request.group_id, {})
            declared = {**GROUP_CONFIGS, **STREAMS_CONFIGS}
        case AlterBrokerConfigsRequest():
            own = image.broker_configs.get(request.broker_id, {})
            declared = {name: setting.config for name, setting in DYNAMIC_SETTINGS.items()}
        case _:
            return {}
    named = (
        list(own)
        if isinstance(request, DeleteTopicRequest)
        else [*_configs(request), *(own if request.replaces else ())]
    )
    old = {name: _shown(declared[name], own.get(name)) for name in named if name in declared}
    return old_fields(old.items(), len(old))


def _entity_text(entity: QuotaEntity) -> str:
    """Return whom a quota limits, such as `user=alice client_id=`. An empty name stands for the default."""
    return " ".join(f"{field}={name}" for field, name in structs.asdict(entity).items() if name is not None)


def _shown(config: TopicConfig, value: str | None) -> str | None:
    """Hide a secret, and free text without effect, such as a command for Kerberos, which may have one."""
    if value is None:
        return None
    if config.type is ConfigType.PASSWORD or (
        config.type in (ConfigType.STRING, ConfigType.LIST) and not config.has_effect
    ):
        return "[hidden]"
    return value[:VALUE_CHARACTERS_MAX] + "..." * (len(value) > VALUE_CHARACTERS_MAX)


def acl_text(acl: Acl) -> str:
    """Return an ACL as one line of text, for example `ALLOW User:alice WRITE TOPIC orders-* from 10.0.0.1`."""
    pattern = acl.pattern
    entry = acl.entry
    suffix = "*" if pattern.pattern_type is PatternType.PREFIXED else ""
    origin = "" if entry.host == ANY_NAME else f" from {entry.host}"
    action = f"{entry.permission.name} {entry.principal} {entry.operation.name}"
    return f"{action} {pattern.resource_type.name} {pattern.name}{suffix}{origin}"


def _partitions(change: str, partitions: Collection[PartitionName | PartitionReassignment]) -> Fields:
    names = (f"{partition.name or partition.topic_id}-{partition.partition}" for partition in partitions)
    return {"change": change, "count": len(partitions), "partitions": _first(names)}


def _first(items: Iterable[object]) -> list[object]:
    return list(islice(items, LISTED_MAX))


def _configs(request: AlterConfigsRequest | AlterBrokerConfigsRequest | AlterGroupConfigsRequest) -> list[str]:
    return [change.name for change in request.changes]


def _alter_user(request: AlterUserRequest) -> Fields:
    fields: Fields = {"change": "set credentials" if request.credentials else "delete user", "name": request.name}
    return (fields | {"deletes_rules": True}) if request.deletes_rules else fields


def _alter_acls(request: AlterAclsRequest) -> Fields:
    return {
        "change": "alter ACLs",
        "count": len(request.added) + len(request.removed),
        "added": _first(map(acl_text, request.added)),
        "removed": _first(map(acl_text, request.removed)),
    }


def _alter_quotas(request: AlterClientQuotasRequest) -> Fields:
    quotas = ({**structs.asdict(entity), **values} for entity, values in request.quotas)
    return {"change": "alter quotas", "count": len(request.quotas), "quotas": _first(quotas)}


_CHANGES: Final[Mapping[type, Callable[[Any], Fields]]] = {
    CreateTopicRequest: lambda it: {"change": "create topic", "name": it.name},
    DeleteTopicRequest: lambda it: {"change": "delete topic", "name": it.name or str(it.topic_id)},
    CreatePartitionsRequest: lambda it: {
        "change": "add partitions", "name": it.name, "partitions": it.partitions_count,
    },
    AlterConfigsRequest: lambda it: {"change": "alter topic configs", "name": it.name, "configs": _configs(it)},
    AlterBrokerConfigsRequest: lambda it: {
        "change": "alter broker configs", "broker": it.broker_id, "configs": _configs(it),
    },
    AlterGroupConfigsRequest: lambda it: {
        "change": "alter group configs", "group": it.group_id, "configs": _configs(it),
    },
    ReassignPartitionsRequest: lambda it: _partitions("reassign partitions", it.assignments),
    ElectLeadersRequest: lambda it: {**_partitions("elect leaders", it.partitions or ()), "election": it.election},
    UnregisterBrokerRequest: lambda it: {"change": "unregister broker", "broker": it.broker_id},
    DrainBrokerRequest: lambda it: {"change": "drain broker", "broker": it.broker_id},
    ChangeVoterRequest: lambda it: {"change": "add voter" if it.is_voter else "remove voter", "node": it.node_id},
    SetMetadataVersionRequest: lambda it: {"change": "raise metadata version", "version": it.version},
    SetReplicationThrottleRequest: lambda it: {"change": "limit replication", "bytes_per_s": it.bytes_per_s},
    AlterUserRequest: _alter_user,
    AlterAclsRequest: _alter_acls,
    AlterClientQuotasRequest: _alter_quotas,
    SetTransactionVersionRequest: lambda it: {"change": "set transaction version", "version": it.version},
    SetAccessControlRequest: lambda it: {"change": "set access control", "control": it.control.value},
}  # fmt: skip
