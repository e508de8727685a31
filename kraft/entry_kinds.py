"""The first byte of every log entry: its kind. Never reuse a number."""

from enum import IntEnum


class EntryKind(IntEnum):
    """What a log entry holds: a command of the state machine, nothing, or a change of the voters.

    The numbers 0 and 1 are pysyncobj's. Its kinds 2 (membership) and 3 (version) hold pickles, and stay unused.
    """

    APPLICATION = 0
    NO_OP = 1
    VOTER_DIRECTORIES = 16
    VOTERS = 17

    @property
    def prefix(self) -> bytes:
        return bytes((self,))
