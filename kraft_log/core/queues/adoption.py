"""Adds a topic that exists already to a queue, so that the default retention keeps its jobs until a worker comes.

A producer that does not know the queue, or may not change it, tells the cluster that the topic has jobs. No other
setting of the topic changes here, because the topic may be an operator's. Instead, a warning names each protection that
the topic lacks, and that it would have if the queue had created it.
"""

from __future__ import annotations

import contextlib
import logging
import math
import shlex
from typing import TYPE_CHECKING, Final

from kraft_log._clock import monotonic
from kraft_log.core.requests.session import CALLS
from kraft_log.errors import KraftError, Refused

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from kraft_log.core.requests.session import Session

log: Final = logging.getLogger("kraft_log")

TIMEOUT_S: Final = 5.0
ENLISTED_S: Final = 3600.0
"""How long a producer trusts that the queue reads a topic. Somebody may delete the queue."""
RETRY_S: Final = 30.0
START: Final = "share.auto.offset.reset"
NOT_KEPT: Final = "retention keeps the jobs of topic %s only if a worker has run: %s"


def is_denial(error: Exception) -> bool:
    """Whether a permission may be missing. An anonymous client gets 401 for that."""
    return isinstance(error, Refused) and error.status in (401, 403)


class FirstJobs:
    """Remembers which topics a producer has added to their queues."""

    def __init__(self) -> None:
        self._due_s: dict[tuple[str | None, str], float] = {}

    def is_due(self, group: str | None, topic: str) -> bool:
        return monotonic() >= self._due_s.get((group, topic), -math.inf)

    async def enlist(
        self, session: Session, group: str | None, topic: str, wanted: Mapping[str, object], start: str | None = None
    ) -> None:
        """Add the topic to the queue, after a job was stored there. A failure is not raised, because of that job."""
        self._due_s[group, topic] = monotonic() + RETRY_S
        try:
            await enlist(session, group, topic, wanted, start)
        except Refused as error:
            log.warning(NOT_KEPT, topic, error)
        except KraftError as error:
            log.debug("can't add %s to queue %s yet: %s", topic, group, error)
            return
        self._due_s[group, topic] = monotonic() + ENLISTED_S


async def enlist(
    session: Session, group: str | None, topic: str, wanted: Mapping[str, object], start: str | None = None
) -> None:
    """Add the topic to the queue, and warn as `warn_of_adoption` does. Raises KraftError.

    That fixes where the queue begins in the topic, so `start` must have the value of `START` that workers will declare.
    Without a `group`, or if the cluster refuses, the topic keeps its jobs until a worker adds it to a queue.
    """
    if group:
        await warn_of_adoption(session, group, [topic], wanted)
        configs = {} if start is None else {START: start}
        call = CALLS.declare_share_group(group, {"topics": [topic], "configs": configs})
        try:
            await session.ask(call, timeout_s=TIMEOUT_S)
        except Refused as error:
            log.debug("can't add %s to queue %s: %s", topic, group, error)
        else:
            return
    await session.ask(CALLS.keep_topic_jobs(topic), timeout_s=TIMEOUT_S)


async def warn_of_adoption(session: Session, group: str, topics: Sequence[str], wanted: Mapping[str, object]) -> None:
    """Warn of what these topics lack, unless the queue reads them already, or the user may not see their settings.

    `wanted` has the settings with which the caller would have created them. Raises KraftError unless it is a refusal.
    """
    try:
        partitions = (await session.ask(CALLS.get_share_group(group), timeout_s=TIMEOUT_S))["partitions"]
    except Refused as error:
        if error.status != 404:
            return
        partitions = []
    for topic in sorted(set(topics) - {partition["topic_name"] for partition in partitions}):
        with contextlib.suppress(Refused):
            rows = (await session.ask(CALLS.list_topic_configs(topic), timeout_s=TIMEOUT_S))["data"]
            values = {row["name"]: row["value"] or "" for row in rows}
            own = {row["name"] for row in rows if row["source"] == "DYNAMIC_TOPIC_CONFIG"}
            for problem, assignment in _missing_protections(values, own, wanted):
                command = shlex.join(["kraft", "topic", "config", topic, "-c", assignment])
                log.warning("queue %s adopts topic %s, %s. To change that, run: %s", group, topic, problem, command)


def _missing_protections(
    values: Mapping[str, str], own: set[str], wanted: Mapping[str, object]
) -> Iterator[tuple[str, str]]:
    """Yield each protection that a topic with these settings lacks, and the assignment that adds it."""
    if "retention.ms" in own and values["retention.ms"] != "-1" and values.get("retention.waits") != "true":
        yield f"whose own retention.ms={values['retention.ms']} deletes unfinished jobs", "retention.waits=true"
    if "retention.bytes" in own and values["retention.bytes"] != "-1":
        yield f"whose retention.bytes={values['retention.bytes']} deletes unfinished jobs", "retention.bytes=-1"
    if "cleanup.policy" in own and "compact" in values["cleanup.policy"]:
        yield "whose compaction deletes unfinished jobs that have the same key", "cleanup.policy=delete"
    for name, value in wanted.items():
        if name not in own and values.get(name, str(value)) != str(value):
            yield f"which has {name}={values[name]}, where a new topic would get {value}", f"{name}={value}"
