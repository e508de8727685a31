"""The SASL mechanisms SCRAM-SHA-256 and SCRAM-SHA-512.

The password is never sent, and the node proves to the client that it knows the user's credential.
"""

from api.kafka.login.proof import CheckedCredential, LoginError, Proof
from broker.access.identity import user_principal
from broker.node import Node
from metadata.access.credentials import ScramCredential, ScramMechanism
from metadata.access.scram import ScramError, ScramServer


class ScramExchange:
    def __init__(self, node: Node, mechanism: ScramMechanism) -> None:
        self._node = node
        self._mechanism = mechanism
        self._user = ""
        self._credential: ScramCredential
        self._server = ScramServer(mechanism, nonce=node.machine.new_id().hex, credential=self._find)

    async def respond(self, message: bytes) -> tuple[bytes, Proof | None]:
        try:
            answer = self._server.respond(message)
        except ScramError as error:
            raise LoginError(str(error), self._user) from None
        if (user := self._server.user) is None:
            return answer, None
        checked = CheckedCredential(user, self._mechanism, self._credential)
        return answer, Proof(user_principal(user), credential=checked)

    def _find(self, user: str) -> ScramCredential:
        self._user = user
        self._credential = self._node.passwords.credential(user, self._mechanism)
        return self._credential
