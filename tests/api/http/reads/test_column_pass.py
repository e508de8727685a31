"""One pass over the bytes gives the answer that parsing gives, whatever the batches and the limits.

The pass runs as Python here. A compiled node runs the same source as machine code.
"""

import asyncio
import random
from collections import Counter
from types import SimpleNamespace

import msgspec
import pytest

from api.http.protocol.errors import ApiError
from api.http.protocol.in_flight import HttpBytesInFlight
from api.http.reads import answer_records
from api.http.reads.answer_records import AnswerRecords
from api.http.reads.batch_records import BATCH_WEIGHT
from api.http.reads.leader_reads import Batches
from api.http.reads.record_forms import form_for
from api.http.reads.record_shapes import BinaryShapeV2, JsonShape, JsonShapeV2, PackedShape, PolledPackedShape
from wire.compression import compress
from wire.record_batch import (
    CONTROL_BIT,
    LOG_APPEND_TIME_BIT,
    TRANSACTIONAL_BIT,
    Compression,
    RecordBatch,
    build_batch,
    rebuild_batch,
)
from wire.records import RUN_HEADERS_MAX, encode_varint

NO_LIMIT = 2**31 - 1
DOCUMENTS = (None, b"7", b'{"a":\n"\xc3\xa4"}', b'"%b"' % (b"t" * 98), b'"%b"' % (b"x" * 700))
ANYTHING = (*DOCUMENTS, b"", b"text", b"\xff\x00", b"\xc3\xa4" * 40, b"\x00\x00\x00\x00\x01framed")
ALIKE_NAMES = ([(b"name", b"content")], [(b"namE", b"content")], [(b"Name", b"1"), (b"ab", b"2")])
HEADERS = ([], [], [], [], *ALIKE_NAMES, [(b"", None), (b"\xc3\xa4", b""), (b"\xff", bytes(200))])
SHAPES = {
    "auto": lambda: JsonShape("t", 3, form_for("t", "auto", None)),
    "string": lambda: JsonShape("t", 3, form_for("t", "string", None)),
    "json": lambda: JsonShape("t", 3, form_for("t", "json", None)),
    "binary": lambda: JsonShape("t", 3, form_for("t", "binary", None)),
    "cut": lambda: JsonShape("t", 3, form_for("t", "auto", 5)),
    "cut string": lambda: JsonShape("t", 3, form_for("t", "string", 5)),
    "decoded": lambda: JsonShape("t", 3, form_for("t", "decoded", None)),
    "MessagePack": lambda: PackedShape("t", 3),
    "polled MessagePack": lambda: PolledPackedShape("t", 3),
    "v2 JSON": lambda: JsonShapeV2("t", 3),
    "v2 binary": lambda: BinaryShapeV2("t", 3),
    "columns in MessagePack": None,
}


def encode_record(offset_delta, timestamp_delta, key, value, headers):
    def sized(content):
        return encode_varint(-1) if content is None else encode_varint(len(content)) + content

    fields = [b"\0", encode_varint(timestamp_delta), encode_varint(offset_delta), sized(key), sized(value)]
    fields += [encode_varint(len(headers)), *(sized(name) + sized(content) for name, content in headers)]
    return sized(b"".join(fields))


def assemble(base_offset, offsets_count, payload, count, attributes=0):
    frame = RecordBatch(build_batch([(None, None, (), 0)] * offsets_count, base_offset=base_offset), 0)
    times = {"base_timestamp": 1000, "max_timestamp": 77}
    return bytes(rebuild_batch(frame, payload, attributes=attributes, record_count=count, **times))


def damage(chance, content):
    at, byte = chance.randrange(len(content) + 1), bytes([chance.choice((0, 1, 2, 3, 0x7F, 0x80, 0xFF))])
    at = chance.choice((at, at % 12))  # most bytes are in values, but the first ones are all numbers
    return content[:at] + chance.choice((byte + content[at + 1 :], byte + content[at:], content[at + 1 :], b""))


def random_batch(chance, base_offset, contents, *, is_damaged):
    offsets_count = chance.choice((1, 1, 1, 1, 2, 5, 16, 17, 70, 70, 400))
    kept = chance.choice((1, 1, 1, 0.6, 0))  # by compaction
    large = (b'"%b"' % (b"L" * chance.choice((9000, 70_000))),) if offsets_count <= 17 and chance.random() < 0.1 else ()
    records = [
        encode_record(
            delta,
            chance.choice((0, 0, 5, -5, 9000, 10**9)),
            chance.choice((None, *contents)),
            chance.choice(contents + large),
            chance.choice(HEADERS),
        )
        for delta in range(offsets_count)
        if chance.random() < kept
    ]
    count, fault = len(records), chance.randrange(6) if is_damaged else None
    if fault in (0, 1, 2) and records:
        at = chance.randrange(count)
        records[at] = damage(chance, records[at])
    elif fault == 3:
        chance.shuffle(records)
    elif fault == 4:
        count += chance.choice((-1, 1, -1000))
    codec = chance.choice(list(Compression)) if chance.random() < 0.3 else Compression.NONE
    payload = compress(codec, b"".join(records)) if codec else b"".join(records)
    flags = chance.choice((0, 0, 0, LOG_APPEND_TIME_BIT, TRANSACTIONAL_BIT, TRANSACTIONAL_BIT | CONTROL_BIT))
    return assemble(
        base_offset, offsets_count, damage(chance, payload) if fault == 5 else payload, count, codec | flags
    )


