"""The administrative changes, and the ordered pairs of them that share some state."""

from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

from tests.simulation.changes.subject import COMPACTED, GROUP, LETTERS, QUEUE, TIERED, TOPIC, Subject

Change = Callable[[Subject], Awaitable[tuple[int, Any]]]
DELAYED_JOB: Final = {"topic_name": "t", "partition_id": 0, "offset": 2, "delivery_count": 1}
REASSIGNMENT: Final = f"{TOPIC}/partitions/0/reassignment"


def request(method: str, path: str, body: object = None) -> Change:
    return lambda subject: subject.ask(method, path, body)


def trim(offset: int | None, topic: str = TOPIC) -> Change:
    return request("POST", f"{topic}/partitions/0/records:trim", {"before_offset": offset})


def setting(settings: dict[str, str], owner: str = TOPIC) -> Change:
    return lambda subject: subject.configure(settings, owner)


def seek(group: str, **where: object) -> Change:
    return lambda subject: subject.seek(group, **where)


def reassign(*roles: str) -> Change:
    def change(subject: Subject) -> Awaitable[tuple[int, Any]]:
        return subject.ask("PUT", REASSIGNMENT, {"replicas": [getattr(subject, f"{role}_id") for role in roles]})

    return change


async def transfer(subject: Subject) -> tuple[int, Any]:
    await subject.elect(subject.other_id, "t")
    return 200, None


CHANGES: Final[dict[str, Change]] = {
    "create": Subject.create,
    "delete": request("DELETE", TOPIC),
    "write": Subject.write,
    "write_1": lambda subject: subject.write(partition=1),
    "widen": request("PATCH", TOPIC, {"partitions_count": 2}),
    "trim": trim(4),
    "trim_2": trim(2),
    "empty": trim(None),
    "compact": setting(COMPACTED),
    "uncompact": setting({"cleanup.policy": "delete"}),
    "tier": setting(TIERED),
    "untier": setting({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}),
    "stop_copy": setting({"remote.log.copy.disable": "true"}),
    "copy": setting({"remote.log.copy.disable": "false"}),
    "expire": setting({"retention.ms": "1"}),
    "keep": setting({"retention.ms": "-1"}),
    "free": setting({"local.retention.ms": "1"}),
    "unfree": setting({"local.retention.ms": "-2"}),
    "protect": setting({"deletion.protection": "true"}),
    "unprotect": setting({"deletion.protection": "false"}),
    "promote": request("DELETE", f"{TOPIC}/configs/mirror.source"),
    "shrink": reassign("leader", "other"),
    "evict": reassign("follower", "other"),
    "grow": reassign("leader", "follower", "other"),
    "move": reassign("other"),
    "move_back": reassign("leader"),
    "transfer": transfer,
    "cancel": request("POST", f"{QUEUE}/jobs:cancel", DELAYED_JOB),
    "run_now": request("POST", f"{QUEUE}/jobs:run-now", {"jobs": [DELAYED_JOB]}),
    "reject": lambda subject: subject.acknowledge(reject=subject.held),
    "accept": lambda subject: subject.acknowledge(accept=subject.held),
    "retry": request("POST", f"{QUEUE}/dead-letters:retry", {"discard": False}),
    "discard": request("POST", f"{QUEUE}/dead-letters:retry", {"discard": True}),
    "empty_letters": trim(None, LETTERS),
    "queue_to_end": seek(QUEUE, to="latest"),
    "queue_to_start": seek(QUEUE, to="earliest"),
    "delete_queue": request("DELETE", QUEUE),
    "pause": setting({"share.paused": "true"}, "/groups/q"),
    "resume": setting({"share.paused": "false"}, "/groups/q"),
    "no_letters": setting({"errors.deadletterqueue.topic.name": ""}, "/groups/q"),
    "own": setting({"retention.queue": "q"}),
    "disown": request("DELETE", f"{TOPIC}/configs/retention.queue"),
    "seek": seek(GROUP, offset=1),
    "seek_to_end": seek(GROUP, to="latest"),
    "seek_to_start": seek(GROUP, to="earliest"),
    "delete_group": request("DELETE", GROUP),
    "postpone": lambda subject: subject.schedule("later", 9_000),
    "send_now": lambda subject: subject.schedule("now", 0),
    "unschedule": request("DELETE", f"{TOPIC}/schedules/s"),
    "commit": Subject.commit,
    "abort": request("POST", "/transactions/x/abort"),
}

