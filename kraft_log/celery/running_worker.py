"""The transport's threads in a running Celery worker.

They keep the worker's routes stored, cancel waiting tasks that have lost their locks, and give the prefetched tasks
back when the shutdown begins.

Invariant (Q7): a task either goes to the pool or is given back, never both. Whoever removes its tag from the channel's
`unstarted` decides. Only the pool `threads` can return a task, if its future is cancelled before it runs.
"""

import time
import weakref
from concurrent.futures import Future
from typing import Any, Final

from celery import Task, bootsteps

from kraft_log.celery.application import start_thread
from kraft_log.celery.channel import Channel
from kraft_log.celery.feed import Pool
from kraft_log.celery.private_parts import PROMPT_VERDICTS, SHARED_BURSTS, START_CHECK, is_available
from kraft_log.core.logs import log
from kraft_log.core.queues.worker import WATCH_S
from kraft_log.records import Job

ROUTES_CHECK_S: Final = 5.0

running_workers: Final[dict[Any, "RunningWorker"]] = {}
"""The workers of this process, by their `Consumer`."""


def pool_of(channel: Channel) -> Pool:
    """Return what is known of the pool that runs this channel's tasks."""
    return next((worker.pool for worker in list(running_workers.values()) if worker.channel is channel), Pool())