def fetched(data, start, end):
    return Batches(memoryview(data), start, end, end, 0, end, SimpleNamespace(), end, committed_only=True)


def random_fetch(chance, *, is_damaged):
    contents, batches, offset = chance.choice((DOCUMENTS, ANYTHING)), [], 100
    for _ in range(chance.choice((1, 2, 6))):
        batches.append(random_batch(chance, offset, contents, is_damaged=is_damaged and chance.random() < 0.5))
        offset = RecordBatch(batches[-1], 0).next_offset + chance.choice((0, 0, 1, 7))  # markers, aborted records
    return b"".join(batches), offset


async def answer(fetches, shape, limits):
    """Return all that a client or a later partition could notice."""
    max_records, max_bytes, weight = limits
    taken, outcomes = AnswerRecords(HttpBytesInFlight(NO_LIMIT), max_records=max_records, max_bytes=max_bytes), []
    taken._allowance.left = weight
    taken._allowance.step_end = weight - 30
    for batches in fetches:
        try:
            taking = taken.take(batches, SHAPES[shape]()) if SHAPES[shape] else taken.take_columns(batches, "t")
            records, next_offset = await taking
            outcomes.append(((msgspec.msgpack if "Pack" in shape else msgspec.json).encode(records), next_offset))
        except ApiError as error:
            outcomes.append((error.status, error.body()))
        outcomes.append((taken.records_left, taken._allowance.left, taken._allowance.bytes_left))
    return outcomes


@pytest.fixture
def compare(monkeypatch):
    """A function that compares the two ways. Its `passes` counts how often the pass has finished, and has given up."""
    original = AnswerRecords._take_in_one_pass

    async def counted(*arguments):
        found = await original(*arguments)
        compare.passes[found is not None] += 1
        return found

    async def compare(*arguments):
        monkeypatch.setattr(answer_records, "IS_COMPILED", False)
        expected = await answer(*arguments)
        monkeypatch.setattr(answer_records, "IS_COMPILED", True)
        assert await answer(*arguments) == expected
        return expected

    compare.passes = Counter()
    monkeypatch.setattr(AnswerRecords, "_take_in_one_pass", counted)
    return compare


@pytest.mark.sampled(1)
@pytest.mark.parametrize("logs_count", [40, pytest.param(1500, marks=pytest.mark.long)])
@pytest.mark.parametrize("is_damaged", [False, True])
async def test_one_pass_and_full_parsing_give_the_same_answer(compare, is_damaged, logs_count):
    chance = random.Random(random.getrandbits(64))
    for _ in range(logs_count):
        logs = [random_fetch(chance, is_damaged=is_damaged) for _ in range(chance.choice((1, 2)))]
        for shape in chance.sample(list(SHAPES), 4):
            fetches = [fetched(data, chance.choice((100, chance.randrange(100, end))), end) for data, end in logs]
            max_records = chance.choice((NO_LIMIT, NO_LIMIT, 1, 2, 16, 17, chance.randrange(1, 500)))
            max_bytes = chance.choice((NO_LIMIT, NO_LIMIT, 1, chance.randrange(1, 3000), chance.randrange(1, 200_000)))
            weight = chance.choice((10_000, 10_000, chance.randrange(1, 600)))
            gave_up_count = compare.passes[False]
            await compare(fetches, shape, (max_records, max_bytes, weight))
            if not is_damaged:
                assert compare.passes[False] == gave_up_count, "the pass must be able to take every intact batch"
    assert compare.passes[True] > logs_count
    assert (compare.passes[False] > 0) == is_damaged


