"""The bindings of queues to exchanges. They are stored in the cluster, because a producer may not know the queues."""

import contextlib
import math
import re
from collections.abc import Callable
from typing import Final, NamedTuple

import msgspec
from kombu.transport.virtual.exchange import TopicExchange

from kraft_log._clock import monotonic
from kraft_log.celery.application import Application

CACHE_S: Final = 1.0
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
            return bool(re.match(TopicExchange(None).key_to_pattern(self.routing_key), routing_key))
        return self.exchange_type == "fanout" or routing_key == self.routing_key


class Bindings:
    def __init__(self, application: Application) -> None:
        self._application = application
        self._cached: list[Binding] = []
        self._read_s = -math.inf

    def queues_for(self, exchange: str, routing_key: str) -> set[str]:
        """Return the queues that get a message. An outdated cache never makes a message unroutable."""
        for age_s_max in (CACHE_S, 0):
            if queues := {each.queue for each in self._read(age_s_max) if each.matches(exchange, routing_key)}:
                break
        return queues

    def add(self, binding: Binding) -> None:
        if binding not in self._read(CACHE_S):
            self._write(binding, "bound")

    def remove(self, is_chosen: Callable[[Binding], bool]) -> None:
        for binding in filter(is_chosen, self._read(0)):
            self._write(binding, None)

    def _read(self, age_s_max: float) -> list[Binding]:
        if (now_s := monotonic()) >= self._read_s + age_s_max:
            self._cached = self._application.with_topic(self._application.bindings_topic, self._read_topic)
            self._read_s = now_s
        return self._cached

    def _read_topic(self, topic: str) -> list[Binding]:
        values = {}
        for record in self._application.client.read(topic):
            with contextlib.suppress(msgspec.DecodeError, ValueError):  # a foreign record must not stop all producers
                values[msgspec.json.decode(record.key or b"", type=Binding)] = record.value
        return [binding for binding, value in values.items() if value]

    def _write(self, binding: Binding, value: str | None) -> None:
        self._application.client.send(self._application.bindings_topic, value, key=msgspec.json.encode(binding))
        self._read_s = -math.inf
