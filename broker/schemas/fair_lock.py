"""Shares a worker process, or the right to change the registry, fairly between users.

A job of a few kB can take seconds, so serving jobs in the order of their arrival would let one user stall all others.
Instead each user has a queue, and the lock goes next to the user who has had the least time (start-time fair queueing).
A user with cheap jobs therefore waits for at most one costly job of each other user, however many jobs they have sent.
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
"""The most jobs that one user may have waiting. Many clients that start at once send that many jobs of about 1 ms."""
COSTLY_WAITING_MAX: Final = 8
"""The most jobs that a user may have waiting if at least two of the user's last four jobs were costly. One costly job
does not count, because it may only have started the worker process."""
COSTLY_S: Final = 0.25
"""A job that holds the lock for longer than this counts as costly."""
NEXT_JOB_WAIT_S: Final = 0.005
REMEMBERED_S: Final = 60.0

CONNECTION: Final[ContextVar[asyncio.BaseTransport | None]] = ContextVar("CONNECTION", default=None)
"""The connection of the HTTP request that is being handled."""


class Owner(NamedTuple):
    """The client for which a job is done."""

    user: str
    has_left: Callable[[], bool] = lambda: False
    """Returns whether the client has stopped waiting for the answer."""
    is_urgent: bool = False
    """Whether the job goes before the other jobs of its user, because other users wait for it."""


_OWNER: Final[ContextVar[Owner | None]] = ContextVar("owner", default=None)


def user_of(client: Identity | None) -> str:
    """Return the name under which a client takes turns.

    That is the client's principal, or its address if it has not logged in. For the node itself (None) it is empty.
    """
    if client is None:
        return ""
    return client.host if client.principal == ANONYMOUS else client.principal


def current_owner() -> Owner:
    """Return the owner that `working_for` has set, or else the client whose request is being handled."""
    if (owner := _OWNER.get()) is not None:
        return owner
    user = user_of(REQUESTER.get())
    connection = CONNECTION.get()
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
    """Gets the result None when the waiter has the lock, or the error if the waiter is refused."""


@dataclass(eq=False, slots=True)
class _User:
    served_s: float = 0.0
    """The total time for which the user has held the lock. After a pause it is raised to that of the last user served,
    so that a user can't save up time."""
    last_held_s: deque[float] = field(default_factory=lambda: deque(maxlen=4))
    waiting: deque[_Waiter] = field(default_factory=deque)
    seen_s: float = 0.0

    @property
    def is_costly(self) -> bool:
        return sum(held_s > COSTLY_S for held_s in self.last_held_s) >= 2


class FairLock:
    """A lock that is fair between users. Call its methods on the node's loop."""

    def __init__(self, now_s: Callable[[], float] | None = None, *, limits_costly: bool = True) -> None:
        """With `limits_costly`, a user whose jobs are slow may have only `COSTLY_WAITING_MAX` jobs waiting.

        A user's jobs count as slow if at least two of the last four have held the lock for longer than `COSTLY_S`.
        """
        self._limits_costly = limits_costly
        self._now_s = now_s or (lambda: asyncio.get_running_loop().time())
        self._users: dict[str, _User] = {}
        """The users who have asked for the lock within `REMEMBERED_S`, in the order of their last requests."""
        self._queued: dict[_User, None] = {}
        """The users who have jobs waiting."""
        self._holder: _User | None = None
        self._began_s = 0.0
        self._served_s = 0.0
        """The `served_s` that the latest holder had when it got the lock."""
        self._hand_on_timer: asyncio.TimerHandle | None = None

    async def acquire(self) -> None:
        """Wait until `current_owner` gets the lock. The caller must then call `release`.

        Raises RefusedError if the user has too many jobs waiting, or if the client has left.
        """
        waiter = _Waiter(current_owner(), asyncio.get_running_loop().create_future())
        try:
            with self._refusing_at_bug():
                self._enqueue(waiter)
            refusal = await waiter.outcome
        except BaseException:
            waiter.outcome.cancel()
            if not waiter.outcome.cancelled() and waiter.outcome.result() is None:  # it had just got the lock
                self.release()
            raise
        if refusal is not None:
            raise refusal

    def _enqueue(self, waiter: _Waiter) -> None:
        owner = waiter.owner
        user = self._user(owner.user)
        user.served_s = max(user.served_s, self._served_s)
        user.waiting.insert(0 if owner.is_urgent else len(user.waiting), waiter)
        self._queued[user] = None
        self._shorten_queue(user)
        if self._holder is None:
            self._hand_on()

    def release(self) -> None:
        user, self._holder = self._holder, None
        assert user is not None
        with self._refusing_at_bug():
            self._pass_on_from(user)

    def refuse_waiting(self) -> None:
        """Refuse all waiting jobs with an error that clients retry. The holder keeps the lock until it releases it."""
        queued, self._queued = self._queued, {}
        for user in queued:
            for waiter in user.waiting:
                if not waiter.outcome.done():
                    reason = "this node has reset its queue of jobs with schemas: try again"
                    waiter.outcome.set_result(RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, reason))
            user.waiting.clear()

    @contextmanager
    def _refusing_at_bug(self) -> Iterator[None]:
        """Empty the queues if a bug interrupts the block, because nobody might pass the lock on to them (L11)."""
        try:
            yield
        except Exception:
            self.refuse_waiting()
            raise

    def _pass_on_from(self, user: _User) -> None:
        """Charge the former holder for its time, and give the lock to the next user."""
        user.last_held_s.append(held_s := self._now_s() - self._began_s)
        user.served_s += held_s
        self._shorten_queue(user)
        following = self._next_user()
        if following and user.served_s < following.served_s and max(following.last_held_s, default=0) > COSTLY_S:
            # A request sends its jobs one after the other. Without a moment in which its next job can arrive, each
            # of them would wait for a costly job of another user.
            self._hand_on_timer = asyncio.get_running_loop().call_later(NEXT_JOB_WAIT_S, self._hand_on)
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
        """Give the free lock to the waiting user who has had the least time."""
        if self._hand_on_timer is not None:
            self._hand_on_timer.cancel()
            self._hand_on_timer = None
        while self._holder is None and (user := self._next_user()) is not None:
            if user.waiting:
                if _still_waits(waiter := user.waiting[0]):
                    self._began_s = self._now_s()
                    waiter.outcome.set_result(None)
                    self._holder = user
                    self._served_s = user.served_s
                user.waiting.popleft()
            if not user.waiting:
                del self._queued[user]

    def _shorten_queue(self, user: _User) -> None:
        """Refuse the newest jobs of a user who has too many waiting, because their requests would only time out."""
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
    """Return whether the waiter still wants the lock. If its client has left, refuse the waiter and return False."""
    if not waiter.outcome.done() and waiter.owner.has_left():
        waiter.outcome.set_result(RefusedError(ErrorCode.REQUEST_TIMED_OUT, "the client has closed its connection"))
    return not waiter.outcome.done()
