"""A field that is given twice is refused wherever it stands; what is stored as JSON text is the user's own."""

import asyncio
import json

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.http.cluster import reassignments
from api.http.consumers import consumer_instances
from api.http.groups import group_offsets
from api.http.protocol import json_guard
from api.http.protocol.errors import ApiError
from api.http.protocol.json_outline import PIECE_BYTES
from api.http.protocol.repeated_fields import encodes_as_given, repeated_field
from api.http.reads import consume
from api.http.writes import records_v2, records_v3

C = "/v3/clusters/-"
TEXT = st.text(st.characters(codec="utf-8") | st.sampled_from('"\\:{}'), max_size=4)
USERS_OWN = st.sampled_from(["1", "null", '{"a":1,"a":2}', '[{"\\u0022":"\\u0022"}]', '"\\""', '"a\\\\"', " { } "])


def written(text, escaped):
    """A JSON string; some encoders write a quote as \\u0022."""
    encoded = json.dumps(text, ensure_ascii=escaped)
    return encoded.replace("\\\\", "\\u005c").replace('\\"', "\\u0022") if escaped else encoded


STRING = st.builds(written, TEXT, st.booleans())
BASE64 = st.sampled_from(['""', '"AA=="', "null"])
TIME = st.sampled_from(["0", "7", "null", '"2025-01-31T08:00:00Z"'])
NUMBER = st.sampled_from(["0", "3", "null"])


@st.composite
def an_object(draw, **fields):
    """An object of some of these fields, seldom one of them twice; and whether any was, here or inside."""
    names = draw(st.lists(st.sampled_from(sorted(fields)), unique=True))
    if names and draw(st.integers(0, 9)) == 0:
        names.append(draw(st.sampled_from(names)))
    is_repeated = len(set(names)) < len(names)
    parts = []
    for name in names:
        value = draw(fields[name])
        text, inside = value if isinstance(value, tuple) else (value, False)
        is_repeated = is_repeated or inside
        parts.append(f'"{name}"{draw(st.sampled_from(["", " "]))}:{text}')
    return "{" + draw(st.sampled_from([",", " , "])).join(parts) + "}", is_repeated


def a_list(items):
    return st.lists(items, max_size=3).map(lambda all_: (f"[{','.join(t for t, _ in all_)}]", any(r for _, r in all_)))


HEADERS = a_list(an_object(name=STRING, value=BASE64))
DATA = st.one_of(
    an_object(type=st.just('"JSON"'), data=USERS_OWN),
    an_object(type=st.just('"STRING"'), data=STRING),
    an_object(type=st.just('"BINARY"'), data=BASE64),
    st.just("null"),
)
V3 = {"partition_id": NUMBER, "headers": HEADERS, "key": DATA, "value": DATA, "timestamp": TIME}
V2 = {"partition": NUMBER, "headers": HEADERS, "timestamp": TIME}
BODIES = st.one_of(
    st.tuples(st.just((records_v3.record_decoder, records_v3.STORED)), an_object(**V3)),
    st.tuples(
        st.just((records_v3.batch_decoder, records_v3.STORED)), an_object(entries=a_list(an_object(id=STRING, **V3)))
    ),
    st.tuples(
        st.just((records_v2.json_decoder, records_v2.STORED)),
        an_object(records=a_list(an_object(key=USERS_OWN, value=USERS_OWN, **V2))),
    ),
    st.tuples(
        st.just((records_v2.binary_decoder, ())), an_object(records=a_list(an_object(key=BASE64, value=BASE64, **V2)))
    ),
)


@pytest.mark.ci
@given(BODIES)
def test_the_quick_look_at_records_is_exact(case):
    """It misses nothing, and leaves no large body to the slow search without need."""
    (decoder, stored), (text, is_repeated) = case
    body = text.encode()
    try:
        value = decoder.decode(body)
    except msgspec.DecodeError:
        return  # a field is missing
    assert is_repeated is not encodes_as_given(value, body), text
    assert is_repeated is (asyncio.run(repeated_field(body, stored)) is not None), text


