"""Waits for reassignments, and reports their progress and outcomes.

Invariant: a partition counts as moved only if the cluster lists its new replicas and no reassignment in progress.
"""

import json
import time
from collections.abc import Sequence
from typing import Final

import click

from cli.client.cluster_partitions import list_brokers, list_partitions, reassignments, target_of
from cli.client.http_client import HttpClient, RequestFailure
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation
from cli.terminal.progress import StatusLine
from cli.terminal.rendering import count, nodes_text
from kraft_log.api_types import PartitionData, ReassignmentData
from metadata.reassignment_plan import Move

POLL_MIN_S: Final = 0.05
POLL_MAX_S: Final = 1.0
SETTLE_S: Final = 3.0
"""How long a move must look cancelled or deleted before that is believed.

The node that answers may not have learned of a new reassignment yet.
"""
NOTICE_INTERVAL_S: Final = 10.0
CONTINUES: Final = (
    "the reassignments continue: kraft partition list --reassigning shows them, "
    "kraft partition move TOPIC --cancel ends them"
)
Key = tuple[str, int]
MoveRow = dict[str, object]
"""One move and its outcome, as the dictionary that commands print in JSON."""


class ReassignmentWatch:
    """Follows the moves that a command has started, until each is complete, cancelled or its topic is deleted."""

    def __init__(self, invocation: Invocation, client: HttpClient, moves: Sequence[Move]) -> None:
        self._invocation = invocation
        self._client = client
        self._moves: dict[Key, Move] = {(move.topic, move.partition): move for move in moves}
        self._waiting = dict(self._moves)
        self._states: dict[Key, str] = {}
        self._began_s = time.monotonic()
        self._doubtful_since: dict[Key, float] = {}

    def wait(self) -> None:
        """Wait until all moves have ended. Raise Failure at `--timeout` or Ctrl-C, in which case the moves continue."""
        timeout_s = self._invocation.timeout_s
        pause_s = POLL_MIN_S
        last_notice_s = time.monotonic()
        try:
            with StatusLine(self._invocation) as status_line:
                while True:
                    moving = reassignments(self._client)
                    self._update(moving, status_line)
                    if not self._waiting:
                        return
                    text = self._progress(moving)
                    status_line.show(text)
                    if not status_line.enabled and time.monotonic() - last_notice_s > NOTICE_INTERVAL_S:
                        self._invocation.notice(text)
                        last_notice_s = time.monotonic()
                    if timeout_s is not None and time.monotonic() - self._began_s > timeout_s:
                        raise Failure(
                            f"{count(len(self._waiting), 'partition')} not moved yet after {timeout_s:g} s"
                            f"{self._fenced_text()}; {CONTINUES}",
                            ExitCode.UNAVAILABLE,
                        )
                    time.sleep(pause_s)
                    pause_s = min(2 * pause_s, POLL_MAX_S)
        except KeyboardInterrupt:
            left = count(len(self._waiting), "partition")
            raise Failure(f"interrupted, {left} not moved yet; {CONTINUES}", ExitCode.INTERRUPTED) from None

    def report(self, *, waited: bool) -> list[MoveRow]:
        """Print the outcomes and return them; raises Failure if a partition was not moved."""
        if not waited:
            self._states = dict.fromkeys(self._moves, "moving")
        if self._invocation.format == "ndjson":
            if not waited:
                for key in self._moves:
                    click.echo(json.dumps(self._row(key)))
        elif self._invocation.format != "json" and not waited:
            click.echo(f"Moving {count(len(self._moves), 'partition')}: kraft partition list --reassigning")
        elif self._invocation.format != "json" and (moved := self._moved_count()):
            seconds = time.monotonic() - self._began_s
            click.echo(f"Moved {count(moved, 'partition')} in {seconds:.1f} s.")
        lost = [key for key, state in self._states.items() if state in ("cancelled", "deleted")]
        if lost:
            named = ", ".join(f"{topic}-{partition} was {self._states[topic, partition]}" for topic, partition in lost)
            raise Failure(f"not moved: {named}", ExitCode.CONFLICT)
        return [self._row(key) for key in self._moves]

    def _moved_count(self) -> int:
        return sum(state == "moved" for state in self._states.values())

    def _update(self, moving: dict[Key, ReassignmentData], status_line: StatusLine) -> None:
        gone = [key for key in self._waiting if key not in moving]
        for topic in dict.fromkeys(topic for topic, _ in gone):
            try:
                rows = {row["partition_id"]: row for row in list_partitions(self._client, topic=topic)}
            except RequestFailure as failure:
                if failure.exit_code is not ExitCode.NOT_FOUND:
                    raise
                rows = {}
            for key in gone:
                if key[0] == topic and (state := self._state(key, rows.get(key[1]))) is not None:
                    self._end(key, state, status_line)

    def _state(self, key: Key, row: PartitionData | None) -> str | None:
        """Return "moved", "cancelled" or "deleted" for a move that is not in progress, or None if that is uncertain."""
        if row is None:
            return self._once_settled(key, "deleted")
        if set(row["replica_ids"]) == set(self._moves[key].replicas) and target_of(row) == row["replica_ids"]:
            return "moved"
        return self._once_settled(key, "cancelled")

    def _once_settled(self, key: Key, state: str) -> str | None:
        since = self._doubtful_since.setdefault(key, time.monotonic())
        return state if time.monotonic() - since > SETTLE_S else None

    def _end(self, key: Key, state: str, status_line: StatusLine) -> None:
        move = self._waiting.pop(key)
        self._states[key] = state
        if self._invocation.format == "ndjson":
            click.echo(json.dumps(self._row(key)))
        elif not self._invocation.is_machine_readable and state == "moved":
            status_line.clear()
            before, after = (",".join(map(str, ids)) for ids in (move.before, move.replicas))
            click.echo(f"{move.topic}-{move.partition}  {before} -> {after}")

    def _row(self, key: Key) -> MoveRow:
        move = self._moves[key]
        return {
            "topic_name": move.topic,
            "partition_id": move.partition,
            "replica_ids_before": list(move.before),
            "replica_ids": list(move.replicas),
            "state": self._states.get(key, "moving"),
        }

    def _progress(self, moving: dict[Key, ReassignmentData]) -> str:
        there = len(self._moves) - len(self._waiting)
        left = [moving[key]["remaining_offsets"] for key in self._waiting if key in moving]
        known = [remaining for remaining in left if remaining is not None]
        text = f"{there} of {count(len(self._moves), 'partition')} moved"
        if known:
            text += f", {count(sum(known), 'record')} to copy{' or more' if len(known) < len(left) else ''}"
        leaderless = sum(moving[key]["leader_id"] is None for key in self._waiting if key in moving)
        return text + (f", {count(leaderless, 'partition')} without a leader: waiting for it" if leaderless else "")

    def _fenced_text(self) -> str:
        """Return a remark such as ` (node 4 is offline)` if fenced target brokers may explain a delay."""
        wanted = {broker for key in self._waiting for broker in self._moves[key].replicas}
        away = [b["broker_id"] for b in list_brokers(self._client) if b["is_fenced"] and b["broker_id"] in wanted]
        return f" ({nodes_text(away)} offline)" if away else ""
