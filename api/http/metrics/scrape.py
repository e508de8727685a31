"""The route `GET /metrics`, which returns all metrics of this node in the formats of Prometheus."""

from __future__ import annotations

from typing import Final

from aiohttp import web

from api.http.access.needs import DESCRIBE_CLUSTER
from api.http.metrics.exposition import SLICE_S, Format, exposition
from api.http.metrics.group_series import group_families
from api.http.metrics.health_series import health_families
from api.http.metrics.node_series import controller_families, node_families
from api.http.metrics.partition_series import partition_families
from api.http.metrics.quorum_series import quorum_families
from api.http.metrics.request_series import request_families
from api.http.metrics.schedule_series import schedule_families
from api.http.metrics.schema_series import schema_families
from api.http.metrics.share_series import share_families
from api.http.metrics.store_series import store_families
from api.http.metrics.transaction_series import transaction_families
from api.http.protocol.in_flight import request_bytes
from api.http.protocol.media import negotiate
from api.http.protocol.replies import NO_STORE, accepts_gzip, gzip_stream
from api.http.protocol.sending import check_connected
from api.http.routing.context import Context
from api.http.routing.declaration import route
from broker.steps import Pace

_FORMATS: Final = {form.value.partition(";")[0]: form for form in Format}
METRICS: Final = dict.fromkeys(_FORMATS, bytes)
"""The media types of the answer, for the route's declaration."""


@route("GET", "/metrics", "getMetrics", needs=DESCRIBE_CLUSTER, answers={200: METRICS})
async def get_metrics(request: web.Request, context: Context) -> web.StreamResponse:
    """Show the node's metrics, for Prometheus."""
    form = _FORMATS[negotiate(request, *_FORMATS)]
    pace = Pace(SLICE_S)
    families = [
        *await partition_families(context.node, pace),
        *await group_families(context.node, pace),
        *await share_families(context.node, pace),
        *await transaction_families(context.node, pace),
        *await store_families(context.node, pace),
        *schema_families(context.node),
        *schedule_families(context.node),
        *await request_families(context.node, pace),
        *await controller_families(context.node, pace),
        *await health_families(context.node, pace),
        *quorum_families(context.node),
        *await node_families(context),
    ]
    blocks = await exposition(families, form, pace)
    families.clear()  # a client that reads slowly holds only the blocks
    answer = web.StreamResponse(headers={"Content-Type": form.value, "Vary": "Accept-Encoding", **NO_STORE})
    if accepts_gzip(request.headers.get("Accept-Encoding")):
        answer.headers["Content-Encoding"] = "gzip"
        blocks = await _compress(blocks, pace)
    if context.is_draining:
        answer.force_close()
    await _send(request, answer, blocks, pace)
    return answer


async def _compress(blocks: list[bytes], pace: Pace) -> list[bytes]:
    stream = gzip_stream()
    compressed = []
    for block in blocks:
        compressed.append(stream.compress(block))
        await pace.pause_if_due()
    return [*compressed, stream.flush()]


async def _send(request: web.Request, answer: web.StreamResponse, blocks: list[bytes], pace: Pace) -> None:
    answer.content_length = size_bytes = sum(map(len, blocks))
    request_bytes().set_answer_unchecked(size_bytes)
    await answer.prepare(request)
    if request.method != "HEAD":
        for block in filter(None, blocks):
            check_connected(request)
            await answer.write(block)
            await pace.pause_if_due()
    await answer.write_eof()
