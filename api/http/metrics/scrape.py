"""`GET /metrics`: all metrics of this node, for Prometheus and what reads its formats."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from api.http.metrics.exposition import Format, LoopTurns, exposition
from api.http.metrics.group_series import GROUP_SERIES
from api.http.metrics.loop_delay import LOOP_DELAY
from api.http.metrics.node_series import controller_families, node_families
from api.http.metrics.partition_series import partition_families
from api.http.metrics.quorum_series import quorum_families
from api.http.metrics.request_series import request_families
from api.http.metrics.transaction_series import transaction_families
from api.http.protocol.media import negotiate
from api.http.protocol.replies import body_reply
from api.http.routing.context import context_of

if TYPE_CHECKING:
    from aiohttp import web

_FORMATS: Final = {form.value.partition(";")[0]: form for form in Format}
METRICS: Final = dict.fromkeys(_FORMATS, bytes)
"""What the answer can be, by media type."""


async def get_metrics(request: web.Request) -> web.Response:
    form = _FORMATS[negotiate(request, *_FORMATS)]
    context, turns = context_of(request), LoopTurns()
    loop_delay = request.app[LOOP_DELAY]
    loop_delay.begin()
    families = [
        *await partition_families(context.node, turns),
        *await request.app[GROUP_SERIES].families(turns),
        *await transaction_families(context.node, turns),
        *await request_families(context.node, turns),
        *await controller_families(context.node, turns),
        *quorum_families(context.node),
        *await node_families(context, loop_delay),
    ]
    return body_reply(await exposition(families, form, turns), content_type=form.value)
