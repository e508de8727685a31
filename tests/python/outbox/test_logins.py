"""On three secure nodes, a relay needs only the permission to write, and a change of its user repeats no row (P8)."""

import pytest

from kraft_log import Refused
from kraft_log.outbox import Outbox
from kraft_log.tasks import Queue
from tests.python.databases.logins import clients
from tests.python.harness.both_clients import values
from tests.python.outbox.relays import AFTER_SEND, crash, failures, send

__all__ = ["clients"]

pytestmark = pytest.mark.regression


def test_logins_and_permissions_lose_and_repeat_no_row(sqlite_engine, clients):
    engine = sqlite_engine
    admin, connect = clients
    with connect("old") as first, connect("new") as second, connect("new", "wrong") as third:
        old, new, wrong = (Outbox(engine, client=client) for client in (first, second, third))
        old.create_tables()
        (forbidden,) = send(engine, old, "secrets", "forbidden")
        send(engine, old, "orders", "a")
        with pytest.raises(Refused):
            wrong.relay(drain=True)
        assert failures(old) == []
        old.relay(drain=True)
        (doubtful,) = send(engine, old, "orders", "b")
        crash(engine, old, AFTER_SEND)
        for text, outbox in (("c", new), ("d", old), ("e", new)):
            send(engine, outbox, "orders", text)
            outbox.relay(drain=True)
        assert values(admin.read("orders")) == ["a", "b", "c", "d", "e"]
        assert failures(old) == [(forbidden, "refused"), (doubtful, "in_doubt")]
        note = Queue("orders").task(name="note")(lambda: None)
        with engine.begin() as tx:
            early = note.using(outbox=tx).enqueue().ref
        assert new.relay(drain=True) == 1
        assert admin.api.get_topic_config("orders", "retention.jobs")["value"] == "true"
    with connect("worker") as client:
        outbox = Outbox(engine, client=client)
        with pytest.raises(Refused, match="no share group"):
            outbox.cancel(early)
        with engine.begin() as tx:
            late = note.using(outbox=tx).enqueue().ref
        assert outbox.relay(drain=True) == 1
        assert [outbox.cancel(ref) for ref in (early, late)] == ["cancelled", "cancelled"]
