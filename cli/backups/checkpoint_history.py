"""Looks at all checkpoints of a backup: lists them, finds topics that only earlier ones have, and checks their age."""

import asyncio
import re
import shlex
import time
from collections.abc import AsyncIterator, Sequence
from typing import Any, Final
from uuid import UUID

from archive.checkpoints import Checkpoint, TopicCopy, checkpoint_numbers, read_checkpoint
from archive.completeness import is_complete, is_half_restored
from archive.histories import continues, is_of_same_formation
from archive.store import DamagedFileError, MissingFileError, NewerFormatError, Store, StoreError
from broker.steps import runs
from cli.backups.checkpoint_choice import existing_numbers
from cli.backups.checkpoint_texts import NAMED_MAX, checkpoint_facts, names_text, time_text, topic_size
from cli.backups.cluster_state import select_topics
from cli.backups.earlier_backups import check_formation, covers
from cli.backups.workers import WORKERS
from cli.terminal.failure import Failure
from cli.terminal.rendering import Column, Columns, count, duration, size

COLUMNS: Final[Columns[dict[str, Any]]] = (
    Column("CHECKPOINT", lambda row: row["checkpoint"]),
    Column("TIME", lambda row: row["time"]),
    Column("TOPICS", lambda row: len(row["topics"]) if "topics" in row else None, spare=1),
    Column("PARTITIONS", lambda row: row["partitions_count"], spare=2),
    Column("GROUPS", lambda row: row["groups_count"], spare=2),
    Column("SIZE", lambda row: size(row["size_bytes"]) if "size_bytes" in row else None),
    Column("COMPLETE", lambda row: "yes" if row.get("is_complete") else "no"),
    Column("CLUSTER", lambda row: row["cluster_id"], wide=True),
    Column("NOTE", lambda row: row["note"]),
)


async def read_checkpoints(store: Store, numbers: Sequence[int]) -> AsyncIterator[tuple[int, Checkpoint | StoreError]]:
    """Yield each number with its checkpoint, or with the error if that checkpoint is damaged or of a newer format.

    A missing checkpoint is skipped, because `--keep` may just have deleted it. Other errors of the store are raised.
    """

    async def read(number: int) -> Checkpoint | StoreError:
        try:
            return await read_checkpoint(store, number)
        except StoreError as error:
            return error

    for some in runs(numbers, WORKERS):
        for number, outcome in zip(some, await asyncio.gather(*map(read, some)), strict=True):
            if isinstance(outcome, Checkpoint | DamagedFileError | NewerFormatError):
                yield number, outcome
            elif not isinstance(outcome, MissingFileError):
                raise outcome


async def list_checkpoints(store: Store, pattern: re.Pattern[str] | None) -> list[dict[str, Any]]:
    """Return the rows of `kraft restore --list`, one for each checkpoint.

    With a pattern, each row describes only the matching topics, and checkpoints without such a topic are left out.
    """
    rows: list[dict[str, Any]] = []
    changes = _TopicChanges()
    previous = None
    async for number, whole in read_checkpoints(store, await existing_numbers(store)):
        if isinstance(whole, StoreError):
            rows.append({"checkpoint": number, "is_complete": False, "note": str(whole)})
            continue
        selected = select_topics(whole, pattern)
        new_names, gone_names = changes.add(whole, selected.topics)
        facts = checkpoint_facts(selected) | {
            "is_whole": whole.access is not None,
            "new_topics": new_names,
            "gone_topics": gone_names,
            "break": None if previous is None else _break_between(previous, whole),
        }
        previous = whole
        if pattern is None or selected.topics:
            rows.append(facts | {"note": _note(facts)})
    return rows


def _break_between(previous: Checkpoint, checkpoint: Checkpoint) -> str | None:
    """Say why `checkpoint` does not continue the checkpoint before it, or return None if it does."""
    if continues(checkpoint, previous):
        return None
    return "another history" if is_of_same_formation(checkpoint, previous) else "another cluster"


class _TopicChanges:
    """Finds the topics that appear and disappear from one checkpoint to the next.

    A checkpoint that was made with `--topics` says nothing about the topics that its pattern does not match.
    """

    def __init__(self) -> None:
        self._names = dict[UUID, str]()
        self._patterns: set[str] = set()
        """The patterns of the earlier checkpoints. A topic counts as new only if one of them would have matched it."""

    def add(self, checkpoint: Checkpoint, topics: Sequence[TopicCopy]) -> tuple[list[str], list[str]]:
        """Take the next checkpoint, and return the names of the new topics and of the topics that are gone."""
        pattern = ".*" if checkpoint.access is not None else checkpoint.pattern
        present = {topic.topic_id: topic.name for topic in topics}
        new_names = [
            name
            for topic_id, name in present.items()
            if topic_id not in self._names and any(re.fullmatch(earlier, name) for earlier in self._patterns)
        ]
        gone_names = []
        if pattern is not None:
            self._patterns.add(pattern)
            gone_ids = [key for key, name in self._names.items() if key not in present and re.fullmatch(pattern, name)]
            gone_names = [self._names.pop(topic_id) for topic_id in gone_ids]
        self._names |= present
        return sorted(new_names), sorted(gone_names)


