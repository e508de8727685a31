"""The SASL mechanism PLAIN (RFC 4616), in which the client sends one message with its user name and password."""

import asyncio
from typing import Final

from api.kafka.login.proof import FAILED, CheckedCredential, LoginError, Proof
from broker.access.identity import user_principal
from broker.node import Node
from wire.errors import RefusedError

RETRY_S: Final = 0.05
"""The pause before a password check is tried again, when too many other passwords are waiting for their checks.

The attempts go on until the deadline of the login.
"""


class PlainExchange:
    def __init__(self, node: Node, address: str) -> None:
        self._node = node
        self._address = address

    async def respond(self, message: bytes) -> tuple[bytes, Proof]:
        try:
            authorization_id, user, password = message.decode().split("\0")
        except ValueError:
            raise LoginError("expected a PLAIN message with user name and password") from None
        if authorization_id not in ("", user):
            raise LoginError("a user cannot log in for another one")
        # The credential is read before the check, so that `Login` notices if the password changes during the check.
        mechanism, credential = self._node.passwords.checked_credential(user)
        if not await self._is_password(user, password):
            raise LoginError(FAILED, user)
        return b"", Proof(user_principal(user), credential=CheckedCredential(user, mechanism, credential))

    async def _is_password(self, user: str, password: str) -> bool:
        while True:
            try:
                return await self._node.passwords.check(user, password, address=self._address)
            except RefusedError:
                await asyncio.sleep(RETRY_S)