@pytest.mark.parametrize(
    "odd",
    [
        encode_record(1, 2**61, None, b"late", []),
        encode_record(1, 2**62 + 1, None, b"too late", []),
        encode_record(1, 0, None, b"v", [(None, b"no name")]),
        encode_record(1, 0, None, b"v", [(b"", None)] * (RUN_HEADERS_MAX + 1)),
        encode_record(3, 0, None, b"outside of its batch", []),
    ],
    ids=["late", "too late", "null name", "many headers", "offset"],
)
async def test_one_pass_and_full_parsing_agree_on_odd_records(compare, odd):
    data = assemble(0, 3, encode_record(0, 0, None, b"a", []) + odd + encode_record(2, 0, None, b"c", []), 3)
    for start in range(3):
        for max_records in (1, NO_LIMIT):
            await compare([fetched(data, start, 3)], "auto", (max_records, NO_LIMIT, 10_000))


@pytest.mark.sampled(2)
@pytest.mark.parametrize("is_compiled", [False, True])
@pytest.mark.parametrize(("batches_count", "count", "value_bytes"), [(1, 5000, 100), (2000, 1, 100), (1, 30, 100_000)])
async def test_other_requests_run_while_a_large_answer_is_built(
    monkeypatch, is_compiled, batches_count, count, value_bytes
):
    monkeypatch.setattr(answer_records, "IS_COMPILED", is_compiled)
    fields, total = [(None, bytes(value_bytes), (), 0)] * count, batches_count * count
    data = b"".join(build_batch(fields, base_offset=number * count) for number in range(batches_count))
    taken = AnswerRecords(HttpBytesInFlight(NO_LIMIT), max_records=NO_LIMIT, max_bytes=NO_LIMIT)
    building, weights_left = asyncio.ensure_future(taken.take(fetched(data, 0, total), SHAPES["auto"]())), [10_000]
    # The steps of the compiled pass count only the records, and not the batches that they came in.
    step_weight_max = 1500 * (1 + BATCH_WEIGHT) if is_compiled and count == 1 else 1500
    while not building.done():
        await asyncio.sleep(0)
        weights_left.append(taken._allowance.left)
        assert weights_left[-2] - weights_left[-1] < step_weight_max
    records, next_offset = building.result()
    assert ([record.offset for record in records], next_offset) == (list(range(total)), total)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("batches_count", "count", "value_bytes"), [(1, 60, 100_000), (12_000, 1, 400), (9, 8000, 0)])
async def test_an_answer_in_columns_has_short_steps_and_a_limited_size(monkeypatch, batches_count, count, value_bytes):
    monkeypatch.setattr(answer_records, "IS_COMPILED", True)
    fields, total = [(None, bytes(value_bytes), (), 0)] * count, batches_count * count
    data = b"".join(build_batch(fields, base_offset=number * count) for number in range(batches_count))
    taken = AnswerRecords(HttpBytesInFlight(NO_LIMIT), max_records=NO_LIMIT, max_bytes=NO_LIMIT, sends_columns=True)
    building, steps_count = asyncio.ensure_future(taken.take_columns(fetched(data, 0, total), "t")), 0
    while not building.done():
        await asyncio.sleep(0)
        steps_count += 1
    columns, next_offset = building.result()
    assert len(columns) == next_offset < total
    assert len(columns) * value_bytes <= 4 << 20
    assert steps_count >= max(len(columns) / 10_000, len(columns) * value_bytes / 700_000) > 4


@pytest.mark.sampled(1)
@pytest.mark.parametrize("is_compiled", [False, True])
async def test_answers_that_pause_count_with_their_decompressed_batches(monkeypatch, is_compiled):
    monkeypatch.setattr(answer_records, "IS_COMPILED", is_compiled)
    data = build_batch([(None, bytes(100_000), (), 0)] * 20, compression=Compression.ZSTD)
    in_flight = HttpBytesInFlight(4 * 6_000_000)
    answers = [AnswerRecords(in_flight, max_records=NO_LIMIT, max_bytes=NO_LIMIT) for _ in range(5)]
    building = [asyncio.ensure_future(one.take(fetched(data, 0, 20), SHAPES["binary"]())) for one in answers]
    await asyncio.sleep(0)
    assert [task.done() for task in building] == [False, False, True, True, True]
    assert 2 * 2_500_000 < in_flight.answer_bytes <= 6_000_000
    building[0].cancel()
    assert [len(records) for records, _ in await asyncio.gather(*building[1:])] == [20] * 4
    assert in_flight.held_bytes == 0


@pytest.mark.sampled(2)
@pytest.mark.parametrize("offset", [1, 5, 6, 7, 205, 206, 207, 450])
async def test_an_answer_ends_before_a_mismatch_in_any_of_its_steps(compare, offset):
    batches = [build_batch([(None, b"x" if at == offset else b"1", (), 0)], base_offset=at) for at in range(500)]
    (body, next_offset), _ = await compare([fetched(b"".join(batches), 0, 500)], "json", (NO_LIMIT, NO_LIMIT, 10_000))
    assert (len(msgspec.json.decode(body)), next_offset) == (offset, offset)
