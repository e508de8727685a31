"""Finds the topics that match the pattern of a group's member, among the topics that the client may describe.

Heartbeats ask for the same matches again and again, so the results are cached until the topics or the rights change.
After a change of the topics, only the new names are matched against the pattern.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from api.kafka.patterns import matching_names
from broker.steps import keep
from metadata.access.acls import Operation, ResourceType

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from broker.access.authorizer import Authorizer
    from broker.access.identity import Identity
    from broker.groups.consumer.heartbeats import Matches
    from broker.now_or_later import NowOrLater
    from metadata.image import Image

PATTERNS_MAX: Final = 10_000
CLIENTS_MAX: Final = 20_000
IDLE_S: Final = 300.0
"""A pattern is removed from the cache if no heartbeat has used it for this long."""


@dataclass(slots=True)
class _Pattern:
    """The cached results of one pattern."""

    used_s: float = 0.0
    matching: asyncio.Lock = field(default_factory=asyncio.Lock)
    tried: Mapping[str, object] | None = None
    """The topics, by name, against which the pattern was last matched. None before the first match."""
    names: frozenset[str] = frozenset()
    by_client: dict[Identity | None, Matches] = field(default_factory=dict)
    """The matches that each client may describe. While access control is off, all clients share the key None."""
    shown: frozenset[str] = frozenset()
    """The set of names that was last given to a client.

    Clients with the same matches get this same object, so that the coordinator need not compare the names one by one.
    """


class PatternMatches:
    def __init__(self, authorizer: Authorizer, image: Callable[[], Image]) -> None:
        self._authorizer = authorizer
        self._image = image
        self._patterns: dict[str, _Pattern] = {}  # from the least to the most recently used
        self._version = 0
        self._topics: object = None
        self._rights = 0

    def find(self, pattern: str, identity: Identity) -> NowOrLater[Matches]:
        """Return the topics that match the pattern and that the client may describe, or a future of them.

        The future raises RefusedError(INVALID_REGULAR_EXPRESSION) if the pattern can't be used.
        """
        entry = self._entry(pattern)
        client = None if self._authorizer.is_off else identity
        known = entry.by_client.get(client)
        if known is not None and known.version == self._present_version():
            return known
        return asyncio.ensure_future(self._match(pattern, entry, client))

    def _entry(self, pattern: str) -> _Pattern:
        now_s = asyncio.get_running_loop().time()
        patterns = self._patterns
        entry = patterns.pop(pattern, None) or _Pattern()
        while patterns and (len(patterns) >= PATTERNS_MAX or next(iter(patterns.values())).used_s < now_s - IDLE_S):
            del patterns[next(iter(patterns))]
        entry.used_s = now_s
        patterns[pattern] = entry
        return entry

    def _present_version(self) -> int:
        """Return a number that grows whenever the topics or the rights have changed, and so outdates cached matches."""
        topics = self._image().topic_ids
        rights = self._authorizer.changes
        if topics is not self._topics or rights != self._rights:
            self._version = self._version + 1
            self._topics = topics
            self._rights = rights
        return self._version

    async def _match(self, pattern: str, entry: _Pattern, client: Identity | None) -> Matches:
        async with entry.matching:
            version = self._present_version()
            topics = self._image().topic_ids
            known = entry.by_client.get(client)
            # Another heartbeat may have computed the matches while this call waited for the lock.
            if known is not None and known.version == version:
                return known
            if topics is not entry.tried:
                await self._match_new_names(pattern, entry, topics)
            names = entry.names if client is None else await self._describable(entry.names, client)
            entry.shown = entry.shown if entry.shown == names else names
            if len(entry.by_client) >= CLIENTS_MAX:
                entry.by_client.clear()
            from broker.groups.consumer.heartbeats import Matches  # noqa: PLC0415 - only a node with groups needs it

            entry.by_client[client] = Matches(pattern, entry.shown, version)
            return entry.by_client[client]

    async def _match_new_names(self, pattern: str, entry: _Pattern, topics: Mapping[str, object]) -> None:
        try:
            new = await matching_names(pattern, topics.keys() - (entry.tried or {}).keys())
        except BaseException:
            if entry.tried is None:
                self._patterns.pop(pattern, None)
            raise
        entry.names = frozenset((topics.keys() & entry.names) | new)
        entry.tried = topics

    async def _describable(self, names: frozenset[str], client: Identity) -> frozenset[str]:
        def may_describe(name: str) -> bool:
            return self._authorizer.may(client, Operation.DESCRIBE, ResourceType.TOPIC, name, logs_refusal=False)

        return frozenset(await keep(may_describe, list(names)))
