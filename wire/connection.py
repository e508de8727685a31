"""The protocol state of one Kafka connection, for servers and for clients. This module does no I/O.

It reads and writes headers, handles the special cases of ApiVersions, and matches a client's answers to its requests.
An invalid length, API key or header raises DecodeError, and the caller must then close the connection. A frame's body
is a writable view of the receive buffer (wire/frames.py).
"""

import struct
from collections import deque
from typing import Final

from msgspec import Struct

from wire.codec import DecodeError, decode, decode_from, decode_request, encode
from wire.frames import LENGTH_BYTES, FrameLengthError, Frames, ReceiveBuffers
from wire.messages import API, Api, ApiKey
from wire.messages.headers import RequestHeader, ResponseHeader
from wire.messages.produce import ProduceRequest
from wire.schema import Buffer, Message

__all__ = [
    "ClientConnection",
    "DecodeError",
    "EncodedAnswer",
    "InvalidFrameError",
    "ReceiveBuffers",
    "RequestFrame",
    "RequestHeader",
    "ServerConnection",
    "frame_answer",
    "read_request",
]

_LENGTH: Final = struct.Struct(">i")
_REQUEST_START: Final = struct.Struct(">hh")  # api_key, api_version, in every version
_REQUEST_IDS: Final = struct.Struct(">hhi")  # and the correlation id
_RESPONSE_START: Final = struct.Struct(">ii")  # the length, the correlation id
_CORRELATION_ID_BYTES: Final = 4
_API_VERSIONS: Final = ApiKey.API_VERSIONS.value
_NO_TAGS: Final = b"\x00"

CORRELATION_ID_MAX: Final = 0x7FFFFFFF

KNOWN_HEADER_BYTES_MAX: Final = 1024
"""The size of the largest request header that a `ServerConnection` remembers, to compare the next header with it."""


class RequestFrame(Struct, frozen=True, gc=False):
    """A received request whose header is decoded, but whose body is not. Its version may be unknown to the API."""

    header: RequestHeader
    body: memoryview
    size_bytes: int  # with its length prefix

    @property
    def api(self) -> Api:
        return API[self.header.api_key]

    @property
    def has_known_version(self) -> bool:
        """Whether the API has the request's version, so that `request` can decode the body."""
        return self.header.api_version in self.api.versions

    def request(self) -> Message:
        """Decode the body and return the request. Raise DecodeError if the body is malformed."""
        header = self.header
        return decode_from(API[header.api_key].request, self.body, 0, header.api_version)[0]

    def short_request(self, entries_max: int) -> Message:
        """Decode the body like `request`, but raise TooManyEntriesError if it has more than `entries_max` entries.

        The caller must have checked `has_known_version`.
        """
        header = self.header
        return decode_request(API[header.api_key].request, self.body, header.api_version, entries_max)


class EncodedAnswer(Message, frozen=True):
    """A response without errors that its handler has already encoded, with the length prefix and the header."""

    buffers: list[Buffer]


class InvalidFrameError(DecodeError):
    """A received frame is not a valid request.

    `requests` has the valid requests that came before the frame, which the server should still answer. If the frame was
    refused for its length, `frame_bytes` is that length, and otherwise None.
    """

    def __init__(self, error: DecodeError, requests: list[RequestFrame]) -> None:
        super().__init__(str(error))
        self.requests = requests
        self.frame_bytes = error.frame_bytes if isinstance(error, FrameLengthError) else None


