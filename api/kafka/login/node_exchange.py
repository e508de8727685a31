"""The SASL exchange with which another broker proves that it belongs to the cluster (`broker/access/node_login.py`)."""

from api.kafka.login.proof import LoginError, Proof
from broker.access.identity import node_principal
from broker.access.node_login import leader_proof, node_that_answered
from broker.node import Node


class NodeExchange:
    def __init__(self, node: Node) -> None:
        self._node = node
        self._challenge: bytes | None = None

    async def respond(self, message: bytes) -> tuple[bytes, Proof | None]:
        """Answer the broker's first, empty message with a challenge, and check its reply to that challenge."""
        if self._challenge is None:
            self._challenge = self._node.machine.new_id().bytes
            return self._challenge, None
        secret = self._node.image.access.secret
        node_id = node_that_answered(secret, self._challenge, message)
        if node_id is None:
            raise LoginError("this is no broker of this cluster")
        return leader_proof(secret, message), Proof(node_principal(node_id), is_node=True)
