"""Packs schedules into the pages of a checkpoint, and frames the parts in which a node gives them to a backup."""

from typing import Annotated, Final
from uuid import UUID

from msgspec import Meta, Raw, msgpack

from archive.frames import decode_frame, encode_frame
from archive.schedules import Schedule, ScheduleExport, SchedulePage
from wire.compression import Compression, compress, decompress

PAGE_SCHEDULES_MAX: Final = 1_000
PAGE_BYTES_MAX: Final = 8 << 20
_EXPORT_KIND: Final = b"KRsc"


def page_of(topic_id: UUID, schedules: list[Raw]) -> SchedulePage:
    """Pack up to `PAGE_SCHEDULES_MAX` schedules, each of which is in MessagePack already."""
    return SchedulePage(topic_id, len(schedules), compress(Compression.ZSTD, msgpack.encode(schedules), level=1))


def halves_of(page: SchedulePage) -> tuple[SchedulePage, SchedulePage]:
    plain = decompress(Compression.ZSTD, page.packed, decompressed_bytes_max=PAGE_BYTES_MAX)
    schedules = msgpack.decode(plain, type=list[Raw])
    middle = len(schedules) // 2
    return page_of(page.topic_id, schedules[:middle]), page_of(page.topic_id, schedules[middle:])


def unpack_schedules(packed: bytes) -> list[Schedule]:
    """Return the schedules of a page. Raises RefusedError, UnicodeError or msgspec's DecodeError if it is invalid."""
    plain = decompress(Compression.ZSTD, packed, decompressed_bytes_max=PAGE_BYTES_MAX)
    schedules: list[Schedule] = msgpack.decode(
        plain, type=Annotated[list[Schedule], Meta(max_length=PAGE_SCHEDULES_MAX)]
    )
    return schedules


def encode_export(export: ScheduleExport) -> bytes:
    return encode_frame(_EXPORT_KIND, export)


def decode_export(data: bytes, *, label: str) -> ScheduleExport:
    """Return the part in `data`. Raises DamagedFileError or NewerFormatError, which name the part as `label`."""
    return decode_frame(_EXPORT_KIND, ScheduleExport, data, label=label)[0]
