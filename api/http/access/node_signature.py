"""Signs requests between nodes, so that the receiver can believe for which client the sender asks.

The signature is an HMAC with the cluster's secret over the client, the request line and the headers of `node_headers`.
It also covers the broker epochs of both nodes and a sequence number, and is accepted only once. So a replayed request
is refused, also after a restart, without any use of clocks. The body is not signed: HTTPS protects it.

Below metadata version 2 the cluster has no secret, and nodes believe these headers from every client. Later they
believe unsigned headers only while access control is off. A sender whose signature is refused tries again, since the
cause is that one of the two nodes has older metadata.
"""

from __future__ import annotations

import contextlib
import hmac
from array import array
from itertools import count
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import quote, unquote

from api.http.protocol.errors import NODE_ONLY, ApiError
from api.http.protocol.node_headers import CLIENT_HOST, FORWARDED, IDENTITY, NODE_HEADERS, SENT_MS, TOPIC_ID
from broker.access.audit import REQUESTER
from broker.access.identity import ANONYMOUS, Identity, node_principal

if TYPE_CHECKING:
    from collections.abc import Mapping

    from aiohttp import web

    from broker.node import Node
    from metadata.image import Broker

VERSION: Final = "1"
ACCESS_WAIT_S: Final = 1.0
"""How long to wait for changes of users and ACLs that the sender knows already."""
WINDOW_SIZE: Final = 4096
"""A request may be overtaken by almost so many others of its sender, which has at most 256 under way to a node."""


class SequenceWindow:
    """Recognizes numbers that were seen before, in fixed memory, so that a request between nodes is accepted once.

    Each number has the place `number % WINDOW_SIZE` in a ring, which remembers the highest number so far.
    """

    __slots__ = ("_highest",)

    def __init__(self) -> None:
        self._highest = array("Q", bytes(8 * WINDOW_SIZE))

    def accept(self, number: int) -> bool:
        """Whether the number, from 1 on, is new and not too old; it is not new the next time."""
        place = number % WINDOW_SIZE
        if number <= self._highest[place]:
            return False
        self._highest[place] = number
        return True


class _Claim(NamedTuple):
    """The header's fields; what follows is the signature."""

    version: str
    sender_id: int
    sender_epoch: int
    receiver_epoch: int
    sequence: int
    access_index: int
    """The sender's users and ACLs are those of this index of the metadata log, or of an earlier one."""
    principal: str
    """Empty: the node asks for itself."""
    host: str

    def text(self) -> str:
        numbers = map(str, self[1:6])
        return ",".join((self.version, *numbers, quote(self.principal, safe=""), quote(self.host, safe="")))

    @classmethod
    def parse(cls, text: str) -> _Claim:
        """Raises ValueError for an invalid text."""
        version, *numbers, principal, host = text.split(",")
        sender_id, sender_epoch, receiver_epoch, sequence, access_index = map(int, numbers)
        names = unquote(principal, errors="strict"), unquote(host, errors="strict")
        return cls(version, sender_id, sender_epoch, receiver_epoch, sequence, access_index, *names)


class NodeSignature:
    """Signs the requests of one node to others, and checks those that it gets."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._sequence = count(1)
        self._seen: dict[int, tuple[int, SequenceWindow]] = {}
        """By sender: its latest registration, and what it has sent since."""
        self._access_index = node.image.applied_index
        node.authorizer.observe(self._on_access_change)

    def _on_access_change(self) -> None:
        self._access_index = self._node.image.applied_index

    def sign(
        self, receiver: Broker, method: str, path: str, headers: Mapping[str, str], *, as_node: bool
    ) -> dict[str, str]:
        """Return the header that names the client of the current request; none while the cluster has no secret.

        `path` includes the query, as it is sent. `as_node`: the node asks for itself.
        """
        node, secret = self._node, self._node.image.access.secret
        epoch = node.broker_epoch
        if not secret or epoch is None:
            return {}
        client = REQUESTER.get() or Identity(ANONYMOUS, "")
        principal, host = ("", "") if as_node or client.is_node else (client.principal, client.host)
        claim = _Claim(
            VERSION, node.broker_id, epoch, receiver.epoch, next(self._sequence), self._access_index, principal, host
        )
        signature = _signature(
            secret, claim.text(), receiver_id=receiver.broker_id, method=method, path=path, headers=headers
        )
        return {IDENTITY: f"{claim.text()},{signature}"}

    async def client_of(self, request: web.Request) -> Identity | None:
        """Return who asks by way of another node, for a request with headers of nodes; None if an old node sent it.

        Raises 400 for headers that only nodes may send, unless a node of this cluster has sent them.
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
            return Identity(node_principal(claim.sender_id), request.remote or "", is_node=True)
        return Identity(claim.principal, claim.host)

    def _verified(self, request: web.Request) -> _Claim | None:
        """Return the claim if a node of this cluster has signed it for this request, and for the first time."""
        secret, headers = self._node.image.access.secret, request.headers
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
        return claim if claim.receiver_epoch == self._node.broker_epoch and self._is_first(claim) else None

    def _is_first(self, claim: _Claim) -> bool:
        epoch, window = self._seen.get(claim.sender_id, (-1, None))
        if claim.sender_epoch > epoch or window is None:
            epoch, window = self._seen[claim.sender_id] = claim.sender_epoch, SequenceWindow()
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
