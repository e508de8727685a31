"""JoinGroup (versions 0-9) adds a member to a classic group, and waits for the group's next generation.

If the connection closes before the answer, the member must send another request within its session timeout. A member
that never learned its id is removed at once.

From version 4 on, a new member first gets its id and then joins again (KIP-394). Other versions add a separate
rebalance timeout (1), static members (5, KIP-345), the flexible encoding (6), the protocol type (7), the reason for
joining (8, KIP-800), and a leader that may skip the assignment (9, KIP-814).
"""

import uuid
from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import FEW_MAX, AtMost
from api.kafka.rights.needs import for_group
from broker.groups.classic.member import Joining
from broker.now_or_later import NowOrLater
from metadata.access.acls import Operation
from wire.errors import ErrorCode
from wire.messages.headers import RequestHeader
from wire.messages.join_group import JoinGroupRequest, JoinGroupResponse

MEMBER_ID_FIRST_SINCE: Final = 4
SKIPPING_SINCE: Final = 9
NAME_LENGTH_MAX: Final = 249
"""The most characters of the instance id or client id that begins a member id. It is Kafka's limit for instance ids."""


@kafka_api(needs=for_group(Operation.READ), lists=AtMost(FEW_MAX, "protocols"))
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
