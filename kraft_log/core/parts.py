"""The state of a client in one process, and for asyncio in one event loop."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kraft_log.core.producing.producer import Producer
from kraft_log.core.producing.writers import Writers
from kraft_log.core.requests.session import LastingSession, Session

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kraft_log.core.access.settings import Settings
    from kraft_log.core.runtimes.runtime import Runtime


class Parts:
    """The session, the producer and the atomic writers that a client has in one process or event loop.

    A forked child creates its own parts, because connections, locks and a producer's sequences can't be shared.
    """

    def __init__(self, settings: Settings, runtime: Runtime) -> None:
        self.session = Session(settings, runtime)
        self.producer = Producer(self.session)
        self.writers = Writers(self.session)

    def lasting_session(self) -> Session:
        """Return the session for a new worker, consumer or reader."""
        return LastingSession(self.session)

    async def close(self) -> None:
        """Wait for the sends that are under way, and close the connections."""
        try:
            await self.producer.wait_until_idle()
        finally:
            await self.session.runtime.close()


def topic_names(topics: str | Sequence[str]) -> Sequence[str]:
    """Return the argument `topics`, which is one name or several names, as a sequence of names."""
    return [topics] if isinstance(topics, str) else topics
