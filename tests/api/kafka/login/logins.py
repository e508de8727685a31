"""Logins as a client sends them, and users to log in as."""

from typing import Any

from broker.node import Node
from metadata.access.credentials import ScramMechanism
from metadata.access.scram import ScramClient, credentials_of
from metadata.requests import AlterUserRequest
from tests.api.kafka.harness.raw_client import RawClient
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.sasl_authenticate import SaslAuthenticateRequest
from wire.messages.sasl_handshake import SaslHandshakeRequest


async def create_user(node: Node, name: str, password: str | None) -> None:
    """Create a user or change its password; None deletes the user. The node knows it afterwards."""
    credentials = {} if password is None else credentials_of(password, salt=name.encode() * 16)
    await node.admin(AlterUserRequest(name=name, credentials=credentials), timeout_s=30)


async def handshake(client: RawClient, mechanism: str) -> Any:
    return await client.ask(ApiKey.SASL_HANDSHAKE, SaslHandshakeRequest(mechanism))


async def authenticate(client: RawClient, message: bytes) -> Any:
    return await client.ask(ApiKey.SASL_AUTHENTICATE, SaslAuthenticateRequest(message))


async def log_in(client: RawClient, user: str, password: str, mechanism: str = "PLAIN") -> Any:
    """The last answer."""
    begun = await handshake(client, mechanism)
    assert begun.error_code == ErrorCode.NONE, begun
    if mechanism == "PLAIN":
        return await authenticate(client, f"\0{user}\0{password}".encode())
    exchange = ScramClient(ScramMechanism(mechanism), user, password, nonce="client")
    first = await authenticate(client, exchange.first())
    last = await authenticate(client, exchange.final(first.auth_bytes))
    if not last.error_code:
        exchange.check(last.auth_bytes)
    return last
