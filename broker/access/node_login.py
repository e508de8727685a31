"""The login between brokers, in which both sides prove that they know the secret of the cluster.

The leader sends a random challenge. The follower answers with its node id, a random nonce, and an HMAC over all three.
The leader then proves itself by an HMAC over that answer. The secret is never sent, and an answer fits no other
challenge.
"""

import hmac
from typing import Final

NODE_MECHANISM: Final = "KRAFT-NODE"
"""The name of this login as a SASL mechanism. Every Kafka listener accepts it, whatever its clients use."""
CHALLENGE_BYTES: Final = 16
_ID_BYTES: Final = 4
_PROOF_BYTES: Final = 32


def follower_answer(secret: bytes, challenge: bytes, node_id: int, *, nonce: bytes) -> bytes:
    """Return the follower's answer to the leader's challenge. `nonce` must be `CHALLENGE_BYTES` random bytes."""
    assert secret, "a cluster without a secret has no such login"
    claim = node_id.to_bytes(_ID_BYTES) + nonce
    return claim + _proof(secret, b"follower", challenge + claim)


def node_that_answered(secret: bytes, challenge: bytes, answer: bytes) -> int | None:
    """Check a follower's answer to the challenge. Return its node id, or None if it does not prove the secret."""
    claim = answer[:-_PROOF_BYTES]
    proof = answer[-_PROOF_BYTES:]
    if not secret or len(claim) != _ID_BYTES + CHALLENGE_BYTES:
        return None
    if not hmac.compare_digest(proof, _proof(secret, b"follower", challenge + claim)):
        return None
    return int.from_bytes(claim[:_ID_BYTES])


def leader_proof(secret: bytes, answer: bytes) -> bytes:
    """Return the leader's last message, which proves to the follower that the leader knows the secret too."""
    return _proof(secret, b"leader", answer)


def _proof(secret: bytes, role: bytes, message: bytes) -> bytes:
    return hmac.digest(secret, role + message, "sha256")
