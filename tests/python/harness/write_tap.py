"""Lets a test see and spoil a client's writes, whether they go alone or in a bundle."""

import json
import re
from typing import NamedTuple

import msgspec

from kraft_log.core.protocol.calls import Answer
from kraft_log.core.protocol.retries import NoAnswerError
from kraft_log.core.requests.requester import Requester


class Batch(NamedTuple):
    partition: int
    numbers: tuple[int, int, int]
    body: bytes


class Write(NamedTuple):
    is_bundle: bool
    batches: list[Batch]
    size: int
    timeout_s: float


def write_in(attempt):
    """Return the write that an attempt of the Python client carries, or None."""
    call = attempt.call
    if not (found := re.search(r"(?:/partitions/(\d+)/records|/records:bundle)\?timeout=(\d+)", call.target)):
        return None
    if found[1] is None:
        parts = msgspec.msgpack.decode(call.body)["parts"]
        batches = [Batch(part["partition_id"], tuple(part["producer"].values()), part["body"]) for part in parts]
    else:
        numbers = tuple(int(attempt.headers[f"Producer-{name}"]) for name in ("Id", "Epoch", "Seq"))
        batches = [Batch(int(found[1]), numbers, call.body)]
    return Write(found[1] is None, batches, len(call.body), int(found[2]) / 1000)


def refusal(status, outcome="not_written"):
    return Answer(status, {}, json.dumps({"error_code": status, "message": "no", "outcome": outcome}).encode())


def lost():
    return NoAnswerError("a node", "lost", is_sent=True)


def has_stragglers(answer):
    return answer.status == 200 and any(result["outcome"] == "unknown" for result in json.loads(answer.body)["results"])


class WriteTap:
    """`handle(write, send, runtime)` returns the response to each write. Awaiting `send()` passes it to the node.

    A node does not wait for the slow parts of a bundle, and on a busy disk any part may be slow. The tap then asks
    again, so that a test meets only the accidents that it has made itself.
    """

    def __init__(self, monkeypatch):
        self.writes = []
        self.handle = lambda _write, send, _runtime: send()
        real = Requester._send

        async def pass_on(requester, attempt, write):
            answer = await real(requester, attempt)
            while write.is_bundle and has_stragglers(answer):
                answer = await real(requester, attempt)
            return answer

        async def send(requester, attempt):
            if attempt.call.method != "POST" or (write := write_in(attempt)) is None:
                return await real(requester, attempt)
            self.writes.append(write)
            return await self.handle(write, lambda: pass_on(requester, attempt, write), requester.runtime)

        monkeypatch.setattr(Requester, "_send", send)

    @property
    def bundles(self):
        return [write for write in self.writes if write.is_bundle]
