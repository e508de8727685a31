"""The public keys that sign tokens: a JSON Web Key Set (RFC 7517) from a file or a web server.

It is read in a thread, with a limit for size and time, and kept. It is read again after
`sasl.oauthbearer.jwks.endpoint.refresh.ms`, and when a token names an unknown key, since issuers replace their keys: at
most once a minute for the same key, as in Kafka, and every ten seconds for all. If that fails, the keys that are known
stay valid. Invariant: secret keys of a set are never used, so a token can't be signed with a public one.
"""

import asyncio
import json
import time
import urllib.parse
import urllib.request
from collections import OrderedDict
from collections.abc import Callable
from concurrent.futures import Executor
from http.client import HTTPException
from pathlib import Path
from typing import Any, Final, NamedTuple

from jwt import PyJWK
from jwt.exceptions import PyJWTError

from broker.access.token_settings import TokenSettings
from broker.clock import Clock
from broker.event_log import logger
from kraft.tls_contexts import public_client_context

ALGORITHMS: Final = (
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA",
)  # fmt: skip
"""Signatures with a private key. What a token says of its algorithm never adds one."""
KEY_TYPES: Final = ("RSA", "EC", "OKP")
KEY_SET_BYTES_MAX: Final = 1 << 20
READ_DEADLINE_S: Final = 5.0
CHUNK_BYTES: Final = 64 * 1024
STALE_WAIT_S: Final = 2.0
"""How long a login waits for newer keys when there are older ones."""
REFRESH_WAIT_S: Final = 10.0
UNKNOWN_KEY_INTERVAL_MS: Final = 10_000
SAME_KEY_INTERVAL_MS: Final = 60_000
UNKNOWN_KEYS_MAX: Final = 16
KEY_ID_CHARACTERS_MAX: Final = 1_000

_log: Final = logger()


class SigningKey(NamedTuple):
    key_id: str | None
    algorithms: tuple[str, ...]
    public_key: Any


class TokenKeys:
    def __init__(
        self, settings: TokenSettings, *, clock: Clock, executor: Executor, read: Callable[[str], bytes] | None = None
    ) -> None:
        self._settings = settings
        self._clock = clock
        self._executor = executor
        self._read = read or read_key_set
        self._keys: tuple[SigningKey, ...] = ()
        self._refresh_at_ms = 0.0
        self._backoff_ms = settings.retry_backoff_ms
        self._reading: asyncio.Task[None] | None = None
        self._unknown: OrderedDict[str, float] = OrderedDict()
        """When a key id was looked for, the latest last."""

    async def find(self, key_id: str | None) -> SigningKey | None:
        """The key of this id; without an id, the only key."""
        now_ms = self._clock.monotonic_ms()
        if now_ms >= self._refresh_at_ms:
            await self._refresh(STALE_WAIT_S if self._keys else REFRESH_WAIT_S)
        found = self._known(key_id)
        if found is None and self._may_look_for(key_id, now_ms):
            await self._refresh(REFRESH_WAIT_S)
            found = self._known(key_id)
        return found

    @property
    def are_known(self) -> bool:
        return bool(self._keys)

    def _known(self, key_id: str | None) -> SigningKey | None:
        if key_id is None:
            return self._keys[0] if len(self._keys) == 1 else None
        return next((key for key in self._keys if key.key_id == key_id), None)

    def _may_look_for(self, key_id: str | None, now_ms: float) -> bool:
        if key_id is None or len(key_id) > KEY_ID_CHARACTERS_MAX or not self._keys:
            return False
        last_ms = next(reversed(self._unknown.values()), None)
        if last_ms is not None and now_ms < last_ms + UNKNOWN_KEY_INTERVAL_MS:
            return False
        if now_ms < self._unknown.get(key_id, -SAME_KEY_INTERVAL_MS) + SAME_KEY_INTERVAL_MS:
            return False
        self._unknown[key_id] = now_ms
        self._unknown.move_to_end(key_id)
        if len(self._unknown) > UNKNOWN_KEYS_MAX:
            self._unknown.popitem(last=False)
        return True

    async def _refresh(self, timeout_s: float) -> None:
        """Read the keys, together with all who wait for them."""
        if self._reading is None:
            self._reading = asyncio.get_running_loop().create_task(self._read_keys(), name="token keys")
        await asyncio.wait({self._reading}, timeout=timeout_s)

    async def _read_keys(self) -> None:
        settings = self._settings
        try:
            content = await asyncio.get_running_loop().run_in_executor(self._executor, self._read, settings.keys_url)
            self._keys = parse_key_set(content)
            self._backoff_ms = settings.retry_backoff_ms
            self._refresh_at_ms = self._clock.monotonic_ms() + settings.refresh_ms
        except (OSError, ValueError) as error:
            _log.warning("token keys not loaded", url=settings.keys_url, reason=str(error)[:300])
            self._refresh_at_ms = self._clock.monotonic_ms() + self._backoff_ms
            self._backoff_ms = min(2 * self._backoff_ms, settings.retry_backoff_ms_max)
        finally:
            self._reading = None


def parse_key_set(content: bytes) -> tuple[SigningKey, ...]:
    """The keys that can check signatures. Raises ValueError if there are none."""
    try:
        entries = json.loads(content)["keys"]
        found = [key for entry in entries if (key := _signing_key(entry)) is not None]
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        raise ValueError("this is no JSON Web Key Set") from None
    if not found:
        raise ValueError("the JSON Web Key Set has no public key for signatures")
    return tuple(found)


def _signing_key(entry: dict[str, Any]) -> SigningKey | None:
    """None for secret keys, keys for encryption, and kinds that are unknown here."""
    if entry.get("kty") not in KEY_TYPES or entry.get("use", "sig") != "sig":
        return None
    algorithms = ALGORITHMS if entry.get("alg") is None else tuple({entry["alg"]}.intersection(ALGORITHMS))
    public = {name: value for name, value in entry.items() if name != "d"}
    try:
        return SigningKey(entry.get("kid"), algorithms, PyJWK.from_dict(public).key) if algorithms else None
    except PyJWTError:
        return None


class _NoRedirects(urllib.request.HTTPRedirectHandler):
    """A redirect could lead to a server that the operator did not name."""

    def redirect_request(self, *_: Any) -> None:
        return None


def read_key_set(url: str) -> bytes:
    """Read `file:`, `https:` or `http:`, within limits. Raises OSError."""
    parts = urllib.parse.urlsplit(url)
    if parts.scheme == "file":
        with Path(urllib.request.url2pathname(parts.path)).open("rb") as file:
            return _checked(file.read(KEY_SET_BYTES_MAX + 1))
    deadline_s = time.monotonic() + READ_DEADLINE_S
    handlers: list[urllib.request.BaseHandler] = [_NoRedirects()]
    if parts.scheme == "http":  # this machine itself, which no proxy reaches
        handlers.append(urllib.request.ProxyHandler({}))
    else:
        handlers.append(urllib.request.HTTPSHandler(context=public_client_context()))
    content = b""
    try:
        with urllib.request.build_opener(*handlers).open(url, timeout=READ_DEADLINE_S) as answer:
            while chunk := answer.read1(CHUNK_BYTES):
                content = _checked(content + chunk)
                if time.monotonic() > deadline_s:
                    raise TimeoutError(f"not complete after {READ_DEADLINE_S} s")
    except HTTPException as error:
        raise OSError(f"no valid answer: {error!r}") from None
    return content


def _checked(content: bytes) -> bytes:
    if len(content) > KEY_SET_BYTES_MAX:
        raise OSError(f"larger than {KEY_SET_BYTES_MAX} bytes")
    return content