class ServerConnection:
    """The server's side of a connection, which splits received bytes into requests and encodes their answers."""

    def __init__(self, max_request_bytes: int, buffers: ReceiveBuffers | None = None) -> None:
        """Create the connection's state. `buffers` decides how the caller passes in received bytes.

        With `buffers`, the caller reads into `space()` and then calls `received`. Without, it calls `receive`.
        """
        self._frames = Frames(max_request_bytes, buffers)
        self.space = self._frames.space
        """The function that returns the buffer into which the caller should read the next bytes."""
        self._header = RequestHeader()
        self._client = b""
        """The bytes of the last request's header after the correlation id: the client id and any tagged fields."""

    @property
    def pending_bytes(self) -> int:
        """The number of bytes that have arrived of a request that is still incomplete."""
        return self._frames.pending_bytes

    @property
    def frame_bytes(self) -> int:
        """The full size of the incomplete request, with its length prefix, or 0 if the prefix has not arrived yet."""
        return self._frames.frame_bytes

    def receive(self, data: Buffer) -> list[RequestFrame]:
        """Add received bytes, and return the complete requests in order. Raise InvalidFrameError for a bad frame."""
        try:
            return self._requests(self._frames.receive(data), None)
        except FrameLengthError as error:
            return self._requests(error.frames, error)

    def received(self, count: int) -> list[RequestFrame]:
        """Return the complete requests like `receive`, after the caller has read `count` bytes into `space()`."""
        try:
            return self._requests(self._frames.received(count), None)
        except FrameLengthError as error:
            return self._requests(error.frames, error)

    def _requests(self, frames: list[memoryview], refusal: DecodeError | None) -> list[RequestFrame]:
        """Decode the header of each frame. Raise InvalidFrameError if a header is invalid, or if `refusal` is given."""
        requests: list[RequestFrame] = []
        try:
            for frame in frames:
                requests.append(self._read(frame))  # noqa: PERF401 - those before a bad one are needed
        except DecodeError as error:
            refusal = error
        if refusal is not None:
            raise InvalidFrameError(refusal, requests)
        return requests

    def _read(self, frame: memoryview) -> RequestFrame:
        """Return the request in a frame like `read_request`, but reuse the last request's header where possible.

        This saves decoding, because the headers of one client mostly differ only in the correlation id.
        """
        client = self._client
        last = self._header
        if client and len(frame) >= _REQUEST_IDS.size:
            ids: tuple[int, int, int] = _REQUEST_IDS.unpack_from(frame)
            api_key, version, correlation_id = ids
            end = _REQUEST_IDS.size + len(client)
            if (
                api_key == last.api_key
                and version == last.api_version
                and frame[_REQUEST_IDS.size : end].tobytes() == client
            ):
                header = RequestHeader(api_key, version, correlation_id, last.client_id)
                return RequestFrame(header, frame[end:], LENGTH_BYTES + len(frame))
        request = read_request(frame)
        end = len(frame) - len(request.body)
        self._header = request.header
        self._client = bytes(frame[_REQUEST_IDS.size : end]) if end <= KNOWN_HEADER_BYTES_MAX else b""
        return request

    def close(self) -> None:
        """Give the borrowed receive buffer back to the `ReceiveBuffers`."""
        self._frames.close()

    @staticmethod
    def respond(request: RequestFrame | RequestHeader, response: Message, version: int | None = None) -> list[Buffer]:
        """Encode the response to a request, in the request's version unless `version` is given.

        An ApiVersions request of an unknown version is answered in version 0.
        """
        header = request.header if isinstance(request, RequestFrame) else request
        api = API[header.api_key]
        if version is None:
            version = header.api_version
        if api.key is ApiKey.API_VERSIONS and version not in api.versions:
            version = 0
        return frame_answer(header, encode(response, version), is_flexible=version >= api.flexible_from)


def frame_answer(request: RequestHeader, buffers: list[Buffer], *, is_flexible: bool) -> list[Buffer]:
    """Put the length prefix and the response header before an encoded response. Changes and returns `buffers`."""
    if request.api_key == _API_VERSIONS:
        is_flexible = False  # every client must be able to read this header (KIP-511)
    size = _CORRELATION_ID_BYTES + is_flexible + sum(map(len, buffers))
    start = _RESPONSE_START.pack(size, request.correlation_id)
    buffers[0] = b"".join((start, _NO_TAGS, buffers[0]) if is_flexible else (start, buffers[0]))
    return buffers


