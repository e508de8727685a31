"""On three secure nodes, an inbox needs only the permission to read its topic and its group."""

import pytest

from kraft_log import Refused
from tests.python.databases.logins import clients
from tests.python.inbox.shops import Shop

__all__ = ["clients"]


@pytest.mark.regression
def test_a_reader_applies_its_topic_and_is_refused_another(sqlite_engine, clients):
    admin, connect = clients
    shop = Shop(sqlite_engine, admin, "orders")
    shop.send("a1 b1 a2")
    with connect("worker") as reader:
        shop.client = reader
        shop.inbox().drain()
        assert shop.notes() == "a1 b1 a2"
        shop.topic = "secrets"
        with pytest.raises(Refused, match="secrets"):
            shop.inbox(name="orders").drain()
