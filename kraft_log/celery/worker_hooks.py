"""What a transport needs from Celery's worker beyond kombu's interface. Other brokers' tasks are left alone."""

import functools
import re
import time
from collections.abc import Callable
from typing import Any

import celery
from celery.signals import task_received, worker_ready

from kraft_log.celery.application import RETRY_FOR_SPACE_S, may_be_worker, start_thread
from kraft_log.celery.channel import Channel, ClusterUnavailableError
from kraft_log.celery.private_parts import HIDDEN_URL, MINGLE, is_available
from kraft_log.celery.running_worker import RunningWorker, running_workers
from kraft_log.celery.settings import LOGIN_ADVICE
from kraft_log.core.logs import log
from kraft_log.core.protocol.full_disks import lacks_space
from kraft_log.core.queues.refusal_wait import RefusalWait


def install(driver_type: str, *, has_password: bool) -> None:
    """Add the hooks. Raises ValueError in a worker that could show the password of its URL."""
    if has_password and is_available(HIDDEN_URL):
        _hide_broker_url()
    elif has_password and may_be_worker():
        raise ValueError(f"Celery {celery.__version__} may show the password of broker_url: {LOGIN_ADVICE}")
    if may_be_worker():
        worker_ready.connect(_on_worker_ready)
        task_received.connect(_on_task_received)
        if is_available(MINGLE):
            _enable_mingle(driver_type)


@functools.cache
def _hide_broker_url() -> None:
    """Mask the URL in `inspect conf` and `report`. They show its password if settings have a prefix, as in Django."""
    from celery.app import utils  # noqa: PLC0415 - it may be missing

    utils.HIDDEN_SETTINGS = re.compile(utils.HIDDEN_SETTINGS.pattern + "|BROKER_(READ_|WRITE_)?URL", re.IGNORECASE)


@functools.cache
def _enable_mingle(driver_type: str) -> None:
    """Make a new worker ask the others which tasks were revoked, and wait until the cluster takes that question.

    On a full disk it starts without the answer, because only its own work may free that disk (L12).
    """
    from celery.worker import state  # noqa: PLC0415 - slow to import, and only workers need it
    from celery.worker.consumer.mingle import Mingle  # noqa: PLC0415 - as above

    def sync_when_possible(step: object, consumer: Any) -> object:
        wait = RefusalWait("this worker must ask the others for revoked tasks before it starts. Its question")
        while True:
            try:
                return sync(step, consumer)
            except ClusterUnavailableError as error:
                if lacks_space(error.__cause__):
                    text = "revoked tasks may run: this worker asks the others for them only when there is space (%s)"
                    log.warning(text, error)
                    start_thread(_sync_later, functools.partial(sync, step), consumer)
                    return None
                time.sleep(wait.pause_s(error))
            state.maybe_shutdown()

    sync = Mingle.sync
    Mingle.sync = sync_when_possible
    Mingle.compatible_transports.add(driver_type)


class _OwnConnection:
    """Celery's consumer with another connection, because the consumer's own belongs to the worker's main thread."""

    def __init__(self, consumer: Any, connection: object) -> None:
        self._consumer = consumer
        self.connection = connection

    def __getattr__(self, name: str) -> object:
        return getattr(self._consumer, name)


def _sync_later(sync: Callable[[object], object], consumer: Any) -> None:
    """Ask for revoked tasks as soon as the cluster takes the question. Give up when the consumer has disconnected."""
    first_connection = consumer.connection
    while consumer.connection is first_connection:  # after a reconnection, Celery asks again by itself
        try:
            with consumer.app.connection_for_read() as connection:
                sync(_OwnConnection(consumer, connection))
        except ClusterUnavailableError:
            time.sleep(RETRY_FOR_SPACE_S)
        else:
            log.warning("this worker has now asked the others for revoked tasks")
            return


def _on_worker_ready(sender: Any, **_: object) -> None:
    if isinstance(sender.task_consumer.channel, Channel):
        _worker_of(sender)


def _on_task_received(sender: Any, request: Any, **_: object) -> None:
    if isinstance(request.message.channel, Channel):
        _worker_of(sender).adopt(request)  # an embedded worker, as in tests, does not send `worker_ready`


def _worker_of(consumer: Any) -> RunningWorker:
    if (worker := running_workers.get(consumer)) is None:
        worker = running_workers[consumer] = RunningWorker(consumer)
        worker.start()
    return worker
