"""A store in a bucket of S3, or of a server that speaks its protocol, through the library obstore (the extra `s3`).

Without keys the library would ask the cloud's metadata address, so that needs `credentials=instance` in the URL. The
library's messages quote the server, which may repeat a key: only the cause is taken from them.
"""

from __future__ import annotations

import contextlib
import re
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final

from archive.store import MissingFileError, StoreError, cut_file, missing_file
from archive.store_url import KEY_VARIABLES, S3Url, checked_endpoint

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator, Mapping, Sequence

    from wire.record_batch import Buffer

_KEYS: Final = {
    "access_key_id": "AWS_ACCESS_KEY_ID",
    "secret_access_key": "AWS_SECRET_ACCESS_KEY",
    "session_token": "AWS_SESSION_TOKEN",
}
_RETRIES: Final = 3
_WRONG_KEYS: Final = frozenset({"InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken"})
_CAUSE_CHARACTERS_MAX: Final = 200
_CAUSES: Final = (
    (r"status code: (\d{3}[\w ]*)", r"the server answers \1"),
    (r"redirect without LOCATION", "the bucket is in another region: name that in the URL, as ?region=NAME"),
    (r"TimedOut|kind: Timeout", "the server does not answer in time"),
    (r"InvalidCertificate\(\s*(\w+)", r"its certificate is not trusted (\1); SSL_CERT_FILE names a private authority"),
    (r"InvalidMessage\(", "the server does not speak HTTPS: correct the endpoint"),
    (r"ETag Header missing", "the server does not answer as S3 does: correct the endpoint"),
    (r'(?s).*(?:message|error): "([^"\n]+)"', r"the server cannot be reached (\1)"),
)
"""What the library's report has if the server has sent no error code, and what that means."""


class S3Store:
    def __init__(self, url: S3Url, environment: Mapping[str, str]) -> None:
        """Raises StoreError if the library or the keys are missing."""
        self._url = url
        keys = {name: value.strip() for name, variable in _KEYS.items() if (value := environment.get(variable))}
        self._secrets = tuple(keys.values())
        if not (keys.get("access_key_id") and keys.get("secret_access_key")) and not url.uses_instance_credentials:
            raise StoreError(
                f"there are no keys for {url}: set {KEY_VARIABLES}, "
                "or add credentials=instance to the URL to use the role of this machine"
            )
        if not all(secret.isascii() and secret.isprintable() for secret in self._secrets):
            raise StoreError(f"a key for {url} has a character that no key has: check {KEY_VARIABLES}")
        try:
            from obstore import exceptions, store  # noqa: PLC0415 - optional, and 9 MB
        except ImportError:
            raise StoreError("S3 needs the library obstore: pip install obstore, or Kraft's extra s3") from None
        self._errors = exceptions
        config: Any = keys | ({"region": url.region} if url.region else {})
        with self._failures("open", "the bucket"):
            if endpoint := url.endpoint or environment.get("AWS_ENDPOINT_URL"):
                config["endpoint"] = checked_endpoint(endpoint)
            self._bucket = store.S3Store(
                url.bucket,
                prefix=url.prefix or None,
                config=config,
                client_options={
                    "allow_http": config.get("endpoint", "").startswith("http://"),
                    "connect_timeout": timedelta(seconds=5),
                    "timeout": timedelta(seconds=60),
                },
                retry_config={"max_retries": _RETRIES, "retry_timeout": timedelta(seconds=20)},
            )

    @property
    def url(self) -> str:
        return str(self._url)

    async def put(self, key: str, data: Buffer) -> None:
        with self._failures("write", key):
            await self._bucket.put_async(key, data, use_multipart=False)

    async def create(self, key: str, data: Buffer) -> bool:
        with self._failures("write", key), contextlib.suppress(self._errors.AlreadyExistsError):
            await self._bucket.put_async(key, data, mode="create", use_multipart=False)
            return True
        return await self.read(key) == data  # the library's retry finds what its first attempt has stored

    async def read(self, key: str, start: int = 0, end: int | None = None) -> bytes:
        with self._failures("read", key, end):
            if end is None:
                answer = await self._bucket.get_async(key, options={"range": {"offset": start}} if start else None)
                return bytes(await answer.bytes_async())
            data = bytes(await self._bucket.get_range_async(key, start=start, end=end))
        if len(data) < end - start:
            raise cut_file(self, key, end)
        return data

    async def list(self, prefix: str) -> AsyncIterator[str]:
        with self._failures("list", prefix or "the files"):
            async for files in self._bucket.list(prefix or None, chunk_size=1000):
                for file in files:
                    yield file["path"]

    async def sizes(self, prefix: str) -> dict[str, int]:
        with self._failures("list", prefix or "the files"):
            listing = self._bucket.list(prefix or None, chunk_size=1000)
            return {file["path"]: file["size"] async for files in listing for file in files}

    async def delete(self, keys: Sequence[str]) -> None:
        if keys:
            with contextlib.suppress(MissingFileError), self._failures("delete", "files"):
                await self._bucket.delete_async(tuple(keys))

    @contextlib.contextmanager
    def _failures(self, verb: str, key: str, end: int | None = None) -> Iterator[None]:
        try:
            yield
        except (self._errors.BaseError, OSError, ValueError) as error:
            text = str(error)
            for secret in self._secrets:
                text = text.replace(secret, "[hidden]") if len(secret) > 3 else text
            code = found[1] if (found := re.search(r"<Code>(\w+)</Code>", text)) else ""
            if isinstance(error, FileNotFoundError) and verb in {"read", "delete"} and code in {"", "NoSuchKey"}:
                raise missing_file(self, key) from None
            if code == "InvalidRange" and end is not None:
                raise cut_file(self, key, end) from None
            raise StoreError(f"cannot {verb} {key} in {self.url}: {_cause(code, text)}") from None


def _cause(code: str, text: str) -> str:
    """One line from the library's report of many."""
    if code == "NoSuchBucket":
        return "the bucket does not exist: create it, or correct the URL"
    if code in _WRONG_KEYS:
        return f"the server refuses the keys ({code}): check {KEY_VARIABLES}"
    if code:
        message = re.search(r"<Message>([^<]*)</Message>", text)
        return f"the server answers {code}" + (f": {message[1][:_CAUSE_CHARACTERS_MAX]}" if message else "")
    for pattern, cause in _CAUSES:
        if found := re.search(pattern, text):
            return found.expand(cause)[:_CAUSE_CHARACTERS_MAX]
    return text.partition("\n")[0][:_CAUSE_CHARACTERS_MAX]
