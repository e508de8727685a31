"""Decodes keys and values that were written with a schema to JSON, in the node's worker process.

A key or value that can't be decoded keeps its bytes, and gets the reason. A client learns nothing about a schema that
it may not read. If the registry can't be asked, the whole read fails, because the same records would otherwise look
different the next time.
"""

from collections.abc import AsyncGenerator, Collection, Sequence
from operator import itemgetter
from typing import Final, NamedTuple, cast

from api.http.protocol.errors import from_refusal, from_unknown_outcome
from api.http.protocol.in_flight import request_bytes
from api.http.reads.batch_records import RecordRuns
from api.http.reads.record_columns import Contents, Decoding, RecordColumns
from api.http.reads.record_rendering import DATA_TYPES, FetchedRecord, as_schema
from api.http.reads.record_shapes import header_pairs_of, records_of
from api.http.schemas.number_verdicts import verdicts_for
from api.http.schemas.schema_rights import may_read
from broker.errors import OutcomeUnknownError
from broker.schemas.calls import KnownSchema
from broker.schemas.client import SchemaClient
from schemas.eight_bytes import Verdict, doubt_text, is_decoded
from schemas.errors import RegistryError
from schemas.framing import KEY_HEADER, NUMBER_BYTES, PREFIX_BYTES, VALUE_HEADER, SchemaKey, frame_of, name_of
from schemas.subjects import subject_of
from wire.errors import RefusedError
from wire.records import Record

RECORDS_AT_ONCE: Final = 1000
BYTES_AT_ONCE: Final = 512 * 1024
"""About how many stored bytes are decoded together. One schema could otherwise use up `DECODED_BYTES_MAX`, and leave
nothing for the records of other schemas between its own."""
DECODED_BYTES_MAX: Final = 4 * 1024 * 1024
"""How much decoded JSON one answer may have. It needs its own limit, because a small payload can expand a lot."""

_payload_of: Final = itemgetter(slice(PREFIX_BYTES, None))


class _Kind(NamedTuple):
    """What the keys or values that are decoded together have in common."""

    schema: SchemaKey
    is_key: bool
    may_be_number: bool


class _Payloads(NamedTuple):
    """The keys or values of one kind: the indexes of their records, and their bytes without the schema's name."""

    indexes: Sequence[int]
    contents: list[bytes]


class _Results(NamedTuple):
    """What has become of the first payloads of one kind: each is JSON, or the reason why it was not decoded."""

    kind: _Kind
    known: KnownSchema | None
    indexes: Sequence[int]
    converted: list[bytes | str]


