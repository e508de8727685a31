"""An application's share group: its settings, and which topics belong to it."""

import contextlib
import math
import threading
from collections.abc import Iterable
from typing import Final

from kraft_log._clock import monotonic
from kraft_log.celery.application import TASK_TOPIC_SETTINGS, Application, start_thread, warn_once
from kraft_log.client import Client
from kraft_log.core.logs import log
from kraft_log.core.queues.adoption import ENLISTED_S, NOT_KEPT, RETRY_S, enlist, is_denial, warn_of_adoption
from kraft_log.core.queues.finished_jobs import set_up_topic, settings_for
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.errors import KraftError, Refused

DELIVERY_LIMIT: Final = "share.delivery.count.limit"
DEFAULT_DELIVERY_LIMIT: Final = "5"
SETTINGS: Final = {"share.retry.delays.ms": "0,1000,10000,60000", DELIVERY_LIMIT: "20"}
"""A killed worker costs each of its prefetched tasks a delivery, so Celery needs more of them than other queues."""
LAST_ENLISTMENT_S: Final = 2.0


def declare(application: Application, client: Client, topics: list[str]) -> None:
    """Create the missing topics, and add them to the group. Settings that an operator has chosen stay."""
    for topic in topics:
        application.with_topic(topic, client.api.get_topic, client)
        if application.settings.delete_finished:
            run(set_up_topic(client._parts.session, topic, application.group))  # noqa: SLF001 - as in `Client`
    api = client.api
    group = application.group
    with contextlib.suppress(KraftError):  # the declaration raises what lasts
        run(warn_of_adoption(client._parts.session, group, topics, TASK_TOPIC_SETTINGS))  # noqa: SLF001 - as above
    settings = dict(SETTINGS)
    try:
        if api.get_group_config(group, DELIVERY_LIMIT)["source"] != "DEFAULT_CONFIG":
            del settings[DELIVERY_LIMIT]
        api.declare_share_group(group, {"topics": topics, "configs": settings})
    except Refused as error:
        if not is_denial(error):
            raise
        api.declare_share_group(group, {"topics": topics})
        if api.get_share_group(group)["settings"][DELIVERY_LIMIT] == DEFAULT_DELIVERY_LIMIT:
            options = " ".join(f"-c {name}={value}" for name, value in settings.items())
            text = "can't set the group's defaults: grant it alter-configs, or run kraft group config %s %s"
            warn_once(text, group, options)


class Enlistment:
    """Adds topics to the group before any worker asks for them, so that retention keeps their tasks.

    A thread does that, so that a send neither waits for the group's coordinator nor fails with it.
    """

    def __init__(self, application: Application) -> None:
        self._application = application
        self._due_s: dict[str, float] = {}
        self._threads: list[threading.Thread] = []

    def add(self, topics: Iterable[str]) -> None:
        """Begin to enlist those of the topics that exist, unless this process has done so lately."""
        now_s = monotonic()
        if due := [topic for topic in topics if self._is_due(topic, now_s)]:
            self._application.created_topics.difference_update(due)
            self._due_s.update(dict.fromkeys(due, now_s + ENLISTED_S))
            with contextlib.suppress(RuntimeError):  # the process may have no more threads
                self._threads = [*filter(threading.Thread.is_alive, self._threads), start_thread(self._enlist, due)]

    def wait(self) -> None:
        """Give the running requests a moment, before a short program ends."""
        deadline_s = monotonic() + LAST_ENLISTMENT_S
        for thread in self._threads:
            thread.join(deadline_s - monotonic())

    def _is_due(self, topic: str, now_s: float) -> bool:
        return now_s >= self._due_s.get(topic, -math.inf) or topic in self._application.created_topics

    def _enlist(self, topics: list[str]) -> None:
        session = self._application.client._parts.session  # noqa: SLF001 - as in `declare`
        group = self._application.group
        wanted = TASK_TOPIC_SETTINGS | (settings_for(group) if self._application.settings.delete_finished else {})
        for topic in topics:  # one at a time, because a refusal is for the whole request
            try:
                run(enlist(session, group, topic, wanted))
            except Exception as error:  # noqa: BLE001 - also a token function's
                is_missing = isinstance(error, Refused) and error.status == 404
                if isinstance(error, Refused) and not is_missing:
                    warn_once(NOT_KEPT, topic, str(error))
                else:
                    log.debug("can't add %s to group %s: %s", topic, group, error)
                    self._due_s[topic] = monotonic() + RETRY_S
