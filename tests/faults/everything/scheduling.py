"""An application that schedules records for the topic `events`, and replaces or cancels some at the last moment."""

import contextlib
import datetime as dt
import random
import time

import kraft_log
from tests.faults.everything.clients import DELIVERY_TIMEOUT_S, THINK_S, Shared, http_servers
from tests.faults.everything.evidence import EVENTS, Scheduled
from tests.faults.harness.checkers.history import Outcome, Send
from tests.faults.harness.clients.client_threads import ClientThreads
from tests.faults.harness.cluster import Node

DELAYS_S = (0.0, 0.3, 0.5, 0.5, 2.0, 6.0)
"""Those near `THINK_S` make a cancel meet the delivery, and the long ones are pending when a recipe begins."""


class Scheduler(ClientThreads):
    def __init__(self, shared: Shared, chance: random.Random) -> None:
        super().__init__(chance)
        self._shared = shared
        self._begin(self._schedule, 1)

    def _schedule(self, _: str, chance: random.Random) -> None:
        with kraft_log.Client(http_servers(self._shared), timeout_s=DELIVERY_TIMEOUT_S) as kraft:
            while not self._stopping.wait(THINK_S):
                (schedule_id,) = self._shared.new_texts("id", 1)
                first, _ = self._store(kraft, schedule_id, chance)
                if (action := chance.choice(["keep", "cancel", "replace"])) == "keep" or not first.is_acknowledged:
                    continue
                first.is_withdrawn = None
                self._stopping.wait(THINK_S)
                if action == "replace":
                    _, first.is_withdrawn = self._store(kraft, schedule_id, chance)
                else:
                    with contextlib.suppress(kraft_log.KraftError):
                        first.is_withdrawn = kraft.cancel_schedule(EVENTS, schedule_id)
                self._shared.evidence.counts["schedules withdrawn in time"] += bool(first.is_withdrawn)

    def _store(self, kraft: kraft_log.Client, schedule_id: str, chance: random.Random) -> tuple[Scheduled, bool | None]:
        """Return the schedule's evidence, and whether it has replaced a pending one, or None without an answer."""
        evidence, (text,), delay_s = self._shared.evidence, self._shared.new_texts("later", 1), chance.choice(DELAYS_S)
        key, value = self._shared.serialize(EVENTS, text)
        began_s, is_replacement = time.monotonic(), None
        evidence.schedules.append(scheduled := Scheduled(text, began_s, began_s + delay_s))
        # As a write with an unknown outcome, the record falls under the rules for duplicates and for losses.
        evidence.sends.append(Send(f"{EVENTS}-0", (text,), began_s, began_s, Outcome.UNKNOWN))
        with contextlib.suppress(kraft_log.KraftError):
            stored = kraft.schedule(EVENTS, value, key=key, partition=0, id=schedule_id, delay_s=delay_s)
            scheduled.due_max_s, is_replacement = time.monotonic() + delay_s, stored.is_replacement
            evidence.counts["schedules acknowledged"] += 1
        return scheduled, is_replacement


def has_delivered(node: Node, until: dt.datetime) -> bool:
    """Whether no schedule that was due before `until` is pending any more."""
    with contextlib.suppress(kraft_log.KraftError), kraft_log.Client(f"{node.host}:{node.port}", timeout_s=3) as kraft:
        return all(dt.datetime.fromisoformat(row["next_due"]) > until for row in kraft.api.count_schedules()["data"])
    return False
