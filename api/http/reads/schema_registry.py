"""`GET T/schemas/{schema_id}`: the schema that a record names, from the registry of `schema.registry.url`.

Browsers often cannot reach the registry, so the node asks it. A schema never changes: the node keeps the last ones, in
at most `KEPT_BYTES_MAX`. The node follows no redirect, and no error repeats the registry's address or its answer.
"""

import asyncio
import base64
from typing import Final
from urllib.parse import quote, unquote, urlsplit

import aiohttp
import msgspec
from aiohttp import web
from msgspec import Struct

from api.http.protocol.answers import Answer
from api.http.protocol.errors import BAD_GATEWAY, NOT_FOUND, ApiError, bad_request
from api.http.protocol.query import SHOWN_MAX, parse_integer
from api.http.protocol.replies import body_reply
from api.http.routing.context import context_of
from api.http.routing.paths import find_topic
from kraft.tls.contexts import public_client_context
from kraft.tls.renewed_context import RenewedContext
from metadata.integers import MAX_INT32

ANSWER_S: Final = 5.0
"""For a schema with all that it refers to."""
SCHEMA_BYTES_MAX: Final = 1024 * 1024
"""Of a schema with all that it refers to."""
REFERENCES_MAX: Final = 100
KEPT_BYTES_MAX: Final = 4 * SCHEMA_BYTES_MAX
CONNECTIONS_MAX: Final = 4


class RecordSchema(Answer):
    """A schema as the registry has it."""

    schema_id: int
    schema_type: str
    """`AVRO`, `JSON` or `PROTOBUF`."""
    schema: str
    references: list[str]
    """The schemas that it refers to, also through others."""


class _Reference(Struct, frozen=True):
    subject: str
    version: int


class _Registered(Struct, rename="camel"):
    schema: str
    schema_type: str = "AVRO"
    references: tuple[_Reference, ...] | None = None


class SchemaRegistry:
    """A client of Confluent's schema registry API. `url` may have a user and a password; empty: there is none."""

    def __init__(self, url: str) -> None:
        parts = urlsplit(url.rstrip("/"))
        login, _, place = parts.netloc.rpartition("@")
        self._url = parts._replace(netloc=place).geturl()
        self._headers = {"User-Agent": "kraft"} | ({"Authorization": _basic_login(login)} if login else {})
        self._session: aiohttp.ClientSession | None = None
        self._kept: dict[int, bytes] = {}
        self._kept_bytes = 0

    async def find(self, schema_id: int) -> bytes:
        """Return a `RecordSchema` in JSON. Raises 404 if there is none, 502 if the registry fails."""
        if not self._url:
            raise ApiError(404, NOT_FOUND, "this node knows no schema registry: set schema.registry.url")
        if (kept := self._kept.get(schema_id)) is not None:
            return kept
        try:
            async with asyncio.timeout(ANSWER_S):
                found = msgspec.json.encode(await self._load(schema_id))
        except TimeoutError:
            raise _registry_error(f"did not answer within {ANSWER_S:g} s") from None
        except aiohttp.ClientSSLError:
            raise _registry_error("has no certificate that this node trusts") from None
        except aiohttp.ClientError:
            raise _registry_error("cannot be reached") from None
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            raise _registry_error("answered with something else than a schema") from None
        self._keep(schema_id, found)
        return found

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()

    async def _load(self, schema_id: int) -> RecordSchema:
        first = await self._get(f"/schemas/ids/{schema_id}", schema_id, SCHEMA_BYTES_MAX)
        left_bytes = SCHEMA_BYTES_MAX - len(first.schema)
        texts: dict[_Reference, str] = {}
        waiting = list(first.references or ())
        while waiting:
            if (reference := waiting.pop()) in texts:
                continue
            if len(texts) == REFERENCES_MAX:
                raise _registry_error(f"has a schema {schema_id} that refers to more than {REFERENCES_MAX} others")
            path = f"/subjects/{quote(reference.subject, safe='')}/versions/{reference.version}"
            other = await self._get(path, schema_id, left_bytes)
            left_bytes -= len(other.schema)
            texts[reference] = other.schema
            waiting += other.references or ()
        return RecordSchema(
            schema_id=schema_id, schema_type=first.schema_type, schema=first.schema, references=list(texts.values())
        )

    async def _get(self, path: str, schema_id: int, bytes_max: int) -> _Registered:
        if self._session is None:
            # aiohttp's own context trusts no authority here (`api/http_imports.py`).
            is_encrypted = self._url.lower().startswith("https:")
            tls = RenewedContext("schema registry", public_client_context) if is_encrypted else True
            connector = aiohttp.TCPConnector(limit=CONNECTIONS_MAX, ssl=tls)
            self._session = aiohttp.ClientSession(
                connector=connector, cookie_jar=aiohttp.DummyCookieJar(), headers=self._headers
            )
        async with self._session.get(self._url + path, allow_redirects=False) as answer:
            if answer.status == 404:
                raise ApiError(404, NOT_FOUND, f"the schema registry lacks schema {schema_id} or one that it refers to")
            if answer.status != 200:
                raise _registry_error(f"answered with status {answer.status}")
            body = bytearray()
            async for piece in answer.content.iter_any():
                body += piece
                if len(body) > bytes_max:
                    raise _registry_error(f"has more than {SCHEMA_BYTES_MAX:,} bytes for schema {schema_id}")
        return msgspec.json.decode(body, type=_Registered)

    def _keep(self, schema_id: int, found: bytes) -> None:
        self._kept_bytes += len(found) - len(self._kept.get(schema_id, b""))
        self._kept[schema_id] = found
        while self._kept_bytes > KEPT_BYTES_MAX:
            self._kept_bytes -= len(self._kept.pop(next(iter(self._kept))))


SCHEMA_REGISTRY: Final = web.AppKey("schema_registry", SchemaRegistry)


def _basic_login(login: str) -> str:
    """The header for a percent-encoded `user:password`: in Latin-1, as Confluent's registry reads it, if that fits."""
    text = unquote(login if ":" in login else f"{login}:")
    return "Basic " + base64.b64encode(text.encode("latin-1" if max(text) <= "\xff" else "utf-8")).decode()


def _registry_error(problem: str) -> ApiError:
    return ApiError(502, BAD_GATEWAY, f"the schema registry of schema.registry.url {problem}")


async def get_schema(request: web.Request) -> web.Response:
    await find_topic(context_of(request), request)
    text = request.match_info["schema_id"]
    schema_id = parse_integer(text)
    if schema_id is None or not 0 <= schema_id <= MAX_INT32:
        raise bad_request(f"schema_id must be a whole number from 0 to {MAX_INT32}, not {text[:SHOWN_MAX]!r}")
    return body_reply(await request.app[SCHEMA_REGISTRY].find(schema_id))
