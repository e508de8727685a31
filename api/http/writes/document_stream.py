"""Splits a stream of bytes into JSON documents.

The scanner looks at every byte only once, so a large document that arrives in small pieces costs linear time. A
byte-order mark at the start is ignored. The documents must be objects, which may be separated by white space. Anything
else is refused, and so is a document that is too large or nested too deeply.
"""

from __future__ import annotations

import re
from typing import Final

from api.http.protocol.errors import BAD_REQUEST, ApiError, bad_request, too_large_error
from api.http.protocol.json_guard import BYTE_ORDER_MARK, too_deep_error
from broker.steps import Pace

STEP_BYTES: Final = 8 * 1024
DEPTH_MAX: Final = 100_000
"""The nesting depth at which the scanner refuses a document. It is far more than the JSON decoder accepts."""

_OUTSIDE: Final = re.compile(rb'["{}\[\]]')
_INSIDE: Final = re.compile(rb'["\\]')
_CONTENT: Final = re.compile(rb"[^ \t\r\n\x1e]")  # 0x1e separates records in application/json-seq (RFC 7464)

_QUOTE = ord('"')
_OPEN = b"{["
_BACKSLASH = ord("\\")


class NoObjectError(ApiError):
    """The stream has something else where a JSON object must begin."""


class DocumentStream:
    """Collects the pieces of a byte stream, and returns each JSON document as soon as it is complete."""

    def __init__(self, *, document_bytes_max: int) -> None:
        self.divided_bytes = 0
        """How many bytes of the stream lie before the end of its last complete document."""
        self._document_bytes_max = document_bytes_max
        self._buffer = bytearray()
        self._at_start = True
        self._scanned = 0
        self._depth = 0
        self._in_string = False
        self._failure: ApiError | None = None

    @property
    def pending_bytes(self) -> int:
        return len(self._buffer)

    def feed(self, piece: bytes) -> list[bytes]:
        """Add the next piece of the stream, and return the documents that it completes, in order.

        Raises ApiError for invalid input. If complete documents come before that input, they are returned, and the next
        call raises the error.
        """
        self._raise_failure()
        self._buffer += piece
        if self._at_start:
            if len(self._buffer) < len(BYTE_ORDER_MARK) and BYTE_ORDER_MARK.startswith(self._buffer):
                return []
            self._at_start = False
            if self._buffer.startswith(BYTE_ORDER_MARK):
                del self._buffer[: len(BYTE_ORDER_MARK)]
        documents: list[bytes] = []
        start = 0
        try:
            while (end := self._document_end(start)) is not None:
                self._check_size(end - start)
                documents.append(bytes(memoryview(self._buffer)[start:end]).strip(b" \t\r\n\x1e"))
                start = end
            self._check_size(len(self._buffer) - start)
        except ApiError as error:  # return the complete documents first, and raise at the next call
            self._failure = error
            if not documents:
                raise
        if start:
            del self._buffer[:start]
            self._scanned -= start
            self.divided_bytes += start
        return documents

    async def feed_in_steps(self, piece: bytes, *, count_max: int | None = None) -> list[bytes]:
        """Add a large piece like `feed`, but pause regularly so that other requests can run.

        Once there are more than `count_max` documents, the rest of the piece is dropped.
        """
        documents: list[bytes] = []
        pace = Pace()
        for start in range(0, len(piece), STEP_BYTES):
            try:
                documents += self.feed(piece[start : start + STEP_BYTES])
            except ApiError:
                if not documents:
                    raise
                # The documents before the error are returned, and the next call raises the error again.
                break
            if count_max is not None and len(documents) > count_max:
                break
            await pace.pause_if_due()
        return documents

    def _check_size(self, size_bytes: int) -> None:
        if size_bytes > self._document_bytes_max:
            raise too_large_error(
                "a record of the stream", limit_bytes=self._document_bytes_max, fix="send a smaller one"
            )

    def fail(self, error: ApiError) -> None:
        """Make the next call of `feed` or `finish` raise `error`."""
        self._failure = error

    def finish(self) -> None:
        """Mark the end of the stream. Raises ApiError if a document is incomplete or an earlier error is pending."""
        self._raise_failure()
        if _CONTENT.search(self._buffer):
            raise bad_request("the stream ends inside a JSON document: send it whole")

    def _raise_failure(self) -> None:
        if self._failure is not None:
            raise self._failure

    def _document_end(self, start: int) -> int | None:
        """Return the position after the document that begins at or after `start`, or None if it is incomplete."""
        buffer = self._buffer
        if self._depth == 0:
            content = _CONTENT.search(buffer, max(start, self._scanned))
            if content is None:
                self._scanned = len(buffer)
                return None
            if buffer[content.start()] != ord("{"):
                shown = bytes(buffer[content.start() : content.start() + 20]).decode(errors="replace")
                message = f"a record must be a JSON object, but the stream continues with {shown!r}"
                raise NoObjectError(400, BAD_REQUEST, message)
            self._scanned = content.start()
        return self._scan()

    def _scan(self) -> int | None:
        buffer = self._buffer
        position = self._scanned
        while True:
            found = (_INSIDE if self._in_string else _OUTSIDE).search(buffer, position)
            if found is None:
                self._scanned = max(position, len(buffer))
                return None
            position = found.end()
            byte = buffer[position - 1]
            if self._in_string:
                if byte == _QUOTE:
                    self._in_string = False
                elif position < len(buffer):
                    position += 1
                else:
                    # The byte after this backslash has not arrived yet, so the next scan starts at the backslash again.
                    self._scanned = position - 1
                    return None
            elif byte == _QUOTE:
                self._in_string = True
            elif byte in _OPEN:
                self._depth += 1
                if self._depth > DEPTH_MAX:
                    raise too_deep_error()
            else:
                self._depth -= 1
                if self._depth == 0:
                    self._scanned = position
                    return position
