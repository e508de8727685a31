"""The form in which a checkpoint stores the offsets of consumer groups and the state of share groups.

This module imports nothing else of `archive`, because the coordinators import it on every node.
"""

from msgspec import Struct, structs


class UnfinishedJobs(Struct, frozen=True, array_like=True, gc=False):
    """A range of unfinished jobs with consecutive offsets, which have the same state and delivery count."""

    first_offset: int
    count: int
    delivery_count: int
    state: str
    """`available`, `delayed`, `rejected` or `exhausted`. In the last two, a job waits to become a dead letter."""
    wait_ms: int


class SealedLetters(Struct, frozen=True, array_like=True, gc=False, omit_defaults=True):
    """What a share group needs to try its dead letters again."""

    seal_key: int
    waiting: tuple[tuple[int, int, int], ...]
    """The dead letters that wait, as ranges of (first seal number, count, lowest offset of the letters' jobs)."""
    copied: tuple[int, ...] = ()
    """The first numbers of the ranges whose letters have copies of their records."""
    replayed: tuple[tuple[int, int], ...] = ()
    """The first number of each range that has outlasted a replay, with the replay's offset (metadata version 17)."""


class QueueCopy(Struct, frozen=True, kw_only=True, array_like=True, gc=False, omit_defaults=True):
    """A share group's state in one partition. All records before `next_offset` are finished, except `unfinished`."""

    next_offset: int
    unfinished: tuple[UnfinishedJobs, ...]
    dead_count: int
    dropped_count: int
    expired_count: int
    has_presets: bool | None
    """Whether the group got presets at its first use, as from an HTTP worker. None if it has had no worker."""
    letters: SealedLetters | None = None
    has_preset_delays: bool = True
    """False if the group has presets without retry delays, as from a Kafka client."""
    cancelled_count: int = 0
    cancels: tuple[tuple[int, str], ...] = ()
    """The offset of each cancelled job that the state names, with `finished`, `requested` or `rejected`."""


class QueuePosition(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The part of a `QueueCopy` that the audit entry of a deleted topic has. It has no secret."""

    next_offset: int
    unfinished: tuple[UnfinishedJobs, ...] = ()
    dead_count: int = 0
    waiting_letters: tuple[tuple[int, int, int], ...] = ()
    cancelled_count: int = 0
    cancels: tuple[tuple[int, str], ...] = ()
    """Only the cancels that the queue has yet to carry out."""
    replayed_letters: tuple[tuple[int, int], ...] = ()

    @property
    def start_offset(self) -> int:
        return self.unfinished[0].first_offset if self.unfinished else self.next_offset


class GroupOffset(Struct, frozen=True, array_like=True, gc=False):
    topic: str
    partition: int
    offset: int
    """The committed offset of a consumer group, or the first unfinished offset of a share group."""
    metadata: str = ""
    queue: QueueCopy | None = None
    """The rest of a share group's state in this partition. It is None for a consumer group."""

    def without_secrets(self) -> "GroupOffset":
        """Return the offset without the key that seals the queue's dead letters."""
        return self if self.queue is None else structs.replace(self, queue=structs.replace(self.queue, letters=None))
