"""The login state of one connection: the SASL mechanism, the exchange under way, and what the client has proven.

A client may log in again before its session ends (KIP-368), but never as another principal. Another broker of the
cluster may log in on every listener. Invariant: a failed login does not change what an earlier login has proven.
"""

import asyncio
import json
import re
from typing import TYPE_CHECKING, Final

from api.connection_count import Slot
from api.kafka.context import ListenerContext
from api.kafka.login.proof import FAILED, CheckedCredential, Exchange, LoginError, Proof
from broker.access.audit import FailedLogin
from broker.access.identity import ANONYMOUS, Identity, node_principal, user_principal
from broker.access.listener_security import SaslMechanism
from broker.access.node_login import NODE_MECHANISM, leader_proof, node_that_answered
from broker.access.principal_mapping import UnmappedCertificateError
from broker.node import Node
from broker.replication.leader_connection import PROBE_BYTES, PROBE_MECHANISM
from metadata.access.credentials import ScramCredential, ScramMechanism
from metadata.access.scram import ScramError, ScramServer
from wire.connection import DecodeError
from wire.errors import ErrorCode, RefusedError
from wire.messages.sasl_authenticate import SaslAuthenticateResponse
from wire.messages.sasl_handshake import SaslHandshakeResponse

if TYPE_CHECKING:
    from broker.access.tokens import Tokens

TOO_FAST: Final = "this address opens connections faster than its quota allows"
CERTIFICATE: Final = "certificate"
"""The word that the audit log shows in place of a SASL mechanism when a client's certificate is refused."""
NODE_LOGIN_S: Final = 3.0
"""The time that a connection above a quota or a limit on connections has to log in as a broker."""
RETRY_S: Final = 0.05
"""The pause before a password check is tried again, when too many other passwords are waiting for their checks.

The attempts go on until the deadline of the login.
"""
_FIRST: Final = re.compile(rb"n,(?:a=(?P<authorization_id>[^,]*))?,\x01(?P<pairs>(?:[A-Za-z]+=[^\x01]*\x01)+)\x01")
_BEARER: Final = re.compile(rb"bearer +(?P<token>[\x21-\x7e]+) *", re.IGNORECASE)


class OAuthBearerExchange:
    """The SASL mechanism OAUTHBEARER (RFC 7628), in which the client sends one message with a signed token.

    A refused token is first answered with an error in JSON. The client acknowledges that, and only then does the login
    fail.
    """

    def __init__(self, tokens: "Tokens | None") -> None:
        self._tokens = tokens
        self._refusal = ""

    async def respond(self, message: bytes) -> tuple[bytes, Proof | None]:
        if self._tokens is None:
            raise LoginError("this node has no keys for tokens: set sasl.oauthbearer.jwks.endpoint.url")
        from broker.access.tokens import TokenError, UndecidedTokenError  # noqa: PLC0415 - it imports PyJWT

        if self._refusal:
            raise LoginError(self._refusal)
        authorization_id, token = _parse(message)
        try:
            verified = await self._tokens.verify(token)
        except UndecidedTokenError as error:
            # SASL has no temporary error, and a failed login stops many clients. But they retry a closed connection.
            raise DecodeError(str(error)) from None
        except TokenError as error:
            self._refusal = str(error)
            return json.dumps({"status": "invalid_token"}).encode(), None
        if authorization_id and user_principal(authorization_id) != verified.principal:
            raise LoginError("the token is not that of the authorization id")
        return b"", Proof(verified.principal, lifetime_ms=verified.lifetime_ms)


def _parse(message: bytes) -> tuple[str, str]:
    """Return the authorization id, which may be empty, and the token of a client's message. Raises LoginError."""
    first = _FIRST.fullmatch(message)
    pairs = {} if first is None else dict(pair.split(b"=", 1) for pair in first["pairs"].split(b"\x01")[:-1])
    bearer = _BEARER.fullmatch(pairs.get(b"auth", b""))
    if first is None or bearer is None:
        raise LoginError("expected an OAUTHBEARER message with a token")
    try:
        authorization_id = (first["authorization_id"] or b"").decode()
    except UnicodeDecodeError:
        raise LoginError("the authorization id is not UTF-8") from None
    return authorization_id.replace("=2C", ",").replace("=3D", "="), bearer["token"].decode()


class ScramExchange:
    """The SASL mechanisms SCRAM-SHA-256 and SCRAM-SHA-512.

    The password is never sent, and the node proves to the client that it knows the user's credential.
    """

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


