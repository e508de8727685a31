"""A cache of the topics on which each client was allowed one operation. A change of the cluster's ACLs empties it.

It saves the check of the ACLs for writes and reads, which are frequent. Refusals are not cached, so that each refusal
reaches the audit log.
"""

from typing import Final

from broker.access.authorizer import Authorizer
from broker.access.identity import Identity
from metadata.access.access_state import AccessControl

CLIENTS_MAX: Final = 10_000
TOPICS_MAX: Final = 1_000
"""The most topics that are cached for one client. Without a limit, names of missing topics could fill the memory."""

TopicKey = str | int
"""A topic's name, or its id as an `int`, because a UUID hashes slowly."""


class AllowedTopics:
    __slots__ = ("_authorizer", "_changes", "_topics")

    def __init__(self, authorizer: Authorizer) -> None:
        self._authorizer = authorizer
        self._topics: dict[Identity, set[TopicKey]] = {}
        self._changes = authorizer.changes

    def of(self, identity: Identity) -> set[TopicKey]:
        """Return the cached set of the topics that the client is allowed. The caller adds each topic that it allows."""
        if self._changes != self._authorizer.changes:
            self._changes = self._authorizer.changes
            self._topics.clear()
        topics = self._topics.get(identity)
        return self._new(identity) if topics is None or len(topics) > TOPICS_MAX else topics

    def _new(self, identity: Identity) -> set[TopicKey]:
        """Return an empty set for the client, and cache the set only while ACLs are enforced.

        While access control only reports, a client is also allowed what the ACLs refuse. Caching those topics would
        hide its later refusals from the report.
        """
        topics = set[TopicKey]()
        if self._authorizer.control is AccessControl.ON:
            if len(self._topics) >= CLIENTS_MAX:
                self._topics.clear()
            self._topics[identity] = topics
        return topics
