"""Says as what a Kafka request waits in the node's `WorkQueue` (L9)."""

from typing import Final

from broker.access.identity import Identity
from runtime.background.work_queue import PROGRAM_LENGTH_MAX, URGENT_SHARES, Flow
from wire.connection import RequestHeader
from wire.messages import API, ApiKey

URGENT_APIS: Final = frozenset(
    {ApiKey.HEARTBEAT, ApiKey.CONSUMER_GROUP_HEARTBEAT, ApiKey.SHARE_GROUP_HEARTBEAT, ApiKey.SHARE_ACKNOWLEDGE}
)
"""The APIs that keep a membership or a lock."""


def flow_of(header: RequestHeader, client: Identity) -> Flow:
    shares = URGENT_SHARES if header.api_key in URGENT_APIS else 1.0
    client_id = (header.client_id or "")[:PROGRAM_LENGTH_MAX]
    return Flow(API[header.api_key].name, client.host, "", shares, client_id, client.principal)


def flow_of_login(frame: bytes, address: str, *, has_header: bool) -> Flow:
    """Return the flow of a step of a login. Its client id keeps a broker apart from clients at the same address."""
    length = min(int.from_bytes(frame[8:10], signed=True), PROGRAM_LENGTH_MAX) if has_header else 0
    return Flow("Kafka logins", address, frame[10 : 10 + max(length, 0)].decode(errors="replace"))
