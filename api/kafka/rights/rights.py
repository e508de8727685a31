"""Answers whether the client of a request may do an operation on a named resource, and builds the refusals.

Invariant: rights are checked by name before a resource is looked up. So a refusal does not reveal whether the resource
exists.
"""

from typing import Final
from uuid import UUID

from api.kafka.context import Caller
from api.kafka.led_replicas import topic_by_id
from api.kafka.rights.operations import bits_of
from broker.access.authorizer import Authorizer
from metadata.access.acls import CLUSTER_NAME, OPERATIONS, Operation, ResourceType
from metadata.image import Image
from wire.errors import ErrorCode, RefusedError
from wire.schema import NO_UUID

CODES: Final = {
    ResourceType.TOPIC: ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ResourceType.GROUP: ErrorCode.GROUP_AUTHORIZATION_FAILED,
    ResourceType.CLUSTER: ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    ResourceType.TRANSACTIONAL_ID: ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
}


NAME_SHOWN_MAX: Final = 249
"""The most characters of a name that a refusal shows, because an answer may repeat the message for each partition."""


class Rights:
    __slots__ = ("caller",)

    def __init__(self, caller: Caller) -> None:
        self.caller = caller  # the rest is looked up when needed: most fetches and writes need nothing else

    @property
    def image(self) -> Image:
        return self.caller.listener.context.node.image

    @property
    def _authorizer(self) -> Authorizer:
        return self.caller.listener.context.node.authorizer

    def refusal(
        self, operation: Operation, resource_type: ResourceType, name: str = CLUSTER_NAME
    ) -> RefusedError | None:
        """Return None if the client may do the operation, or else an error with Kafka's code for that resource type."""
        if self._authorizer.may(self.caller.identity, operation, resource_type, name):
            return None
        return self._refused(operation, resource_type, name)

    def topic_refusal(self, operation: Operation, name: str | None, topic_id: UUID = NO_UUID) -> RefusedError | None:
        """As `refusal`, for a topic that is given by `name`, or by `topic_id` if the name is empty.

        An id that no topic has gives an error with UNKNOWN_TOPIC_ID.
        """
        if name or topic_id == NO_UUID:
            return self.refusal(operation, ResourceType.TOPIC, name or "")
        try:
            topic = topic_by_id(self.image, topic_id)
        except RefusedError as unknown:
            return unknown
        if self._authorizer.may(self.caller.identity, operation, ResourceType.TOPIC, topic.name):
            return None
        return self._refused(operation, ResourceType.TOPIC, str(topic_id))  # the client must not learn the name

    def _refused(self, operation: Operation, resource_type: ResourceType, name: str) -> RefusedError:
        kind = resource_type.name.lower().replace("_", " ")
        resource = "the cluster" if resource_type is ResourceType.CLUSTER else f"{kind} {name[:NAME_SHOWN_MAX]!r}"
        identity = self.caller.identity
        note = self._authorizer.refusal_note(identity, resource_type)
        return RefusedError(CODES[resource_type], f"{identity.principal} needs {operation.name} on {resource}{note}")

    def require(self, operation: Operation, resource_type: ResourceType, name: str = CLUSTER_NAME) -> None:
        """Raise RefusedError unless the client may do the operation on the resource."""
        if (refused := self.refusal(operation, resource_type, name)) is not None:
            raise refused

    def may_see(self, operation: Operation, resource_type: ResourceType, name: str = CLUSTER_NAME) -> bool:
        """Return whether the client may do the operation, without logging a refusal.

        Use this where a missing right is normal, because another right may be enough or the answer only gets shorter.
        """
        return self._authorizer.may(self.caller.identity, operation, resource_type, name, logs_refusal=False)

    def may_on_any(self, operation: Operation, resource_type: ResourceType) -> bool:
        """Return whether the client may do the operation on any resource of the type (KIP-679). Logs no refusal."""
        return self._authorizer.may_on_any(self.caller.identity, operation, resource_type, logs_refusal=False)

    def operations(self, resource_type: ResourceType, name: str = CLUSTER_NAME) -> int:
        """Return all operations that the client may do on the resource, as the bit field that answers use."""
        return bits_of(
            operation for operation in OPERATIONS[resource_type] if self.may_see(operation, resource_type, name)
        )

    def cluster_operations(self) -> int:
        """Return the operations that the client may do on the cluster, as bits. Return none if it lacks DESCRIBE."""
        return self.operations(ResourceType.CLUSTER) if self.may_see(Operation.DESCRIBE, ResourceType.CLUSTER) else 0

    def described_topics(self) -> list[str]:
        """Return the names of all topics that the client may describe."""
        return [name for name in self.image.topic_ids if self.may_see(Operation.DESCRIBE, ResourceType.TOPIC, name)]

    def creation_refusal(self, name: str) -> RefusedError | None:
        """Return None if the client has CREATE on the cluster or on this topic, or else the refusal."""
        if self.may_see(Operation.CREATE, ResourceType.CLUSTER):
            return None
        return self.refusal(Operation.CREATE, ResourceType.TOPIC, name)
