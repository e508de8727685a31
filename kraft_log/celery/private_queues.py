"""Private queues: those for remote control, its replies, events, `Broadcast` and the results of `rpc://`.

Their messages share the topic `NAME.-signals`. A private queue is a mailbox, which is only an offset in that topic, so
it leaves nothing behind in the cluster. It belongs to a process and not to a connection, because `rpc://` declares its
queue on one connection and reads it on another.
"""

import re
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable
from typing import Final

from kombu.utils import json

from kraft_log._clock import monotonic
from kraft_log._mutex import new_mutex
from kraft_log.celery.application import Application, Envelope, start_thread
from kraft_log.celery.bindings import Binding
from kraft_log.core.logs import log
from kraft_log.core.protocol.error_codes import OFFSET_OUT_OF_RANGE
from kraft_log.core.queues.refusal_wait import RefusalWait
from kraft_log.errors import KraftError, Refused
from kraft_log.records import Message

BROADCASTS, REPLIES, EVENTS = range(3)
"""The partitions of the topic. Workers read only the broadcasts."""
BACKLOG_MAX: Final = 10_000
"""With so many unread messages a mailbox stops fetching, and with so many unsent events the oldest are dropped."""
POLL_MS: Final = 5_000
GATHER_EVENTS_S: Final = 0.05
LAST_EVENTS_S: Final = 2.0
ABANDONED_S: Final = 600.0
"""How long an unused mailbox outlives its thread, which may have passed an `AsyncResult` on."""
_EVENTS_EXCHANGE: Final = re.compile(r"celeryev(?![A-Za-z])")  # a queue `celeryevents` has an exchange of its name


def has_only_mailboxes(exchange: str) -> bool:
    """Return whether this is an exchange for Celery's events or remote control, which need no stored bindings."""
    return bool(_EVENTS_EXCHANGE.search(exchange)) or exchange.endswith(".pidbox")


def _partition_of(exchange: str) -> int:
    if _EVENTS_EXCHANGE.search(exchange):
        return EVENTS
    return REPLIES if not exchange or exchange.startswith("reply.") else BROADCASTS


class _ThreadMark:
    """A thread-local object, which ends with its thread. Unlike `Thread.is_alive`, that works for greenlets too."""


class Mailbox:
    """Receives the messages that match a binding, from the moment of `bind` on. Any thread may call it."""

    def __init__(self, application: Application) -> None:
        self.bindings: frozenset[Binding] = frozenset()
        self.values: deque[str] = deque()
        self.owner: Callable[[], _ThreadMark | None] = lambda: None
        self.used_s = monotonic()
        self._application = application
        self._mutex = new_mutex()
        self._offsets: dict[int, int] = {}
        self._followed_partitions: set[int] = set()
        self._on_arrival: Callable[[], None] | None = None

    def bind(self, binding: Binding) -> None:
        if (partition := _partition_of(binding.exchange)) not in self._offsets:
            self._offsets.setdefault(partition, self._offset_range(partition)[1])
            self.listen(self._on_arrival)
        self.bindings |= {binding}

    def take(self) -> str | None:
        """Return the next message that has been fetched, or None."""
        self.used_s = monotonic()
        with self._mutex:
            return self.values.popleft() if self.values else None

    def catch_up(self) -> None:
        """Fetch until there is a message, or until the end of the topic."""
        for partition in list(self._offsets):
            while not self.values and self._fetch(partition, 0):
                pass

    def listen(self, on_arrival: Callable[[], None] | None) -> None:
        """Fetch in the background and call the function when there are messages, or stop doing so with None."""
        with self._mutex:
            self._on_arrival = on_arrival
            if on_arrival:
                for partition in self._offsets.keys() - self._followed_partitions:
                    start_thread(self._follow, partition)
                    self._followed_partitions.add(partition)

    def _follow(self, partition: int) -> None:
        wait = RefusalWait(f"the reader of {self._application.private_topic}")
        while True:
            with self._mutex:
                if (on_arrival := self._on_arrival) is None:
                    self._followed_partitions.remove(partition)
                    return
            if self.values:
                on_arrival()
            try:
                if len(self.values) < BACKLOG_MAX:
                    self._fetch(partition, POLL_MS)
                    wait.end()
                    continue
            except Exception as error:  # noqa: BLE001 - also a token function's; without this thread a worker is deaf
                wait.pause_s(error)  # for its log; a longer pause would let tasks overtake their revokes
            time.sleep(1)

    def _fetch(self, partition: int, wait_ms: int) -> bool:
        """Read one page, and return whether there are more."""
        application = self._application
        offset = self._offsets[partition]
        try:
            page = application.with_topic(
                application.private_topic,
                lambda topic: application.client.api.fetch_records(
                    topic, partition, offset=str(offset), timeout=wait_ms
                ),
            )
        except Refused as error:
            if error.code != OFFSET_OUT_OF_RANGE:
                raise
            earliest, latest = self._offset_range(partition)
            self._offsets[partition] = min(max(offset, earliest), latest)  # a new start would repeat old commands
            return True
        with self._mutex:
            offset = self._offsets[partition]  # another thread may have read the same page
            for record in page["records"]:
                if record["offset"] >= offset and record["key"] and record["value"]:
                    exchange, _, routing_key = record["key"]["data"].partition("\n")
                    if self._is_bound(exchange, routing_key):
                        self.values.append(record["value"]["data"])
            self._offsets[partition] = max(offset, page["next_offset"])
        return bool(page["records"]) and page["next_offset"] < page["high_watermark"]

    def _is_bound(self, *route: str) -> bool:
        # A mailbox can't know whether any other has matched the words, so a loose match always counts.
        return any(binding.matches(*route) or binding.matches_loosely(*route) for binding in self.bindings)

    def _offset_range(self, partition: int) -> tuple[int, int]:
        application = self._application
        offsets = application.with_topic(
            application.private_topic, lambda topic: application.client.api.list_partition_offsets(topic, partition)
        )
        return offsets["earliest_offset"], offsets["latest_offset"]


