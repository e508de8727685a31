"""A client of the external schema registry that `schema.registry.url` names, for looking up the schemas of records.

The client follows no redirect, and its errors never repeat the registry's address or its answer.
"""

import asyncio
import base64
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, TypeVar
from urllib.parse import quote, unquote, urlsplit

import aiohttp
import msgspec
from msgspec import Struct

from broker.schemas.calls import KnownSchema
from runtime.tls.contexts import public_client_context
from runtime.tls.renewed_context import RenewedContext
from schemas.errors import RegistryError
from schemas.framing import SchemaKey, name_of
from schemas.model import (
    LATEST,
    REFERENCES_MAX,
    SCHEMA_BYTES_MAX,
    SchemaReference,
    SchemaSource,
    SchemaType,
    StoredSchema,
)
from schemas.registry import definition_of
from wire.errors import ErrorCode, RefusedError

ANSWER_S: Final = 5.0
"""How long the external registry has to return a schema together with all schemas that it refers to."""
CONNECTIONS_MAX: Final = 4

T = TypeVar("T")


class ForeignRegistryError(RefusedError):
    def __init__(self, problem: str) -> None:
        super().__init__(ErrorCode.NETWORK_EXCEPTION, f"the schema registry of schema.registry.url {problem}")


class _Registered(Struct, rename="camel"):
    schema: str
    schema_type: SchemaType = "AVRO"
    references: tuple[SchemaReference, ...] | None = None
    id: int = 0
    version: int = 0

    def source(self) -> SchemaSource:
        return SchemaSource(schema_type=self.schema_type, text=self.schema, references=self.references or ())


class RegistryOverHttp:
    """Looks up schemas in an external registry over HTTP. The registry's `url` may include a user and a password."""

    def __init__(self, url: str) -> None:
        parts = urlsplit(url.rstrip("/"))
        login, _, address = parts.netloc.rpartition("@")
        self._url = parts._replace(netloc=address).geturl()
        self._headers = {"User-Agent": "kraft"} | ({"Authorization": _basic_login(login)} if login else {})
        self._session: aiohttp.ClientSession | None = None

    async def find(self, key: SchemaKey, *, subject: str | None = None) -> KnownSchema | None:
        """Return the schema with this id or GUID, or None if the registry lacks it or a schema that it refers to.

        The result's `subjects` are looked up only if `subject` is given. Raises ForeignRegistryError if the registry
        fails.
        """
        path = f"/schemas/ids/{key}" if isinstance(key, int) else f"/schemas/guids/{key}"
        async with _explained_failures():
            if (first := await self._get(path, _Registered)) is None:
                return None
            if (others := await self._references(first, key)) is None:
                return None
            schema_id = key if isinstance(key, int) else first.id
            subjects = [] if subject is None else await self._subjects(first, schema_id, subject)
        try:
            definition = definition_of(first.source(), others.__getitem__)
        except RegistryError as error:
            raise ForeignRegistryError(f"has an unusable {name_of(key)}: {error.message}") from None
        return KnownSchema(StoredSchema(schema_id=schema_id, source=first.source()), definition, frozenset(subjects))

    async def _subjects(self, schema: _Registered, schema_id: int, subject: str) -> list[str]:
        """Return the subjects that have this schema.

        A schema that was found by its GUID may come without an id, and the subjects can be listed only by id. In that
        case only `subject` is asked whether it has the schema.
        """
        if schema_id:
            return await self._get(f"/schemas/ids/{schema_id}/subjects?deleted=true", list[str]) or []
        body = {"schema": schema.schema, "schemaType": schema.schema_type, "references": schema.references or ()}
        found = await self._get(f"/subjects/{quote(subject, safe='')}?deleted=true", _Registered, body=body)
        return [] if found is None else [subject]

    async def find_version(self, subject: str, version: int) -> tuple[int, int] | None:
        """Return the schema id and the version number of a subject's version, or None if there is no such version."""
        async with _explained_failures():
            found = await self._get(_path_of(subject, version), _Registered)
        return None if found is None else (found.id, found.version)

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()

    async def _references(self, first: _Registered, key: SchemaKey) -> dict[SchemaReference, SchemaSource] | None:
        others: dict[SchemaReference, SchemaSource] = {}
        left_bytes = SCHEMA_BYTES_MAX - len(first.schema)
        waiting = list(first.references or ())
        while waiting:
            if (reference := waiting.pop()) in others:
                continue
            if len(others) == REFERENCES_MAX:
                raise ForeignRegistryError(f"has a {name_of(key)} that refers to more than {REFERENCES_MAX} others")
            path = _path_of(reference.subject, reference.version)
            if (other := await self._get(path, _Registered, bytes_max=left_bytes)) is None:
                return None
            left_bytes -= len(other.schema)
            others[reference] = other.source()
            waiting += other.references or ()
        return others

    async def _get(
        self, path: str, kind: type[T], *, bytes_max: int = SCHEMA_BYTES_MAX, body: object = None
    ) -> T | None:
        """Send a request to the registry and return its decoded answer, or None for a 404.

        The request is a GET, or a POST if it has a `body`, as the look-up of a schema in a subject does.
        """
        if self._session is None:
            # aiohttp's default TLS context reads the authorities only once, so it would miss their renewal.
            is_encrypted = self._url.lower().startswith("https:")
            tls = RenewedContext("schema registry", public_client_context) if is_encrypted else True
            connector = aiohttp.TCPConnector(limit=CONNECTIONS_MAX, ssl=tls)
            self._session = aiohttp.ClientSession(
                connector=connector, cookie_jar=aiohttp.DummyCookieJar(), headers=self._headers
            )
        method, sent = ("GET", None) if body is None else ("POST", msgspec.to_builtins(body))
        async with self._session.request(method, self._url + path, json=sent, allow_redirects=False) as answer:
            if answer.status == 404:
                return None
            if answer.status != 200:
                raise ForeignRegistryError(f"responded with status {answer.status}")
            received = bytearray()
            async for piece in answer.content.iter_any():
                received += piece
                if len(received) > bytes_max:
                    raise ForeignRegistryError(f"has more than {SCHEMA_BYTES_MAX:,} bytes for a schema")
        return msgspec.json.decode(received, type=kind)


def _path_of(subject: str, version: int) -> str:
    return f"/subjects/{quote(subject, safe='')}/versions/{'latest' if version == LATEST else version}"


@asynccontextmanager
async def _explained_failures() -> AsyncIterator[None]:
    """Limit the block to `ANSWER_S`, and turn its failures into ForeignRegistryErrors that reveal no details."""
    try:
        async with asyncio.timeout(ANSWER_S):
            yield
    except TimeoutError:
        raise ForeignRegistryError(f"did not respond within {ANSWER_S:g} s") from None
    except aiohttp.ClientSSLError:
        raise ForeignRegistryError("has no certificate that this node trusts") from None
    except aiohttp.ClientError:
        raise ForeignRegistryError("cannot be reached") from None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        raise ForeignRegistryError("responded with something other than a schema") from None


def _basic_login(login: str) -> str:
    """Return the value of a Basic Authorization header for a percent-encoded `user:password`.

    The text is encoded in Latin-1 if possible, because Confluent's registry reads it that way, and otherwise in UTF-8.
    """
    text = unquote(login if ":" in login else f"{login}:")
    return "Basic " + base64.b64encode(text.encode("latin-1" if max(text) <= "\xff" else "utf-8")).decode()
