"""What the client of one request may do, by name.

Invariant: rights are checked before a resource is looked up, so the refusal is the same for a resource that does not
exist.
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
"""A refusal shows no more of a name than this, since an answer may repeat it for each partition."""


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
        """The refusal with Kafka's code for the type of resource; None if the client may do this."""
        if self._authorizer.may(self.caller.identity, operation, resource_type, name):
            return None
        return self._refused(operation, resource_type, name)

    def topic_refusal(self, operation: Operation, name: str | None, topic_id: UUID = NO_UUID) -> RefusedError | None:
        """As `refusal`, for a topic by name, or without one by id; UNKNOWN_TOPIC_ID if no topic has it."""
        if name or topic_id == NO_UUID:
            return self.refusal(operation, ResourceType.TOPIC, name or "")
        try:
            topic = topic_by_id(self.image, topic_id)
        except RefusedError as unknown:
            return unknown
        if self._authorizer.may(self.caller.identity, operation, ResourceType.TOPIC, topic.name):
            return None
        return self._refused(operation, ResourceType.TOPIC, str(topic_id))  # the name may be a secret

    def _refused(self, operation: Operation, resource_type: ResourceType, name: str) -> RefusedError:
        kind = resource_type.name.lower().replace("_", " ")
        resource = "the cluster" if resource_type is ResourceType.CLUSTER else f"{kind} {name[:NAME_SHOWN_MAX]!r}"
        return RefusedError(
            CODES[resource_type], f"{self.caller.identity.principal} needs {operation.name} on {resource}"
        )

    def require(self, operation: Operation, resource_type: ResourceType, name: str = CLUSTER_NAME) -> None:
        """Raise the refusal unless the client may do this."""
        if (refused := self.refusal(operation, resource_type, name)) is not None:
            raise refused

    def may_see(self, operation: Operation, resource_type: ResourceType, name: str = CLUSTER_NAME) -> bool:
        """Whether the client may do this, where a refusal is normal: another right may do, or the answer is shorter."""
        return self._authorizer.may(self.caller.identity, operation, resource_type, name, logs_refusal=False)

    def may_on_any(self, operation: Operation, resource_type: ResourceType) -> bool:
        """As `may_see`, on at least one resource of the type (KIP-679)."""
        return self._authorizer.may_on_any(self.caller.identity, operation, resource_type, logs_refusal=False)

    def operations(self, resource_type: ResourceType, name: str = CLUSTER_NAME) -> int:
        """The bits of all operations that the client may do on a resource."""
        return bits_of(one for one in OPERATIONS[resource_type] if self.may_see(one, resource_type, name))
