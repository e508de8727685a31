"""Decodes keys and values that were written with a schema to JSON, in the node's worker process.

A key or value that can't be decoded keeps its bytes, and gets the reason. A client learns nothing about a schema that
it may not read. If the registry can't be asked, the whole read fails, because the same records would otherwise look
different the next time.
"""

from collections.abc import AsyncGenerator, Collection, Sequence
from typing import Final, NamedTuple

from api.http.protocol.errors import from_refusal, from_unknown_outcome
from api.http.protocol.in_flight import request_bytes
from api.http.reads.batch_records import RecordRuns
from api.http.reads.record_rendering import DATA_TYPES, FetchedRecord, FramedBytes, as_schema
from api.http.schemas.number_verdicts import verdicts_for
from api.http.schemas.schema_rights import may_read
from broker.errors import OutcomeUnknownError
from broker.schemas.calls import KnownSchema
from broker.schemas.client import SchemaClient
from schemas.eight_bytes import Verdict, doubt_text, is_decoded
from schemas.errors import RegistryError
from schemas.framing import SchemaKey, frame_of, name_of
from schemas.subjects import subject_of
from wire.errors import RefusedError
from wire.records import Record

RECORDS_AT_ONCE: Final = 500
DECODED_BYTES_MAX: Final = 4 * 1024 * 1024
"""How much decoded JSON one answer may have. It needs its own limit, because a small payload can expand a lot."""

_Position = tuple[int, bool]
"""Identifies a key or value in a list of records: the record's index, and True for the key or False for the value."""


class _Kind(NamedTuple):
    """What the keys or values that are decoded together have in common."""

    schema: SchemaKey
    is_key: bool
    may_be_number: bool