def _note(facts: dict[str, Any]) -> str | None:
    notes = [] if facts["is_whole"] else [f"only {facts['pattern']}" if facts["pattern"] else "some topics"]
    if facts["break"]:
        notes.append(f"{facts['break']} from here on")
    for label, key in [("behind in", "stale_partitions"), ("gone:", "gone_topics"), ("new:", "new_topics")]:
        if facts[key]:
            notes.append(f"{label} {names_text(facts[key])}")
    if facts["has_earlier_groups"]:
        notes.append("earlier offsets of groups")
    return "; ".join(notes) or None


async def passed_over_lines(
    store: Store, chosen: Checkpoint, pattern: re.Pattern[str] | None, prefix: str
) -> list[str]:
    """Return a notice for each matching topic that only earlier checkpoints have, with the command that restores it.

    Topics are compared by id, because a producer may have created a deleted topic again, without its records.
    """
    lines = []
    failures = []
    try:
        async for line in _passed_over(store, chosen, pattern, prefix):
            lines.append(line)  # noqa: PERF401 - the lines before a failure count
    except StoreError as error:  # this is only advice, and the restore itself needs no earlier checkpoint
        failures.append(f"Earlier checkpoints may have further topics: {error}.")
    if len(lines) > NAMED_MAX:
        more = count(len(lines) - NAMED_MAX, "more such topic")
        lines[NAMED_MAX:] = [f"Earlier checkpoints have {more}: `kraft restore {shlex.quote(store.url)} --list`."]
    return lines + failures


async def _passed_over(
    store: Store, chosen: Checkpoint, pattern: re.Pattern[str] | None, prefix: str
) -> AsyncIterator[str]:
    known_ids = {topic.topic_id for topic in chosen.topics}
    chosen_names = {topic.name for topic in chosen.topics}
    earlier = [number for number in reversed(await checkpoint_numbers(store)) if number < chosen.number]
    async for number, checkpoint in read_checkpoints(store, earlier):
        if isinstance(checkpoint, StoreError):
            continue
        for topic in select_topics(checkpoint, pattern).topics:
            if topic.topic_id in known_ids or is_half_restored(topic) or not topic.has_records:
                continue
            known_ids.add(topic.topic_id)
            words = ["kraft", "restore", store.url, "--checkpoint", str(number), "--topics", exact_pattern(topic.name)]
            what = f"topic {topic.name} ({size(topic_size(topic))}), which checkpoint {chosen.number} lacks"
            if topic.name in chosen_names:
                words.append(f"--prefix={prefix}{number}-")
                what = f"an earlier topic named {topic.name} ({size(topic_size(topic))}), which was deleted"
            elif prefix:
                words.append(f"--prefix={prefix}")
            yield f"Checkpoint {number} has {what}: `{shlex.join(words)}` restores it."


def exact_pattern(topic_name: str) -> str:
    """Return the `--topics` pattern that matches only this topic. The dot is the only special character in a name."""
    return topic_name.replace(".", r"\.")


async def check_age(
    store: Store, pattern: re.Pattern[str] | None, age_ms_max: int, state: Checkpoint | None
) -> tuple[Checkpoint, int]:
    """Return the newest complete checkpoint of the whole cluster or of this pattern, and its age in milliseconds.

    Raises Failure if there is no such checkpoint, or if it is older than `age_ms_max`. If `state` is the present state
    of a cluster, only the checkpoints of that cluster's history count, and the newest must be of its formation.
    """
    wanted = None if pattern is None else pattern.pattern
    advice = f"`kraft restore {shlex.quote(store.url)} --list` shows all"
    numbers = await existing_numbers(store)
    async for number, whole in read_checkpoints(store, numbers[::-1]):
        if isinstance(whole, StoreError):
            continue
        if state is not None and number == numbers[-1] and whole.token is None:
            check_formation(store, whole, state)  # the next backup would be refused
        if not covers(whole, wanted) or (state is not None and not continues(state, whole)):
            continue
        checkpoint = select_topics(whole, pattern)
        if checkpoint.topics or pattern is None:
            if not is_complete(checkpoint):
                continue
            age_ms = max(0, time.time_ns() // 1_000_000 - checkpoint.created_ms)
            if age_ms <= age_ms_max:
                return checkpoint, age_ms
            when = f"{duration(age_ms)} old ({time_text(checkpoint.created_ms)})"
            raise Failure(f"checkpoint {number}, the newest complete one, is {when}; {advice}")
    scope = "the whole cluster" if wanted is None else f"--topics {wanted}"
    scope += "" if state is None else " in the history that this cluster continues"
    raise Failure(f"there is no complete checkpoint of {scope}; {advice}")