class RunningWorker:
    def __init__(self, consumer: Any) -> None:
        from celery.worker import state  # noqa: PLC0415 - slow to import, and only workers need it

        self._consumer = consumer
        self._state = state
        self._sends_verdicts = is_available(PROMPT_VERDICTS)
        self._checks_starts = is_available(START_CHECK)
        self._unreleased_count = 0
        self._futures: dict[Future[object], Job] = {}
        """The tasks in the pool `threads`, which takes all prefetched tasks at once."""
        modules = {each.__module__ for each in type(consumer.pool).__mro__}
        shares_gil = not modules.isdisjoint({"celery.concurrency.solo", "celery.concurrency.thread"})
        self.pool = Pool(
            may_stop_renewals=shares_gil and any(task.acks_late for task in consumer.app.tasks.values()),
            idle_count=self._idle_count if is_available(SHARED_BURSTS) else None,
        )

    @property
    def channel(self) -> Channel | None:
        """The channel of the tasks, which changes when Celery reconnects."""
        return getattr(self._consumer.task_consumer, "channel", None)

    def start(self) -> None:
        start_thread(self._await_shutdown)
        start_thread(self._keep_routes)

    def _idle_count(self) -> int:
        autoscale_max = getattr(self._consumer.controller, "max_concurrency", None)
        return int(autoscale_max or self._consumer.pool.limit) - len(self._state.reserved_requests)

    def _is_stopping(self) -> bool:
        exit_code = self._state.should_stop if self._checks_starts else None
        has_signal = exit_code is not None and exit_code is not False
        return has_signal or self._consumer.blueprint.state != bootsteps.RUN

    def _await_shutdown(self) -> None:
        """Give back the prefetched tasks at once, because a kill after the grace period would cost each a delivery.

        This needs a thread of its own. Celery's thread may be running a task, or waiting for a free greenlet.
        Until then, this thread cancels the futures of tasks that have lost their locks.
        """
        while not self._is_stopping():
            time.sleep(WATCH_S)
            for future, job in self._futures.copy().items():
                if not job.has_lock:
                    future.cancel()
        if (channel := self.channel) is not None:
            channel.give_back_unstarted()
        for future in self._futures.copy():
            future.cancel()
        del running_workers[self._consumer]

    def _keep_routes(self) -> None:
        """Restore lost bindings, and enlist all known queues, since their senders may lack the group's ACL."""
        while not self._is_stopping():
            try:
                if (channel := self.channel) is not None:
                    channel.enlist_queues(_configured_queues(self._consumer.app))
            except Exception as error:  # noqa: BLE001 - the feed reports an outage
                log.debug("can't check the bindings: %s", error)
            time.sleep(ROUTES_CHECK_S)

    # ---- a task

    def adopt(self, request: Any) -> None:
        """Add the hooks to a task that has just arrived."""
        channel = request.message.channel
        tag = request.message.delivery_tag
        if (delivery := channel.unsettled.get(tag)) is None or delivery.job is None:
            return
        if self._sends_verdicts:
            _send_verdict_at_once(request, channel, tag)
        # Another strategy, such as that of celery-batches, may start its tasks in any way.
        if self._checks_starts and request.task.Strategy == Task.Strategy:
            self._check_start(request, channel, tag, delivery.job)

    def _check_start(self, request: Any, channel: Channel, tag: int, job: Job) -> None:
        """Skip the task if it is no longer this worker's when its turn comes."""
        find_request = weakref.ref(request)  # a cycle would keep the task's arguments in memory

        def execute_using_pool(*arguments: object, **options: object) -> object:
            request: Any = find_request()
            is_own = channel.unstarted.pop(tag, False) and job.has_lock and not self._is_stopping()
            if not (is_own or request.acknowledged):
                self._skip(request, job)
                self._release_semaphore()
                return None
            result = type(request).execute_using_pool(request, *arguments, **options)
            if isinstance(future := getattr(result, "f", None), Future):
                self._futures[future] = job
                future.add_done_callback(lambda future: self._on_future_done(future, request))
            return result

        request.execute_using_pool = execute_using_pool
        channel.unstarted[tag] = True

    def _on_future_done(self, future: Future[object], request: Any) -> None:
        job = self._futures.pop(future)
        if future.cancelled():
            self._skip(request, job)

    def _skip(self, request: Any, job: Job) -> None:
        """Give a task back, and make Celery forget it. A revoke would also stop the next delivery."""
        channel = request.message.channel
        if not job.has_lock:
            text = "skipped task %s[%s], because it has lost its lock and is delivered again"
            log.warning(text, request.name, request.id)
        if self._is_stopping():
            channel.give_back_unstarted()  # first, or this worker would acquire the task again
        channel.give_back(request.message.delivery_tag)
        self._state.reserved_requests.discard(request)
        if self._state.requests.get(request.id) is request:  # this worker may have the next delivery too
            del self._state.requests[request.id]

    def _release_semaphore(self) -> None:
        """Free a skipped task's place in the pool `prefork`."""
        if (semaphore := self._consumer.controller.semaphore) is None:
            return
        # A release starts the next task, which may be skipped too. So only the outermost call releases, in a loop.
        self._unreleased_count += 1
        if self._unreleased_count == 1:
            try:
                while self._unreleased_count > 0:
                    semaphore.release()
                    self._unreleased_count -= 1
            finally:
                self._unreleased_count = 0


def _configured_queues(app: Any) -> set[str]:
    """Return the queues that `task_queues`, a table in `task_routes` or a task's own option names."""
    routes = app.conf.task_routes.values() if isinstance(app.conf.task_routes, dict) else ()
    queues = [route.get("queue") if isinstance(route, dict) else route for route in routes]
    queues += [getattr(task, "queue", None) for task in app.tasks.values()]
    return {str(getattr(queue, "name", queue)) for queue in (*app.amqp.queues, *queues) if queue}


def _send_verdict_at_once(request: Any, channel: Channel, tag: int) -> None:
    """Celery leaves verdicts to its loop, which the pools of threads and greenlets do not wake.

    A worker whose prefetched tasks have all ended would therefore pause for seconds.
    """
    queue_ack = request.on_ack
    queue_reject = request.on_reject

    def on_ack(*arguments: object) -> None:
        channel.basic_ack(tag)
        queue_ack(*arguments)

    def on_reject(logger: object, errors: object, requeue: bool) -> None:
        channel.basic_reject(tag, requeue)
        queue_reject(logger, errors, requeue)

    request._on_ack = on_ack  # noqa: SLF001 - it has no setter
    request.on_reject = on_reject
