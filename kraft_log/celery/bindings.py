"""The bindings of queues to exchanges. They are stored in the cluster, because a producer may not know the queues."""

import contextlib
import math
import re
import time
from collections.abc import Callable
from typing import Final, NamedTuple

import msgspec
from kombu.transport.virtual.exchange import TopicExchange

from kraft_log._clock import monotonic
from kraft_log.celery.application import RETRY_FOR_SPACE_S, Application, may_be_worker, start_thread, warn_once
from kraft_log.core.logs import log
from kraft_log.core.protocol.full_disks import lacks_space
from kraft_log.errors import KraftError, Refused, Unavailable

CACHE_S: Final = 1.0
QUEUES_CACHE_S: Final = 30.0
MAILBOXES: Final = ""
"""The queue's name in a stored binding that stands for all private queues, whose own names are never stored."""


class Binding(NamedTuple):
    """As a JSON array, this is the key of a record in the bindings' topic."""

    exchange: str
    exchange_type: str
    routing_key: str
    queue: str

    def matches(self, exchange: str, routing_key: str) -> bool:
        if exchange != self.exchange:
            return False
        if self.exchange_type == "topic":
            return _matches_words(_words(self.routing_key), _words(routing_key))
        return self.exchange_type == "fanout" or routing_key == self.routing_key

    def matches_loosely(self, exchange: str, routing_key: str) -> bool:
        """Match as kombu does for Redis. In older releases of kombu, `*` may also stand for several words."""
        if (exchange, "topic") != (self.exchange, self.exchange_type):
            return False
        return bool(re.match(TopicExchange(None).key_to_pattern(self.routing_key), routing_key))


def _words(key: str) -> list[str]:
    return key.split(".") if key else []


def _matches_words(pattern: list[str], words: list[str]) -> bool:
    """Match as AMQP does: `*` is exactly one word, and `#` is any number of words, even none."""
    used_counts = {0}  # how many words the pattern so far can stand for
    for part in pattern:
        if part != "#":
            used_counts = {count + 1 for count in used_counts if count < len(words) and part in ("*", words[count])}
        elif used_counts:
            used_counts = set(range(min(used_counts), len(words) + 1))
    return len(words) in used_counts


class Bindings:
    """kombu declares a binding only once. So a process stores its own again if their topic is a new one."""

    def __init__(self, application: Application, parent: "Bindings | None" = None) -> None:
        self._application = application
        self._cached: list[Binding] = []
        self._read_s = -math.inf
        self._topic_id: str | None = None
        self._own: dict[Binding, str | None] = dict(parent._own) if parent else {}  # noqa: SLF001 - the same class
        """The bindings that this process or its parent has declared, each with the id of the topic that had it last."""
        self._put_off: set[Binding] = set()
        """The bindings that a full disk has refused. They count in this process, while a thread waits to store them."""

    def queues_for(self, exchange: str, routing_key: str) -> set[str]:
        """Return the queues that get a message. An outdated cache never makes a message unroutable."""
        for age_s_max in (CACHE_S, 0):
            bindings = [*self._read(age_s_max), *self._put_off.copy()]
            if queues := {each.queue for each in bindings if each.matches(exchange, routing_key)}:
                return queues
            if loose := [each for each in bindings if each.matches_loosely(exchange, routing_key)]:
                text = "exchange %r has routed a key to %r that RabbitMQ would drop: write # in place of *"
                warn_once(text, exchange, loose[0].routing_key)
                return {each.queue for each in loose}
        return set()

    def queues(self) -> set[str]:
        """Return all shared queues that have a binding. It notices a new topic at once, and other changes later."""
        age_s_max = QUEUES_CACHE_S if self._find_topic_id() == self._topic_id else 0
        return {each.queue for each in self._read(age_s_max)} - {MAILBOXES}

    def add(self, binding: Binding) -> None:
        """Store a binding. A worker puts that off on a full disk, which may need its work to get space again (L12)."""
        if binding in self._put_off:
            return
        try:
            self._store(binding)
        except Unavailable as error:
            if not (lacks_space(error) and may_be_worker()):
                raise
            text = "queue %r is bound to exchange %r only when there is space, and misses its messages until then: %s"
            log.warning(text, binding.queue, binding.exchange, error)
            self._put_off.add(binding)
            start_thread(self._store_later, binding)

    def _store(self, binding: Binding) -> None:
        if binding not in self._read(CACHE_S):
            self._write(binding, "bound")
        self._own[binding] = self._topic_id

    def _store_later(self, binding: Binding) -> None:
        while binding in self._put_off:
            try:
                self._store(binding)
                log.warning("queue %r is now bound to exchange %r", binding.queue, binding.exchange)
            except Refused as error:
                log.error("can't bind queue %r to exchange %r: %s", binding.queue, binding.exchange, error)
            except KraftError:
                time.sleep(RETRY_FOR_SPACE_S)
                continue
            self._put_off.discard(binding)

    def remove(self, is_chosen: Callable[[Binding], bool]) -> None:
        self._put_off -= {binding for binding in self._put_off.copy() if is_chosen(binding)}
        for binding in filter(is_chosen, self._read(0)):
            self._write(binding, None)
            self._own.pop(binding, None)

    def _read(self, age_s_max: float) -> list[Binding]:
        if (now_s := monotonic()) >= self._read_s + age_s_max:
            own = self._own.copy()
            topic_id = self._find_topic_id()
            is_bound = self._application.with_topic(self._application.bindings_topic, self._read_topic)
            if own.keys() - is_bound.keys() and topic_id != self._find_topic_id():
                return self._read(0)  # the topic was replaced during the read
            for binding, former_id in own.items():
                if binding not in is_bound and former_id != topic_id:
                    self._write(binding, "bound")
                    is_bound[binding] = True
                if is_bound.get(binding):
                    self._own[binding] = topic_id
                else:  # someone has removed it, and compaction may have removed the tombstone
                    self._own.pop(binding, None)
            self._cached = list(filter(is_bound.get, is_bound))
            self._topic_id = topic_id
            self._read_s = now_s
        return self._cached

    def _find_topic_id(self) -> str | None:
        application = self._application
        return application.with_topic(application.bindings_topic, application.client.api.get_topic)["topic_id"]

    def _read_topic(self, topic: str) -> dict[Binding, bool]:
        is_bound = {}
        for record in self._application.client.read(topic):
            with contextlib.suppress(msgspec.DecodeError, ValueError):  # a foreign record must not stop all producers
                is_bound[msgspec.json.decode(record.key or b"", type=Binding)] = bool(record.value)
        return is_bound

    def _write(self, binding: Binding, value: str | None) -> None:
        self._application.client.send(self._application.bindings_topic, value, key=msgspec.json.encode(binding))
        self._read_s = -math.inf
