"""The topics on which clients were allowed one operation, remembered as long as the cluster's ACLs stay the same.

For writes and reads, which are frequent. Refusals are not remembered, so that each is logged.
"""

from typing import Final

from broker.access.authorizer import Authorizer
from broker.access.identity import Identity
from metadata.access.access_state import AccessControl

CLIENTS_MAX: Final = 10_000
TOPICS_MAX: Final = 1_000
"""The most topics that are remembered for one client, which may name any number of topics that do not exist."""

TopicKey = str | int
"""A name, or the `int` of an id, since a UUID itself hashes slowly."""


class AllowedTopics:
    __slots__ = ("_authorizer", "_changes", "_topics")

    def __init__(self, authorizer: Authorizer) -> None:
        self._authorizer = authorizer
        self._topics: dict[Identity, set[TopicKey]] = {}
        self._changes = authorizer.changes

    def of(self, identity: Identity) -> set[TopicKey]:
        """The topics that the client was allowed since the last change."""
        if self._changes != self._authorizer.changes:
            self._changes = self._authorizer.changes
            self._topics.clear()
        topics = self._topics.get(identity)
        return self._new(identity) if topics is None or len(topics) > TOPICS_MAX else topics

    def _new(self, identity: Identity) -> set[TopicKey]:
        """Return an empty set for the client.

        It is kept only while ACLs are enforced, so that reports miss no refusal.
        """
        topics = set[TopicKey]()
        if self._authorizer.control is AccessControl.ON:
            if len(self._topics) >= CLIENTS_MAX:
                self._topics.clear()
            self._topics[identity] = topics
        return topics
