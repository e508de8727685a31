"""An application's clients and topics. The names are stored in users' clusters, so they can never change.

The application NAME has the share group NAME, and these topics:

- `NAME.QUEUE` has the tasks of one of Celery's queues.
- `NAME.-bindings` says which queues get the messages of an exchange.
- `NAME.-signals` has broadcasts, replies and events.
"""

import math
import re
import threading
import zlib
from collections.abc import Callable
from typing import Any, Final, TypeAlias, TypeVar

from celery import current_task

from kraft_log.celery.settings import Settings
from kraft_log.client import Client
from kraft_log.core.error_codes import TOPIC_NOT_FOUND
from kraft_log.core.session import Session
from kraft_log.errors import Refused

T = TypeVar("T")
Envelope: TypeAlias = dict[str, Any]
"""A message as kombu gives it to a transport: `headers`, `properties`, and a `body` that Kraft never decodes."""

_LARGE_RECORDS: Final = {"max.message.bytes": 8 << 20}
_SIGNALS_RETENTION: Final = {"retention.ms": 86_400_000, "segment.ms": 3_600_000, "retention.bytes": 256 << 20}


class Application:
    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.group = settings.name
        self.bindings_topic = f"{settings.name}.-bindings"
        self.signals_topic = f"{settings.name}.-signals"
        without_timeout: dict[str, Any] = {**settings.client, "timeout_s": math.inf}
        self.worker_client = Client(**without_timeout)
        """The client without a timeout. After a connection error, Celery would give back tasks that still run."""
        self._client = Client(**settings.client)

    @property
    def client(self) -> Client:
        """The client for the calling thread.

        A running task waits for the cluster, because an error would lose its retry or the rest of its chain.
        """
        is_in_worker = current_task and not (current_task.request.called_directly or current_task.request.is_eager)
        return self.worker_client if is_in_worker else self._client

    def worker_session(self) -> Session:
        return self.worker_client._parts.lasting_session()  # noqa: SLF001 - as in `Client.work`

    def topic_of(self, queue: str) -> str:
        """Return a queue's topic. If the name must be changed for that, a checksum keeps it apart from others."""
        safe = re.sub(r"[^A-Za-z0-9._-]", "-", queue)[:150].lstrip("-")  # only Kraft's own names begin with a dash
        return f"{self.group}.{queue}" if safe == queue else f"{self.group}.{safe}-{zlib.crc32(queue.encode()):08x}"

    def with_topic(self, topic: str, action: Callable[[str], T]) -> T:
        """Return `action(topic)`. If the topic is missing, as at first or after a deletion, create it and retry."""
        try:
            return action(topic)
        except Refused as error:
            if error.code != TOPIC_NOT_FOUND:
                raise
        if topic == self.bindings_topic:
            self.client.create_topic(topic, partitions=1, configs={"cleanup.policy": "compact"}, exist_ok=True)
        elif topic == self.signals_topic:
            self.client.create_topic(topic, partitions=3, configs=_LARGE_RECORDS | _SIGNALS_RETENTION, exist_ok=True)
        else:
            self.client.create_topic(topic, configs=_LARGE_RECORDS, exist_ok=True)
        return action(topic)


def start_thread(function: Callable[..., object], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, name="kraft", daemon=True)
    thread.start()
    return thread
