"""A connection to one broker of the source. It handles TLS, API versions and the login, and one request at a time.

It connects at the first request, and again after a failure. Every error is a `Failure` that names the broker. Its exit
code is 6 for a refused login, 1 for a broker that is too old or not trusted, and 5 for a temporary problem.
"""

import asyncio
import os
import secrets
import ssl
from typing import Any, Final, NamedTuple

from broker.replication.leader_connection import LeaderConnection
from cli.mirroring.source_login import SourceLogin
from cli.terminal.failure import ExitCode, Failure
from metadata.access.credentials import ScramMechanism
from metadata.access.scram import ScramClient, ScramError
from runtime.sockets.dead_peers import watch_for_dead_peer
from wire.connection import ReceiveBuffers
from wire.errors import ErrorCode
from wire.messages import API, ApiKey
from wire.messages.api_versions import ApiVersionsRequest
from wire.messages.sasl_authenticate import SaslAuthenticateRequest
from wire.messages.sasl_handshake import SaslHandshakeRequest

CLIENT_ID: Final = "kraft-mirror"
CONNECT_S: Final = 5.0
REQUEST_S: Final = 15.0
DEAD_SOURCE_MS: Final = 10_000
"""How long the source's host may acknowledge nothing. A full link can exceed the three seconds that nodes allow."""
_OLDEST_VERSIONS: Final = {ApiKey.METADATA: 10, ApiKey.FETCH: 12}
"""The lowest versions that the mirror accepts. They are Kafka 2.8's, with topic ids and checked leader epochs."""
_NEWEST_VERSIONS: Final = {ApiKey.OFFSET_FETCH: 9}
"""The highest versions that the mirror uses. Later versions of OffsetFetch have topic ids instead of names."""


class Address(NamedTuple):
    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def code_text(code: int) -> str:
    """The name of an error code, or its number if this release does not know it."""
    known = ErrorCode(code)
    return known.name if known == code else f"error {code}"


