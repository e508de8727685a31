"""Two applications that write with `acks=all` through the clients' Service, and note what has become of each record.

The Kafka client retries as it does by default. The HTTP client never retries, so it shows every refusal.
"""

import base64
import http.client
import itertools
import json
import ssl
import threading
import time

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from tests.kubernetes.control_plane import NAMESPACE, TIMEOUT_S
from tests.kubernetes.kubelet import Kubelet

SERVICE = f"kraft.{NAMESPACE}.svc"
TOPIC = "orders"
PARTITIONS = 6
PAUSE_S = 0.1


class Writers:
    def __init__(self, kubelet: Kubelet, *, authority: str | None = None, password: str = "") -> None:
        self.acknowledged: list[str] = []
        self.failed: list[str] = []
        self._kubelet = kubelet
        self._settings = {"bootstrap.servers": f"{SERVICE}:9092", "log_level": 0}
        # Without `.svc` the name is not a private one, so the chart must have allowed it.
        self.headers = {"Content-Type": "application/json", "Host": f"kraft.{NAMESPACE}:8082"}
        self._tls = None
        if authority is not None:
            self._settings |= {"security.protocol": "SASL_SSL", "ssl.ca.pem": authority, "sasl.username": "admin"}
            self._settings |= {"sasl.mechanism": "SCRAM-SHA-512", "sasl.password": password}
            self.headers["Authorization"] = "Basic " + base64.b64encode(f"admin:{password}".encode()).decode()
            self._tls = ssl.create_default_context(cadata=authority)
            self._tls.check_hostname = False  # it connects to an address, as the Service's proxy would
        self._is_stopped = threading.Event()
        self._ended = threading.Semaphore(0)
        kubelet.in_background(self._write_over_kafka)
        kubelet.in_background(self._write_over_http)

    def _write_over_kafka(self) -> None:
        def on_delivery(error, message) -> None:
            if error is None:
                self.acknowledged.append(message.value().decode())
            else:
                self.failed.append(f"{time.strftime('%X')} {error}")

        producer = Producer(self._settings | {"acks": "all", "enable.idempotence": True})
        for number in itertools.count():
            producer.produce(TOPIC, f"kafka-{number}", partition=number % PARTITIONS, on_delivery=on_delivery)
            producer.poll(0)
            if self._is_stopped.wait(PAUSE_S):
                break
        assert producer.flush(TIMEOUT_S) == 0
        self._ended.release()

    def _write_over_http(self) -> None:
        for number in itertools.count():
            value, endpoints = f"http-{number}", self._kubelet.addresses.get(SERVICE)
            assert endpoints, "the Service has no pod"
            if (failure := self._post(endpoints[number // PARTITIONS % len(endpoints)], value, number)) is None:
                self.acknowledged.append(value)
            else:
                self.failed.append(f"{time.strftime('%X')} {value}: {failure}")
            if self._is_stopped.wait(PAUSE_S):
                break
        self._ended.release()

    def _post(self, address: str, value: str, number: int) -> str | None:
        connection = http.client.HTTPConnection(address, 8082, timeout=TIMEOUT_S)
        if self._tls is not None:
            connection = http.client.HTTPSConnection(address, 8082, timeout=TIMEOUT_S, context=self._tls)
        record = {"partition_id": number % PARTITIONS, "value": {"type": "STRING", "data": value}}
        try:
            connection.request("POST", f"/v3/clusters/-/topics/{TOPIC}/records", json.dumps(record), self.headers)
            response = connection.getresponse()
            answer = response.read().decode()
            return None if response.status == 200 and "offset" in json.loads(answer) else f"{address}: {answer}"
        except (OSError, http.client.HTTPException) as error:
            return f"{address}: {error!r}"
        finally:
            connection.close()

    def stop(self) -> None:
        self._is_stopped.set()
        for _ in ("Kafka", "HTTP"):
            assert self._ended.acquire(timeout=TIMEOUT_S), self._kubelet.failures

    def check_records(self) -> None:
        """No write has failed, and the topic has each acknowledged record once."""
        assert self.failed == [], self.failed
        assert {value.partition("-")[0] for value in self.acknowledged} == {"kafka", "http"}
        consumer = Consumer(self._settings | {"group.id": "check", "enable.partition.eof": True})
        consumer.assign([TopicPartition(TOPIC, index, 0) for index in range(PARTITIONS)])
        values, ended = [], set()
        while len(ended) < PARTITIONS:
            message = consumer.poll(TIMEOUT_S)
            if message.error() is None:
                values.append(message.value().decode())
            else:
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                ended.add(message.partition())
        consumer.close()
        assert sorted(values) == sorted(self.acknowledged), set(values).symmetric_difference(self.acknowledged)
