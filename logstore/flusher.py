"""Group commit: the `Flusher` of a log directory syncs many appends with few fdatasyncs.

The flusher decides when a log is synced, and how many syncs run at once. A log has at most one running sync, and the
appends during that sync wait for the next one. Only the I/O of a sync runs in another thread, and it uses only the
storage.

Waking a thread costs more than an append. So while there are several appends for each sync, the next sync is deferred
until the node's loop has handled the appends that are ready (`defer`). A lone append is synced at once.

A thread needs about as long to sync a few bytes as to sync many, and a write to many partitions leaves a few bytes in
each of many files. So if the system has a `SyncQueue`, the small syncs go to that queue, which runs them all at once.

While a redo log is in use (`logstore/redo/`), it takes most small appends, and requests the syncs of their logs later.

After a failed sync the directory is offline (S19): nothing is retried, and no offset becomes durable.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable

    from logstore.log_config import LogConfig

SYNCS_PER_JOB_MAX: Final = 16
POST_EVERY_MS: Final = 2
"""How long a thread syncs before it posts the results so far to the node's loop.

It does not post each result at once, because waking the loop costs more than a quick sync.
"""


class Job(Protocol):
    """What `submit` returns, such as a concurrent.futures.Future: `result()` blocks until the task has run."""

    def result(self) -> object: ...


class Sync(Protocol):
    """One sync of one log, which covers what was unsynced at one moment. `LogSync` implements it."""

    @property
    def log(self) -> SyncedLog: ...

    @property
    def error(self) -> OSError | None: ...

    @property
    def lacked_descriptors(self) -> bool:
        """Whether the sync stopped for lack of file descriptors. It may then be repeated, as no fsync has failed."""
        ...

    def start_writeback(self) -> None:
        """Start writing the files to the disk without waiting, so that `run` waits less. Any thread may call this."""
        ...

    def run(self) -> None:
        """Sync the files, and store a failure in `error` instead of raising it. Any thread may call this."""
        ...

    @property
    def handle(self) -> int:
        """The handle of the one file to sync. Only a small sync has it (see `SyncedLog.is_sync_small`)."""
        ...

    def end(self, error_number: int) -> None:
        """Store the result of the fdatasync that a `SyncQueue` has run instead of `run`: an errno, or 0 for success."""
        ...


class SyncQueue(Protocol):
    """A queue in the kernel that runs the fdatasyncs of many files at the same time. Only the node's loop uses it."""

    on_results: Callable[[], None]
    """The callback that the queue calls on the node's loop when syncs have ended. The flusher sets it."""

    def free_slots(self) -> int: ...

    def begin(self, handles: list[int]) -> int:
        """Begin to sync these files, and return how many were accepted, counted from the start of the list."""
        ...

    def take_results(self, *, waits: bool) -> list[tuple[int, int]]:
        """Return (handle, errno) for each sync that has ended, with an errno of 0 for success.

        With `waits`, block until at least one sync has ended.
        """
        ...


class SyncedLog(Protocol):
    """What the flusher needs from a log. The flusher calls these methods on the node's loop."""

    @property
    def config(self) -> LogConfig: ...

    def is_sync_small(self) -> bool:
        """Return whether the next sync would be one fdatasync of few bytes, so that a `SyncQueue` can run it."""
        ...

    def begin_sync(self) -> Sync | None:
        """Return the next sync; None if everything is synced."""
        ...

    def finish_sync(self, sync: Any, /) -> None:
        """Apply the result of the sync that `begin_sync` returned."""
        ...