class _DistantConnection(LeaderConnection):
    """A connection whose timeouts count only silence (P6), because the source may be behind a slow link."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        if (sock := transport.get_extra_info("socket")) is not None:
            watch_for_dead_peer(sock, DEAD_SOURCE_MS)

    def buffer_updated(self, nbytes: int) -> None:
        self._sent_s = self._loop.time()
        super().buffer_updated(nbytes)


class SourceConnection:
    def __init__(
        self, address: Address, login: SourceLogin, buffers: ReceiveBuffers, *, broker_id: int | None = None
    ) -> None:
        """`broker_id` is the broker that advertises `address`, or None if the operator gave the address."""
        self.address = address
        self._login = login
        self._buffers = buffers
        self._broker_id = broker_id
        self._connection: LeaderConnection | None = None
        self._versions: dict[int, int] = {}
        self._request_lock = asyncio.Lock()

    @property
    def is_receiving(self) -> bool:
        """Whether a part of a response has arrived, and the request waits for the rest."""
        return self._connection is not None and self._connection.is_waiting and self._connection.answer_bytes > 0

    def version(self, api_key: ApiKey) -> int:
        """Return the version of an API that this connection uses, or -1 if the two sides have no version in common.

        The versions are negotiated at the first request. Until then the result is -1 for every API.
        """
        return self._versions.get(api_key, -1)

    async def ask(self, api_key: ApiKey, request: Any, *, timeout_s: float = REQUEST_S) -> Any:
        """Send a request and return its answer, connecting first if necessary. Raises Failure.

        `request` may be a function that builds the request for the negotiated version. The request must be safe to
        repeat, because it is sent again if an existing connection turns out to be closed.
        """
        async with self._request_lock:
            if self._connection is not None:
                try:
                    return await self._exchange(api_key, request, timeout_s)
                except TimeoutError as error:
                    raise self._failure(error) from None
                except OSError:  # brokers close idle connections, and those whose login has expired
                    self.close()
            try:
                await self._open()
                return await self._exchange(api_key, request, timeout_s)
            except (OSError, UnicodeError) as error:
                raise self._failure(error) from None

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    async def _exchange(self, api_key: ApiKey, request: Any, timeout_s: float = REQUEST_S) -> Any:
        assert self._connection is not None
        if (version := self.version(api_key)) < 0:
            raise Failure(f"{self._name} does not serve {API[api_key].name}")
        made = request(version) if callable(request) else request
        return await self._connection.ask(api_key, version, made, timeout_s=timeout_s)

    async def _open(self) -> None:
        tls = self._login.tls
        host, port = self.address

        async with asyncio.timeout(CONNECT_S):
            _, self._connection = await asyncio.get_running_loop().create_connection(
                lambda: _DistantConnection(CLIENT_ID, self._buffers),
                host,
                port,
                ssl=tls,
                server_hostname=None if tls is None else host,
            )
        try:
            await self._agree_on_versions(self._connection)
            if self._login.mechanism is not None:
                await self._log_in(self._login.mechanism)
        except BaseException:
            self.close()
            raise

    async def _agree_on_versions(self, connection: LeaderConnection) -> None:
        answer = await connection.ask(ApiKey.API_VERSIONS, 0, ApiVersionsRequest(), timeout_s=CONNECT_S)
        self._versions = {}
        for supported in answer.api_keys:
            if (api := API.get(supported.api_key)) is not None:
                version = min(supported.max_version, _NEWEST_VERSIONS.get(api.key, api.versions[-1]))
                if version >= max(supported.min_version, api.versions[0]):
                    self._versions[api.key] = version
        if any(self.version(key) < version for key, version in _OLDEST_VERSIONS.items()):
            raise Failure(f"{self._name} is not a broker of Kafka 2.8 or later: use MirrorMaker 2 for an older one")

    async def _log_in(self, mechanism: str) -> None:
        login = self._login
        answer = await self._exchange(ApiKey.SASL_HANDSHAKE, SaslHandshakeRequest(mechanism))
        if answer.error_code:
            offered = f"it has {', '.join(answer.mechanisms)}" if answer.mechanisms else "it has no authentication"
            raise Failure(f"{self._name} refuses sasl.mechanism={mechanism}: {offered}", ExitCode.DENIED)
        if mechanism == "PLAIN":
            await self._authenticate(f"\0{login.user}\0{login.password}".encode())
            return
        scram = ScramClient(ScramMechanism(mechanism), login.user, login.password, nonce=secrets.token_hex(16))
        try:
            scram.check(await self._authenticate(scram.final(await self._authenticate(scram.first()))))
        except ScramError as error:
            raise Failure(f"the login at {self._name} failed: {error}", ExitCode.DENIED) from None

    async def _authenticate(self, message: bytes) -> bytes:
        answer = await self._exchange(ApiKey.SASL_AUTHENTICATE, SaslAuthenticateRequest(message))
        if answer.error_code:
            reason = answer.error_message or code_text(answer.error_code)
            raise Failure(f"{self._name} refuses the login of {self._login.user}: {reason}", ExitCode.DENIED)
        return bytes(answer.auth_bytes)

    @property
    def _name(self) -> str:
        if self._broker_id is None:
            return f"the source at {self.address}"
        return f"the source's broker {self._broker_id} at its advertised address {self.address}"

    def _failure(self, error: OSError | UnicodeError) -> Failure:
        self.close()
        if isinstance(error, ssl.SSLCertVerificationError):
            return Failure(
                f"the certificate of {self._name} is not trusted: {error.verify_message.rstrip('.')}; "
                "see ssl.truststore.location in --from-config"
            )
        if isinstance(error, ssl.SSLError | ConnectionResetError | ConnectionAbortedError):
            reason = getattr(error, "reason", None) or str(error) or "the connection was lost"
            hint = "" if self._broker_id is not None else f"; {self._protocol_hint()}"
            return Failure(f"{self._name} does not respond ({reason}){hint}", ExitCode.UNAVAILABLE)
        return Failure(f"can't reach {self._name} ({_reason(error)})", ExitCode.UNAVAILABLE)

    def _protocol_hint(self) -> str:
        login = self._login
        encrypted = "PLAINTEXT" if login.tls is None else "SSL"
        protocol = encrypted if login.mechanism is None else f"SASL_{encrypted}"
        return f"is it a Kafka listener with security.protocol={protocol}? --from-config sets another one"


def _reason(error: OSError | UnicodeError) -> str:
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, UnicodeError):
        return "this is not a host name"
    text = os.strerror(error.errno) if error.errno and error.errno > 0 else error.strerror or str(error)
    return text[:1].lower() + text[1:]
