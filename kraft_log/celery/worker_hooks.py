"""What a transport needs from Celery's worker beyond kombu's interface. Other brokers' tasks are left alone."""

import re
import sys
import weakref
from typing import Any, Final

from celery.app import utils as app_utils
from celery.signals import task_received

from kraft_log.celery.channel import Channel
from kraft_log.core.handlers import log

_HIDDEN_SETTINGS: Final = re.compile(app_utils.HIDDEN_SETTINGS.pattern + "|BROKER_(READ_|WRITE_)?URL", re.IGNORECASE)


def hide_broker_url() -> None:
    """Mask the URL in `inspect conf` and `report`. They show its password if settings have a prefix, as in Django."""
    app_utils.HIDDEN_SETTINGS = _HIDDEN_SETTINGS


def install(driver_type: str) -> None:
    """Add the hooks, if this process is a worker."""
    if mingle := sys.modules.get("celery.worker.consumer.mingle"):
        # Only with a broker in this list does a new worker ask the others which tasks were revoked.
        mingle.Mingle.compatible_transports.add(driver_type)
        task_received.connect(_on_task_received)


def _on_task_received(request: Any, **_: object) -> None:
    """Send the request's verdict at once, and skip the task if it has lost its lock when its turn comes.

    Celery leaves verdicts to its loop, which the pools of threads and greenlets do not wake. A worker whose prefetched
    tasks have all ended would therefore pause for seconds.
    """
    channel, tag = request.message.channel, request.message.delivery_tag
    if not isinstance(channel, Channel) or (delivery := channel.unsettled.get(tag)) is None or delivery.job is None:
        return
    job, queue_ack, queue_reject = delivery.job, request.on_ack, request.on_reject
    find_request = weakref.ref(request)  # a cycle would keep the task's arguments in memory

    def on_ack(*arguments: object) -> None:
        channel.basic_ack(tag)
        queue_ack(*arguments)

    def on_reject(logger: object, errors: object, requeue: bool) -> None:
        channel.basic_reject(tag, requeue)
        queue_reject(logger, errors, requeue)

    def revoked() -> bool:
        # Celery asks this just before it gives a task to its pool. A real revoke would also stop the next delivery.
        request: Any = find_request()
        if job.has_lock or request.acknowledged:
            return bool(type(request).revoked(request))
        _skip(request)
        return True

    request._on_ack, request.on_reject, request.revoked = on_ack, on_reject, revoked  # noqa: SLF001 - it has no setter


def _skip(request: Any) -> None:
    from celery.worker import state  # noqa: PLC0415 - slow to import, and only workers need it

    log.warning("skipped task %s[%s], because it has lost its lock and is delivered again", request.name, request.id)
    state.reserved_requests.discard(request)
    if state.requests.get(request.id) is request:  # this worker may have the next delivery too
        del state.requests[request.id]
    request.acknowledge()  # without a lock, this only frees the slot
