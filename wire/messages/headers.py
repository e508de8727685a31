"""The headers of requests and responses."""

from typing import Annotated, ClassVar

from wire.schema import LEGACY, Int16, Int32, Message, Versions


class RequestHeader(Message, frozen=True):
    """The header at the start of every request.

    Even the flexible version 2 encodes `client_id` with an int16 length, so that an old server can read the header.
    """

    wire_versions: ClassVar = Versions(1, 2, flexible_from=2)

    api_key: Int16 = 0
    api_version: Int16 = 0
    correlation_id: Int32 = 0
    client_id: Annotated[str | None, LEGACY] = ""


class ResponseHeader(Message, frozen=True):
    wire_versions: ClassVar = Versions(0, 1, flexible_from=1)

    correlation_id: Int32 = 0