class ClientConnection:
    """The client's side of a connection. The caller must know the versions that the server supports."""

    def __init__(
        self,
        client_id: str | None,
        max_response_bytes: int = 0x7FFFFFFF,
        buffers: ReceiveBuffers | None = None,
    ) -> None:
        """Create the connection's state. `buffers` decides how the caller passes in received bytes.

        With `buffers`, the caller reads into `space()` and then calls `received`. Without, it calls `receive`.
        """
        self._client_id = client_id
        self._frames = Frames(max_response_bytes, buffers)
        self._correlation_id = 0
        self._awaited: deque[tuple[int, Api, int]] = deque()  # the server answers in this order

    def send(self, api_key: int, version: int, request: Message) -> tuple[int, list[Buffer]]:
        """Encode a request, and return its correlation id and the buffers that the caller must send.

        The connection then expects an answer to the request, unless the request is a Produce with acks=0.
        """
        api = API[api_key]
        assert isinstance(request, api.request), (api.name, request)
        body = encode(request, version)
        correlation_id = self._correlation_id
        self._correlation_id = (correlation_id + 1) & CORRELATION_ID_MAX
        header = RequestHeader(api_key, version, correlation_id, self._client_id)
        buffers = _frame(header, _request_header_version(api, version), body)
        if not (isinstance(request, ProduceRequest) and request.acks == 0):
            self._awaited.append((correlation_id, api, version))
        return correlation_id, buffers

    def receive(self, data: Buffer) -> list[tuple[int, Message]]:
        """Add received bytes, and return each complete answer with its correlation id.

        Raise DecodeError if an answer is malformed, or is not for the oldest unanswered request.
        """
        return [self._answer(frame) for frame in self._frames.receive(data)]

    def space(self) -> memoryview:
        """Return the buffer into which the caller should read the next bytes."""
        return self._frames.space()

    def received(self, count: int) -> list[tuple[int, Message]]:
        """Return the complete answers like `receive`, after the caller has read `count` bytes into `space()`."""
        return [self._answer(frame) for frame in self._frames.received(count)]

    def close(self) -> None:
        """Give the borrowed receive buffer back to the `ReceiveBuffers`."""
        self._frames.close()

    def _answer(self, frame: memoryview) -> tuple[int, Message]:
        if not self._awaited:
            raise DecodeError("a response without a request")
        correlation_id, api, version = self._awaited.popleft()
        # The answer to ApiVersions has header version 0 even in flexible versions (KIP-511).
        header_version = 0 if api.key is ApiKey.API_VERSIONS else int(version >= api.flexible_from)
        header, start = decode_from(ResponseHeader, frame, 0, header_version)
        if header.correlation_id != correlation_id:
            raise DecodeError(f"a response to request {header.correlation_id}, expected {correlation_id}")
        return correlation_id, decode(api.response, frame[start:], version, exact=True)


def read_request(frame: memoryview) -> RequestFrame:
    """Decode the header of the request in `frame`, which comes without its length prefix.

    Raise DecodeError if the header is malformed or its API key is unknown.
    """
    if len(frame) < _REQUEST_START.size:
        raise DecodeError(f"a request of {len(frame)} bytes has no header")
    api_key, api_version = _REQUEST_START.unpack_from(frame)
    api = API.get(api_key)
    if api is None:
        raise DecodeError(f"unknown API key {api_key}")
    header, start = decode_from(RequestHeader, frame, 0, 2 if api_version >= api.flexible_from else 1)
    return RequestFrame(header, frame[start:], LENGTH_BYTES + len(frame))


def _request_header_version(api: Api, version: int) -> int:
    """Return the version of the request header: 2 from the API's first flexible version on, and otherwise 1.

    This also holds for a version that is newer than all versions which the API has.
    """
    return 2 if version >= api.flexible_from else 1


def _frame(header: RequestHeader, header_version: int, body: list[Buffer]) -> list[Buffer]:
    """Return the buffers of a request's frame. The length, the header and `body[0]` are joined into the first one."""
    first = b"".join((*encode(header, header_version), body[0]))
    return [_LENGTH.pack(len(first) + sum(map(len, body[1:]))) + first, *body[1:]]
