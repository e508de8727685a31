"""A group in a checkpoint. Coordinators import this on every node, so it needs nothing else of the package."""

from msgspec import Struct


class UnfinishedJobs(Struct, frozen=True, array_like=True, gc=False):
    """Records with consecutive offsets."""

    first_offset: int
    count: int
    delivery_count: int
    state: str
    """`available`, `delayed`, `rejected` or `exhausted`; the last two wait to be copied to the dead letters."""
    wait_ms: int


class SealedLetters(Struct, frozen=True, array_like=True, gc=False):
    """What a share group needs to try its dead letters again."""

    seal_key: int
    waiting: tuple[tuple[int, int, int], ...]
    """Ranges of letters: the first number, the count, and the lowest offset of their jobs."""


class QueueCopy(Struct, frozen=True, kw_only=True, array_like=True, gc=False, omit_defaults=True):
    """A share group in one partition: all records before `next_offset` are finished, except some."""

    next_offset: int
    unfinished: tuple[UnfinishedJobs, ...]
    dead_count: int
    dropped_count: int
    expired_count: int
    has_presets: bool | None
    """Whether a worker over HTTP began the group; None if it has had no worker."""
    letters: SealedLetters | None = None


class GroupOffset(Struct, frozen=True, array_like=True, gc=False):
    topic: str
    partition: int
    offset: int
    """In a share group, the first unfinished one."""
    metadata: str = ""
    queue: QueueCopy | None = None
    """Only in a share group."""