class PrivateQueues:
    """Sends an application's private messages, and keeps this process's mailboxes by the names of their queues."""

    def __init__(self, application: Application) -> None:
        self.mailboxes: dict[str, Mailbox] = {}
        self._application = application
        self._thread_state = threading.local()
        self._expired_s = monotonic()
        self._events: deque[Message] = deque(maxlen=BACKLOG_MAX)
        self._events_mutex = new_mutex()
        self._events_sender: threading.Thread | None = None

    def open_mailbox(self, binding: Binding) -> None:
        """Create the binding's mailbox unless it exists, and close those that ended threads have left behind."""
        mailbox = self.mailboxes.get(binding.queue) or self.mailboxes.setdefault(
            binding.queue, Mailbox(self._application)
        )
        mailbox.owner = weakref.ref(self._thread_state.__dict__.setdefault("mark", _ThreadMark()))
        mailbox.used_s = now_s = monotonic()
        mailbox.bind(binding)
        if now_s > self._expired_s + ABANDONED_S:
            self._expired_s = now_s
            for queue, other in list(self.mailboxes.items()):
                if other.owner() is None and now_s > other.used_s + ABANDONED_S:
                    self.close_mailbox(queue)

    def close_mailbox(self, queue: str) -> None:
        if mailbox := self.mailboxes.pop(queue, None):
            mailbox.listen(None)

    def send(self, exchange: str, routing_key: str, envelope: Envelope) -> None:
        """Write a message. Events leave later, in batches, so that a worker's loop never waits for a disk."""
        message = Message(json.dumps(envelope), f"{exchange}\n{routing_key}", partition=_partition_of(exchange))
        if message.partition != EVENTS:
            try:
                self._write([message])
            except KraftError as error:
                if not (message.partition == REPLIES and has_only_mailboxes(exchange)):
                    raise
                # After an error, Celery would reconnect and give back the tasks that still run.
                log.warning("dropped a reply to remote control: %s", error)
            return
        with self._events_mutex:
            self._events.append(message)
            self._events_sender = self._events_sender or start_thread(self._send_events)

    def wait_for_events(self) -> None:
        if sender := self._events_sender:
            sender.join(LAST_EVENTS_S)

    def _send_events(self) -> None:
        while True:
            time.sleep(GATHER_EVENTS_S)
            with self._events_mutex:
                if not (events := list(self._events)):
                    self._events_sender = None
                    return
                self._events.clear()
            if len(events) == BACKLOG_MAX:
                log.warning("dropped some of Celery's events, because %d were waiting for the cluster", BACKLOG_MAX)
            try:
                self._write(events)
            except Exception as error:  # noqa: BLE001 - later events need this thread
                log.warning("%d of Celery's events may be lost: %s", len(events), error)

    def _write(self, messages: list[Message]) -> None:
        application = self._application
        application.with_topic(application.private_topic, lambda topic: application.client.send_many(topic, messages))
