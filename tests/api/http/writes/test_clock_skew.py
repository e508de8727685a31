"""Writes through a node whose clock is ahead get the leader's time, and clients' own timestamps stay."""

import struct
import time

import pytest

from api.http.forwarding.forwarder import FORWARDED, SENT_MS
from broker.appends.clock_skew import correct_timestamps
from broker.clock import SystemClock
from wire.record_batch import BASE_TIMESTAMP_AT, build_batch, iterate_batches, shift_timestamps

DAY_MS = 24 * 3600 * 1000
MONTH_MS = 30 * DAY_MS


async def forward(api, timestamp_ms: int, *, clock_ms: int, flipped: int | None = None):
    """Send a record as another node would, whose clock shows `clock_ms`."""
    headers = {"Content-Type": "application/vnd.kafka.recordbatch", FORWARDED: "2", SENT_MS: str(clock_ms)}
    batch = build_batch([(None, b"v", (), timestamp_ms), (None, b"w", (), timestamp_ms)])
    if flipped is not None:
        batch[flipped] ^= 1
    return await api("POST", "/v3/clusters/-/topics/t/partitions/0/records", data=bytes(batch), headers=headers)


async def test_a_time_of_a_clock_that_is_ahead_becomes_the_leaders(api):
    await api.topic()
    now_ms = time.time_ns() // 1_000_000
    answer = await forward(api, now_ms + MONTH_MS - 5, clock_ms=now_ms + MONTH_MS)
    assert answer.status == 200, answer.body
    stored = [record["timestamp"] for record in (await api.fetch()).body["records"]]
    assert len(stored) == 2
    assert all(abs(timestamp - now_ms) < 30_000 for timestamp in stored)


@pytest.mark.parametrize("clock_ms", [0, MONTH_MS, -MONTH_MS, 30_000])
async def test_a_time_of_a_client_stays(api, clock_ms):
    await api.topic()
    now_ms = time.time_ns() // 1_000_000
    assert (await forward(api, now_ms - DAY_MS, clock_ms=now_ms + clock_ms)).status == 200
    assert [record["timestamp"] for record in (await api.fetch()).body["records"]] == [now_ms - DAY_MS] * 2


async def test_the_present_time_of_a_client_stays_between_two_clocks_that_count_as_right(api):
    await api.topic()
    sent_ms = time.time_ns() // 1_000_000 + 200_000
    assert (await forward(api, sent_ms, clock_ms=sent_ms)).status == 200
    assert [record["timestamp"] for record in (await api.fetch()).body["records"]] == [sent_ms] * 2


async def test_a_time_from_before_the_clock_was_set_back_is_corrected(api, monkeypatch):
    await api.topic()
    right_ms = time.time_ns() // 1_000_000
    shown = iter([right_ms + MONTH_MS])
    monkeypatch.setattr(SystemClock, "wall_ms", lambda _: next(shown, right_ms))
    batch = bytes(build_batch([(None, b"v", (), right_ms + MONTH_MS - 5)]))
    headers = {"Content-Type": "application/vnd.kafka.recordbatch"}
    answer = await api("POST", "/v3/clusters/-/topics/t/partitions/0/records", data=batch, headers=headers)
    assert answer.status == 200, answer.body
    (record,) = (await api.fetch()).body["records"]
    assert abs(record["timestamp"] - right_ms) < 30_000


async def test_s18_a_corrupt_batch_gets_no_valid_crc(api):
    await api.topic()
    now_ms = time.time_ns() // 1_000_000
    answer = await forward(api, now_ms + MONTH_MS - 5, clock_ms=now_ms + MONTH_MS, flipped=-1)
    assert answer.status == 400
    assert "CRC" in answer.body["message"]
    assert (await api.fetch()).body["records"] == []


def test_a_first_timestamp_that_cannot_be_shifted_stays():
    batch = build_batch([(None, b"v", (), MONTH_MS)])
    struct.pack_into(">q", batch, BASE_TIMESTAMP_AT, -(2**63))
    shift_timestamps(batch, 0, delta_ms=0)  # for its CRC
    sent = bytes(batch)
    correct_timestamps(batch, iterate_batches(batch), sent_ms=MONTH_MS, now_ms=0)
    assert batch == sent
