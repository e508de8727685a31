"""Answers the fetches that other nodes forward over the record link, in the same way as the fetches of clients."""

from __future__ import annotations

from typing import TYPE_CHECKING

from api.http.protocol.errors import SERVER_ERROR, ApiError
from api.http.reads.leader_reads import FetchedBatches, FetchRecords, fetch_batches
from api.http.routing.record_link import RelayedError
from broker.appends.outside_transaction import check_led_here
from broker.event_log import logger
from metadata.access.acls import Operation
from wire.errors import RefusedError

if TYPE_CHECKING:
    from api.http.routing.context import Context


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
