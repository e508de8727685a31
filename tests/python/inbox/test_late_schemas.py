"""A key keeps its order, and its form, if its schema becomes readable only after a record was parked (P9)."""

import json

import pytest
from msgspec import msgpack

from kraft_log import Record, Refused
from kraft_log.core.inbox import partition
from kraft_log.core.inbox.store import hash_of
from tests.python.inbox.shops import Shop
from tests.waiting import wait_until

pytestmark = pytest.mark.regression


class Stock:
    """A topic whose keys have a schema that is not registered yet. The handler fails until `is_fixed`."""

    def __init__(self, shop: Shop):
        self.shop = shop
        self.is_fixed = False
        self.applied = []
        self.inbox = shop.inbox(self._handle, model=int)
        self.key_id = self._register("other-value", "other") + 1

    def _handle(self, _, version, record):
        assert self.is_fixed
        self.applied.append((record.key, version))

    def _register(self, subject, field):
        schema = {"type": "record", "name": "R", "doc": self.shop.topic, "fields": [{"name": field, "type": "int"}]}
        return self.shop.client.api.register_schema(f"{self.shop.topic}-{subject}", {"schema": json.dumps(schema)})[
            "id"
        ]

    def send(self, payload, version, *, in_header=False):
        prefix = b"\0" + self.key_id.to_bytes(4)
        options = {"key": payload, "headers": {"__key_schema_id": prefix}} if in_header else {"key": prefix + payload}
        self.shop.client.send(self.shop.topic, version, **options)

    def register(self, subject="key"):
        assert self._register(subject, "item") == self.key_id
        self.is_fixed = True

    def wait_until_decoded(self):
        """A node remembers for a moment that a schema was missing."""
        wait_until(lambda: next(self.shop.client.read(self.shop.topic, schema=True)).key.startswith(b"{"))


@pytest.fixture
def stock(shop):
    return Stock(shop)


@pytest.mark.parametrize("in_header", [False, True])
def test_a_later_record_waits_behind_one_that_was_parked_before_its_schema_existed(stock, in_header, monkeypatch):
    monkeypatch.setattr(partition, "DECODED_KEYS_MAX", 2)
    payloads = [bytes([2 * item]) for item in range(1, 6)]
    for version in (1, 2):
        for payload in payloads:
            stock.send(payload, version, in_header=in_header)
    stock.inbox.drain()
    stock.register()
    stock.wait_until_decoded()
    for payload in payloads:
        stock.send(payload, 3, in_header=in_header)
    assert stock.inbox.drain() == 0
    rows = stock.shop.query("SELECT key_hash, record FROM kraft_inbox_parked")
    assert [key_hash for key_hash, _ in rows] == [hash_of(msgpack.decode(row[1], type=Record).key) for row in rows]
    assert stock.inbox.retry("failed") == 5
    stock.inbox.drain()
    by_key = sorted(stock.applied, key=lambda applied: applied[0])
    assert by_key == [(b'{"item":%d}' % item, version) for item in range(1, 6) for version in (1, 2, 3)]


def test_a_retry_gets_the_decoded_key_and_goes_before_records_that_were_parked_with_it(stock):
    stock.send(b"\x0e", 1)
    stock.shop.client.send(stock.shop.topic, 2, key=b'{"item":7}')
    stock.inbox.drain()
    stock.register()
    stock.wait_until_decoded()
    first, second = stock.inbox.parked()
    stock.inbox.retry([first.id, second.id])
    stock.inbox.drain()
    assert stock.applied == [(b'{"item":7}', 1), (b'{"item":7}', 2)]


def test_a_parked_number_that_resembles_a_prefix_stays_a_number(stock):
    """C6"""
    stock.send(b"\x80\x80\x01", 1)
    stock.inbox.drain()
    stock.register("value")
    request = {"schema_id": stock.key_id, "payloads": ["gIAB"]}
    wait_until(lambda: is_decoded(stock.shop, request))
    stock.inbox.retry("failed")
    stock.inbox.drain()
    assert [len(key) for key, _ in stock.applied] == [8]


def is_decoded(shop, request):
    try:
        return "data" in shop.client.api.decode_records(shop.topic, request)["results"][0]
    except Refused:
        return False
