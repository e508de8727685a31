"""Fills an outbox, and lets its relay crash or meet a chosen response."""

import contextlib
import json
import threading

import pytest

from kraft_log.core.requests.requester import Requester

BEFORE_SEND = "after the claim"
AFTER_SEND = "before the delete"


class Crash(BaseException):
    """Ends a relay as a kill would, because no code handles it."""


def send(engine, outbox, topic, *texts, **options):
    with engine.begin() as tx:
        return [outbox.send(tx, topic, text, **options) for text in texts]


@contextlib.contextmanager
def tapped(handle):
    """Let `await handle(send, body)` respond to the first batch that has records."""
    real = Requester._send
    seen = []

    async def send(requester, attempt):
        if seen or b'"entries":[{' not in (attempt.call.body or b""):
            return await real(requester, attempt)
        seen.append(attempt)
        return await handle(lambda: real(requester, attempt), json.loads(attempt.call.body))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Requester, "_send", send)
        yield
    assert seen


def end_claim(engine):
    """Make the open batch so old that any relay takes it over."""
    with engine.begin() as tx:
        tx.exec_driver_sql("UPDATE kraft_outbox_relay SET claimed_ms = claimed_ms - 60000")


def crash(engine, outbox, moment):
    async def handle(send, _):
        if moment == AFTER_SEND:
            await send()
        raise Crash

    with tapped(handle), pytest.raises(Crash):
        outbox.relay(drain=True)
    end_claim(engine)


def failures(outbox):
    return [(row.id, row.status) for row in outbox.failed_rows()]


@contextlib.contextmanager
def relaying(outbox):
    stop = threading.Event()
    thread = threading.Thread(target=outbox.relay, kwargs={"stop": stop})
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
