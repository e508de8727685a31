"""Serves the calls with which other nodes forward writes, reads and the steps of atomic batches to this node.

Every node serves them from its start, so the code of atomic batches is imported only when a call needs it. This module
is not in `forwarding/`, because it uses the packages that build on that one.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from api.http.atomic.calls import CommitConsumed, OffsetsRefusal
from api.http.forwarding.record_link import RelayedError
from api.http.protocol.errors import (
    SERVER_ERROR,
    ApiError,
)
from api.http.reads.leader_reads import FetchedBatches, FetchRecords, fetch_batches
from broker.appends.outside_transaction import AppendRecords, append_records, check_led_here
from broker.appends.transaction_calls import AppendInTransaction, AwaitStable, append_in_transaction, await_stable
from broker.event_log import logger
from metadata.access.acls import Operation
from wire.errors import RefusedError

if TYPE_CHECKING:
    from api.http.consumers.instances import Instances
    from api.http.routing.context import Context


def serve_calls(context: Context, instances: Instances) -> None:
    """Register the handlers of all these calls."""
    _serve_atomic_calls(context, instances)
    _serve_record_calls(context)


def _serve_record_calls(context: Context) -> None:
    """Serve the writes and reads that other nodes forward over the record link.

    Their bytes count against this node's limit of bytes in flight, as those of HTTP requests do.
    """
    incoming = context.node.calls.records.incoming
    incoming.serve(AppendRecords, partial(append_records, context.node, context.in_flight))
    incoming.serve(FetchRecords, partial(answer_fetch, context))
    incoming.on_backlog_change = context.in_flight.change_answers


def _serve_atomic_calls(context: Context, instances: Instances) -> None:
    """Serve the calls that atomic batches send to this node as a partition's leader or a group's coordinator."""
    serve = context.node.calls.incoming.serve
    serve(AppendInTransaction, partial(append_in_transaction, context.node, context.in_flight))
    serve(AwaitStable, partial(await_stable, context.node))
    serve(CommitConsumed, partial(_commit_consumed, context, instances))


async def _commit_consumed(context: Context, instances: Instances, asked: CommitConsumed) -> OffsetsRefusal | None:
    from api.http.atomic.offsets import commit_consumed  # noqa: PLC0415 - see the module's docstring

    return await commit_consumed(context, instances, asked)


async def answer_fetch(context: Context, call: FetchRecords) -> FetchedBatches | RelayedError:
    """Fetch from a partition that this node leads, for another node. An ApiError is returned as a `RelayedError`."""
    topic = check_led_here(context.node, call.topic_id, call.partition, (call.client,), Operation.READ)
    try:
        found = await fetch_batches(context, topic, call.partition, call.wanted, may_forward=False)
        in_flight = context.in_flight
        in_flight.check(len(found.data), in_flight.answer_bytes, in_flight.answer_bytes_max)
    except ApiError as error:
        return RelayedError.of(error)
    except (RefusedError, AssertionError):
        raise
    except Exception:  # noqa: BLE001 - as for a client's request, it costs this fetch and not the node
        logger(api="http").exception("unhandled error in forwarded fetch", topic=topic.name)
        return RelayedError.of(ApiError(500, SERVER_ERROR, "internal error: see the log of the partition's leader"))
    return FetchedBatches(
        memoryview(found.data),
        found.start_offset,
        found.next_offset,
        found.high_watermark,
        found.log_start_offset,
        found.log_end_offset,
        found.last_stable_offset,
    )
