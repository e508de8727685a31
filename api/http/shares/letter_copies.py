"""`POST Q/dead-letters:check-copy`: says whether a record is a true copy of a dead letter's expired job.

Clients can write to a dead-letter queue, so an operator who resent a copy unchecked could be made to write any record
(Q6). The request has the very record that its client is about to write. That write is an ordinary one, so the topic's
permissions, quotas and schemas apply to it.
"""

from typing import Annotated

from msgspec import Meta, Struct

from api.http.access.needs import READ_IN_GROUP
from api.http.forwarding.coordinating import GroupRequest
from api.http.protocol.answers import Answer
from api.http.protocol.fields import OffsetField, PartitionField
from api.http.protocol.list_limits import HEADERS_MAX
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
)
from api.http.routing.declaration import route
from api.http.routing.path_templates import A_SHARE_GROUP, SHARE_GROUP
from api.http.routing.route import SecondCopy
from api.http.shares.dead_letters import PROBLEMS
from api.http.shares.partition_calls import at_queue_coordinator, call_leader, find_partitions
from broker.shares.calls import BeginResend, CheckLetterCopy, LetterClaim, LetterFate
from wire.records import encode_headers, varint


class CopiedHeader(Struct, forbid_unknown_fields=True):
    name: str
    value: bytes | None


class LetterCopy(Struct, forbid_unknown_fields=True):
    topic_name: str
    partition_id: PartitionField
    offset: OffsetField
    """The offset of the job in its own topic and partition, and not that of the dead letter."""
    seal: str
    """The text of the dead letter's header `__dlq.errors.seal`."""
    key: bytes | None = None
    """The record's key. It is in base64, like its value and the values of its headers."""
    value: bytes | None = None
    headers: Annotated[list[CopiedHeader], Meta(max_length=HEADERS_MAX)] = []
    """The headers of the original record, without those that the dead letter has added."""
    begins_resend: bool = False
    """Set this if you will write the record unless there is a problem. The job's state is then `unknown`."""


class CopyCheck(Answer):
    problem: str | None
    """Why the record must not be written, or null if it may. After the write, discard the dead letter."""


@route(
    "POST",
    SHARE_GROUP + "/dead-letters:check-copy",
    "checkKraftShareGroupLetterCopy",
    needs=READ_IN_GROUP,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    via=at_queue_coordinator,
    example={"topic_name": "orders", "partition_id": 0, "offset": 7, "seal": "1.2.3"},
    path_values=A_SHARE_GROUP,
)
async def post_check_copy(received: GroupRequest, body: LetterCopy) -> CopyCheck:
    """Check that a record is a true copy of a dead letter's expired job, before you write it again.

    Without `begins_resend`, the route changes nothing.
    """
    (partition,) = find_partitions(received, [(body.topic_name, body.partition_id)])
    parts = [varint(-1) if part is None else varint(len(part)) + part for part in (body.key, body.value)]
    fields = b"".join([*parts, encode_headers([(header.name, header.value) for header in body.headers])])
    kind = BeginResend if body.begins_resend else CheckLetterCopy
    call = kind(received.group_id, partition, LetterClaim(body.offset, body.seal), fields)
    fate = await call_leader(received.context, partition, call, is_write=body.begins_resend)
    return CopyCheck(problem=None if fate is LetterFate.WAITING else PROBLEMS[fate])