class Flusher:
    """Schedules all syncs of one log directory, and applies their results. Only the node's loop calls its methods."""

    def __init__(
        self,
        *,
        submit: Callable[[Callable[[], None]], Job],
        post: Callable[[Callable[[], None]], object],
        on_failure: Callable[[OSError], None],
        parallel_syncs: int = 4,
        defer: Callable[[Callable[[], None]], object] = lambda start: start(),
        now_ms: Callable[[], float] = lambda: 0.0,
        on_synced: Callable[[float], None] = lambda _: None,
        queue: SyncQueue | None = None,
    ) -> None:
        """Take the functions through which the flusher reaches threads, the node's loop and the clock.

        - `submit` runs a callable in another thread, like `executor.submit`.
        - `post` runs a callable on the node's loop and may be called by any thread, like `loop.call_soon_threadsafe`.
        - `defer` runs a callable on the node's loop after the work that is ready there, like `loop.call_soon`.
        - `now_ms` is a monotonic clock.
        - `on_failure` is called once, on the node's loop, when the directory fails.
        - `on_synced` is called on the node's loop for each sync, with the milliseconds that the sync took.
        """
        self.submit = submit
        self.post = post
        self.failure: OSError | None = None
        self.on_job_ended: Callable[[], None] | None = None
        self.defer = defer
        self._requests = 0
        """The number of requests since syncs were last started."""
        self._has_several = False
        """Whether the last start of syncs served several requests, or found the queue busy.

        If so, the next start is deferred, so that it covers more appends.
        """
        self._starts_soon = False
        self._results: deque[Callable[[], None]] = deque()
        """The results of ended syncs and jobs, as callables that the node's loop has yet to run."""
        self._takes_results_soon = False
        self._on_failure = on_failure
        self.now_ms = now_ms
        self.on_synced = on_synced
        self._idle_workers = parallel_syncs
        self._waiting: dict[SyncedLog, None] = {}
        """The logs that wait for a thread, as an ordered set."""
        self._running: dict[SyncedLog, Sync] = {}
        self._requested_again: set[SyncedLog] = set()
        self._at_next_tick: set[SyncedLog] = set()
        self._unsynced_since: dict[SyncedLog, int | None] = {}
        self._jobs: list[_SyncJob] = []
        self._queue = queue
        self._uses_queue = False
        """Whether new requests go to the `SyncQueue`.

        Only `tick` switches this on. So recovery, which runs in another thread before the first tick, never uses the
        queue, and a queue that has refused a sync is left alone until the next tick.
        """
        self._waiting_for_queue: dict[SyncedLog, None] = {}
        self._in_queue: dict[int, tuple[Sync, float]] = {}
        """Each sync that the queue is running, and the time when it began, by file handle and oldest first."""
        if queue is not None:
            queue.on_results = self._take_from_queue

    def request(self, log: SyncedLog) -> None:
        """Have everything that this log has appended so far synced soon. The log's `finish_sync` gets the result."""
        self._requests += 1
        if log in self._running:
            # The running sync does not cover the latest append, so another sync must follow it.
            self._requested_again.add(log)
            return
        if self._uses_queue and log not in self._waiting:
            self._waiting_for_queue[log] = None
        else:
            self._waiting[log] = None
            if self._idle_workers <= 0:
                return
        if self._starts_soon:
            return
        if self._has_several or self._in_queue:
            self._starts_soon = True
            self.defer(self._start_jobs)
        else:
            self._start_jobs()

    def request_by_timer(self, log: SyncedLog) -> None:
        """Have this log synced once its `flush_ms` has passed, counted from the next `tick`."""
        self._unsynced_since.setdefault(log, None)

    def request_at_next_tick(self, log: SyncedLog) -> None:
        """Sync this log again at the next tick or append, after a temporary error."""
        if self.failure is None:
            self._at_next_tick.add(log)

    def tick(self, now_ms: int) -> None:
        """Request the syncs that `flush.ms` makes due; call it about once a second with a monotonic clock (S20)."""
        self._uses_queue = self._queue is not None
        again, self._at_next_tick = self._at_next_tick, set()
        for log in again:
            self.request(log)
        for log, since_ms in list(self._unsynced_since.items()):
            if since_ms is None:
                self._unsynced_since[log] = now_ms
            elif now_ms - since_ms >= log.config.flush_ms:
                self.request(log)

    def unfinished_ms(self) -> float | None:
        """Return how long the oldest running sync has taken so far, or None if no sync is running."""
        began_ms = [job.began_ms for job in self._jobs if len(job.took_ms) < len(job.syncs)]
        began_ms += [queued_ms for _, queued_ms in self._in_queue.values()]
        return self.now_ms() - min(began_ms) if began_ms else None

    def is_syncing(self, log: SyncedLog) -> bool:
        return log in self._running

    def wait_for(self, log: SyncedLog) -> OSError | None:
        """Block until the log's running sync has ended, if it has one, and return the failure of that sync.

        No result is applied before a later iteration of the loop, so the caller may be in the middle of a change.
        """
        sync = self._running.get(log)
        if sync is None:
            return None
        for job in self._jobs:
            if sync in job.syncs:
                job.wait()
        if any(queued is sync for queued, _ in self._in_queue.values()):
            self.post(self._take_from_queue)
            while any(queued is sync for queued, _ in self._in_queue.values()):
                self._collect_from_queue(waits=True)
        return None if sync.lacked_descriptors else sync.error

    def apply_results(self, results: list[Callable[[], None]]) -> None:
        """Run the results of the redo log's writes, in the same way as those of the flusher's own syncs."""
        self._results.extend(results)
        self._take_results()
        if self.on_job_ended is not None:
            self.on_job_ended()

    def forget(self, log: SyncedLog) -> None:
        """Drop all requests of a closed log."""
        self._waiting.pop(log, None)
        self._waiting_for_queue.pop(log, None)
        self._requested_again.discard(log)
        self._at_next_tick.discard(log)
        self._unsynced_since.pop(log, None)

    def fail(self, error: OSError) -> None:
        """Start no more syncs, because the directory has failed."""
        if self.failure is None:
            self.failure = error
            self._waiting.clear()
            self._waiting_for_queue.clear()
            self._requested_again.clear()
            self._at_next_tick.clear()
            self._unsynced_since.clear()
            self._on_failure(error)

    def drain(self) -> None:
        """Block until all requested syncs are done and their results applied."""
        self._take_results()
        self._start_jobs()
        while self._jobs or self._in_queue:
            if self._in_queue:
                self._take_from_queue(waits=True)
            else:
                job = self._jobs[0]
                job.wait()
                self._job_ended(job)

    def _start_jobs(self) -> None:
        self._starts_soon = False
        if self._waiting_for_queue or (self._idle_workers > 0 and self._waiting):
            self._has_several = self._requests > 1 or bool(self._in_queue)
            self._requests = 0
        if self._waiting_for_queue and self.failure is None:
            self._fill_queue()
        while self._idle_workers > 0 and self._waiting and self.failure is None:
            # Divide the waiting logs evenly among the idle threads, rounding up.
            share = min(-(-len(self._waiting) // self._idle_workers), SYNCS_PER_JOB_MAX)
            syncs = [sync for log in list(islice(self._waiting, share)) if (sync := self._begin(log)) is not None]
            if syncs:
                self._start_job(syncs)

    def _start_job(self, syncs: list[Sync]) -> None:
        self._idle_workers -= 1
        job = _SyncJob(
            syncs, post=self._post_result, sync_ended=self._sync_ended, job_ended=self._job_ended, now_ms=self.now_ms
        )
        self._jobs.append(job)
        job.pending = self.submit(job.run)

    def _fill_queue(self) -> None:
        """Begin as many small syncs as the queue has slots for, and leave the other syncs to the threads."""
        queue = self._queue
        waiting = self._waiting_for_queue
        assert queue is not None
        syncs: list[Sync] = []
        while waiting and (slots_count := queue.free_slots() - len(syncs)) > 0:
            for log in list(islice(waiting, slots_count)):
                if log not in waiting:
                    continue  # the directory has failed
                del waiting[log]
                if not log.is_sync_small():
                    self._waiting[log] = None
                elif (sync := self._begin(log)) is not None:
                    syncs.append(sync)
        if not syncs:
            return
        handles = [sync.handle for sync in syncs]
        began_ms = self.now_ms()
        begun_count = queue.begin(handles)
        for at in range(begun_count):
            self._in_queue[handles[at]] = syncs[at], began_ms
        if begun_count < len(syncs):
            self._uses_queue = False
            self._waiting.update(waiting)
            waiting.clear()
            # These syncs have pinned their files and count as running, so they can't wait for an idle worker.
            self._start_job(syncs[begun_count:])

    def _take_from_queue(self, *, waits: bool = False) -> None:
        self._collect_from_queue(waits=waits)
        self._take_results()
        self._start_next()

    def _collect_from_queue(self, *, waits: bool) -> None:
        assert self._queue is not None
        results = self._queue.take_results(waits=waits)
        now_ms = self.now_ms()
        for handle, error_number in results:
            sync, began_ms = self._in_queue.pop(handle)
            sync.end(error_number)
            self.on_synced(now_ms - began_ms)
            self._results.append(partial(self._sync_ended, sync))

    def _begin(self, log: SyncedLog) -> Sync | None:
        self._waiting.pop(log, None)
        self._unsynced_since.pop(log, None)
        sync = log.begin_sync()
        if sync is not None:
            self._running[log] = sync
        return sync

    def _post_result(self, result: Callable[[], None]) -> None:
        """Have the node's loop run `result`. Any thread may call this, and results that wait together wake it once."""
        self._results.append(result)
        if not self._takes_results_soon:
            self._takes_results_soon = True
            self.post(self._take_results)

    def _take_results(self) -> None:
        # Clear the flag first, so that a result which a thread adds from here on is either taken below or posted again.
        self._takes_results_soon = False
        try:
            while self._results:
                self._results.popleft()()
        finally:
            # If a result has raised an exception, the remaining results must still be applied (L1).
            if self._results:
                self._takes_results_soon = True
                self.post(self._take_results)

    def _sync_ended(self, sync: Sync) -> None:
        """Apply the result of a sync to its log, and request the next sync if the log has appended meanwhile.

        A second call for the same sync does nothing, because a posted result, the end of its job and `drain` may each
        report it.
        """
        log = sync.log
        if self._running.get(log) is not sync:
            return
        del self._running[log]
        log.finish_sync(sync)
        if log in self._requested_again:
            self._requested_again.discard(log)
            self.request(log)

    def _job_ended(self, job: _SyncJob) -> None:
        if job not in self._jobs:
            return
        self._jobs.remove(job)
        self._idle_workers += 1
        for sync in job.syncs:
            self._sync_ended(sync)
        for took_ms in job.took_ms:
            self.on_synced(took_ms)
        self._start_next()

    def _start_next(self) -> None:
        self._start_jobs()
        if self.on_job_ended is not None:
            self.on_job_ended()


class _SyncJob:
    """Several syncs that one thread runs in turn."""

    __slots__ = ("_job_ended", "_now_ms", "_post", "_sync_ended", "began_ms", "pending", "syncs", "took_ms")

    def __init__(
        self,
        syncs: list[Sync],
        *,
        post: Callable[[Callable[[], None]], object],
        sync_ended: Callable[[Sync], None],
        job_ended: Callable[[_SyncJob], None],
        now_ms: Callable[[], float],
    ) -> None:
        self.syncs = syncs
        self.took_ms: list[float] = []
        """The duration of each sync that has run so far."""
        self.began_ms = now_ms()
        """The time when the current sync began.

        The first sync counts from the creation of the job, because its writers also wait while the job waits for a
        thread.
        """
        self.pending: Job | None = None
        self._now_ms = now_ms
        self._post = post
        self._sync_ended = sync_ended
        self._job_ended = job_ended

    def run(self) -> None:
        """Run the syncs one after the other in this thread, and post their results. Stop at a failed sync.

        The write-back of all files starts first, so that the later syncs have little left to wait for.
        """
        if len(self.syncs) > 1:
            for sync in self.syncs:
                sync.start_writeback()
        posted = 0
        for count, sync in enumerate(self.syncs[:-1], 1):
            self._run(sync)
            if sync.error is not None and not sync.lacked_descriptors:
                break
            if sum(self.took_ms[posted:]) >= POST_EVERY_MS:
                self._post_results(self.syncs[posted:count])
                posted = count
        else:
            self._run(self.syncs[-1])
        # `_job_ended` reports the last sync that has run.
        self._post_results(self.syncs[posted : len(self.took_ms) - 1])
        self._post(partial(self._job_ended, self))

    def _post_results(self, syncs: list[Sync]) -> None:
        for sync in syncs:
            self._post(partial(self._sync_ended, sync))

    def _run(self, sync: Sync) -> None:
        sync.run()
        began_ms = self.began_ms
        self.began_ms = self._now_ms()
        self.took_ms.append(self.began_ms - began_ms)

    def wait(self) -> None:
        if self.pending is not None:
            self.pending.result()
