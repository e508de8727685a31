"""A program that consumes in a group with the Python client, and appends what it does to a file that all members share.

python -m tests.faults.harness.clients.group_member SERVERS TOPIC STYLE NAME FILE SEED

It leaves its group in an orderly way when its standard input ends, so it also ends with the campaign.
"""

import asyncio
import json
import logging
import os
import random
import sys
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import kraft_log

STYLES = ("loop", "async", "batches", "by-hand")
SESSION_TIMEOUT_S = 8
"""Shorter than the client's own, so that the group spends less of a round waiting for killed members."""
SLOW_SHARE = 0.03
SLOW_S = (0.3, 2.0)
"""A few records take so long that a member which joins meanwhile would overtake them, if it were allowed to."""


class Application(logging.Handler):
    """Processes records in one of the `STYLES`. As a handler of the client's logger, it also notes every warning."""

    def __init__(self, servers: str, topic: str, name: str, path: Path, seed: int) -> None:
        super().__init__()
        self._servers, self._topic, self._name = servers, topic, name
        self._file = os.open(path, os.O_WRONLY | os.O_APPEND)
        self._chance = random.Random(seed)
        self._is_leaving = False
        self._consumer: Any = None

    def emit(self, record: logging.LogRecord) -> None:
        self._write({"failure": record.getMessage()})

    def run(self, style: str) -> None:
        """Consume until the standard input ends, and join again after an error."""
        threading.Thread(target=self._leave_at_end_of_input, daemon=True).start()
        while not self._is_leaving:
            try:
                if style == "async":
                    asyncio.run(self._consume_async())
                else:
                    self._consume(style)
            except kraft_log.KraftError as error:
                self._write({"failure": repr(error)})
                time.sleep(0.2)  # sleeps: a new client fails at once while no node runs

    def _leave_at_end_of_input(self) -> None:
        while os.read(sys.stdin.fileno(), 1):
            pass
        self._is_leaving = True
        if self._consumer is not None:
            self._consumer.stop()

    def _stoppable(self, consumer: Any) -> Any:
        self._consumer = consumer
        if self._is_leaving:
            consumer.stop()
        return consumer

    def _consume(self, style: str) -> None:
        with kraft_log.Client(self._servers) as kraft:
            consumer = kraft.consume(
                self._topic, group=self._topic, session_timeout_s=SESSION_TIMEOUT_S, auto_commit=style != "by-hand"
            )
            with self._stoppable(consumer) as records:
                if style == "by-hand":
                    self._commit_by_hand(records)
                    return
                for batch in records.batches(20, 0.2) if style == "batches" else ([record] for record in records):
                    self._process(batch, time.monotonic())

    def _commit_by_hand(self, records: kraft_log.Consumer) -> None:
        collected: list[kraft_log.Record] = []
        began_s = 0.0
        while collected or not records.is_stopped:
            if (record := records.poll(0.2)) is not None:
                began_s = began_s if collected else time.monotonic()
                collected.append(record)
            if collected and (record is None or len(collected) == 10):
                self._process(collected, began_s)
                records.commit()
                collected.clear()

    async def _consume_async(self) -> None:
        async with (
            kraft_log.AsyncClient(self._servers) as kraft,
            self._stoppable(
                kraft.consume(self._topic, group=self._topic, session_timeout_s=SESSION_TIMEOUT_S)
            ) as records,
        ):
            async for record in records:
                await asyncio.to_thread(self._process, [record], time.monotonic())

    def _process(self, records: Sequence[kraft_log.Record], began_s: float) -> None:
        is_slow = self._chance.random() < SLOW_SHARE
        time.sleep(self._chance.uniform(*SLOW_S) if is_slow else 0.001)  # sleeps: this is the work
        self._write({"began_s": began_s, "records": [record.json() for record in records]})

    def _write(self, fields: dict[str, object]) -> None:
        """Append a line with one system call, so that the lines of all members are whole and in their true order."""
        os.write(self._file, json.dumps({"member": self._name, "at_s": time.monotonic(), **fields}).encode() + b"\n")


def main() -> None:
    servers, topic, style, name, path, seed = sys.argv[1:]
    application = Application(servers, topic, name, Path(path), int(seed))
    logging.getLogger("kraft_log").addHandler(application)
    application.run(style)


if __name__ == "__main__":
    main()
