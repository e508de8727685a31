"""The public keys that check the signatures of tokens: a JSON Web Key Set (RFC 7517) from a file or a web server.

The set is read in a thread, with limits for size and time. It is first read for the first token, and from then on in
the background every `sasl.oauthbearer.jwks.endpoint.refresh.ms`. A token with a known key never waits, and if a read
fails, the known keys stay valid. A token with an unknown key waits for a read, since issuers replace their keys. Any
client can send such tokens, so they may cause only a few reads at once, and then one read every ten seconds.

Invariant: the secret (symmetric) keys of a set are never used, so a client can't sign a token with a published key.
"""

import asyncio
import json
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Mapping
from concurrent.futures import Executor
from contextlib import suppress
from http.client import HTTPException
from pathlib import Path
from typing import Any, Final, NamedTuple

from jwt import PyJWK
from jwt.exceptions import PyJWTError

from broker.access.token_settings import TokenSettings
from broker.clock import Clock
from broker.event_log import logger
from runtime.background.backoff import Backoff
from runtime.background.tasks import Tasks
from runtime.tls.contexts import public_client_context

ALGORITHMS: Final = (
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA",
)  # fmt: skip
"""The accepted algorithms, all of which sign with a private key. A token's header can never add another algorithm."""
KEY_TYPES: Final = ("RSA", "EC", "OKP")
THUMBPRINTS: Final = ("x5t", "x5t#S256")
"""The fields by which a token may name its key's certificate, instead of the key's `kid`."""
KEYS_TRIED_MAX: Final = 8
"""The most keys that are tried for one token, which bounds the work that any client can cause."""
KEY_SET_BYTES_MAX: Final = 1 << 20
READ_DEADLINE_S: Final = 5.0
CHUNK_BYTES: Final = 64 * 1024
UNKNOWN_KEY_WAIT_S: Final = 10.0
UNKNOWN_KEY_INTERVAL_MS: Final = 10_000
UNKNOWN_KEY_READS_AT_ONCE: Final = 3
HEADERS: Final = {"User-Agent": "kraft", "Accept": "application/jwk-set+json, application/json, */*"}
"""The headers of the request for the key set. Some providers block Python's default User-Agent."""

_log: Final = logger()


class SigningKey(NamedTuple):
    names: Mapping[str, object]
    """The key's `kid` and `THUMBPRINTS`, as far as it has them. Several keys may share a `kid`."""
    by_algorithm: Mapping[str, PyJWK]


class KeysNotReadError(Exception):
    """The key is unknown, but the key set could not be read since the token arrived, so the key may be new."""


class TokenKeys:
    def __init__(
        self,
        settings: TokenSettings,
        tasks: Tasks,
        *,
        clock: Clock,
        executor: Executor,
        read: Callable[[str], bytes] | None = None,
    ) -> None:
        self._settings = settings
        self._clock = clock
        self._executor = executor
        self._read = read or read_key_set
        self._keys: tuple[SigningKey, ...] = ()
        self.are_current = False
        """Whether the last read of the key set succeeded."""
        self._tasks = tasks
        self._backoff = Backoff(settings.retry_backoff_ms / 1000, settings.retry_backoff_ms_max / 1000)
        self._reading: asyncio.Task[None] | None = None
        self._next_read: asyncio.TimerHandle | None = None
        self._paid_until_ms = float("-inf")
        """The state of the rate limit for the reads that unknown keys cause. Each such read moves this time one
        interval ahead, and it may be at most `UNKNOWN_KEY_READS_AT_ONCE` intervals ahead of the present."""

    async def find(self, header: Mapping[str, Any]) -> list[PyJWK]:
        """Return the keys that may have signed a token with this header, whose `alg` must be in `ALGORITHMS`.

        If there are none, the key set is read again if the rate limit allows. Raises KeysNotReadError.
        """
        if found := self._known(header):
            return found
        has_read = False
        with suppress(TimeoutError):
            async with asyncio.timeout(UNKNOWN_KEY_WAIT_S):
                has_read = await self._look_for(header)
        if not (found := self._known(header)) and not has_read:
            raise KeysNotReadError
        return found

    def close(self) -> None:
        for work in (self._reading, self._next_read):
            if work is not None:
                work.cancel()

    def _known(self, header: Mapping[str, Any]) -> list[PyJWK]:
        """Return the keys that the header names. Without a `kid`, those are else all that it does not rule out."""
        names = _names_in(header)
        keys = [key for key in self._keys if header["alg"] in key.by_algorithm]
        fitting = [key for key in keys if any(key.names.get(field) == name for field, name in names.items())]
        if not fitting and "kid" not in names:
            fitting = [key for key in keys if not key.names.keys() & names.keys()]
        return [key.by_algorithm[header["alg"]] for key in fitting[:KEYS_TRIED_MAX]]

    async def _look_for(self, header: Mapping[str, Any]) -> bool:
        """Wait for a read of the key set that could bring this key, unless the rate limit forbids another read.

        A read that is under way may have begun before the key was published, so a second read may follow it.
        Return whether a read that began after this call has succeeded.
        """
        if self._reading is not None:
            await asyncio.wait({self._reading})
            if self._known(header) or not self.are_current:
                return False
        if self._reading is None and not self._take_read():
            return False
        await asyncio.wait({self._start_read()})
        return self.are_current

    def _take_read(self) -> bool:
        now_ms = self._clock.monotonic_ms()
        paid_until_ms = max(self._paid_until_ms, now_ms) + UNKNOWN_KEY_INTERVAL_MS
        if paid_until_ms > now_ms + UNKNOWN_KEY_READS_AT_ONCE * UNKNOWN_KEY_INTERVAL_MS:
            return False
        self._paid_until_ms = paid_until_ms
        return True

    def _start_read(self) -> asyncio.Task[None]:
        if self._next_read is not None:
            self._next_read.cancel()
        if self._reading is None:
            self._reading = self._tasks.start(self._read_keys(), "token keys")
        return self._reading

    async def _read_keys(self) -> None:
        settings = self._settings
        loop = asyncio.get_running_loop()
        try:
            self._keys = parse_key_set(await loop.run_in_executor(self._executor, self._read, settings.keys_url))
        except Exception as error:  # noqa: BLE001 - whatever the provider sends, the next read must come
            _log.warning("token keys not loaded", url=settings.keys_url, reason=str(error)[:300])
            self.are_current = False
            wait_s = self._backoff.take_s()
        else:
            self.are_current = True
            wait_s = settings.refresh_ms / 1000
            self._backoff.reset()
        self._reading = None
        self._next_read = loop.call_later(wait_s, self._start_read)


