"""Sends clients' requests to the controller, only a few at a time (L9).

The controller serves requests in the order of their arrival. Without this limit, a broker's change of in-sync replicas
would wait behind the requests of any number of clients.
"""

import asyncio
from typing import Final

from broker.access.audit import REQUESTER
from broker.access.changes import with_details
from broker.node import Node
from metadata.answers import AdminAnswer
from metadata.requests import AdminRequest, AlterGroupConfigsRequest, DeleteTopicRequest
from runtime.background.slots import Claim
from runtime.background.work_queue import Admission, Flow
from wire.errors import ErrorCode, RefusedError

POSITIONS_WAIT_S: Final = 2.0
"""How long a topic's deletion waits for the positions of its groups, which its audit entry has."""


async def admin_for_client(
    node: Node, request: AdminRequest, *, timeout_s: float, late_code: ErrorCode, fail_fast: bool = False
) -> AdminAnswer:
    """Call `Node.admin` with a slot. Raise RefusedError(`late_code`) if there is none within half of the timeout.

    The group coordinators are asked first where a request needs what only they know.
    """
    flow = Flow(type(request).__name__, "")
    loop = asyncio.get_running_loop()
    if (client := REQUESTER.get()) is not None:
        flow = flow._replace(address=client.host, principal=client.principal)
    deadline_s = loop.time() + timeout_s
    if isinstance(request, AlterGroupConfigsRequest):
        from broker.shares.admin.letter_topic_changes import check_letter_topic_change  # noqa: PLC0415 - rarely needed

        await check_letter_topic_change(node.shares.context, request, timeout_s / 2)
    with Claim(node.load.admin_slots, flow) as claim:
        fails_soon = fail_fast and node.is_controller_unreachable  # the client should ask another node (L6)
        if not fails_soon and await claim.take(timeout_s / 2) is not Admission.BEGIN:
            reason = f"too many changes wait at node {node.broker_id}, nothing was changed: retry soon"
            raise RefusedError(late_code, reason)
        details = {}
        if isinstance(request, DeleteTopicRequest):
            from broker.backups.topic_positions import position_fields  # noqa: PLC0415 - rarely needed

            details = await position_fields(request, node.image, node.calls, min(POSITIONS_WAIT_S, timeout_s / 4))
        with with_details(details):
            return await node.admin(request, timeout_s=deadline_s - loop.time(), fail_fast=fail_fast)
