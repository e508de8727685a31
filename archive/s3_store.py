"""A store in a bucket of S3 or of a compatible server.

It uses the library obstore (the extra `s3`).

This module retries requests itself, because the library gives up on several answers for which S3 wants a retry.
Whatever the library raises, even a panic, becomes a StoreError (R4).
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final, TypeVar

from archive.s3_failures import S3RequestError, is_panic
from archive.s3_settings import CHECKSUM, choose_settings, hide_unused_variables
from archive.store import (
    ArchivedFileError,
    DeniedError,
    ListedFile,
    MissingFileError,
    StoreError,
    missing_file,
    truncated_file,
)
from runtime.background.backoff import Backoff
from runtime.background.timer import Timer

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence

    from archive.store import RetryLimits
    from archive.store_url import S3Url
    from wire.record_batch import Buffer

T = TypeVar("T")
STALL_S: Final = 30.0
UNREACHABLE_S: Final = 0.5
"""How long requests are retried if the server has never answered, because its address is then probably wrong.

The same short limit applies after a request has reached the store's retry limit.
"""
PAUSE_FIRST_S: Final = 0.1
PAUSE_MAX_S: Final = 10.0
REPORTED_AFTER_S: Final = 2.0
_NO_LIMIT: Final = timedelta(days=1)  # the library's limit for a whole request can't be switched off
SLOWEST_BYTES_PER_S: Final = 32_000
"""The speed that is assumed for the network until an upload has shown a higher speed: 256 kbit/s."""
MEASURED_BYTES_MIN: Final = 1 << 20
"""The smallest upload that is used to measure the speed. A smaller upload mostly measures the server's delay."""
MARGIN: Final = 10
"""The factor by which an upload may be slower than the last measured upload before it times out."""
CONDITION_TEST: Final = "conditional-write-test"
"""The key of a small file that shows whether the server supports conditional writes."""
_CONDITION_TEST_TEXT: Final = b"Kraft tries to create this file again, to see whether the server refuses that.\n"


class UploadWatch:
    """How long an upload to S3 may take, so that a slow line is not mistaken for a server that hangs.

    The library does not report how much of a file it has sent. It does set TCP's keep-alive and user timeout, so the
    kernel ends a connection on which the server has taken no byte for 30 s. What remains is a server that takes a whole
    file and then never answers. The limit for that is the time of a stall, plus the time that the bytes may need on the
    line.
    """

    def __init__(self, stall_s: float) -> None:
        self._stall_s = stall_s
        self._bytes_per_s: float = SLOWEST_BYTES_PER_S
        self._sizes: dict[asyncio.Timeout, int] = {}
        """The size in bytes of each upload that is under way, by the upload's timeout."""

    @contextlib.asynccontextmanager
    async def limit(self, size_bytes: int) -> AsyncIterator[None]:
        """Limit the time of the upload in the `async with` block, and raise TimeoutError if it takes too long."""
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        timeout = asyncio.timeout(None)
        allowed_s = 0.0
        timer = Timer(loop)

        def check() -> None:
            nonlocal allowed_s
            # The uploads share the line evenly. So while this upload sends its bytes, every other upload sends at most
            # the same number of bytes.
            shared_bytes = sum(min(size_bytes, other_bytes) for other_bytes in self._sizes.values())
            allowed_s = max(allowed_s, self._stall_s + shared_bytes / self._bytes_per_s)
            if loop.time() < began_s + allowed_s:
                timer.set_after(self._stall_s / 4, check)
            else:
                self._bytes_per_s = SLOWEST_BYTES_PER_S  # perhaps the line has become slower
                timeout.reschedule(loop.time())

        self._sizes[timeout] = size_bytes
        timer.set_after(self._stall_s / 4, check)
        try:
            async with timeout:
                yield
        finally:
            timer.cancel()
            del self._sizes[timeout]
        if size_bytes >= MEASURED_BYTES_MIN:
            self._bytes_per_s = max(SLOWEST_BYTES_PER_S, size_bytes / max(loop.time() - began_s, 0.001) / MARGIN)


