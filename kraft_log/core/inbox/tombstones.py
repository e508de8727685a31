"""Warns if compaction may have removed a tombstone during an inbox's pause. No reader can know whether it has."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING, Final

from kraft_log.core.logs import log
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.errors import KraftError

if TYPE_CHECKING:
    from kraft_log.core.inbox.pages import Page, Position
    from kraft_log.core.requests.session import Session

_REQUEST_S: Final = 3.0


class TombstoneCheck:
    """It asks for a topic's settings once, and warns at most once for each topic."""

    def __init__(self, session: Session, name: str) -> None:
        self._session = session
        self._name = name
        self._kept_ms: dict[str, int | None] = {}
        """For how long each topic keeps a tombstone. None means that there is nothing to warn of any more."""

    def check(self, topic: str, partition: int, start: Position, first_page: Page) -> None:
        has_gap = (first_page.end.position.offset or 0) - (start.offset or 0) > len(first_page.records)
        if not has_gap or start.last_timestamp is None:
            return
        if topic not in self._kept_ms:
            self._kept_ms[topic] = self._read_kept_ms(topic)
        kept_ms = self._kept_ms[topic]
        if kept_ms is not None and time.time() * 1000 > start.last_timestamp + kept_ms:
            self._kept_ms[topic] = None
            log.warning(
                "inbox %s: it may have missed a tombstone, because %s-%d has a gap after offset %d, and that record is "
                "older than the topic's delete.retention.ms. A rebuild removes such keys from its tables.",
                self._name,
                topic,
                partition,
                start.last_offset,
            )

    def _read_kept_ms(self, topic: str) -> int | None:
        with contextlib.suppress(KraftError):  # an inbox needs no permission to read the settings
            listed = run(self._session.ask(CALLS.list_topic_configs(topic), timeout_s=_REQUEST_S))["data"]
            settings = {setting["name"]: setting["value"] or "" for setting in listed}
            if "compact" in settings["cleanup.policy"]:
                return int(settings["delete.retention.ms"])
        return None
