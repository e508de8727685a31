"""The deadlines of groups and their members."""

from enum import Enum
from typing import NamedTuple


class Event(Enum):
    """What a deadline is for."""

    SESSION = "a member sent nothing for its session timeout"
    PENDING_JOIN = "a member did not join with the id that it was assigned"
    REBALANCE = "the time to join is over"
    SYNC = "the time to fetch assignments is over"


class Deadline(NamedTuple):
    event: Event
    group_id: str
    member_id: str = ""