class RecordDecoder:
    """Decodes the records of one request with their schemas. Its methods raise ApiError if the registry fails."""

    def __init__(self, client: SchemaClient, *, is_v2: bool = False) -> None:
        self._client = client
        self._is_v2 = is_v2
        self._left_bytes = DECODED_BYTES_MAX

    @property
    def is_full(self) -> bool:
        return self._left_bytes <= 0

    async def decode_first(self, topic: str, columns: RecordColumns) -> int:
        """Decode the first records in place, until `DECODED_BYTES_MAX` is used up. Return how many are done."""
        stored_bytes = sum(map(len, filter(None, columns.keys))) + sum(map(len, filter(None, columns.values)))
        count = max(1, min(RECORDS_AT_ONCE, BYTES_AT_ONCE * len(columns) // max(stored_bytes, 1)))
        decodings: dict[Decoding, int] = {}
        done = 0
        while done < len(columns) and not self.is_full:
            portion = columns.part(done, done + count)
            found, portion_done = await self._decode(topic, portion)
            for results in found:
                _apply(results, columns, range(done, done + portion_done), decodings)
            done += portion_done
        columns.decodings = list(decodings)
        return done

    async def decode_all(self, topic: str, runs: RecordRuns) -> AsyncGenerator[RecordRuns]:
        """Decode all records, and yield them in portions of limited size.

        A portion counts as bytes in flight only until the caller asks for the next portion.
        """
        for timestamp_type, records in runs:
            start = 0
            while start < len(records):
                self._left_bytes = DECODED_BYTES_MAX
                held_bytes = request_bytes().answer_bytes
                columns = RecordColumns.of([(timestamp_type, records[start : start + RECORDS_AT_ONCE])])
                done = await self.decode_first(topic, columns)
                start += done
                yield [(timestamp_type, records_of(columns.part(0, done).marked()))]
                request_bytes().set_answer_unchecked(held_bytes)

    async def _decode(self, topic: str, columns: RecordColumns) -> tuple[list[_Results], int]:
        """Decode until the byte limit is used up. Return the results, and how many records are done: at least one."""
        payloads = _payloads_in(columns, is_key=True) | _payloads_in(columns, is_key=False)
        if not payloads:
            return [], len(columns)
        try:
            return await self._convert(topic, payloads, len(columns))
        except RefusedError as refused:
            raise from_refusal(refused) from None
        except OutcomeUnknownError as unknown:
            raise from_unknown_outcome(unknown) from None

    async def _convert(self, topic: str, payloads: dict[_Kind, _Payloads], done: int) -> tuple[list[_Results], int]:
        """Do `_decode` for `done` records, kind by kind. The result ends at the first record that is not complete."""
        try:
            schemas = await self._readable_schemas(topic, payloads)
            unknown = "does not exist, or this client may not read it"
        except RegistryError as error:
            schemas = {}
            unknown = f"cannot be used: {error.message}"
        verdicts = await self._verdicts(topic, payloads, schemas)
        found: list[_Results] = []
        for kind, (indexes, contents) in sorted(payloads.items(), key=lambda item: item[1].indexes[0]):
            if self.is_full and indexes[0] > 0:
                return found, min(done, indexes[0])
            known = schemas.get(kind.schema)
            verdict = verdicts.get(kind, "schema")
            if verdict == "number":
                continue
            if known is None:
                converted = list[bytes | str]([f"{name_of(kind.schema)} {unknown}"] * len(indexes))
            elif not is_decoded(verdict, is_key=kind.is_key):
                converted = list[bytes | str]([doubt_text(kind.schema, topic)] * len(indexes))
            else:
                converted = await self._client.converter.convert(
                    "decode", known.definition, contents, is_v2=self._is_v2, bytes_max=self._left_bytes
                )
            self._left_bytes -= (size_bytes := sum(map(len, converted)))
            request_bytes().reserve_answer(size_bytes)
            found.append(_Results(kind, known, indexes, converted))
            if len(converted) < len(indexes):
                done = min(done, indexes[len(converted)])
        return found, done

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


def _payloads_in(columns: RecordColumns, *, is_key: bool) -> dict[_Kind, _Payloads]:
    """Return the keys or the values that name a schema, by their kind."""
    contents = columns.keys if is_key else columns.values
    headers: Sequence[Sequence[tuple[str, bytes | None]]] = [()] * len(contents)
    if (KEY_HEADER if is_key else VALUE_HEADER) in columns.header_names:
        headers = header_pairs_of(columns)
    elif not min(filter(None, contents), default=b"").startswith(b"\0"):
        return {}
    elif (schema := _only_schema(contents)) is not None:
        whole = _Payloads(range(len(contents)), list(map(_payload_of, cast("list[bytes]", contents))))
        return {_Kind(schema, is_key, may_be_number=False): whole}
    found: dict[_Kind, tuple[list[int], list[bytes]]] = {}
    for index, content in enumerate(contents):
        if content is not None and (frame := frame_of(content, headers[index], is_key=is_key)) is not None:
            indexes, payloads = found.setdefault(_Kind(frame.schema, is_key, frame.may_be_number), ([], []))
            indexes.append(index)
            payloads.append(frame.payload)
    return {kind: _Payloads(*lists) for kind, lists in found.items()}


def _only_schema(contents: Contents) -> SchemaKey | None:
    """Return the schema whose prefix all contents have, as is usual, unless one of them may be a number (C6)."""
    if not all(contents):
        return None
    present = cast("list[bytes]", contents)
    lowest = min(present)
    frame = frame_of(lowest, (), is_key=False)
    # Whatever sorts between two contents with the same prefix has that prefix too.
    if frame is None or not max(present).startswith(lowest[:PREFIX_BYTES]) or NUMBER_BYTES in map(len, present):
        return None
    return frame.schema


def _apply(results: _Results, columns: RecordColumns, done: range, decodings: dict[Decoding, int]) -> None:
    """Put the results for the records `done` into `columns`. `decodings` has the index of each decoding so far."""
    kind, known, indexes, converted = results
    contents = columns.keys if kind.is_key else columns.values
    marks = columns.key_decodings if kind.is_key else columns.value_decodings
    if not marks:
        marks += [None] * len(columns)
    schema_id = kind.schema if isinstance(kind.schema, int) else (known and known.schema.schema_id) or None
    data_type = None if known is None else DATA_TYPES[known.schema.source.schema_type]
    decoded = Decoding(data_type, schema_id, None)
    if len(indexes) == len(converted) == len(done) == indexes[-1] + 1 and str not in map(type, converted):
        contents[done.start : done.stop] = cast("list[bytes]", converted)
        marks[done.start : done.stop] = [decodings.setdefault(decoded, len(decodings))] * len(done)
        return
    for index, result in zip(indexes, converted, strict=False):
        if index >= len(done):
            return
        if isinstance(result, str):
            marks[done[index]] = decodings.setdefault(Decoding(None, schema_id, result), len(decodings))
        else:
            contents[done[index]] = result
            marks[done[index]] = decodings.setdefault(decoded, len(decodings))