def parse_key_set(content: bytes) -> tuple[SigningKey, ...]:
    """Return the keys in a JSON Web Key Set that can check signatures. Raises ValueError if there are none."""
    try:
        entries = json.loads(content)["keys"]
        found = [key for entry in entries if (key := _signing_key(entry)) is not None]
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        raise ValueError("this is no JSON Web Key Set") from None
    if not found:
        raise ValueError("the JSON Web Key Set has no public key for signatures")
    return tuple(found)


def _signing_key(entry: dict[str, Any]) -> SigningKey | None:
    """Return the public key in an entry of a key set; None for a secret key, an encryption key or an unknown kind."""
    if entry.get("kty") not in KEY_TYPES or entry.get("use", "sig") != "sig":
        return None
    algorithms = ALGORITHMS if entry.get("alg") is None else tuple({entry["alg"]}.intersection(ALGORITHMS))
    # "d" is the private part of a key. If a set has it by mistake, PyJWK would build the private key.
    public = {name: value for name, value in entry.items() if name != "d"}
    by_algorithm = {}
    for algorithm in algorithms:
        with suppress(PyJWTError):  # the algorithm needs another type of key
            by_algorithm[algorithm] = PyJWK.from_dict(public, algorithm)
    return SigningKey(_names_in(entry), by_algorithm) if by_algorithm else None


def _names_in(fields: Mapping[str, Any]) -> dict[str, object]:
    """Return the fields of a key, or of a token's header, that identify the key."""
    return {field: fields[field] for field in ("kid", *THUMBPRINTS) if fields.get(field) is not None}


class _NoRedirects(urllib.request.HTTPRedirectHandler):
    """Refuses to follow redirects, because a redirect could lead to a server that the operator did not name."""

    def redirect_request(self, *_: Any) -> None:
        return None


def read_key_set(url: str) -> bytes:
    """Return the content of a `file:`, `https:` or `http:` URL. Raises OSError, also if it is too large or too slow."""
    parts = urllib.parse.urlsplit(url)
    if parts.scheme == "file":
        with Path(urllib.request.url2pathname(parts.path)).open("rb") as file:
            return _checked(file.read(KEY_SET_BYTES_MAX + 1))
    deadline_s = time.monotonic() + READ_DEADLINE_S
    handlers: list[urllib.request.BaseHandler] = [_NoRedirects()]
    # Plain HTTP never uses a proxy, which could replace the keys and would not reach a server on this machine.
    if parts.scheme == "http":
        handlers.append(urllib.request.ProxyHandler({}))
    else:
        handlers.append(urllib.request.HTTPSHandler(context=public_client_context()))
    request = urllib.request.Request(url, headers=HEADERS)  # noqa: S310 - https or http
    content = b""
    try:
        with urllib.request.build_opener(*handlers).open(request, timeout=READ_DEADLINE_S) as answer:
            while chunk := answer.read1(CHUNK_BYTES):
                content = _checked(content + chunk)
                if time.monotonic() > deadline_s:
                    raise TimeoutError(f"not complete after {READ_DEADLINE_S} s")
    except urllib.error.HTTPError as refusal:
        refusal.close()  # it holds the connection
        raise
    except HTTPException as error:
        raise OSError(f"no valid response: {error!r}") from None
    return content


def _checked(content: bytes) -> bytes:
    if len(content) > KEY_SET_BYTES_MAX:
        raise OSError(f"larger than {KEY_SET_BYTES_MAX} bytes")
    return content
