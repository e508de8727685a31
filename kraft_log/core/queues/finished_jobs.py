"""Sets up a queue's topics for the option `delete_finished`, so that a job stays until it is finished and no longer.

The settings go in one request. Unlimited retention without `retention.queue` would fill the disk, so a cluster that
refuses one of them gets none.
"""

from __future__ import annotations

import logging
import os
import shlex
from typing import TYPE_CHECKING, Final

from kraft_log.core.requests.session import CALLS
from kraft_log.errors import Refused

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kraft_log.api_types import AlteredConfig
    from kraft_log.core.requests.session import Session

log: Final = logging.getLogger("kraft_log")

RETENTION_QUEUE: Final = "retention.queue"
SEGMENT_BYTES: Final = 16 << 20
"""A trim frees only whole segments."""
WORKER_HEADERS: Final = {"__worker.send": ""}
"""Marks a record that a running job sends, which a topic still accepts after it has used up its share of a disk."""


def resolve_delete_finished(*, option: bool | None) -> bool:
    """Return the code's option, or without it the operator's variable. Raises ValueError for an unclear variable."""
    if option is not None:
        return option
    text = os.environ.get("KRAFT_DELETE_FINISHED", "").strip()
    if text.lower() in ("true", "1"):
        return True
    if text.lower() in ("false", "0", ""):
        return False
    raise ValueError(f"KRAFT_DELETE_FINISHED must be true or false, not {text!r}")


def settings_for(group: str) -> dict[str, str]:
    """Return the settings of a topic that deletes the jobs which this queue has finished."""
    return {RETENTION_QUEUE: group, "retention.ms": "-1", "retention.bytes": "-1", "segment.bytes": str(SEGMENT_BYTES)}


async def create_topic(
    session: Session, topic: str, group: str | None, *, partitions: int | None, configs: Mapping[str, object]
) -> None:
    """Create a topic unless it exists. With a `group`, the topic deletes the jobs that this queue has finished."""
    settings = {**configs, **settings_for(group)} if group else configs
    await session.create_topic(topic, partitions, None, settings, exist_ok=True)


async def set_up_topic(session: Session, topic: str, group: str) -> None:
    """Give an existing topic the settings, unless it names a queue already. Only warn if the cluster refuses that."""
    settings = settings_for(group)
    try:
        rows = (await session.ask(CALLS.list_topic_configs(topic)))["data"]
        if not (named := next((row["value"] for row in rows if row["name"] == RETENTION_QUEUE), None)):
            changes: list[AlteredConfig] = [{"name": name, "value": value} for name, value in settings.items()]
            await session.ask(CALLS.update_topic_config_batch(topic, {"data": changes}), repeatable=True)
            log.warning("topic %s now deletes what queue %s has finished, also for its other readers", topic, group)
        elif named != group:
            log.warning("topic %s deletes the jobs that queue %s has finished, even if %s has not", topic, named, group)
    except Refused as error:
        options = " ".join(f"-c {shlex.quote(f'{name}={value}')}" for name, value in settings.items())
        log.warning(
            "topic %s may keep its finished jobs (%s): run kraft topic config %s %s", topic, error, topic, options
        )
