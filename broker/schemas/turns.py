"""Shares a worker process, or the right to change the registry, between users.

A job of a few kB can take seconds, so the order of arrival would let one user stall all others. Each user has a queue
instead, and the next turn goes to the user who has had the least time (start-time fair queueing). A user with cheap
jobs therefore waits for one costly job of each other user at most, however many those users have sent.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from broker.access.audit import REQUESTER
from broker.access.identity import ANONYMOUS, Identity
from wire.errors import ErrorCode, RefusedError

WAITING_MAX: Final = 2_000
"""Of one user. Cheap jobs come in such numbers when many clients start at once, and take a millisecond each."""
COSTLY_WAITING_MAX: Final = 8
"""Of a user of whose last four turns two were costly. A single slow turn may only have started the process."""
COSTLY_S: Final = 0.25
PATIENCE_S: Final = 0.005
REMEMBERED_S: Final = 60.0

CONNECTION: Final[ContextVar[asyncio.BaseTransport | None]] = ContextVar("CONNECTION", default=None)
"""The connection of the HTTP request that is being handled."""


class Owner(NamedTuple):
    """For whom a job is done."""

    user: str
    has_left: Callable[[], bool] = lambda: False
    """Whether the client no longer waits for the answer."""
    is_urgent: bool = False
    """Other users wait for this job, so it goes before the other jobs of its own user."""


_OWNER: Final[ContextVar[Owner | None]] = ContextVar("owner", default=None)


def user_of(client: Identity | None) -> str:
    """The name under which a client takes turns: its address if it has not logged in, and empty for the node itself."""
    if client is None:
        return ""
    return client.host if client.principal == ANONYMOUS else client.principal


def current_owner() -> Owner:
    """The owner that `working_for` has named, or else the client whose request is being handled."""
    if (owner := _OWNER.get()) is not None:
        return owner
    user, connection = user_of(REQUESTER.get()), CONNECTION.get()
    return Owner(user) if connection is None else Owner(user, connection.is_closing)


@contextmanager
def working_for(owner: Owner) -> Iterator[None]:
    before = _OWNER.set(owner)
    try:
        yield
    finally:
        _OWNER.reset(before)


class _Waiter(NamedTuple):
    owner: Owner
    outcome: asyncio.Future[RefusedError | None]
    """None when its turn has come."""


@dataclass(eq=False, slots=True)
class _User:
    served_s: float = 0.0
    """The time of the user's turns so far. A user who pauses is moved up to the others, and so saves no time."""
    last_turns_s: deque[float] = field(default_factory=lambda: deque(maxlen=4))
    waiting: deque[_Waiter] = field(default_factory=deque)
    seen_s: float = 0.0

    @property
    def is_costly(self) -> bool:
        return sum(turn_s > COSTLY_S for turn_s in self.last_turns_s) >= 2


class Turns:
    """A lock that is fair between users. Call its methods on the node's loop."""

    def __init__(self, now_s: Callable[[], float] | None = None, *, limits_costly: bool = True) -> None:
        """`limits_costly`: whether a user with long turns gets a short queue."""
        self._limits_costly = limits_costly
        self._now_s = now_s or (lambda: asyncio.get_running_loop().time())
        self._users: dict[str, _User] = {}
        """Those who have asked within `REMEMBERED_S`, in the order of their last requests."""
        self._queued: dict[_User, None] = {}
        """Those who wait."""
        self._holder: _User | None = None
        self._began_s = 0.0
        self._served_s = 0.0
        """The time that the last holder had had when its turn began."""
        self._patience: asyncio.TimerHandle | None = None

    @property
    def is_taken(self) -> bool:
        return self._holder is not None

    async def acquire(self) -> None:
        """Wait for the turn of the current owner. Raises RefusedError if its queue is full, or its client has left."""
        owner = current_owner()
        user = self._user(owner.user)
        waiter = _Waiter(owner, asyncio.get_running_loop().create_future())
        user.served_s = max(user.served_s, self._served_s)
        user.waiting.insert(0 if owner.is_urgent else len(user.waiting), waiter)
        self._queued[user] = None
        self._shorten_queue(user)
        if self._holder is None:
            self._hand_on()
        try:
            refusal = await waiter.outcome
        except asyncio.CancelledError:
            if not waiter.outcome.cancelled() and waiter.outcome.result() is None:  # its turn had just come
                self.release()
            raise
        if refusal is not None:
            raise refusal

    def release(self) -> None:
        user, self._holder = self._holder, None
        assert user is not None
        user.last_turns_s.append(turn_s := self._now_s() - self._began_s)
        user.served_s += turn_s
        self._shorten_queue(user)
        following = self._next_user()
        if following and user.served_s < following.served_s and max(following.last_turns_s, default=0) > COSTLY_S:
            # A request sends its jobs one after the other. Without a moment in which its next job can arrive, each
            # of them would wait for a costly job of another user.
            self._patience = asyncio.get_running_loop().call_later(PATIENCE_S, self._hand_on)
        else:
            self._hand_on()

    def _user(self, name: str) -> _User:
        """Return the record of a user, and forget the users who have not asked for long."""
        user = self._users[name] = self._users.pop(name) if name in self._users else _User()
        user.seen_s = self._now_s()
        while user.seen_s - self._users[oldest := next(iter(self._users))].seen_s > REMEMBERED_S:
            del self._users[oldest]
        return user

    def _next_user(self) -> _User | None:
        return min(self._queued, key=lambda user: user.served_s, default=None)

    def _hand_on(self) -> None:
        if self._patience is not None:
            self._patience.cancel()
            self._patience = None
        while self._holder is None and (user := self._next_user()) is not None:
            if user.waiting and _still_waits(waiter := user.waiting.popleft()):
                self._holder, self._began_s, self._served_s = user, self._now_s(), user.served_s
                waiter.outcome.set_result(None)
            if not user.waiting:
                del self._queued[user]

    def _shorten_queue(self, user: _User) -> None:
        """Refuse the newest jobs of a user who has too many. These would only wait until their requests time out."""
        is_costly = self._limits_costly and user.is_costly
        waiting_max, jobs = (COSTLY_WAITING_MAX, "costly jobs") if is_costly else (WAITING_MAX, "jobs")
        if len(user.waiting) > waiting_max:
            user.waiting = deque(filter(_still_waits, user.waiting))
        while len(user.waiting) > waiting_max:
            reason = (
                f"{waiting_max:,} {jobs} with schemas wait already for this user or address: "
                "send fewer requests at once, and try again"
            )
            user.waiting.pop().outcome.set_result(RefusedError(ErrorCode.THROTTLING_QUOTA_EXCEEDED, reason))


def _still_waits(waiter: _Waiter) -> bool:
    """Whether a job is still wanted. The job of a client that has left is refused here."""
    if not waiter.outcome.done() and waiter.owner.has_left():
        waiter.outcome.set_result(RefusedError(ErrorCode.REQUEST_TIMED_OUT, "the client has closed its connection"))
    return not waiter.outcome.done()
