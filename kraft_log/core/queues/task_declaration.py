"""Declares a queue of tasks: its topics, its settings, and the schedules of its periodic tasks."""

from typing import Final

from msgspec import Struct

from kraft_log.core import scheduler
from kraft_log.core.handlers import log
from kraft_log.core.queues.declaration import QueueSettings, declare
from kraft_log.core.session import CALLS, Session
from kraft_log.core.write_rules import ask_once
from kraft_log.errors import Refused

PERIODIC_PREFIX: Final = "task:"
"""The beginning of the id of each schedule that belongs to the declaration."""


class Declaration(Struct, frozen=True):
    """What the cluster must know of a queue of tasks."""

    name: str
    """The name of the group, and of the topic for all jobs that are not urgent."""
    topics: list[str]
    partitions: int | None
    configs: dict[str, str]
    periodic: dict[str, tuple[str, str]] = {}
    """The cron expression and the time zone of each periodic task, by the task's name."""


async def declare_tasks(session: Session, wanted: Declaration) -> None:
    """Declare the topics and the settings, and create or update the schedule of each periodic task."""
    settings = QueueSettings(None, None, None, None, None, wanted.configs)
    await declare(session, wanted.name, wanted.topics, settings, partitions=wanted.partitions, overwrite="declared")
    for name, (cron, zone) in wanted.periodic.items():
        call = CALLS.create_schedule(
            wanted.name,
            {
                "id": PERIODIC_PREFIX + name,
                "cron": cron,
                "timezone": zone,
                "value": {"type": "JSON", "data": {"task": name}},
            },
        )
        try:
            receipt = await ask_once(session, call)
        except Refused as error:
            message = f"the periodic task {name}: {error}"
            raise Refused(message, error.status, {**error.details, "message": message}) from None
        for warning in receipt.get("warnings", ()):
            log.warning("the periodic task %s: %s", name, warning)


async def cancel_removed_tasks(session: Session, wanted: Declaration) -> None:
    """Cancel the schedules of the periodic tasks that the declaration lacks."""
    try:
        listed = await session.ask(CALLS.list_schedules(wanted.name, only_tasks=True))
        ids = [row["id"] for row in listed["data"] if row["cron"]]
    except Refused as error:
        if error.status != 400:
            raise
        # Before metadata version 10, the list has all delayed jobs too.
        ids, reader = [], scheduler.ScheduleReader(session, wanted.name)
        while (page := await reader.next_page()) is not None:
            ids += [one.id for one in page if one.cron and one.id.startswith(PERIODIC_PREFIX)]
    for schedule_id in ids:
        name = schedule_id.removeprefix(PERIODIC_PREFIX)
        if name not in wanted.periodic and await scheduler.cancel(session, wanted.name, schedule_id):
            log.warning("queue %s has cancelled the periodic task %s, which this code lacks", wanted.name, name)