@pytest.mark.parametrize(
    ("path", "body", "field"),
    [
        (f"{C}/topics", '{"topic_name":"a","topic_name":"b"}', "topic_name"),
        (f"{C}/topics", '{"topic_name":"a","configs":[{"name":"x","value":1,"value":2}]}', "configs[0].value"),
        (f"{C}/topics/t/records", '{"value":{"type":"STRING","data":"a","data":"b"}}', "value.data"),
        (f"{C}/topics/t/records:batch", '{"entries":[{"id":"1"},{"id":"2","id":"3"}]}', "entries[1].id"),
        ("/topics/t", '{"records":[{"value":1,"value":2}]}', "records[0].value"),
        (f"{C}/topics/t/partitions/-/records:consume", '{"from_beginning":true,"from_beginning":false}', "from_be"),
    ],
)
async def test_the_field_that_is_given_twice_is_named(api, path, body, field):
    await api.topic()
    answer = await api("POST", path, data=body, headers={"Content-Type": "application/json"})
    assert (answer.status, answer.body["error_code"]) == (400, 40002)
    assert answer.body["message"].startswith(field)
    assert "is given twice" in answer.body["message"]
    assert api.cluster.records("t") == []


async def test_what_a_user_stores_as_json_is_taken_as_it_is(api):
    await api.topic()
    text = b'{"a":1,"a":{"b":2,"b":3}}'
    for path, body in (
        (f"{C}/topics/t/records", b'{"value":{"type":"JSON","data":%b}}'),
        (f"{C}/topics/t/records:batch", b'{"entries":[{"id":"1","value":{"type":"JSON","data":%b}}]}'),
        ("/topics/t", b'{"records":[{"value":%b}]}'),
    ):
        answer = await api("POST", path, data=body % text, headers={"Content-Type": "application/json"})
        assert answer.status in (200, 207), answer
    assert [record.value for record in api.cluster.records("t")] == [text] * 3


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("path", "kind", "body"),
    [
        (f"{C}/topics", "application/json", '{"topic_name":"new"}'),
        (f"{C}/topics/t/records", "application/json", '{"value":null}'),
        (f"{C}/topics/t/records", "application/json", '{"value":null}{"value":null}'),
        (f"{C}/topics/t/records", "application/x-ndjson", '{"a":1}\n'),
        (f"{C}/topics/t/records:batch", "application/json", '{"entries":[{"id":"1"}]}'),
        ("/topics/t", "application/vnd.kafka.binary.v2+json", '{"records":[{"value":"AA=="}]}'),
    ],
)
async def test_a_byte_order_mark_before_a_body_is_ignored(api, path, kind, body):
    """Windows' editors and PowerShell write one (RFC 8259, 8.1)."""
    await api.topic()
    answer = await api("POST", path, data=b"\xef\xbb\xbf" + body.encode(), headers={"Content-Type": kind})
    assert answer.status in (200, 201, 207), answer


async def test_a_number_of_many_digits_is_found_wherever_it_begins():
    decoder = msgspec.json.Decoder(msgspec.Raw)
    for before in (0, 1, 49, 50, 51, 500, PIECE_BYTES - 500):
        with pytest.raises(ApiError, match="more than 1000 digits"):
            await json_guard.decode(decoder, b'["%b",%b]' % (b"x" * before, b"7" * 1001))
    assert await json_guard.decode(decoder, b"7" * 1000)


@pytest.mark.parametrize(
    ("decoder", "body"),
    [
        (
            msgspec.json.Decoder(group_offsets.GroupOffsetCommit),
            b'{"offsets":[{"topic_name":"t","partition_id":0,"offset":3}]}',
        ),
        (
            msgspec.json.Decoder(group_offsets.GroupOffsetDeletion),
            b'{"partitions":[{"topic_name":"t","partition_id":0}]}',
        ),
        (
            msgspec.json.Decoder(consumer_instances.InstanceOffsets),
            b'{"offsets":[{"topic":"t","partition":0,"offset":3}]}',
        ),
        (msgspec.json.Decoder(consumer_instances.InstancePartitions), b'{"partitions":[{"topic":"t","partition":0}]}'),
        (msgspec.json.Decoder(consume.ConsumeRequest), b'{"offsets":[{"partition_id":0,"offset":3}]}'),
        (
            msgspec.json.Decoder(reassignments.Reassignments),
            b'{"reassignments":[{"topic_name":"t","partition_id":0,"replicas":[1]}]}',
        ),
    ],
)
def test_long_lists_are_spared_the_slow_search(decoder, body):
    """Ten thousand offsets would hold the event loop for 80 ms."""
    assert encodes_as_given(decoder.decode(body), body)
