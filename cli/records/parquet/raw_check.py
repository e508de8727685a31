"""Keeps bytes that an export has not decoded from getting a meaning in the cluster that imports them (C5)."""

from http import HTTPStatus
from typing import NoReturn

from cli.client.http_client import HttpClient, RequestFailure
from cli.records.outputs.record_format import Headers
from cli.records.parquet.decoding import Decoders
from cli.records.parquet.json_rows import UnfitValueError
from schemas.framing import Frame, frame_of


def refuse_id(part: str, schema_id: int) -> NoReturn:
    raise UnfitValueError(
        f"the export has not decoded the {part}, whose schema id {schema_id} may mean another schema here. "
        "--schema-ids keep writes its bytes unchanged",
        needed_options=["--schema-ids keep"],
    )


class RawCheck:
    def __init__(self, client: HttpClient, topic: str) -> None:
        self._decoders = Decoders(client)
        self._topic = topic

    def check(self, part: str, raw: bytes, headers: Headers) -> None:
        """Raise UnfitValueError if the key or value names a schema id with which readers here would decode it."""
        frame = frame_of(raw, headers, is_key=part == "key")
        if frame is None or not isinstance(frame.schema, int):  # a GUID means the same schema everywhere
            return
        if self._may_decode(part, frame):
            refuse_id(part, frame.schema)

    def _may_decode(self, part: str, frame: Frame) -> bool:
        """Whether the payload decodes here, or this user lacks the permission to find that out."""
        try:
            decoder = self._decoders.find(self._topic, part, frame)
            if isinstance(decoder, str):
                return frame.schema in self._decoders.forbidden
            return not decoder.decode([frame.payload], 0, decoder.arrow).errors
        except RequestFailure as failure:
            if failure.status != HTTPStatus.FORBIDDEN:  # a writer needs no permission to read
                raise
            return True
