"""A real client in a process of its own, which gets its calls as lines of JSON.

Every client has a driver (`drivers/`) in its own language with the same calls, so that one test covers all clients:

    start           bootstrap, login: {"mechanism", "user", "password"} or null; the password of OAUTHBEARER is a token
                    -> {"version": "2.2.4"}, and where it is so "sets_time": false, "reads_headers": false,
                    "reads_empty": false (it reads empty bytes as null)
    produce         topic, compression, acks, idempotent, records -> [[partition, offset], ...] in the order of records
    read            topic, partition, offset, count, isolation -> records: by assignment, from that offset on
    read_paused     topic, count -> {"while_paused", "after_resume"}: partitions 0 (paused) and 1 from their beginning
    ends            topic, partition -> [earliest, latest]
    offset_for_time topic, partition, timestamp -> offset
    join            group, topics, strategy, session_timeout_ms -> None: this process is a member from now on,
                    and reads committed records; the strategy "consumer" is KIP-848, in the clients that have it
    copy            group, topics, topic, transactional_id, timeout_ms -> None: in those clients, copies the values of
                    `topics` to `topic` in transactions from now on; an error ends the process
    follow          topic, rack -> None: this process reads the committed records of partition 0 from now on, by
                    assignment, with this `client.rack` and with `auto.offset.reset=earliest`. Its metadata has
                    the default lifetime, which in several clients also limits the stay at a follower
    state           -> {"assignment": [[topic, partition], ...], "records": those since the last call}
    commit          -> None: the positions of all records that `state` has returned, in its partitions
    leave           -> None
    work            group, topic, file -> None: this process is a share consumer from now on, and appends lines
                    "EVENT VALUE PID TIME_MS" to the file, with the events got, done and accepted
    init_transactions  producer, transactional_id, timeout_ms -> None: `producer` names it in the next calls
    begin           producer -> None
    write           producer, topic, records -> None: their partitions and values, in the open transaction
    send_offsets    producer -> None: the member's positions; for the producer that was made last before `join`
    end             producer, commit -> None
    and of admin: create_topic, list_topics, describe_topic, delete_topic, add_partitions, describe_config,
    alter_config, list_groups, describe_group, delete_group, delete_records, describe_cluster

A record is {"p": partition, "o": offset, "t": timestamp, "k": key, "v": value, "h": [[name, value], ...]}, bytes in
base64. An answer is {"result"}, {"error": what the client raised} or {"unsupported": why this client can't}.
"""

import json
import queue
import subprocess
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

CALL_S = 120.0


class ClientError(Exception):
    """An error raised by the client itself."""


class RealClient:
    """The process of one driver."""

    def __init__(self, name: str, command: Sequence[str], environment: Mapping[str, str], log_file: Path) -> None:
        self.name = name
        self.version = ""
        self.sets_time = True
        self.reads_headers = True
        self.reads_empty = True
        self.log_file = log_file
        with log_file.open("ab") as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, env=environment
            )
        self._answers: queue.Queue[bytes] = queue.Queue()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()
        self._awaited = 0

    def start(self, bootstrap: str, login: Mapping[str, str] | None = None) -> None:
        """Connect the client to the cluster."""
        answer = self.call("start", bootstrap=bootstrap, login=login)
        self.version = answer["version"]
        self.sets_time = answer.get("sets_time", True)
        self.reads_headers = answer.get("reads_headers", True)
        self.reads_empty = answer.get("reads_empty", True)

    def call(self, name: str, *, timeout_s: float = CALL_S, **arguments: Any) -> Any:
        """Return the client's result; raises ClientError if it failed, and skips the test if it lacks the feature."""
        self.send(name, **arguments)
        return self.answer(timeout_s=timeout_s)

    def send(self, name: str, **arguments: Any) -> None:
        """Send a call without waiting."""
        assert self._awaited == 0, "one call at a time"
        self._awaited += 1
        assert self.process.stdin is not None
        self.process.stdin.write(json.dumps({"call": name, **arguments}).encode() + b"\n")
        self.process.stdin.flush()

    def answer(self, *, timeout_s: float = CALL_S) -> Any:
        """The answer to what was sent."""
        try:
            line = self._answers.get(timeout=timeout_s)
        except queue.Empty:
            raise ClientError(f"{self.name} did not answer within {timeout_s} s{self._last_words()}") from None
        self._awaited -= 1
        if not line:
            raise ClientError(f"{self.name} ended with {self.process.wait()}{self._last_words()}")
        answer = json.loads(line)
        if "unsupported" in answer:
            pytest.skip(f"cannot: {answer['unsupported']}")
        if "error" in answer:
            raise ClientError(f"{self.name}: {answer['error']}")
        return answer["result"]

    @property
    def is_usable(self) -> bool:
        """It runs, and no answer of an earlier test is still on its way."""
        return self.process.poll() is None and self._awaited == 0

    def kill(self) -> None:
        """As a machine that loses its power: no goodbye to anybody."""
        self.process.kill()
        self.process.wait()
        self._reader.join(10)
        for pipe in (self.process.stdin, self.process.stdout):
            if pipe is not None:
                pipe.close()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self._answers.put(line)
        self._answers.put(b"")

    def _last_words(self) -> str:
        return "\n" + self.log_file.read_text(encoding="utf-8", errors="replace")[-3000:]
