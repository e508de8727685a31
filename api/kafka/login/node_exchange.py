"""The login of another broker of the cluster (`broker/access/node_login.py`)."""

from api.kafka.login.proof import LoginError, Proof
from broker.access.identity import node_principal
from broker.access.node_login import leader_proof, node_that_answered
from broker.node import Node


class NodeExchange:
    def __init__(self, node: Node) -> None:
        self._node = node
        self._challenge: bytes | None = None

    async def respond(self, message: bytes) -> tuple[bytes, Proof | None]:
        """The first message is empty."""
        if self._challenge is None:
            self._challenge = self._node.machine.new_id().bytes
            return self._challenge, None
        secret = self._node.image.access.secret
        node_id = node_that_answered(secret, self._challenge, message)
        if node_id is None:
            raise LoginError("this is no broker of this cluster")
        return leader_proof(secret, message), Proof(node_principal(node_id), is_node=True)
