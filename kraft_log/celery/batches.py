"""The tasks inside kombu's `producer.batch()`, which share their writes.

Invariant: the block ends without an exception only if all its tasks are on disk. So a failure is raised again at the
end, even if the application has caught it inside the block.
"""

from collections.abc import Callable
from typing import Any, Final

from kombu.exceptions import OperationalError

from kraft_log._hidden_locals import methods_hide_locals
from kraft_log.celery.application import Envelope
from kraft_log.records import Message

HELD_BYTES_MAX: Final = 8 << 20


@methods_hide_locals
class PublishBatch:
    """What kombu expects from `Channel.create_publish_batch`. It belongs to one thread."""

    def __init__(self, channel: Any, write: Callable[[str, list[Message]], None], count_max: int) -> None:
        self.channel = channel
        self._write = write
        self._count_max = count_max
        self._held: dict[str, list[Message]] = {}
        self._held_count = self._held_bytes = 0
        self._failure: str | None = None

    def publish(self, message: Envelope, **options: Any) -> None:
        self._check()
        self.channel.basic_publish(message, batch=self, **options)
        if self._held_count >= self._count_max or self._held_bytes >= HELD_BYTES_MAX:
            self.flush()

    def hold(self, topic: str, value: str, key: str | None, headers: dict[str, str] | None = None) -> None:
        self._held.setdefault(topic, []).append(Message(value, key, headers))
        self._held_count += 1
        self._held_bytes += len(value)

    def flush(self) -> None:
        self._check()
        self._failure = "an earlier write of it has failed"
        for topic, messages in self._held.items():
            self._write(topic, messages)
        self._held = {}
        self._held_count = 0
        self._held_bytes = 0
        self._failure = None

    def discard(self) -> None:
        if self._held:
            self._held = {}
            self._failure = self._failure or "an exception has left a nested block"

    def close(self) -> None:
        """Kombu raises this method's error only if the block has no exception of its own."""
        self._check()

    def _check(self) -> None:
        if self._failure is not None:
            raise OperationalError(f"some tasks of this batch may not be stored, because {self._failure}")
