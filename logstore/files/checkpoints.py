"""Checkpoints: small text files that keep offsets across restarts, and are replaced atomically.

The format is Kafka's (version, number of lines, lines) plus a CRC. A file that does not match the format is rejected
with CheckpointError, because wrong offsets could make recovery truncate acknowledged records (S1, S18).

A line of the recovery points is `topic_id partition offset segment_base_offset segment_position producers_end_offset`.
Everything below `offset` is synced, and no batch between `producers_end_offset` and `offset` has a producer id. Then
follow a `1` if the log has transactions or else a `0`, a copy of the log start, and the base offset of the segment that
has this start. After a clean stop, the base offset and the size of each segment take the place of that last number.
Earlier releases ignore the numbers that they don't write. `RecoveryLine` reads and writes these numbers.

A line of the other three files is `topic_id partition offset`. The offset is the log start, the high watermark, or the
end of the compacted part. The cleaner's file lists only the logs that are or were compacted.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple
from uuid import UUID

from crc32c import crc32c

from logstore.storage import Storage, read_whole_file
from wire.identifiers import uuid_from_text

RECOVERY_POINT_FILE: Final = "recovery-point-offset-checkpoint"
LOG_START_FILE: Final = "log-start-offset-checkpoint"
HIGH_WATERMARK_FILE: Final = "replication-offset-checkpoint"
CLEAN_SHUTDOWN_FILE: Final = ".kraft_cleanshutdown"
CLEANER_FILE: Final = "cleaner-offset-checkpoint"
VERSION: Final = 1
VERSION_WITHOUT_CHECKSUM: Final = 0
"""The version that Kafka writes, which has no CRC. Kraft reads such files too."""
CHECKSUM_BYTES: Final = 9

PartitionKey = tuple[UUID, int]


class CheckpointError(ValueError):
    """A checkpoint file that does not match its checksum or format."""


class RecoveryPoint(NamedTuple):
    """The point up to which a log is synced, as an offset and as a position in a file.

    Everything below `offset` is synced. The synced bytes end at `position` in the segment that begins at
    `segment_base_offset`.
    """

    offset: int
    segment_base_offset: int
    position: int


class RecoveryLine(NamedTuple):
    """What the file of recovery points says about one log, in the order of its line.

    Earlier releases wrote shorter lines. A field that a line does not have keeps its default.
    """

    point: RecoveryPoint
    producers_end_offset: int | None = None
    """No batch between this offset and `point` has a producer id."""
    has_transactions: bool = False
    """Whether the log may have a batch of a transaction."""
    start_offset: int | None = None
    """A copy of the log start, in case the file of starts is lost."""
    first_base_offset: int | None = None
    """Names the segment that had the log's start, or the first listed one. Releases before 0.12.0 may not store it."""
    segment_sizes: tuple[tuple[int, int], ...] = ()
    """The base offset and the size in bytes of each segment. Only a clean stop lists them."""

    @classmethod
    def parse(cls, numbers: Sequence[int]) -> "RecoveryLine":
        """Read the numbers that follow a line's topic id and partition. Raise CheckpointError if they lack a point."""
        try:
            offset, segment_base_offset, position, *further = numbers
        except ValueError:
            raise CheckpointError(f"not a recovery point: {numbers}") from None
        remaining = iter(further)
        producers_end_offset = next(remaining, None)
        has_transactions = bool(next(remaining, 0))
        start_offset = next(remaining, None)
        listed = list(remaining)
        base_offsets = listed[::2]
        sizes_bytes = listed[1::2]
        return cls(
            point=RecoveryPoint(offset, segment_base_offset, position),
            producers_end_offset=producers_end_offset,
            has_transactions=has_transactions,
            start_offset=start_offset,
            first_base_offset=base_offsets[0] if base_offsets else None,
            segment_sizes=tuple(zip(base_offsets, sizes_bytes, strict=False)),
        )

    def render(self) -> str:
        """Return the text that follows the topic id and partition. The shorter lines of old releases are only read."""
        assert self.producers_end_offset is not None
        assert self.start_offset is not None
        point = self.point
        text = (
            f"{point.offset} {point.segment_base_offset} {point.position} "
            f"{self.producers_end_offset} {self.has_transactions:d} {self.start_offset}"
        )
        if self.segment_sizes:
            return text + "".join([f" {base_offset} {size_bytes}" for base_offset, size_bytes in self.segment_sizes])
        if self.first_base_offset is not None:
            return f"{text} {self.first_base_offset}"
        return text


def render_checkpoint(lines: Iterable[str]) -> bytes:
    """Return the content of a checkpoint file with these lines.

    It consists of the version, the number of lines, the lines, and the CRC-32C of all that in eight hexadecimal digits.
    """
    body = list(lines)
    data = "\n".join([str(VERSION), str(len(body)), *body, ""]).encode()
    return data + _checksum(data)


def parse_checkpoint(data: bytes) -> list[str]:
    """Return the lines of a checkpoint file, without its header and CRC. Raise CheckpointError if it is damaged."""
    try:
        version, count, *lines = data.decode("ascii").splitlines()
        if int(version) == VERSION:
            if data[-CHECKSUM_BYTES:] != _checksum(data[:-CHECKSUM_BYTES]):
                raise CheckpointError("the CRC of a checkpoint does not match its bytes")
            del lines[-1]
        elif int(version) != VERSION_WITHOUT_CHECKSUM:
            raise CheckpointError(f"checkpoint version {version}")
        if int(count) != len(lines):
            raise CheckpointError(f"checkpoint version {version} announces {count} lines and has {len(lines)}")
    except (UnicodeDecodeError, ValueError) as error:
        raise CheckpointError(str(error)) from None
    return lines


def _checksum(data: bytes) -> bytes:
    return f"{crc32c(data):08x}\n".encode()


def read_offsets(storage: Storage, path: str) -> dict[PartitionKey, tuple[int, ...]]:
    """Read a checkpoint file, and return the numbers in each partition's line.

    The result is empty if the file is missing. Raise CheckpointError if the file is damaged.
    """
    try:
        data = read_whole_file(storage, path)
    except FileNotFoundError:
        return {}
    found: dict[PartitionKey, tuple[int, ...]] = {}
    for line in parse_checkpoint(data):
        try:
            topic_id, partition, *numbers = line.split(" ")
            found[uuid_from_text(topic_id), int(partition)] = tuple(map(int, numbers))
        except ValueError:
            raise CheckpointError(f"{path}: not a line of a checkpoint: {line!r}") from None
    return found
