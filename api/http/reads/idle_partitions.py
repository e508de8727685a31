"""Finds out which partitions of a read are *idle*, which means that their logs end at the reader's offsets.

Most partitions of a large topic are idle at any moment. A fetch for each would cost tasks, a timer and perhaps a call,
so their leader is asked about all of them at once, and only the others are fetched.

Invariant: only its leader calls a partition idle. After any failure none is, so a fetch finds its records or its error.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple
from uuid import UUID  # noqa: TC003 - msgspec reads the annotations

from api.http.forwarding.record_link import current_client, may_use_link
from broker.access.identity import Identity  # noqa: TC001 - msgspec reads the annotations
from broker.appends.outside_transaction import check_led_here
from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from broker.steps import Pace
from metadata.access.acls import Operation
from runtime.background.backoff import wait_for_event
from wire.errors import RefusedError

if TYPE_CHECKING:
    from collections.abc import Callable

    from api.http.routing.context import Context
    from metadata.image import Broker

ANSWER_S: Final = 0.5
"""How long a leader may take beyond the wait. Fetches take over then, within the deadline of the read (L1)."""


class IdleLog(NamedTuple):
    log_start_offset: int
    last_stable_offset: int


class WatchIdle(BrokerCall[dict[int, IdleLog]], frozen=True):
    """Asks a leader which of its partitions are idle at these offsets. If all are, it waits for the first change."""

    topic_id: UUID
    offsets: dict[int, int]
    timeout_ms: int
    client: Identity


async def ask_leader(
    context: Context, leader: Broker, topic_id: UUID, offsets: dict[int, int], timeout_ms: int
) -> dict[int, IdleLog] | None:
    """Return the partitions that are still idle at the end of the wait, or None if the leader has not said so."""
    call = WatchIdle(topic_id, offsets, timeout_ms, current_client())
    if leader.broker_id == context.node.broker_id:
        return await _watch(context, call)
    if not may_use_link(context):
        return None
    try:
        return await context.node.calls.records.call(leader, call, timeout_s=timeout_ms / 1000 + ANSWER_S)
    except (RefusedError, OutcomeUnknownError):
        return None


async def answer_watch(context: Context, call: WatchIdle) -> dict[int, IdleLog]:
    """Answer another node's `WatchIdle`. Raises RefusedError if its client may not read the topic."""
    check_led_here(context.node, call.topic_id, min(call.offsets), (call.client,), Operation.READ)
    return await _watch(context, call)


async def _watch(context: Context, call: WatchIdle) -> dict[int, IdleLog]:
    node = context.node
    idle: dict[int, IdleLog] = {}
    watchers: list[tuple[object, Callable[[], None]]] = []
    has_changed = asyncio.Event()
    pace = Pace()

    def on_change(partition: int) -> None:
        idle.pop(partition, None)
        has_changed.set()

    try:
        for partition, offset in call.offsets.items():
            await pace.pause_if_due()
            try:
                replica = node.replica(call.topic_id, partition)
            except RefusedError:
                continue
            if replica.is_idle_at(offset):
                idle[partition] = IdleLog(replica.earliest_offset, replica.last_stable_offset)
                replica.counts.fetches += 1
                if call.timeout_ms:
                    watchers.append((replica.high_watermark_key, partial(on_change, partition)))
                    node.purgatory.watch(*watchers[-1])
        if call.timeout_ms and len(idle) == len(call.offsets):
            await context.poll(wait_for_event(has_changed, call.timeout_ms / 1000))
    finally:
        for watcher in watchers:
            node.purgatory.unwatch(*watcher)
    return idle
