"""What the APIs for configs share: permissions, scope, the names of brokers, and changing each named resource.

The configs of a topic or a group need permissions on that topic or group. All others need permissions on the cluster.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, Protocol, TypeVar

from api.kafka.admin.admin_calls import AdminCall, Failure, duplicates
from api.kafka.context import Caller
from api.kafka.order.request_scope import ALL_TOPICS, Scope, topic_scope
from api.kafka.rights.needs import Needs, Remainder, divide, without
from api.kafka.rights.rights import Rights
from broker.configuration.restart_settings import without_settled
from metadata.access.acls import CLUSTER_NAME, Operation, ResourceType
from metadata.broker_settings import CLUSTER_WIDE
from metadata.dead_letter_topics import newly_named, would_be_created
from metadata.requests import AlterBrokerConfigsRequest, AlterConfigsRequest, AlterGroupConfigsRequest, ConfigChange
from wire.errors import ErrorCode, RefusedError
from wire.messages.config_resources import BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC
from wire.messages.incremental_alter_configs import DELETE, AlterableConfig
from wire.schema import Message

NUMBER_MAX: Final = 2**31 - 1
CONFIGURED: Final = {
    TOPIC: ResourceType.TOPIC,
    GROUP: ResourceType.GROUP,
    BROKER: ResourceType.CLUSTER,
    BROKER_LOGGER: ResourceType.CLUSTER,
    CLIENT_METRICS: ResourceType.CLUSTER,
}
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
    named = {(alteration.resource_type, alteration.resource_name): alteration for alteration in alterations}
    twice = duplicates((alteration.resource_type, alteration.resource_name) for alteration in alterations)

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


def for_configs(operation: Operation, answers: str, answer: Callable[[int, str | None, int, str], Message]) -> Needs:
    """Return the check for an API of configs, which requires the operation on each resource of the request.

    `answer` builds the entry for a refused resource from the error code, the message, and the resource's type and name.
    These entries are added to the response's field `answers`.
    """

    def refusal(rights: Rights, resource: Any) -> RefusedError | None:
        resource_type = CONFIGURED.get(resource.resource_type)
        if resource_type is None:
            return None  # the handler refuses unknown types
        name = CLUSTER_NAME if resource_type is ResourceType.CLUSTER else resource.resource_name
        refused = rights.refusal(operation, resource_type, name)
        if refused is None and (operation, resource_type) == (Operation.ALTER_CONFIGS, ResourceType.GROUP):
            return _dead_letters_refusal(rights, name, resource.configs)
        return refused

    def needs(rights: Rights, _: int, request: Any) -> Remainder | None:
        allowed, refused = divide(request.resources, lambda resource: refusal(rights, resource))
        if not refused:
            return None
        refusals = [
            answer(error.code, error.message, resource.resource_type, resource.resource_name)
            for resource, error in refused
        ]
        return without(request, "resources", allowed, answers, refusals)

    return needs


def _dead_letters_refusal(rights: Rights, group_id: str, changes: Iterable[Any]) -> RefusedError | None:
    """Return a refusal if the changes give the group a topic for dead letters that the client may not write to.

    If a dead letter would create that topic, the client must also be allowed to create it.
    """
    for change in changes:
        is_deleted = isinstance(change, AlterableConfig) and change.config_operation == DELETE
        topic = newly_named(rights.image, group_id, change.name, None if is_deleted else change.value)
        if topic is None:
            continue
        refused = rights.refusal(Operation.WRITE, ResourceType.TOPIC, topic)
        if refused is None and would_be_created(rights.image, topic):
            refused = rights.creation_refusal(topic)
        if refused is not None:
            return refused
    return None


def configured_topics(_: Caller, request: Any) -> Scope:
    """Return a scope with the topics whose configs the request names.

    A resource that is not a topic makes it all topics, because the configs of brokers are the defaults of every topic.
    """
    if any(resource.resource_type != TOPIC for resource in request.resources):
        return ALL_TOPICS
    return topic_scope(resource.resource_name for resource in request.resources)
