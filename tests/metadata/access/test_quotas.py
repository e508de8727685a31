"""Quotas hold as in Kafka: the same limit for each client, and the same waits."""

import re
from itertools import product
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from metadata.access.client_quotas import QuotaEntity, QuotaKey
from metadata.access.quota_rules import ANY, Limit, QuotaClient, QuotaRules
from metadata.access.rate_windows import TokenBucket, WindowedRate

WRITE, READ = QuotaKey.PRODUCER_BYTE_RATE, QuotaKey.CONSUMER_BYTE_RATE
KAFKAS_WAITS = (Path(__file__).parent / "kafka_quota_waits.txt").read_text()
"""Recorded from Kafka 4.3.1: amounts at random times, and the waits by its `Rate` and `TokenBucket`."""


def recorded_runs():
    for title, *lines in (run.splitlines() for run in re.split(r"\n(?=[a-z])", KAFKAS_WAITS.strip())):
        kind, samples, window_s, limit = re.match(r"(\w+) samples=(\d+) window_s=(\d+) limit=(.+)", title).groups()
        rows = [tuple(map(int, line.split())) for line in lines]
        yield pytest.param(kind, int(samples), int(window_s), float(limit), rows, id=title.replace(" ", "-"))


@pytest.mark.parametrize(("kind", "windows", "window_s", "limit", "rows"), list(recorded_runs()))
def test_clients_wait_as_long_as_kafka_makes_them_wait(kind, windows, window_s, limit, rows):
    measure = (WindowedRate if kind == "rate" else TokenBucket)(windows, window_s * 1000)
    waits = []
    for now_ms, amount, _ in rows:
        measure.record(amount, limit, now_ms)
        waits.append(measure.wait_ms(limit, now_ms))
    assert waits == [wait for *_, wait in rows]


def test_the_example_of_kafkas_own_test():
    """400 bytes a second for 10 s, then 2,300: (600 - 500) / 500 * 10.5 s."""
    rate = WindowedRate(11, 1000)
    for second in range(10):
        rate.record(400, 500, second * 1000)
        assert rate.wait_ms(500, second * 1000) == 0
    rate.record(2300, 500, 10_500)
    assert rate.wait_ms(500, 10_500) == 2100


@pytest.mark.parametrize("kind", [WindowedRate, TokenBucket])
def test_with_a_limit_close_to_nothing_a_client_waits(kind):
    measure = kind(11, 1000)
    measure.record(5.0, 1e-320, 0)
    assert measure.wait_ms(1e-320, 0) > 10**15


amounts = st.lists(st.tuples(st.integers(0, 3000), st.floats(0, 10_000)), min_size=1, max_size=60)


@pytest.mark.ci
@given(st.floats(1, 1e9), st.floats(0.001, 1), st.integers(2, 12), st.integers(0, 100))
def test_a_client_that_sends_whenever_it_may_is_kept_at_its_limit(limit, part, windows, pause_ms):
    """Beyond what it may use at once: the limit of all windows but one, and one request."""
    rate, now_ms, used = WindowedRate(windows, 1000), 0, 0.0
    for _ in range(300):
        rate.record(part * limit, limit, now_ms)
        used += part * limit
        now_ms += pause_ms + rate.wait_ms(limit, now_ms)
    assert used <= 1.001 * limit * (now_ms / 1000 + windows - 1 + part)


@given(amounts, st.floats(1, 1000), st.sampled_from([WindowedRate, TokenBucket]))
def test_what_is_taken_back_did_not_count(steps, limit, kind):
    once, taken_back = kind(11, 1000), kind(11, 1000)
    now_ms = 0
    for pause_ms, amount in steps:
        now_ms += pause_ms
        for measure in (once, taken_back):
            measure.record(limit, limit, now_ms)
        taken_back.record(amount, limit, now_ms)
        taken_back.record(-amount, limit, now_ms)
        assert abs(once.wait_ms(limit, now_ms) - taken_back.wait_ms(limit, now_ms)) <= 1


@given(amounts, st.floats(1, 1000), st.sampled_from([WindowedRate, TokenBucket]))
def test_a_measure_that_was_dropped_is_not_missed(steps, limit, kind):
    measure, now_ms = kind(11, 1000), 0
    for pause_ms, amount in steps:
        now_ms += pause_ms * 10
        if measure.equals_new(now_ms):
            new = kind(11, 1000)
            new.record(amount, limit, now_ms)
            expected = new.wait_ms(limit, now_ms)
        else:
            expected = None
        measure.record(amount, limit, now_ms)
        if expected is not None:
            assert abs(expected - measure.wait_ms(limit, now_ms)) <= 1


# -- whose limit -----------------------------------------------------------------------------------------------------

IN_ORDER = [
    (QuotaEntity("ann", "app"), "ann", "app"),
    (QuotaEntity("ann", ANY), "ann", "app"),
    (QuotaEntity("ann"), "ann", None),
    (QuotaEntity(ANY, "app"), "ann", "app"),
    (QuotaEntity(ANY, ANY), "ann", "app"),
    (QuotaEntity(ANY), "ann", None),
    (QuotaEntity(None, "app"), None, "app"),
    (QuotaEntity(None, ANY), None, "app"),
]


def test_the_most_specific_quota_holds_in_kafkas_order():
    for first in range(len(IN_ORDER)):
        quotas = {entity: {WRITE: 1.0 + at} for at, (entity, *_) in enumerate(IN_ORDER) if at >= first}
        expected = Limit(1.0 + first, *IN_ORDER[first][1:])
        assert QuotaRules(quotas).limit(WRITE, QuotaClient("ann", "app")) == expected


def test_each_kind_of_limit_is_looked_up_on_its_own():
    rules = QuotaRules({QuotaEntity("ann"): {READ: 5.0}, QuotaEntity(None, ANY): {WRITE: 7.0}})
    assert rules.limit(READ, QuotaClient("ann", "app")) == Limit(5.0, "ann", None)
    assert rules.limit(WRITE, QuotaClient("ann", "app")) == Limit(7.0, None, "app")
    assert rules.limit(QuotaKey.REQUEST_PERCENTAGE, QuotaClient("ann", "app")) is None
    assert rules.keys == {READ, WRITE}


@given(st.sets(st.sampled_from([QuotaEntity(u, c) for u, c in product((None, ANY, "ann", "bob"), (None, ANY, "app"))])))
def test_a_quota_of_others_never_limits_a_client(entities):
    rules = QuotaRules({entity: {WRITE: 1.0} for entity in entities if entity != QuotaEntity()})
    limited = rules.limit(WRITE, QuotaClient("eve", "other"))
    assert any(entity in entities for entity in (QuotaEntity(ANY), QuotaEntity(ANY, ANY), QuotaEntity(None, ANY))) == (
        limited is not None
    )


def test_a_client_without_a_client_id_has_the_default_of_client_ids():
    rules = QuotaRules({QuotaEntity(None, ANY): {WRITE: 7.0}})
    assert rules.limit(WRITE, QuotaClient("ann", "")) == Limit(7.0, None, "")


def test_connections_are_limited_by_address_or_by_the_default():
    key = QuotaKey.CONNECTION_CREATION_RATE
    rules = QuotaRules({QuotaEntity(ip="10.0.0.1"): {key: 3.0}, QuotaEntity(ip=ANY): {key: 9.0}})
    assert [rules.connection_limit("10.0.0.1"), rules.connection_limit("10.0.0.2")] == [3.0, 9.0]
    assert QuotaRules({}).connection_limit("10.0.0.1") is None
