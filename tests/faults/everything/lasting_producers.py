"""Producers that are never restarted, and that write only when a recipe says so.

A producer that is quiet during a restore is the hard case. It meets no error that would make it begin a new epoch, so
it comes to the restored log with its old sequence.
"""

import time

import confluent_kafka

import kraft_log
from tests.faults.everything.clients import (
    DELIVERY_TIMEOUT_S,
    IDEMPOTENT,
    Shared,
    connection_settings,
    http_servers,
    produce,
)
from tests.faults.everything.evidence import PARTITIONS
from tests.faults.harness.checkers.history import Outcome, Send

CALL_TIMEOUT_S = 8 * DELIVERY_TIMEOUT_S


class LastingProducers:
    """An idempotent producer of librdkafka and Kraft's Python client, both for one topic."""

    def __init__(self, shared: Shared, topic: str) -> None:
        self._shared = shared
        self._topic = topic
        self._librdkafka = confluent_kafka.Producer(connection_settings(shared) | IDEMPOTENT)
        self._python = kraft_log.Client(http_servers(shared), timeout_s=CALL_TIMEOUT_S)

    def write(self) -> None:
        """Have each producer write a record to each partition, and fail unless all are acknowledged."""
        shared, topic = self._shared, self._topic
        texts = {produce(shared, self._librdkafka, topic, partition) for partition in range(PARTITIONS)}
        self._librdkafka.flush(CALL_TIMEOUT_S)
        sends = (send for send in shared.evidence.sends if send.outcome is Outcome.ACKNOWLEDGED)
        assert texts <= {text for send in sends for text in send.values}, "librdkafka's producer has not lived on"
        for partition in range(PARTITIONS):
            began_s, (text,) = time.monotonic(), shared.new_texts("lasting", 1)
            key, value = shared.serialize(topic, text)
            offset = self._python.send(topic, value, key=key, partition=partition).offset
            sent = Send(f"{topic}-{partition}", (text,), began_s, time.monotonic(), Outcome.ACKNOWLEDGED, (offset,))
            shared.evidence.sends.append(sent)

    def close(self) -> None:
        self._python.close()
        del self._librdkafka
