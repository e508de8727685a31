"""Signs the HTTP requests between nodes, so that the receiver can trust the sender's claim of who the client is.

The signature is an HMAC with the cluster's secret over the client, the request line and the headers of `node_headers`.
It also covers the broker epochs of both nodes and a sequence number, and is accepted only once. So a replayed request
is refused, also after a restart, without any use of clocks. The body is not signed, because HTTPS protects it.

Nodes accept unsigned headers only while access control is off. A sender whose signature is refused tries again, because
the cause is that one of the two nodes has older metadata.
"""

from __future__ import annotations

import contextlib
import hmac
from array import array
from itertools import count
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import quote, unquote

from api.http.access.login import Login, challenge_of, waived_login
from api.http.access.rights import client_must_be_named
from api.http.protocol.errors import NODE_ONLY, ApiError
from api.http.protocol.node_headers import CLIENT_HOST, FORWARDED, IDENTITY, NODE_HEADERS, SENT_MS, TOPIC_ID
from broker.access.audit import REQUESTER
from broker.access.identity import ANONYMOUS, Identity, node_principal

if TYPE_CHECKING:
    from collections.abc import Mapping

    from aiohttp import web

    from broker.node import Node
    from metadata.image import Broker

PLAIN: Final = "1"
MUST_BE_NAMED: Final = "2"
"""The kind of claim about an anonymous client that has to log in at the sender, whatever the receiver asks (S38)."""
ACCESS_WAIT_S: Final = 1.0
"""How long the receiver waits for changes of users and ACLs that the sender has applied already."""
WINDOW_SIZE: Final = 4096
"""How far out of order a sender's sequence numbers may arrive.

A sender has at most 256 requests under way to a node.
"""


class SequenceWindow:
    """Recognizes numbers that were seen before, in fixed memory, so that a request between nodes is accepted once.

    Each number belongs to the slot `number % WINDOW_SIZE` of a ring, and each slot stores its highest number so far.
    """

    __slots__ = ("_highest",)

    def __init__(self) -> None:
        self._highest = array("Q", bytes(8 * WINDOW_SIZE))

    def accept(self, number: int) -> bool:
        """Record a sequence number (1 or higher). Return False if it was seen before, or is too old to be sure."""
        slot = number % WINDOW_SIZE
        if number <= self._highest[slot]:
            return False
        self._highest[slot] = number
        return True


class _Claim(NamedTuple):
    """What a sending node states about a request.

    In the `Kraft-Identity` header, the signature follows these fields.
    """

    kind: str
    """`PLAIN` or `MUST_BE_NAMED`."""
    sender_id: int
    sender_epoch: int
    receiver_epoch: int
    sequence: int
    access_index: int
    """An index of the metadata log at or after the latest change of users and ACLs that the sender has applied."""
    principal: str
    """The client's principal. Empty if the sending node asks for itself."""
    host: str

    def text(self) -> str:
        numbers = map(str, self[1:6])
        return ",".join((self.kind, *numbers, quote(self.principal, safe=""), quote(self.host, safe="")))

    @classmethod
    def parse(cls, text: str) -> _Claim:
        """Parse a claim that `text` has formatted. Raise ValueError if it is invalid."""
        kind, *numbers, principal, host = text.split(",")
        sender_id, sender_epoch, receiver_epoch, sequence, access_index = map(int, numbers)
        names = unquote(principal, errors="strict"), unquote(host, errors="strict")
        return cls(kind, sender_id, sender_epoch, receiver_epoch, sequence, access_index, *names)