class S3Store:
    has_server: Final = True

    def __init__(self, url: S3Url, environment: Mapping[str, str], retry_limits: RetryLimits) -> None:
        """Set up the client, without a request.

        Raises StoreError if the library or the keys are missing, or if an environment variable has a wrong value.
        """
        self._settings = choose_settings(url, environment)
        self._retry_limits = retry_limits
        self._has_answered = False
        self._has_given_up = False
        """Whether a request has reached the store's retry limit, and no request has succeeded since.

        Further requests then fail quickly instead of waiting for minutes, so that a failed command can end.
        """
        self._reported_s: float | None = None
        self._uploads = UploadWatch(STALL_S)
        # The library's `read_timeout` ends a download that stalls. But it also runs while a request is being sent, so
        # it would end a slow upload. Uploads therefore have their own client, and `UploadWatch` has their limit.
        self._reader = self._connect(self._settings.options, read_timeout=timedelta(seconds=STALL_S))
        self._writer: Any = None
        self._plain_writer: Any = None
        """A client for uploads that sends no checksums. It is created when a server seems to refuse them."""

    def _connect(self, options: Mapping[str, str], **limits: timedelta) -> Any:
        try:
            from obstore import store  # noqa: PLC0415 - optional, and 9 MB
        except ImportError:
            raise StoreError("S3 needs a library: run `pip install obstore` where Kraft is installed") from None
        url = self._settings.url
        config: Any = dict(options)
        client_options: Any = {
            "allow_http": (url.endpoint or "").startswith("http://"),
            "connect_timeout": timedelta(seconds=5),
            "timeout": _NO_LIMIT,
            **limits,
        }
        hide_unused_variables(options)
        try:
            with self._library_failures():
                return store.S3Store(
                    url.bucket,
                    prefix=url.prefix or None,
                    config=config,
                    client_options=client_options,
                    retry_config={"max_retries": 0},
                )
        except S3RequestError as failure:
            raise StoreError(f"cannot open {url}: {failure}; check the variables that begin with AWS_") from None

    @property
    def url(self) -> str:
        return str(self._settings.url)

    def url_of(self, key: str) -> str:
        address, mark, query = self.url.partition("?")
        return f"{address}/{key}{mark}{query}"

    async def is_missing(self) -> bool:
        return False

    async def make_folder(self) -> None:
        """Do nothing, because a prefix needs no creation, and only an operator creates a bucket."""

    def lock(self, key: str, *, label: str) -> contextlib.nullcontext[None]:  # noqa: ARG002 - as in `Store`
        return contextlib.nullcontext()

    async def put(self, key: str, data: Buffer) -> None:
        await self._request("write", key, lambda: self._write(key, data, "overwrite"))

    async def create(self, key: str, data: Buffer, *, is_secret: bool = True) -> bool:  # noqa: ARG002 - as in `Store`
        is_created = await self._request("write", key, lambda: self._write(key, data, "create"))
        # A retry finds the key taken if an earlier attempt stored the file and its answer was lost.
        return is_created or await self.read(key) == data

    async def move(self, key: str, new_key: str) -> None:
        try:
            await self._request("copy", key, lambda: self._reader.copy_async(key, new_key, overwrite=True))
        except StoreError:
            await self.read(key, 0, 1)  # servers differ in their error for a missing file, but not in that of a read
            raise
        try:
            await self.read(new_key, 0, 1)  # S3 may report a failed copy with the status 200
        except MissingFileError:
            raise StoreError(f"cannot copy {key} in {self.url}: the server has not stored the copy") from None
        await self.delete([key])

    async def honours_conditions(self, folder: str = "") -> bool:
        """Return whether the server refuses to create a file that exists. If it does not, `create` overwrites files.

        Raises StoreError if the server refuses conditional writes altogether. The test's file stays in `folder`, so
        that simultaneous tests do not disturb each other, and a later test is one request that stores nothing.
        """
        key = folder + CONDITION_TEST
        text = _CONDITION_TEST_TEXT

        async def is_created() -> bool:
            return await self._request("write", key, lambda: self._write(key, text, "create"))

        try:
            if not await is_created():
                return True
        except StoreError:
            await self.put(key, text)  # if this fails too, the condition is not the cause
        try:
            return not await is_created()
        except StoreError as error:
            await self.put(key, text)
            raise type(error)(
                f"the server refuses conditional writes (If-None-Match), which backups and exports need: upgrade the "
                f"server, or use another URL ({error})"
            ) from None

    async def _write(self, key: str, data: Buffer, mode: str) -> bool:
        """Make one attempt to write a file.

        Return False if `mode` is "create" and the key is taken.

        A bucket with Object Lock refuses a file without a checksum, and some servers refuse a file with a checksum. So
        a write that may have been refused for its checksum is sent once more without it. If that succeeds, the store
        sends no more checksums.
        """
        options = self._settings.options
        self._writer = self._writer or self._connect(options)
        writer = self._writer
        try:
            return await self._upload(writer, key, data, mode)
        except S3RequestError as failure:
            if writer is self._plain_writer or not failure.may_refuse_checksum:
                raise
            refusal = failure
        plain_options = {option: value for option, value in options.items() if option != CHECKSUM}
        self._plain_writer = self._plain_writer or self._connect(plain_options)
        try:
            is_written = await self._upload(self._plain_writer, key, data, mode)
        except S3RequestError as failure:
            # InvalidRequest means here that the bucket demands the checksum, so the first answer has the real cause.
            raise refusal if failure.code == "InvalidRequest" else failure from None
        self._writer = self._plain_writer
        return is_written

    async def _upload(self, writer: Any, key: str, data: Buffer, mode: str) -> bool:
        try:
            with self._library_failures():
                async with self._uploads.limit(len(data)):
                    await writer.put_async(key, data, mode=mode, use_multipart=False)
        except S3RequestError as failure:
            if mode == "create" and failure.is_taken:
                return False
            raise
        return True

    async def read(self, key: str, start: int = 0, end: int | None = None) -> bytes:
        async def download() -> bytes:
            if end is not None:
                return bytes(await self._reader.get_range_async(key, start=start, end=end))
            answer = await self._reader.get_async(key, options={"range": {"offset": start}} if start else None)
            return bytes(await answer.bytes_async())

        data = await self._request("read", key, download, end=end)
        if end is not None and len(data) < end - start:
            raise truncated_file(self, key, end)
        return data

    async def drop_from_cache(self, key: str) -> None:
        """Do nothing, because every read goes to the server."""

    async def list(self, prefix: str) -> AsyncIterator[str]:
        async for files in self._listing(prefix):
            for file in files:
                yield file["path"]

    async def folders(self, prefix: str) -> Sequence[str]:
        found = await self._request("list", prefix, lambda: self._reader.list_with_delimiter_async(prefix))
        return [folder.rstrip("/").rpartition("/")[2] for folder in found["common_prefixes"]]

    async def sizes(self, prefix: str) -> dict[str, int]:
        return {file["path"]: file["size"] async for files in self._listing(prefix) for file in files}

    async def archivable_files(self, prefix: str) -> Sequence[ListedFile]:
        dated = [
            (file["last_modified"], ListedFile(file["path"], file["size"]))
            async for files in self._listing(prefix)
            for file in files
        ]
        return [file for _, file in sorted(dated)]

    async def _listing(self, prefix: str) -> AsyncIterator[Sequence[Any]]:
        stream = last_key = None

        async def next_files() -> Sequence[Any]:
            nonlocal stream
            # A stream that has failed would end as if it were complete. So `stream` is kept only after a success, and a
            # retry begins a new stream after `last_key`.
            current = stream or self._reader.list(prefix or None, offset=last_key, chunk_size=1000)
            stream = None
            async for files in current:
                stream = current
                return tuple(files)
            return ()

        while files := await self._request("list", prefix or "the files", next_files):
            last_key = files[-1]["path"]
            yield files

    async def delete(self, keys: Sequence[str]) -> None:
        if keys:
            with contextlib.suppress(MissingFileError):
                await self._request("delete", "files", lambda: self._reader.delete_async(tuple(keys)))

    async def _request(self, verb: str, key: str, attempt: Callable[[], Awaitable[T]], *, end: int | None = None) -> T:
        """Run `attempt`, and retry it while the server is busy or unreachable, up to the store's retry limit."""
        loop = asyncio.get_running_loop()
        backoff = Backoff(PAUSE_FIRST_S, PAUSE_MAX_S)
        first_failure_s = None
        while True:
            try:
                with self._library_failures():
                    result = await attempt()
            except S3RequestError as failure:
                self._has_answered |= not failure.is_unanswered
                error = self._error(verb, key, failure, end)
                if not (failure.is_busy or failure.is_unanswered):
                    raise error from None
            else:
                self._has_answered = True
                self._has_given_up = False
                return result
            now_s = loop.time()
            first_failure_s = now_s if first_failure_s is None else first_failure_s
            has_full_limit = self._has_answered and not self._has_given_up
            left_s = first_failure_s + (self._retry_limits.limit_s if has_full_limit else UNREACHABLE_S) - now_s
            if left_s <= 0:
                self._has_given_up = has_full_limit or self._has_given_up
                raise error
            if now_s - first_failure_s >= REPORTED_AFTER_S:
                self._report_delay(error, now_s)
            # The pause is random, so that requests that were refused together are not retried together.
            await asyncio.sleep(min(backoff.take_s() * random.uniform(0.5, 1), left_s))  # noqa: S311 - no secret

    def _report_delay(self, error: StoreError, now_s: float) -> None:
        """Call `on_delay`, but at most once in `RetryLimits.limit_s`, because many requests wait at the same time."""
        if self._reported_s is None or now_s - self._reported_s > self._retry_limits.limit_s:
            self._reported_s = now_s
            self._retry_limits.on_delay(error)

    @contextlib.contextmanager
    def _library_failures(self) -> Iterator[None]:
        """Raise S3RequestError in place of whatever the library raises."""
        try:
            yield
        except (S3RequestError, StoreError):
            raise
        except BaseException as error:
            if not (isinstance(error, Exception) or is_panic(error)):
                raise
            raise S3RequestError(error, self._settings.secrets) from None

    def _error(self, verb: str, key: str, failure: S3RequestError, end: int | None) -> StoreError:
        if failure.is_missing and verb in {"read", "delete"}:
            return missing_file(self, key)
        if failure.code == "InvalidRange" and end is not None:
            return truncated_file(self, key, end)
        if failure.code == "InvalidObjectState":
            return ArchivedFileError(f"{key} in {self.url} can't be read, because the bucket has archived it")
        kind = DeniedError if failure.code == "AccessDenied" else StoreError
        return kind(f"cannot {verb} {key} in {self.url}: {failure}")
