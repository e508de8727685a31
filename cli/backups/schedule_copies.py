"""Adds the pending schedules to a backup's checkpoint, and restores them with their topics.

A backup reads the schedules after the groups' offsets and before the records. So a record that becomes due meanwhile is
among the schedules, among the records, or among both, and a restore loses none (D5).
"""

from typing import Final

from archive.checkpoints import Checkpoint, schedule_pages_of, with_schedule_pages
from archive.schedule_files import read_schedules, schedules_count_of
from archive.schedule_pages import decode_export, halves_of
from archive.schedules import SchedulePage
from archive.store import DamagedFileError, MissingFileError, Store
from cli.access.schedule_owners import warn_of_stranded_schedules
from cli.backups.workers import ATTEMPT_S, in_threads
from cli.client.http_client import HttpClient, RequestFailure
from cli.client.smaller_requests import is_too_large_for_proxy
from cli.terminal.failure import Failure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from cli.terminal.rendering import count

_REFUSALS: Final = frozenset({400, 404, 405, 413})


def with_schedules(client: HttpClient, checkpoint: Checkpoint) -> Checkpoint:
    """Return the checkpoint with the pending schedules of its topics. Raises Failure if they can't all be read."""
    api = client.api.using(attempt_s=ATTEMPT_S)
    topic_ids = {topic.topic_id for topic in checkpoint.topics}
    pages: list[SchedulePage] = []
    following: tuple[int, int] | None = (0, 0)
    while following is not None:
        try:
            content = api.export_schedules(shard=following[0], offset=following[1])
        except RequestFailure as failure:
            failure.message = f"the schedules can't be read: {failure.message}"
            raise
        part = decode_export(content, label=f"the response of {client.server}")
        pages += (page for page in part.pages if page.topic_id in topic_ids)
        following = part.following
    return with_schedule_pages(checkpoint, pages)


async def schedules_to_restore(
    store: Store, checkpoint: Checkpoint, *, is_wanted: bool | None, is_renamed: bool
) -> list[SchedulePage]:
    """Return the checkpoint's schedules, or none if they are not wanted. Raises Failure if a file of them is lost.

    A topic under another name gets them only on request, because its original may still run the same schedules.
    """
    if is_wanted is None and is_renamed and (pending_count := schedules_count_of(checkpoint)):
        left_out = count(pending_count, "pending schedule")
        current().notice(f"With --prefix, the restore leaves out {left_out}, unless you add --with-schedules.")
    if not (is_wanted or (is_wanted is None and not is_renamed)):
        return []
    try:
        return await read_schedules(store, checkpoint)
    except (DamagedFileError, MissingFileError) as error:
        raise Failure(
            f"the schedules of checkpoint {checkpoint.number} can't be restored: {error}. Choose another checkpoint "
            "with --list and --checkpoint, or add --without-schedules"
        ) from None


def note_revived_schedules(own: Checkpoint) -> None:
    """Warn that a take-over brings back schedules. `own` has only the topics that the cluster has already."""
    if pages := schedule_pages_of(own):
        current().notice(
            f"The checkpoint has {count(sum(page.count for page in pages), 'schedule')} of topics that this cluster "
            "has already. Those that it has delivered or cancelled since will write their records again, unless you "
            "add --without-schedules."
        )


async def restore_schedules(client: HttpClient, checkpoint: Checkpoint, prefix: str = "") -> list[str]:
    """Add the checkpoint's schedules to their topics, and return a message for each topic that refuses some.

    Call it while the topics are read-only. Nothing is delivered then, so a second run finds the same ids in use.
    """
    names = {topic.topic_id: prefix + topic.name for topic in checkpoint.topics}
    refused: list[tuple[str, int, str]] = []

    def send(own: HttpClient, page: SchedulePage) -> None:
        try:
            own.api.using(patient=True).restore_schedules(names[page.topic_id], page.packed)
        except RequestFailure as failure:
            if is_too_large_for_proxy(failure) and page.count > 1:
                for half in halves_of(page):
                    send(own, half)
            elif failure.status in _REFUSALS:
                refused.append((names[page.topic_id], page.count, failure.message))
            else:
                raise

    await in_threads(client, schedule_pages_of(checkpoint), send)
    if schedule_pages_of(checkpoint):
        warn_of_stranded_schedules(client)
    reasons = {name: message for name, _, message in sorted(refused)}
    problems = []
    for name, message in reasons.items():
        refused_count = sum(schedules_count for topic_name, schedules_count, _ in refused if topic_name == name)
        problems.append(printable(f"{count(refused_count, 'schedule')} of topic {name}: {message}"))
    return problems