class RecordDecoder:
    """Decodes the records of one request with their schemas. Its methods raise ApiError if the registry fails."""

    def __init__(self, client: SchemaClient, *, is_v2: bool = False) -> None:
        self._client = client
        self._is_v2 = is_v2
        self._left_bytes = DECODED_BYTES_MAX

    @property
    def is_full(self) -> bool:
        return self._left_bytes <= 0

    async def decode_first(self, topic: str, runs: RecordRuns, next_offset: int) -> tuple[RecordRuns, int]:
        """Decode the first records, until `DECODED_BYTES_MAX` is used up. Return them, and the next offset to read."""
        decoded: RecordRuns = []
        for timestamp_type, records in runs:
            done: list[Record] = []
            while len(done) < len(records) and not self.is_full:
                done += await self._decode(topic, records[len(done) : len(done) + RECORDS_AT_ONCE])
            decoded += [(timestamp_type, done)] if done else []
            if len(done) < len(records):
                return decoded, records[len(done)].offset
        return decoded, next_offset

    async def decode_all(self, topic: str, runs: RecordRuns) -> AsyncGenerator[RecordRuns]:
        """Decode all records, and yield them in portions of limited size.

        A portion counts as bytes in flight only until the caller asks for the next portion.
        """
        for timestamp_type, records in runs:
            start = 0
            while start < len(records):
                self._left_bytes = DECODED_BYTES_MAX
                held_bytes = request_bytes().answer_bytes
                done = await self._decode(topic, records[start : start + RECORDS_AT_ONCE])
                start += len(done)
                yield [(timestamp_type, done)]
                request_bytes().set_answer(held_bytes)

    async def _decode(self, topic: str, records: list[Record]) -> list[Record]:
        """Decode the records until the byte limit is used up, and return those that are done: at least the first."""
        payloads: dict[_Kind, dict[_Position, bytes]] = {}
        for index, (_, _, key, value, headers) in enumerate(records):
            for content, is_key in ((key, True), (value, False)):
                if content is None or not (headers or content[:1] == b"\0"):
                    continue  # this spares a plain key the call below
                if (frame := frame_of(content, headers, is_key=is_key)) is not None:
                    kind = _Kind(frame.schema, is_key, frame.may_be_number)
                    payloads.setdefault(kind, {})[index, is_key] = frame.payload
        try:
            results = await self._convert(topic, records, payloads)
        except RefusedError as refused:
            raise from_refusal(refused) from None
        except OutcomeUnknownError as unknown:
            raise from_unknown_outcome(unknown) from None
        # The records are decoded schema by schema, so the result ends at the first record that is not complete.
        left = (index for some in payloads.values() for index, is_key in some if (index, is_key) not in results)
        return [
            Record(offset, time_ms, results.get((index, True), key), results.get((index, False), value), headers)
            for index, (offset, time_ms, key, value, headers) in enumerate(records[: min(left, default=len(records))])
        ]

    async def _convert(
        self, topic: str, records: list[Record], payloads: dict[_Kind, dict[_Position, bytes]]
    ) -> dict[_Position, bytes]:
        results: dict[_Position, bytes] = {}
        try:
            schemas = await self._readable_schemas(topic, payloads)
            unknown = "does not exist, or this client may not read it"
        except RegistryError as error:
            schemas = {}
            unknown = f"cannot be used: {error.message}"
        verdicts = await self._verdicts(topic, payloads, schemas)
        for kind, some in payloads.items():
            first_index, _ = next(iter(some))
            if self.is_full and first_index > 0:
                break
            stored = [(records[index].key if is_key else records[index].value) or b"" for index, is_key in some]
            known = schemas.get(kind.schema)
            verdict = verdicts.get(kind, "schema")
            if verdict == "number":
                results |= zip(some, stored, strict=True)
                continue
            if known is None:
                converted = list[bytes | str]([f"{name_of(kind.schema)} {unknown}"] * len(some))
            elif not is_decoded(verdict, is_key=kind.is_key):
                converted = list[bytes | str]([doubt_text(kind.schema, topic)] * len(some))
            else:
                converted = await self._client.converter.convert(
                    "decode", known.definition, list(some.values()), is_v2=self._is_v2, bytes_max=self._left_bytes
                )
            self._left_bytes -= (size_bytes := sum(map(len, converted)))
            request_bytes().reserve_answer(size_bytes)
            for position, content, result in zip(some, stored, converted, strict=False):
                results[position] = _framed(kind.schema, known, content, result)
        return results

    async def _readable_schemas(self, topic: str, kinds: Collection[_Kind]) -> dict[SchemaKey, KnownSchema]:
        are_keys = {kind.schema: kind.is_key for kind in kinds}
        return {
            key: known
            for key, known in (await self._client.find_all(are_keys)).items()
            if await may_read(self._client, known, likely=subject_of(topic, is_key=are_keys[key]))
        }

    async def _verdicts(
        self, topic: str, kinds: Collection[_Kind], schemas: dict[SchemaKey, KnownSchema]
    ) -> dict[_Kind, Verdict]:
        """Return the verdicts for the kinds that may be numbers (C6). Such a key is one if its schema is unknown."""
        verdicts: dict[_Kind, Verdict] = {}
        for is_key in (True, False):
            own = [kind for kind in kinds if kind.may_be_number and kind.is_key == is_key]
            known = {kind.schema: schemas[kind.schema] for kind in own if kind.schema in schemas}
            found = await verdicts_for(self._client, known, topic, is_key=is_key)
            verdicts |= {kind: found.get(kind.schema, "number" if is_key else "doubtful") for kind in own}
        return verdicts


async def decode_fetched(client: SchemaClient, topic: str, fetched: Sequence[FetchedRecord]) -> None:
    """Decode, in place, the keys and values of a topic's records that were converted with `format=binary`.

    Afterwards the records look as if they had been read with `format=schema`.
    """
    records = [
        Record(
            index,
            0,
            record.key.data if record.key else None,
            record.value.data if record.value else None,
            tuple((header.name, header.value) for header in record.headers),
        )
        for index, record in enumerate(fetched)
    ]
    held = request_bytes().separate()
    try:
        async for [(_, decoded)] in RecordDecoder(client).decode_all(topic, [("CREATE_TIME", records)]):
            for index, _, key, value, _ in decoded:
                fetched[index].key = None if key is None else as_schema(key, index)
                fetched[index].value = None if value is None else as_schema(value, index)
            held.reserve_answer(sum(len(record.key or b"") + len(record.value or b"") for record in decoded))
    finally:
        held.release()


def _framed(key: SchemaKey, known: KnownSchema | None, stored: bytes, result: bytes | str) -> FramedBytes:
    framed = FramedBytes(stored if isinstance(result, str) else result)
    framed.schema_id = key if isinstance(key, int) else (known and known.schema.schema_id) or None
    if isinstance(result, str) or known is None:
        framed.error = str(result)
    else:
        framed.data_type = DATA_TYPES[known.schema.source.schema_type]
    return framed