class NodeSignature:
    """Signs the requests that this node sends to other nodes, and verifies the requests that it gets from them."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._sequence = count(1)
        self._seen: dict[int, tuple[int, SequenceWindow]] = {}
        """For each sending broker: its latest broker epoch, and the sequence numbers that it has used in that epoch."""
        self._access_index = node.image.applied_index
        node.authorizer.observe(self._on_access_change)

    def _on_access_change(self) -> None:
        self._access_index = self._node.image.applied_index

    def sign(
        self, receiver: Broker, method: str, path: str, headers: Mapping[str, str], *, as_node: bool
    ) -> dict[str, str]:
        """Return the signed header that names the client of the current request.

        The result is empty while the cluster has no secret or this broker is not registered. `path` includes the query,
        exactly as it is sent. Set `as_node` if the node asks for itself and not for a client.
        """
        node = self._node
        secret = self._node.image.access.secret
        epoch = node.broker_epoch
        if not secret or epoch is None:
            return {}
        client = REQUESTER.get() or Identity(ANONYMOUS, "")
        principal, host = ("", "") if as_node or client.is_node else (client.principal, client.host)
        kind = MUST_BE_NAMED if principal == ANONYMOUS and client_must_be_named() else PLAIN
        claim = _Claim(
            kind, node.broker_id, epoch, receiver.epoch, next(self._sequence), self._access_index, principal, host
        )
        signature = _signature(
            secret, claim.text(), receiver_id=receiver.broker_id, method=method, path=path, headers=headers
        )
        return {IDENTITY: f"{claim.text()},{signature}"}

    async def login_of(self, request: web.Request) -> Login | None:
        """Return the login of the client for which another node has sent this request, which has node headers.

        Return None if the request has no valid signature and the cluster accepts unsigned headers, as a node
        sends them before it has registered. Otherwise raise 400 for a request that no node of this cluster has signed.
        Raise 401 if the sender relies on ACLs to waive the client's login, and they can't do that here.
        """
        headers = request.headers
        node = self._node
        claim = self._verified(request)
        if claim is None:
            if not node.image.access.secret or (node.authorizer.is_off and IDENTITY not in headers):
                return None
            raise ApiError(400, NODE_ONLY, f"only nodes of this cluster send {', '.join(NODE_HEADERS)}: leave them out")
        if claim.access_index > node.image.applied_index:
            await self._wait_for(claim.access_index)
        if not claim.principal:
            sender = Identity(node_principal(claim.sender_id), request.remote or "", is_node=True)
            return Login(sender, challenge_of(node))
        client = Identity(claim.principal, claim.host)
        if claim.kind != MUST_BE_NAMED:
            return Login(client, challenge_of(node))
        login = waived_login(client, node)
        login.check()
        return login

    def _verified(self, request: web.Request) -> _Claim | None:
        """Return the request's claim if a node of this cluster has signed it and it is no replay, otherwise None."""
        secret = self._node.image.access.secret
        headers = request.headers
        text, _, signature = headers.get(IDENTITY, "").rpartition(",")
        if not secret or not text or len(headers.getall(IDENTITY)) != 1:
            return None
        expected = _signature(
            secret,
            text,
            receiver_id=self._node.broker_id,
            method=request.method,
            path=request.raw_path,
            headers=headers,
        )
        if not hmac.compare_digest(expected.encode(), signature.encode(errors="replace")):
            return None
        claim = _Claim.parse(text)
        # A restart empties `_seen`, so the receiver's epoch is what stops the replay of a request from before it.
        return claim if claim.receiver_epoch == self._node.broker_epoch and self._is_first(claim) else None

    def _is_first(self, claim: _Claim) -> bool:
        """Record the claim's sequence number. Return False if it was used before, or the sender has restarted since."""
        epoch, window = self._seen.get(claim.sender_id, (-1, None))
        if claim.sender_epoch > epoch or window is None:
            epoch = claim.sender_epoch
            window = SequenceWindow()
            self._seen[claim.sender_id] = (epoch, window)
        return claim.sender_epoch == epoch and window.accept(claim.sequence)

    async def _wait_for(self, index: int) -> None:
        """Wait briefly for the metadata up to `index`, in which the client may have got a new right."""
        with contextlib.suppress(TimeoutError):
            await self._node.quorum.wait_applied(index, timeout_s=ACCESS_WAIT_S)


def _signature(
    secret: bytes, claim: str, *, receiver_id: int, method: str, path: str, headers: Mapping[str, str]
) -> str:
    others = (headers.get(name, "") for name in (FORWARDED, SENT_MS, TOPIC_ID, CLIENT_HOST))
    signed = "\n".join(("kraft http", claim, str(receiver_id), method, path, *others))
    return hmac.digest(secret, signed.encode(errors="surrogateescape"), "sha256").hex()