class PlainExchange:
    """The SASL mechanism PLAIN (RFC 4616), in which the client sends one message with its user name and password."""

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


class NodeExchange:
    """The SASL exchange with which another broker proves that it belongs to the cluster
    (`broker/access/node_login.py`).
    """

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


class Login:
    __slots__ = (
        "_exchange", "_listener", "_mechanism", "_session_end_s", "address", "has_failed", "node_login_due_s", "proof",
        "slot",
    )  # fmt: skip

    def __init__(self, listener: ListenerContext, slot: Slot, principal: str = ANONYMOUS) -> None:
        """`principal` comes from the client's certificate. It counts only if the listener has no SASL mechanisms."""
        self.slot = slot
        self.address = slot.address
        self.proof: Proof | None = None if listener.security.mechanisms else Proof(principal)
        """What the client has proven. It is None until the client has logged in, if the listener demands a login."""
        self.has_failed = False
        """Whether the login was refused, so that the connection must close after the answer."""
        self.node_login_due_s: float | None = None
        """The loop time by which the client must have logged in as a broker, or None if it need not.

        It is set if the connection exceeds a limit on connections or its address's quota. Only brokers may do that.
        """
        self._listener = listener
        self._mechanism = ""
        self._exchange: Exchange | None = None
        self._session_end_s: float | None = None

    @classmethod
    def at_connect(cls, listener: ListenerContext, transport: asyncio.Transport) -> "Login":
        """Return the login state of a new connection, count the connection, and charge it to its address's quota.

        The principal is that of the client's certificate, if the listener identifies clients by their certificates.
        """
        peer = transport.get_extra_info("peername")
        address = str(peer[0]) if peer else "unknown"
        slot = listener.context.connections.add(address, transport.abort)
        try:
            login = cls(listener, slot, _principal_of_certificate(listener, transport, address))
            usage = listener.context.node.quota_usage
            if slot.refusal is not None or (usage.is_active and usage.charge_connection(address)):
                login.node_login_due_s = asyncio.get_running_loop().time() + NODE_LOGIN_S
        except Exception:
            listener.context.connections.remove(slot)
            raise
        return login

    @property
    def identity(self) -> Identity:
        proof = self.proof
        return Identity(
            ANONYMOUS if proof is None else proof.principal, self.address, proof is not None and proof.is_node
        )

    @property
    def refusal(self) -> str:
        """Why only a broker may use this connection, while `node_login_due_s` is set."""
        return self.slot.refusal or TOO_FAST

    @property
    def _node(self) -> Node:
        return self._listener.context.node

    # -- the exchange ---------------------------------------------------------------------------------------------

    def handshake(self, mechanism: str) -> SaslHandshakeResponse:
        """Answer a SaslHandshake, and begin a login with this mechanism if the client may use it."""
        enabled = self._listener.security.mechanisms
        self._exchange = None
        if mechanism.rstrip() == PROBE_MECHANISM and self.identity.is_node:
            return SaslHandshakeResponse(mechanisms=[PROBE_MECHANISM.ljust(PROBE_BYTES)])
        if mechanism == NODE_MECHANISM and self._node.image.access.secret:
            self._exchange = NodeExchange(self._node)
        elif self.node_login_due_s is not None:
            raise DecodeError(self.refusal)
        elif not enabled or (self.proof is not None and self._session_end_s is None):
            # The listener has no SASL, or the client has a session without an end, which it can't renew.
            return SaslHandshakeResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE)
        elif mechanism not in enabled:
            self.has_failed = self.proof is None
            return SaslHandshakeResponse(error_code=ErrorCode.UNSUPPORTED_SASL_MECHANISM, mechanisms=list[str](enabled))
        else:
            self._exchange = self._new_exchange(SaslMechanism(mechanism))
        self._mechanism = mechanism
        return SaslHandshakeResponse(mechanisms=list[str](enabled))

    def _new_exchange(self, mechanism: SaslMechanism) -> Exchange:
        if mechanism is SaslMechanism.PLAIN:
            return PlainExchange(self._node, self.address)
        if mechanism is SaslMechanism.OAUTHBEARER:
            return OAuthBearerExchange(self._node.tokens)
        return ScramExchange(self._node, ScramMechanism(mechanism))

    async def authenticate(self, message: bytes) -> SaslAuthenticateResponse:
        """Answer the client's next SASL message. A failed login is answered only after the listener's failure delay."""
        exchange, self._exchange = self._exchange, None
        if exchange is None:
            return SaslAuthenticateResponse(
                error_code=ErrorCode.ILLEGAL_SASL_STATE, error_message="no login has begun: send SaslHandshake first"
            )
        try:
            answer, proof = await exchange.respond(message)
            if proof is None:
                self._exchange = exchange
                return SaslAuthenticateResponse(error_message=None, auth_bytes=answer)
            lifetime_ms = self._accept(proof)
        except LoginError as error:
            self._log(error)
            await asyncio.sleep(self._listener.security.failure_delay_ms / 1000)
            self.has_failed = True
            return SaslAuthenticateResponse(error_code=ErrorCode.SASL_AUTHENTICATION_FAILED, error_message=str(error))
        return SaslAuthenticateResponse(error_message=None, auth_bytes=answer, session_lifetime_ms=lifetime_ms)

    def _log(self, error: LoginError) -> None:
        """Write a failed login to the audit log.

        The name of an unknown user is left out, because it may be a password that was typed into the wrong field.
        """
        user = error.user if error.user in self._node.image.access.users else None
        self._node.audit.login_failed(FailedLogin(self.address, self._listener.name, self._mechanism, user, str(error)))

    def _accept(self, proof: Proof) -> int:
        """Start the session for a finished login, and return its length in ms, or 0 if it has no end.

        Raise LoginError if the password has changed meanwhile, or if a client renews its session as another principal.
        """
        if proof.credential is not None and not proof.credential.is_valid(self._node.image.access):
            raise LoginError(FAILED, proof.credential.user)  # it changed during the exchange
        if self.proof is not None and self._session_end_s is not None and self.proof.principal != proof.principal:
            raise LoginError(f"this connection belongs to {self.proof.principal}")
        security = self._listener.security
        limits = [] if proof.is_node else [security.session_ms_max(SaslMechanism(self._mechanism)) or None]
        lifetime_ms = min((limit for limit in (*limits, proof.lifetime_ms) if limit is not None), default=None)
        self.proof = proof
        if proof.is_node:
            self.release_slot()
        self.node_login_due_s = None
        self._session_end_s = None if lifetime_ms is None else asyncio.get_running_loop().time() + lifetime_ms / 1000
        return lifetime_ms or 0

    # -- the session ----------------------------------------------------------------------------------------------

    def release_slot(self) -> None:
        """Stop counting the connection, because it has ended or is a broker's. The limits are for clients (L8)."""
        self._listener.context.connections.remove(self.slot)

    def on_follower(self) -> None:
        """Keep an overflow connection whose fetch has passed as a follower's, in a cluster that has no secret yet."""
        if self._listener.context.connections.keep_for_node(self.slot):
            self.node_login_due_s = None

    def is_overdue(self, now_s: float) -> bool:
        """Return whether to close the connection: only a broker may use it, and none has logged in in time."""
        return self.node_login_due_s is not None and now_s >= self.node_login_due_s

    def has_ended(self, now_s: float) -> bool:
        """Return whether the session has expired, so that the client must log in again before any other request."""
        return self._session_end_s is not None and now_s >= self._session_end_s

    def is_revoked(self) -> bool:
        """Return whether the login has become invalid, because the user was deleted or has another password.

        A token's login is revoked when a user of that name gets a password.
        """
        if (proof := self.proof) is None:
            return False
        if proof.lifetime_ms is not None:
            return proof.principal.removeprefix("User:") in self._node.image.access.users
        return proof.credential is not None and not proof.credential.is_valid(self._node.image.access)


def _principal_of_certificate(listener: ListenerContext, transport: asyncio.Transport, address: str) -> str:
    """Return the principal that the listener's mapping rules derive from the client's certificate.

    If no rule matches the certificate, abort the connection. Return ANONYMOUS if the listener asks for no certificate,
    if the client has shown none, or if the listener uses SASL, where the later login decides the principal.
    """
    principal_of = listener.security.principal_of_certificate
    tls = transport.get_extra_info("ssl_object")
    if (
        listener.security.mechanisms
        or principal_of is None
        or tls is None
        or (certificate := tls.getpeercert(binary_form=True)) is None
    ):
        return ANONYMOUS
    try:
        return principal_of(certificate)
    except UnmappedCertificateError as error:
        listener.context.node.audit.login_failed(FailedLogin(address, listener.name, CERTIFICATE, None, str(error)))
        transport.abort()  # nothing that the client has sent is read
        return ANONYMOUS
