"""What the APIs for configs share: parsing the names of brokers, and changing the configs of each named resource."""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, Protocol, TypeVar

from api.kafka.admin.admin_calls import AdminCall, Failure, duplicates
from broker.configuration.restart_settings import without_settled
from metadata.broker_settings import CLUSTER_WIDE
from metadata.requests import AlterBrokerConfigsRequest, AlterConfigsRequest, AlterGroupConfigsRequest, ConfigChange
from wire.errors import ErrorCode, RefusedError
from wire.messages.config_resources import BROKER, GROUP, TOPIC

NUMBER_MAX: Final = 2**31 - 1
Resource = tuple[int, str]


class Alteration(Protocol):
    """A resource in a request of AlterConfigs or IncrementalAlterConfigs, with the fields that both have."""

    @property
    def resource_type(self) -> int: ...
    @property
    def resource_name(self) -> str: ...


AnyAlteration = TypeVar("AnyAlteration", bound=Alteration)


def broker_id_of(name: str) -> int:
    """Return the broker id that a resource's name spells, or `CLUSTER_WIDE` (all brokers) for the empty name.

    Raise RefusedError(INVALID_REQUEST) if the name is not a broker id.
    """
    if not name:
        return CLUSTER_WIDE
    if not (name.isascii() and name.isdigit() and len(name) <= 11 and int(name) <= NUMBER_MAX):
        raise RefusedError(ErrorCode.INVALID_REQUEST, f"broker id must be an integer, but it is {name[:64]!r}")
    return int(name)


def own_broker_id(call: AdminCall, name: str) -> int:
    """As `broker_id_of`, but also refuse the id of another broker, because a broker knows only its own configs."""
    broker_id = broker_id_of(name)
    if broker_id not in (CLUSTER_WIDE, call.node.broker_id):
        raise RefusedError(
            ErrorCode.INVALID_REQUEST,
            f"unexpected broker id: expected {call.node.broker_id} or an empty string, but received {name}; each "
            "broker knows its own configuration",
        )
    return broker_id


async def alter_each(
    call: AdminCall,
    alterations: Sequence[AnyAlteration],
    changes_of: Callable[[AnyAlteration], Iterable[ConfigChange]],
    *,
    replaces: bool,
    validate_only: bool,
) -> list[tuple[int, str | None, int, str]]:
    """Change the configs of each resource. The changes of one resource are applied all together or not at all.

    Return (error code, message, resource type, name) for each distinct resource. With `replaces`, the configs that the
    changes omit return to their defaults.
    """
    named = {(one.resource_type, one.resource_name): one for one in alterations}
    twice = duplicates((one.resource_type, one.resource_name) for one in alterations)

    async def alter(alteration: AnyAlteration) -> None:
        resource = (alteration.resource_type, alteration.resource_name)
        if resource in twice:
            raise RefusedError(ErrorCode.INVALID_REQUEST, "each resource must appear at most once")
        wanted = _alteration(resource, changes_of(alteration), replaces=replaces, validate_only=validate_only)
        if isinstance(wanted, AlterBrokerConfigsRequest):
            wanted = without_settled(wanted, call.node.config, call.node.image.broker_configs)
        await call.ask(wanted)

    results: list[Failure | None] = await call.each(named.values(), alter)
    outcomes = ((0, None) if result is None else result for result in results)
    return [(code, message, *resource) for (code, message), resource in zip(outcomes, named, strict=True)]


def _alteration(
    resource: Resource,
    changes: Iterable[ConfigChange],
    *,
    replaces: bool,
    validate_only: bool,
) -> AlterConfigsRequest | AlterBrokerConfigsRequest | AlterGroupConfigsRequest:
    kind, name = resource
    changes = tuple(changes)
    for change in changes:
        if change.value is None and change.operation != "DELETE":
            raise RefusedError(ErrorCode.INVALID_REQUEST, f"config {change.name!r} has no value: give it one")
    if len({change.name for change in changes}) < len(changes):
        raise RefusedError(ErrorCode.INVALID_REQUEST, "a config is named twice: name each once")
    if kind == TOPIC:
        if not name:
            raise RefusedError(ErrorCode.INVALID_REQUEST, "default topic resources are not allowed: name a topic")
        return AlterConfigsRequest(name=name, changes=changes, replaces=replaces, validate_only=validate_only)
    if kind == BROKER:
        return AlterBrokerConfigsRequest(
            broker_id=broker_id_of(name), changes=changes, replaces=replaces, validate_only=validate_only
        )
    if kind == GROUP:
        return AlterGroupConfigsRequest(group_id=name, changes=changes, replaces=replaces, validate_only=validate_only)
    raise RefusedError(
        ErrorCode.INVALID_REQUEST,
        f"settings of resource_type {kind} can't be changed here: topics (2), brokers (4) and groups (32) can",
    )
