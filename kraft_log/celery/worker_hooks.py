"""What a transport needs from Celery's worker beyond kombu's interface. Other brokers' tasks are left alone."""

import functools
import re
import sys
import time
from typing import Any

import celery
from celery.signals import task_received, worker_ready

from kraft_log.celery.channel import Channel, ClusterUnavailableError
from kraft_log.celery.private_parts import HIDDEN_URL, MINGLE, is_available
from kraft_log.celery.running_worker import RunningWorker, running_workers
from kraft_log.celery.settings import LOGIN_ADVICE
from kraft_log.core.queues.refusal_wait import RefusalWait


def may_be_worker() -> bool:
    return "celery.worker" in sys.modules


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
    """Make a new worker ask the others which tasks were revoked, and wait until the cluster takes that question."""
    from celery.worker import state  # noqa: PLC0415 - slow to import, and only workers need it
    from celery.worker.consumer.mingle import Mingle  # noqa: PLC0415 - as above

    def sync_when_possible(*arguments: object) -> object:
        wait = RefusalWait("this worker must ask the others for revoked tasks before it starts. Its question")
        while True:
            try:
                return sync(*arguments)
            except ClusterUnavailableError as error:
                time.sleep(wait.pause_s(error))
            state.maybe_shutdown()

    sync = Mingle.sync
    Mingle.sync = sync_when_possible
    Mingle.compatible_transports.add(driver_type)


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
