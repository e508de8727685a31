"""The direct encoder of Fetch responses gives the bytes of the generic encoder."""

from dataclasses import fields

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from api.kafka.records import fetch as fetch_api
from api.kafka.records.plain_fetch_answer import COPIED_BYTES_MAX, PLAIN_SINCE, encode_plain, is_plain
from broker.async_purgatory import AsyncPurgatory
from broker.fetches.fetch_set import FetchedPartition, FetchSet
from broker.fetches.fetch_values import FetchResult, ReadPosition
from broker.replication.divergence import EpochEnd
from broker.replication.fetched import Fetched
from logstore.log_answers import LogSlice
from tests.api.kafka.harness.messages import fetch, produce
from wire.connection import RequestHeader, ServerConnection
from wire.errors import ErrorCode, RefusedError
from wire.messages import ApiKey
from wire.messages.fetch import VERSIONS, FetchableTopicResponse, FetchResponse, PartitionData

PLAIN_VERSIONS = range(PLAIN_SINCE, VERSIONS.last + 1)
INT32 = st.integers(-(2**31), 2**31 - 1)
OFFSET = st.integers(-1, 2**63 - 1)
SIZES = st.sampled_from([0, 1, 126, 127, COPIED_BYTES_MAX, COPIED_BYTES_MAX + 1, 16_382, 16_383])
PARTITIONS = st.lists(st.tuples(INT32, OFFSET, OFFSET, OFFSET, SIZES), min_size=1, max_size=3)
NAMES = st.text(max_size=3) | st.just("t" * 249)


def both_encodings(topics, version, correlation_id=7, session_id=9, *, lists_aborted=False):
    fetched = FetchSet(AsyncPurgatory(None), follower=None)
    by_topic, answers, responses = {}, {}, []
    for key, partitions in topics.items():
        expected = []
        for index, end, stable, start, size in partitions:
            records = memoryview(bytes([index % 256]) * size)
            partition = FetchedPartition(fetched, key, index, ReadPosition(0, 1))
            by_topic.setdefault(key, []).append(partition)
            answers[partition] = FetchResult(Fetched(LogSlice(records, 0, 0), end, start, end, None, stable), None)
            aborted = [] if lists_aborted else None
            expected.append(PartitionData(index, 0, end, stable, start, aborted_transactions=aborted, records=records))
        named = {"topic" if isinstance(key, str) else "topic_id": key}
        responses.append(FetchableTopicResponse(partitions=expected, **named))
    assert is_plain(answers)
    ids = {"correlation_id": correlation_id, "session_id": session_id}
    plain = encode_plain(by_topic, answers, version=version, lists_aborted=lists_aborted, **ids)
    header = RequestHeader(ApiKey.FETCH, version, correlation_id)
    generic = ServerConnection.respond(header, FetchResponse(0, 0, session_id, responses))
    return b"".join(generic), b"".join(plain.buffers)


@pytest.mark.sampled(2)
@pytest.mark.parametrize("version", PLAIN_VERSIONS)
@settings(max_examples=25)
@given(data=st.data(), correlation_id=INT32, session_id=INT32, lists_aborted=st.booleans())
def test_any_plain_answer_has_the_bytes_of_its_message(version, data, correlation_id, session_id, lists_aborted):
    keys = st.uuids() if version >= fetch_api.IDS_SINCE else NAMES
    topics = data.draw(st.dictionaries(keys, PARTITIONS, max_size=3))
    generic, plain = both_encodings(topics, version, correlation_id, session_id, lists_aborted=lists_aborted)
    assert plain == generic


@pytest.mark.parametrize("version", [11, 12])
def test_long_lists_have_the_bytes_of_their_message(version):
    topics = {f"t{number}": [(0, 1, 1, 0, 0)] for number in range(130)} | {"wide": [(0, 1, 1, 0, 5)] * 130}
    generic, plain = both_encodings(topics, version)
    assert plain == generic


def test_a_result_with_more_than_offsets_and_records_is_not_plain():
    empty = LogSlice(b"", 0, 0)
    assert not is_plain({None: FetchResult(None, RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "no"))})
    assert not is_plain({None: FetchResult(Fetched(empty, 0, 0, 0, diverging=EpochEnd(0, 0)), None)})
    assert not is_plain({None: FetchResult(Fetched(empty, 0, 0, 0, aborted=((1, 0),)), None)})
    assert not is_plain({None: FetchResult(Fetched(empty, 0, 0, 0, preferred_id=0), None)})
    assert not is_plain({None: FetchResult(Fetched(empty, 0, 0, 0, stored_ms=1), None)})
    encoded = {"slice", "high_watermark", "log_start_offset", "last_stable_offset"}
    not_sent, not_plain = {"log_end_offset", "loading"}, {"diverging", "aborted", "preferred_id", "stored_ms"}
    # A new field must be encoded by `encode_plain` or refused by `is_plain`.
    assert {field.name for field in fields(Fetched)} == encoded | not_sent | not_plain
    assert {field.name for field in fields(FetchResult)} == {"fetched", "refused"}


@pytest.mark.sampled(1)
@pytest.mark.parametrize("isolation_level", [0, 1])
async def test_a_node_sends_and_counts_the_same_with_either_encoder(cluster, client, monkeypatch, isolation_level):
    topic = await cluster.create("t")
    await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"value"))
    replica = cluster.nodes[0].node.replica(topic.topic_id, 0)

    async def fetch_in_each_version():
        before, answers = (replica.bytes_out, replica.counts.bytes_out), []
        for version in PLAIN_VERSIONS:
            key = topic.topic_id if version >= fetch_api.IDS_SINCE else "t"
            answers.append(await client.ask(ApiKey.FETCH, fetch(key, isolation_level=isolation_level), version))
        return answers, replica.bytes_out - before[0], replica.counts.bytes_out - before[1]

    with monkeypatch.context() as patch:
        patch.setattr(fetch_api, "PartitionData", None)  # only the generic encoder needs it
        plain = await fetch_in_each_version()
    monkeypatch.setattr(fetch_api, "is_plain", lambda _: False)
    assert plain == await fetch_in_each_version()
    assert plain[1] > 0
