"""Reads what the checkpoints at a URL mean for the next backup: whose they are, and which copies it can continue."""

import contextlib
import shlex
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Final
from uuid import UUID

import click

from archive.checkpoints import Checkpoint, TopicCopy, checkpoint_numbers, decode_checkpoint, read_checkpoint
from archive.histories import continues, is_of_same_formation
from archive.store import DamagedFileError, MissingFileError, Store, StoreError
from cli.backups.cluster_state import read_cluster_state
from cli.client.http_client import HttpClient
from cli.terminal.failure import ExitCode, Failure

UNFINISHED: Final = "unfinished"
"""The file in which a running backup saves its progress, in the format of a checkpoint."""


@dataclass
class EarlierBackups:
    """What a new backup takes from the checkpoints that its store has already."""

    copies: dict[UUID, TopicCopy] = field(default_factory=dict)
    """The copy to continue for each topic, by topic id."""
    own_numbers: dict[UUID, int] = field(default_factory=dict)
    """The number of the newest checkpoint of this cluster's history that has the topic, by topic id."""
    bases: set[int] = field(default_factory=set)
    """The numbers of the checkpoints whose files the new checkpoint may use."""
    abandoned_numbers: set[int] = field(default_factory=set)
    """The `Checkpoint.abandoned_numbers` that earlier backups of this history have found."""
    is_resumed: bool = False
    """Whether `copies` has the progress of an interrupted backup, which must not be thrown away for its age."""


def covers(checkpoint: Checkpoint, pattern: str | None) -> bool:
    """Whether the checkpoint was made of the whole cluster, or with exactly this `--topics` pattern.

    Such a checkpoint has every topic that a backup with `pattern` would have included at that time.
    """
    return checkpoint.access is not None or (pattern is not None and checkpoint.pattern == pattern)


async def read_earlier_backups(
    store: Store, numbers: list[int], state: Checkpoint, *, takes_over: bool
) -> EarlierBackups:
    """Find the latest copy of each topic of `state`. The progress of an interrupted backup counts as the latest.

    Raises Failure if the store is a cluster's own. Without `takes_over`, it also does if the newest checkpoint is of
    another cluster (R8).
    """
    wanted = {topic.topic_id for topic in state.topics}
    found = EarlierBackups()
    other_copies: dict[UUID, tuple[TopicCopy, int]] = {}
    if (unfinished := await _read_unfinished(store, state.number)) is not None:
        if not numbers and not takes_over:
            check_formation(store, unfinished, state)
        if continues(state, unfinished):
            found.copies = {topic.topic_id: topic for topic in unfinished.topics if topic.topic_id in wanted}
            found.abandoned_numbers.update(unfinished.abandoned_numbers)
            found.is_resumed = True
    async for checkpoint in _newest_first(store, numbers, state, takes_over=takes_over):
        number = checkpoint.number
        topics = [topic for topic in checkpoint.topics if topic.topic_id in wanted]
        if number in found.abandoned_numbers or not continues(state, checkpoint):
            other_copies = {topic.topic_id: (topic, number) for topic in topics} | other_copies
            continue
        found.abandoned_numbers.update(checkpoint.abandoned_numbers)
        for topic in topics:
            found.copies.setdefault(topic.topic_id, topic)
            found.own_numbers.setdefault(topic.topic_id, number)
        # Checkpoints of other topics may lie in between, so the search goes back to a checkpoint that covers these
        # topics. A topic that is missing there was created later.
        if len(found.own_numbers) == len(wanted) or covers(checkpoint, state.pattern):
            break
    found.abandoned_numbers.intersection_update(numbers)
    found.bases.update(found.own_numbers.values())
    # A copy from another history is better than none. After a recovery most logs still have the last batch of such a
    # copy, and no copy is continued from a log that lacks it (R2).
    for topic_id in other_copies.keys() - found.copies.keys():
        found.copies[topic_id], number = other_copies[topic_id]
        found.bases.add(number)
    return found


async def _read_unfinished(store: Store, number: int) -> Checkpoint | None:
    with contextlib.suppress(DamagedFileError, MissingFileError):
        unfinished = decode_checkpoint(await store.read(UNFINISHED), label=f"{UNFINISHED} in {store.url}")
        return unfinished if unfinished.number == number else None
    return None


async def _newest_first(
    store: Store, numbers: list[int], state: Checkpoint, *, takes_over: bool
) -> AsyncIterator[Checkpoint]:
    """Yield the readable checkpoints, after checking that the cluster of `state` may add one."""
    is_newest = True
    for number in reversed(numbers):
        try:
            checkpoint = await read_checkpoint(store, number)
        except MissingFileError:
            continue  # the `--keep` of another backup has just deleted it
        except DamagedFileError as error:
            # Only the newest checkpoint shows whose store this is, so it can't be skipped.
            if is_newest:
                raise Failure(f"{error}; move that file away, or back up to another URL") from None
            continue
        _check_is_backup(store, checkpoint, state)
        if is_newest and not takes_over:
            check_formation(store, checkpoint, state)
        is_newest = False
        yield checkpoint


def _check_is_backup(store: Store, checkpoint: Checkpoint, state: Checkpoint) -> None:
    if checkpoint.token is not None:
        owner = "this cluster" if is_of_same_formation(state, checkpoint) else f"cluster {checkpoint.cluster_id}"
        raise Failure(
            f"{store.url} is the remote storage of {owner}, which deletes old files there: back up to another URL",
            ExitCode.CONFLICT,
        )


def check_formation(store: Store, checkpoint: Checkpoint, state: Checkpoint) -> None:
    """Raise Failure, with advice, if another cluster than that of `state` has written the store's checkpoint."""
    if is_of_same_formation(state, checkpoint):
        return
    other = f"cluster {checkpoint.cluster_id}, and this is {state.cluster_id}"
    if checkpoint.cluster_id == state.cluster_id:
        other = "another cluster, which has this cluster's id but was formed separately"
    raise Failure(
        f"{store.url} has a backup of {other}\n"
        f"kraft: If this cluster replaces that one, restore first: `{shlex.join(['kraft', 'restore', store.url])}`. "
        f"Once it is restored, `{_take_over_command(store, state.pattern)}` lets the backups continue.\n"
        "kraft: Otherwise start a new backup at another URL.",
        ExitCode.CONFLICT,
    )


def _take_over_command(store: Store, pattern: str | None) -> str:
    return shlex.join(
        ["kraft", "backup", store.url, *(() if pattern is None else ("--topics", pattern)), "--take-over"]
    )


async def note_how_backups_go_on(client: HttpClient, store: Store, restored: Checkpoint) -> None:
    """After the restore of a whole backup, name the command that the cluster needs before it may back up there."""
    if restored.access is None or restored.token is not None:
        return
    with contextlib.suppress(Failure, StoreError):  # the restore has succeeded, and a refused backup gives this advice
        newest = await read_checkpoint(store, max(await checkpoint_numbers(store), default=restored.number))
        if not is_of_same_formation(read_cluster_state(client, is_whole=False), newest):
            # This is printed even with --quiet, because the backups stop if the operator does not act.
            click.echo(
                f"If this cluster replaces the one that was backed up, run `{_take_over_command(store, None)}` once. "
                "Until then, its backups to that URL are refused.",
                err=True,
            )
