"""Checks whether consumers may read topics. Callers ask when they look a partition up, and when the ACLs change."""

from collections.abc import Callable
from uuid import UUID

from broker.access.allowed_topics import AllowedTopics
from broker.access.authorizer import Authorizer
from broker.access.identity import Identity
from metadata.access.acls import Operation, ResourceType
from metadata.image import Image
from wire.errors import ErrorCode, RefusedError


class ReadRights:
    __slots__ = ("_allowed", "_authorizer", "_image")

    def __init__(self, authorizer: Authorizer, image: Callable[[], Image]) -> None:
        self._authorizer = authorizer
        self._allowed = AllowedTopics(authorizer)
        self._image = image

    def may_have_lost(self, identity: Identity) -> bool:
        """Whether the latest change of the ACLs or of access control may have taken a right from the client."""
        losers = self._authorizer.lost_by
        return losers is None or identity.principal in losers

    def check(self, identity: Identity, topic: UUID | str) -> None:
        """Raise RefusedError unless the client may read the topic.

        An unknown topic id passes the check, because any client may learn that no topic has that id.
        """
        if self._authorizer.is_off:
            return
        allowed = self._allowed.of(identity)
        key = topic if isinstance(topic, str) else topic.int
        if key in allowed:
            return
        name = topic
        if isinstance(name, UUID):
            known = self._image().topics.get(name)
            if known is None:
                return
            name = known.name
        if not self._authorizer.may(identity, Operation.READ, ResourceType.TOPIC, name):
            needed = f"{identity.principal} needs READ on topic {topic}"
            raise RefusedError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, needed)
        allowed.add(key)
