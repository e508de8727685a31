"""Writes and reads of records, with Kafka's protocol and over HTTP."""

import asyncio
from typing import Final

from tests.simulation.exceptions.clients import (
    CLUSTER,
    TOPIC,
    HttpClient,
    KafkaClient,
    attempts,
    pause,
    read_committed,
    text,
)
from tests.simulation.exceptions.scenarios.scenario import Scenario
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from wire.messages.init_producer_id import InitProducerIdRequest
from wire.record_batch import iterate_batches

RECORDS: Final = f"{CLUSTER}/topics/{TOPIC}/partitions/0/records"


class Produce(Scenario):
    """Batches one by one and in a pipeline, first plain and then idempotent."""

    sizes = (1, 3)

    async def act(self) -> None:
        client = KafkaClient(self.world)

        async def write(number: int, values: list[str], **producer) -> None:
            value = f"{self.name}{self.world.step}{number}"
            sequence = {"base_sequence": number} if producer else {}
            self.offsets[value] = await client.write(value, **producer, **sequence)
            values.append(value)

        async def write_all(values: list[str], **producer) -> None:
            for number in range(3):
                await write(number, values, **producer)
            await asyncio.gather(*(write(number, values, **producer) for number in range(3, 6)))

        self.world.step = "plain"
        await write_all(self.at_least_once)
        self.world.step = "idempotent"
        given = await client.ask(ApiKey.INIT_PRODUCER_ID, 4, InitProducerIdRequest(None, 1000))
        await write_all(self.exactly_once, producer_id=given.producer_id, producer_epoch=given.producer_epoch)


class HttpWrites(Scenario):
    sizes = (1, 3)

    async def _write(self, client: HttpClient, suffix: str, values: list[str], headers: str = "") -> None:
        value = self.name + suffix
        self.offsets[value] = (await client.ask("POST", RECORDS, {"value": text(value)}, headers))["offset"]
        values.append(value)

    async def act(self) -> None:
        name = self.name
        client = HttpClient(self.world)
        await self._write(client, "alone", self.at_least_once)
        await asyncio.gather(*(self._write(HttpClient(self.world), suffix, self.at_least_once) for suffix in "wxyz"))
        entries = [{"id": "1", "partition_id": 0, "value": text(f"{name}batch")}]
        await client.ask("POST", f"{CLUSTER}/topics/{TOPIC}/records:batch", {"entries": entries})
        await client.ask("POST", f"{CLUSTER}/topics/{TOPIC}/lines?key=a", f"{name}line\n{name}next\n".encode())
        self.at_least_once += [f"{name}batch", f"{name}line", f"{name}next"]
        producer_id = (await client.ask("POST", f"{CLUSTER}/producers"))["producer_id"]
        for sequence in range(2):
            headers = f"Producer-Id: {producer_id}\r\nProducer-Epoch: 0\r\nProducer-Seq: {sequence}\r\n"
            await self._write(client, str(sequence), self.exactly_once, headers)
        records = (await client.ask("GET", f"{RECORDS}?offset=0&max_records=100"))["records"]
        self.expect({*self.exactly_once, *self.at_least_once} - {record["value"]["data"] for record in records}, set())


class FetchSession(Scenario):
    """An incremental fetch session that waits for each of three records."""

    sizes = (1, 3)

    async def _write_slowly(self) -> None:
        client = KafkaClient(self.world)
        for number in range(3):
            await pause(0.15)
            await client.write(f"{self.name}{number}")
            self.at_least_once.append(f"{self.name}{number}")

    async def act(self) -> None:
        start = len((await read_committed(self.world))[0])
        values, _ = await asyncio.gather(self._read(start), self._write_slowly())
        self.expect(values, list((await read_committed(self.world))[0].values())[start : start + len(values)])

    async def _read(self, start: int) -> list[str]:
        client = KafkaClient(self.world)
        topic_id = self.world.topic_named(TOPIC).topic_id
        session_id = epoch = 0
        has_moved = True
        values = []
        for _ in attempts("the session has only these values", values):
            partitions = [FetchPartition(0, fetch_offset=start + len(values), partition_max_bytes=9999)]
            if not epoch:
                partitions.append(FetchPartition(1, partition_max_bytes=9999))
            topics = [FetchTopic(topic_id=topic_id, partitions=partitions)] if has_moved or not epoch else []
            wait_ms = 100 if len(values) < 2 else 500
            request = FetchRequest(
                max_wait_ms=wait_ms, min_bytes=1, session_id=session_id, session_epoch=epoch, topics=topics
            )
            response = await client.ask_once(ApiKey.FETCH, 16, request)
            if response is None or response.error_code:
                epoch = 0
                continue
            session_id = response.session_id
            epoch = epoch + 1 if session_id else 0
            fetched = [data.records or b"" for topic in response.responses for data in topic.partitions]
            batches = [batch for records in fetched for batch in iterate_batches(records)]
            values += [bytes(record.value).decode() for batch in batches for record in batch.records()]
            has_moved = bool(batches)
            if f"{self.name}2" in values:
                break
        await client.ask_once(ApiKey.FETCH, 16, FetchRequest(session_id=session_id, session_epoch=-1))
        return values


ALL: Final = (Produce, HttpWrites, FetchSession)
