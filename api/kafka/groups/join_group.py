"""JoinGroup 0-9: join a group and wait for its next generation.

1: a separate rebalance timeout. 4: members get their id first (KIP-394). 5: static members (KIP-345). 6: flexible. 7:
the protocol's type. 8: the reason (KIP-800). 9: a leader that can skip the assignment (KIP-814).

If the connection closes before the answer, the member must send another request within its session timeout; one that
never got its id is removed at once.
"""

import uuid
from typing import Final

from api.kafka.context import Caller
from broker.groups.classic.member import Joining
from broker.now_or_later import NowOrLater
from wire.errors import ErrorCode
from wire.messages.headers import RequestHeader
from wire.messages.join_group import JoinGroupRequest, JoinGroupResponse

MEMBER_ID_FIRST_SINCE: Final = 4
SKIPPING_SINCE: Final = 9
NAME_LENGTH_MAX: Final = 249
"""The longest name in a member id; Kafka's limit for instance ids."""


def handle(caller: Caller, header: RequestHeader, request: JoinGroupRequest) -> NowOrLater[JoinGroupResponse]:
    instance_id = request.group_instance_id
    if instance_id is not None and not 0 < len(instance_id) <= NAME_LENGTH_MAX:
        return JoinGroupResponse(error_code=ErrorCode.INVALID_REQUEST, member_id=request.member_id)
    client_id = header.client_id or ""
    name = client_id[:NAME_LENGTH_MAX] if instance_id is None else instance_id
    joining = Joining(
        request,
        client_id=client_id,
        client_host=f"/{caller.address}",
        new_member_id=f"{name}-{uuid.uuid4()}",
        requires_member_id=header.api_version >= MEMBER_ID_FIRST_SINCE,
        may_skip_assignment=header.api_version >= SKIPPING_SINCE,
    )
    return caller.listener.context.node.groups.join(joining)
