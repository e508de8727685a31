"""Serves the metadata log of a voter to observers: applied entries by long poll, and snapshots in chunks.

Observers ask only until the voters are in the log (log_follower.py). It runs on the quorum's loop. Malformed
requests are answered FAILED.

Invariants: an answer has at most `MAX_ANSWER_BYTES`; one snapshot is in memory at a time, until `KEEP_SNAPSHOT_S` after
its last fetch; all chunks with one `snapshot_index` are from the same snapshot.
"""

import asyncio
from dataclasses import dataclass, field
from typing import Final, Protocol

import msgspec
from crc32c import crc32c

from kraft.fetching.log_fetch import (
    ENVELOPE_BYTES,
    MAX_ANSWER_BYTES,
    MAX_WAIT_MS,
    FetchLog,
    FetchSnapshot,
    LogSlice,
    SnapshotChunk,
    decode_request,
    encode,
)
from kraft.peers.frames import ReplyKind
from kraft.peers.requests import Reply

KEEP_SNAPSHOT_S: Final = 30.0
# MessagePack's overhead for one entry: an array of two, an index, a length.
_ENTRY_OVERHEAD_BYTES: Final = 16


class AppliedLog(Protocol):
    """The part of the core that observers read."""

    @property
    def term(self) -> int: ...
    @property
    def leader_id(self) -> int | None: ...
    @property
    def foreign_leader_id(self) -> int | None: ...
    @property
    def last_applied(self) -> int: ...
    def contradicts_observer(self, applied_index: int, command_index: int, command_crc: int) -> bool: ...
    def committed_entries(self, from_index: int, max_bytes: int) -> tuple[list[tuple[int, bytes]], int] | None: ...
    def snapshot_for_observer(self) -> tuple[int, bytes]: ...


@dataclass(slots=True, eq=False)
class _WaitingFetch:
    request: FetchLog
    reply: Reply
    timer: asyncio.TimerHandle = field(init=False)


@dataclass(slots=True)
class _Snapshot:
    index: int
    data: bytes
    crc32c: int
    timer: asyncio.TimerHandle


class LogServer:
    """Answers the fetches of observers on a voter.

    `serve` is the handler of the METADATA_LOG channel. The member calls `applied` after it has applied entries, and
    `role_changed` after a change of the term or the leader.
    """

    def __init__(self, log: AppliedLog, loop: asyncio.AbstractEventLoop) -> None:
        self._log = log
        self._loop = loop
        self._waiting: set[_WaitingFetch] = set()
        self._snapshot: _Snapshot | None = None

    def serve(self, _node_id: int, payload: bytes, reply: Reply) -> None:
        """Answer an observer's fetch. A fetch without new entries waits for entries, a new leader or its timeout."""
        try:
            request = decode_request(payload)
        except msgspec.MsgspecError as error:
            reply(ReplyKind.FAILED, f"malformed fetch: {error}".encode())
            return
        if self._log.foreign_leader_id is not None:
            reply(ReplyKind.FAILED, b"this voter's metadata is of another history than the leader's")
        elif isinstance(request, FetchSnapshot):
            reply(ReplyKind.DONE, encode(self._chunk(request)))
        elif self._has_entries(request) or request.wait_ms <= 0:
            self._answer(request, reply)
        else:
            self._hold(request, reply)

    def applied(self) -> None:
        """Answer the fetches that waited for new entries."""
        self._release(only_with_entries=True)

    def role_changed(self) -> None:
        """Answer all waiting fetches, so that observers learn the new leader."""
        self._release(only_with_entries=False)

    def close(self) -> None:
        """Drop all waiting fetches and the snapshot."""
        for waiting in self._waiting:
            waiting.timer.cancel()
        self._waiting.clear()
        self._drop_snapshot()

    def _has_entries(self, request: FetchLog) -> bool:
        return request.from_index <= self._log.last_applied

    def _hold(self, request: FetchLog, reply: Reply) -> None:
        wait_s = min(request.wait_ms, MAX_WAIT_MS) / 1000
        waiting = _WaitingFetch(request, reply)
        waiting.timer = self._loop.call_later(wait_s, self._finish, waiting)
        self._waiting.add(waiting)

    def _release(self, *, only_with_entries: bool) -> None:
        for waiting in list(self._waiting):
            if not only_with_entries or self._has_entries(waiting.request):
                self._finish(waiting)

    def _finish(self, waiting: _WaitingFetch) -> None:
        self._waiting.discard(waiting)
        waiting.timer.cancel()
        self._answer(waiting.request, waiting.reply)

    def _answer(self, request: FetchLog, reply: Reply) -> None:
        budget = MAX_ANSWER_BYTES - ENVELOPE_BYTES
        found = self._log.committed_entries(request.from_index, budget)
        entries, next_index = found if found is not None else ([], request.from_index)
        kept = _within(entries, budget)
        answer = LogSlice(
            term=self._log.term,
            leader_id=self._log.leader_id,
            last_applied=self._log.last_applied,
            is_compacted=found is None,
            next_index=next_index if kept == len(entries) else entries[kept][0],
            entries=entries[:kept],
            is_other_history=self._log.contradicts_observer(request.from_index - 1, *request.last_command),
        )
        reply(ReplyKind.DONE, encode(answer))

    def _chunk(self, request: FetchSnapshot) -> SnapshotChunk:
        snapshot = self._snapshot_at(request.snapshot_index)
        offset = request.offset if snapshot.index == request.snapshot_index else 0
        data = snapshot.data[offset : offset + MAX_ANSWER_BYTES - ENVELOPE_BYTES]
        return SnapshotChunk(snapshot.index, len(snapshot.data), snapshot.crc32c, offset, data)

    def _snapshot_at(self, index: int) -> _Snapshot:
        """Return the snapshot to send to an observer that asks for `index`, where 0 means any snapshot.

        The cached snapshot is used if it is the requested snapshot and the log still has the entries after it.
        Otherwise a new snapshot is taken.
        """
        snapshot = self._snapshot
        if snapshot is not None and index not in (0, snapshot.index):
            snapshot = None
        if snapshot is not None and self._log.committed_entries(snapshot.index + 1, 0) is None:
            snapshot = None
        if snapshot is None:
            self._drop_snapshot()
            taken_at, data = self._log.snapshot_for_observer()
            snapshot = _Snapshot(taken_at, data, crc32c(data), self._keep_timer())
            self._snapshot = snapshot
        snapshot.timer.cancel()
        snapshot.timer = self._keep_timer()
        return snapshot

    def _keep_timer(self) -> asyncio.TimerHandle:
        return self._loop.call_later(KEEP_SNAPSHOT_S, self._drop_snapshot)

    def _drop_snapshot(self) -> None:
        if self._snapshot is not None:
            self._snapshot.timer.cancel()
        self._snapshot = None


def _within(entries: list[tuple[int, bytes]], budget: int) -> int:
    """Return how many of the first entries fit into `budget` bytes. The first entry always counts as fitting."""
    size = 0
    for position, (_, command) in enumerate(entries):
        size += len(command) + _ENTRY_OVERHEAD_BYTES
        if position and size > budget:
            return position
    return len(entries)