RECREATE: Final = "delete+create+write"
SECOND_CHANGES: Final = {
    "plain": {
        "trim": "tier compact evict transfer",
        "empty": "tier",
        "tier": "trim untier",
        "evict": "trim grow",
        "shrink": "grow trim+grow",
        "transfer": "trim",
        "delete": "create+write",
        "widen": f"{RECREATE} write_1",
        "protect": "delete",
        "protect+unprotect": "delete",
        "expire": "keep",
    },
    "compacted": {"trim": "uncompact tier tier+uncompact", "uncompact": "trim"},
    "tiered": {
        "trim": "compact untier transfer evict stop_copy",
        "empty": "write compact untier",
        "untier": "tier trim+tier",
        "compact": "uncompact trim trim+uncompact",
        "stop_copy": "write+copy",
        "delete": "create+write",
        "shrink": "trim+grow",
        "expire": "keep",
        "free": "unfree compact untier",
    },
    "freed": {
        "untier": "tier compact",
        "trim": "compact untier",
        "trim_2": "untier+tier evict",
        "shrink": "grow",
        "evict": "trim_2",
        "delete": "create+write",
    },
    "tiered-compacted": {
        "trim": "uncompact untier untier+tier evict",
        "empty": "uncompact",
        "uncompact": "trim compact",
    },
    "single": {"move": "move_back tier", "trim": "move", "trim+move": "move_back", "move+move_back": "move"},
    "tiered-single": {"move": "move_back", "trim": "move", "trim+move": "move_back"},
    "mirror": {"promote": "write send_now delete+create"},
    "queue": {
        "cancel": "queue_to_end queue_to_start delete_queue empty delete no_letters retry discard transfer",
        "run_now": "cancel",
        "retry": "queue_to_end empty_letters own discard",
        "discard": "retry",
        "queue_to_end": "queue_to_start evict delete_queue",
        "queue_to_start": "queue_to_end",
        "delete_queue": "queue_to_end",
        "pause": "resume",
        "widen": "write_1+queue_to_end",
        "delete": "create+write",
        "empty": "queue_to_start",
        "own": "disown delete_queue+queue_to_end",
    },
    "working": {"reject": "empty delete no_letters retry", "accept": "transfer"},
    "faultless-queue": {"cancel": "no_letters"},
    "faultless-working": {"reject": "no_letters"},
    "group": {
        "delete": "create+write",
        RECREATE: "seek",
        "seek": "delete_group",
        "delete_group": "seek",
        "widen": "write_1+seek_to_end",
        "trim": "seek_to_start",
    },
    "schedule": {
        "postpone": "unschedule delete+create",
        "unschedule": "postpone",
        "send_now": "postpone empty",
        "delete+create": "postpone",
    },
    "open": {"abort": f"commit trim tier {RECREATE}", "trim": "abort commit", "commit": f"evict trim {RECREATE}"},
    "tiered-open": {"trim": "abort", "abort": "trim free", "commit": "untier"},
}
"""By starting state and first change, the changes that follow it. A `+` joins the steps of one change."""


REFUSED: Final = {
    ("plain", "protect", "delete"),
    ("open", "abort", "commit"),
    ("queue", "cancel", "no_letters"),
    ("working", "reject", "no_letters"),
    ("faultless-queue", "cancel", "no_letters"),
    ("faultless-working", "reject", "no_letters"),
}
"""The pairs in which a change is refused even after a pause."""


class Pair(NamedTuple):
    start: str
    first: str
    second: str

    def __str__(self) -> str:
        return "-".join(self)

    @property
    def may_count_a_letter_as_lost(self) -> bool:
        """Whether the second change may come before a dead letter, whose job then counts as dropped or expired."""
        if self.second == "no_letters":
            return self.start.startswith("faultless")  # otherwise the earlier letter forbids the change
        return self.first in ("cancel", "reject") and self.second == "empty"

    @property
    def acts_later(self) -> bool:
        """Whether the first change only starts work that the second may rightly stop, as it may with retention."""
        if self.first in ("cancel", "reject"):
            return self.second in ("retry", "discard", "delete")
        return self.first in ("expire", "free", "own", "send_now")


PAIRS: Final = [
    Pair(start, first, second)
    for start, by_first in SECOND_CHANGES.items()
    for first, seconds in by_first.items()
    for second in seconds.split()
]
