"""Writes atomic batches over HTTP to any node, hangs up on some requests, and repeats them as the manual says."""

import contextlib
import itertools
import json
import time
from random import Random
from typing import Any

from tests.faults.harness.clients.client import Answer, DoubtfulError, NotSentError
from tests.faults.transactions.application import INPUT_RECORDS_MAX, THINK_S_MAX, WriterContext
from tests.faults.transactions.history import Ending, Progress, Transaction
from tests.faults.transactions.kafka_requests import RETRY_S

BATCH = "/v3/clusters/-/records:batch"
TIMEOUT_S = 6
HUNG_UP_SHARE, HUNG_UP_S = 0.1, (0.002, 0.03)
REPEATED_SHARE = 0.1
INSTANCE_GONE, OFFSET_MOVED = 40403, 40908
BEFORE_UPGRADE = (400, 404, 405)


class AtomicBatches:
    """Runs in one thread; `name` is also that of its writer or group."""

    def __init__(self, context: WriterContext, name: str, chance: Random) -> None:
        self._context = context
        self._name = name
        self._chance = chance
        self._numbers = itertools.count()

    def write_in_sequence(self) -> None:
        """Repeat batches with `writer` until they are committed, some even then; send others once, without it."""
        sequences = itertools.count(1)
        while self._goes_on():
            transaction = self._begin("http writer")
            if self._chance.random() < 0.2:
                self._send(transaction, {})
                continue
            identity = {"writer": self._name, "sequence": next(sequences)}
            self._send(transaction, identity)
            while (transaction.committed_s is None or self._chance.random() < REPEATED_SHARE) and self._goes_on():
                self._send(transaction, identity)

    def process(self) -> None:
        """Read the source with a consumer instance, and write with its offsets; replace an instance that fails."""
        while self._goes_on():
            instance = f"instance-{next(self._numbers)}"
            path = f"/consumers/{self._name}/instances/{instance}"
            with contextlib.suppress(NotSentError, DoubtfulError):
                self._ask("POST", f"/consumers/{self._name}", {"name": instance, "auto.offset.reset": "earliest"})
                self._ask(
                    "POST", f"{path}/assignments", {"partitions": [{"topic": self._context.source, "partition": 0}]}
                )
                while self._goes_on():
                    polled = self._ask("GET", f"{path}/records?format=string&max_records={INPUT_RECORDS_MAX}")
                    for one in polled.json()["partition_data_list"]:
                        self._move(instance, Progress(self._name, one["records"][0]["offset"], one["next_offset"]))

    def _move(self, instance: str, progress: Progress) -> None:
        """Each attempt has values of its own, so the history shows which of them took effect."""
        read = {"topic_name": self._context.source, "partition_id": 0, "from": progress.start, "to": progress.end}
        offsets = {"consumer_group_id": self._name, "instance_id": instance, "partitions": [read]}
        transaction = None
        while not self._context.stopping.is_set():
            if transaction is None or transaction.ending is not Ending.ABANDONED:  # else no node has received it
                transaction = self._begin("http offsets", progress)
            code = self._send(transaction, {"offsets": offsets})
            if code in (200, INSTANCE_GONE, OFFSET_MOVED) and self._chance.random() >= REPEATED_SHARE:
                return
            self._context.stopping.wait(RETRY_S)

    def _begin(self, client: str, progress: Progress | None = None) -> Transaction:
        transaction = Transaction(f"{self._name}/{next(self._numbers)}", client, progress=progress)
        self._context.add_writes(transaction, self._chance)
        transaction.commit_sent_s = time.monotonic()
        self._context.history.append(transaction)
        return transaction

    def _send(self, transaction: Transaction, more: dict[str, Any]) -> int | None:
        """Send it once and note what is known then; returns 200 or the error code, or None without an answer."""
        entries = [
            {
                "topic_name": self._context.topic,
                "partition_id": one.partition,
                "value": {"type": "STRING", "data": one.value},
            }
            for one in transaction.writes
        ]
        hangs_up = self._chance.random() < HUNG_UP_SHARE
        timeout_s = self._chance.uniform(*HUNG_UP_S) if hangs_up else TIMEOUT_S + 1
        before = transaction.ending
        if before is not Ending.COMMITTED:
            transaction.ending = Ending.UNKNOWN
        try:
            body = {"atomic": True, "entries": entries, **more}
            answer = self._request("POST", f"{BATCH}?timeout={TIMEOUT_S * 1000}", body, timeout_s)
        except NotSentError:
            transaction.ending = before
            return None
        except DoubtfulError:
            return None
        return self._note(transaction, answer, before)

    def _note(self, transaction: Transaction, answer: Answer, before: Ending) -> int:
        assert answer.status in {200, 409, 429, 503, 507, *BEFORE_UPGRADE}, answer
        body = answer.json()
        if answer.status == 200:
            assert body["duplicate"] or before is not Ending.COMMITTED, f"{transaction.name} was committed twice"
            for write, success in zip(transaction.writes, body["successes"], strict=True):
                assert write.offset in (None, success["offset"]), f"a repeat moved {write} to {success}"
                write.offset = success["offset"]
            self._context.counts["repeat of an atomic batch got the first answer"] += body["duplicate"]
        else:
            self._context.counts[f"{transaction.client} got {body['error_code']}"] += 1
        # A 429 has changed nothing (L9). It states no outcome if the node refuses the request before its handler runs.
        outcome = body.get("outcome", "not_written" if answer.status == 429 else None)
        if answer.status == 200 or outcome == "written":
            transaction.committed_s = transaction.committed_s or time.monotonic()
            transaction.ending = Ending.COMMITTED
        elif outcome == "not_written" and before in (Ending.ABANDONED, Ending.ABORTED):
            transaction.ending = Ending.ABORTED
        return body.get("error_code", 200)

    def _ask(self, method: str, path: str, body: object = None) -> Answer:
        answer = self._request(method, path, body, TIMEOUT_S)
        assert answer.status in {200, 204, 404, 409, 429, 503, 507}, (path, answer)
        if answer.status >= 400:
            raise DoubtfulError(answer.body)
        return answer

    def _request(self, method: str, path: str, body: object, timeout_s: float) -> Answer:
        with self._chance.choice(self._context.nodes).client(timeout_s=timeout_s) as client:
            return client.request(method, path, None if body is None else json.dumps(body).encode())

    def _goes_on(self) -> bool:
        return not self._context.stopping.wait(self._chance.uniform(0, 3 * THINK_S_MAX))
