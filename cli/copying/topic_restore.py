"""Restores topics under new ids: check all of them, create them read-only, write their records, and open them.

A topic that is being restored names its checkpoint in `mirror.source`. That is the only state: a later run knows its
own topics by it, and refuses every other topic of such a name.
"""

import contextlib
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from archive.checkpoints import Checkpoint, TopicCopy, is_adoptable
from archive.partition_files import PartitionFiles
from archive.store import Store
from cli.client.cluster_partitions import list_topics
from cli.client.http_client import HttpClient, RequestFailure
from cli.copying.checkpoint_texts import lines_text, names_text, size_of, time_text
from cli.copying.partition_restore import PartitionRestore
from cli.copying.partition_routes import PartitionRoutes
from cli.copying.stored_records import CurrentCopies, committed_batches, read_manifest_of, read_pieces
from cli.copying.workers import CopyProgress, in_threads, run_jobs, run_requests
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from kraft_log.api_types import AlteredConfig, NewTopic
from metadata.topic_configs import MIRROR_SOURCE
from wire.identifiers import uuid_to_text

STORE_SETTINGS: Final = ("remote.", "local.retention.", "log.remote.", "log.local.retention.")
"""The beginnings of the keys of tiered storage, which the cluster of a restore may lack."""


@dataclass(frozen=True, kw_only=True)
class TopicChoices:
    """What the command's options change."""

    prefix: str
    configs: Mapping[str, str]
    replication_factor: int | None
    allows_expiry: bool


@dataclass(kw_only=True)
class _Topic:
    copy: TopicCopy
    name: str
    source: str
    configs: dict[str, str]
    topic_id: str | None = None
    """None until it exists."""
    is_open: bool = False


def end_of(client: HttpClient, name: str, partition: int) -> int:
    """The next offset of a partition; -1 if there is no such partition."""
    try:
        return client.api.list_partition_offsets(name, partition)["latest_offset"]
    except RequestFailure as failure:
        if failure.status == 404:
            return -1
        raise


class TopicRestore:
    """Call `check`, `write_records` and `open`, in this order."""

    def __init__(
        self, client: HttpClient, store: Store, checkpoint: Checkpoint, choices: TopicChoices, *, mark: str = ""
    ) -> None:
        """`mark` is put before the `mirror.source` of each topic."""
        self._mark = mark
        self._client = client
        self._store = store
        self._checkpoint = checkpoint
        self._choices = choices
        self._topics = [
            _Topic(
                copy=copy,
                name=choices.prefix + copy.name,
                source=self._mirror_source(copy),
                configs={**copy.retention, **copy.configs, **choices.configs},
            )
            for copy in checkpoint.topics
        ]

    def _mirror_source(self, copy: TopicCopy) -> str:
        """In a cluster's store an uncompacted topic has one history, so a later checkpoint continues its restore."""
        checkpoint = self._checkpoint
        if checkpoint.token is not None and (is_adoptable(copy) or not copy.has_records):
            return f"{self._mark}store:{uuid_to_text(copy.topic_id)}"
        return f"{self._source_of(copy)}{checkpoint.number}:{checkpoint.created_ms}"

    def _source_of(self, copy: TopicCopy) -> str:
        return f"{self._mark}{self._checkpoint.cluster_id}:{uuid_to_text(copy.topic_id)}:checkpoint:"

    @property
    def is_opening(self) -> bool:
        """Whether an earlier run had done everything but open the last topics."""
        return any(topic.is_open for topic in self._topics)

    # ---- before any change

    async def check(self) -> None:
        """Raise Failure if a topic can't be restored as asked."""
        self._find_existing()
        new = [topic for topic in self._topics if topic.topic_id is None]
        await in_threads(self._client, new, self._validate)
        if plain := [topic.name for topic in new if topic.copy.configs.keys() - topic.configs.keys()]:
            current().notice(
                f"This cluster refuses the tiered storage of {names_text(plain)}: those settings are left out."
            )
        if not self._choices.allows_expiry and "retention.ms" not in self._choices.configs:
            await self._check_retention(new)

    def _find_existing(self) -> None:
        ids = {row["topic_name"]: row["topic_id"] for row in list_topics(self._client, internal=True)}
        others = []
        for topic in self._topics:
            topic.topic_id = ids.get(topic.name)
            if topic.topic_id is None:
                continue
            source = self._client.api.get_topic_config(topic.name, MIRROR_SOURCE)["value"] or ""
            if source != topic.source and source.startswith(start := self._source_of(topic.copy)):
                number = source.removeprefix(start).partition(":")[0]
                raise Failure(
                    f"topic {topic.name} is being restored from another checkpoint: go on with --checkpoint {number} "
                    "and the URL of that restore, or delete the topic",
                    ExitCode.CONFLICT,
                )
            if source != topic.source:
                others.append(topic)
        if others and not self._were_opened(others):
            names = [topic.name for topic in others]
            existing = f"topic {names[0]} exists" if len(names) == 1 else f"topics {names_text(names)} exist"
            advice = "--prefix gives other names, --topics selects topics"
            if self._mark:  # a take-over has neither option
                advice = f"give up the records here with `kraft topic delete {' '.join(names)}`, and run this again"
            raise Failure(f"{existing} already, and nothing was changed: {advice}", ExitCode.CONFLICT)
        for topic in others:
            topic.is_open = True

    def _were_opened(self, others: Sequence[_Topic]) -> bool:
        """Whether a run was cut short in `open`, which goes in order and begins when all records are written."""
        topics = self._topics
        if len(others) == len(topics) or others != topics[: len(others)] or any(one.topic_id is None for one in topics):
            return False
        return all(
            end_of(self._client, topic.name, index) >= copy.end_offset
            for topic in topics
            for index, copy in enumerate(topic.copy.partitions)
        )

    def _validate(self, client: HttpClient, topic: _Topic) -> None:
        try:
            client.api.using(repeatable=True).create_topic(self._creation(topic) | {"validate_only": True})
        except RequestFailure as failure:
            tiered = [
                key for key in topic.configs if key.startswith(STORE_SETTINGS) and key not in self._choices.configs
            ]
            if failure.status != 400:
                raise
            if not tiered:
                raise Failure(
                    f"topic {topic.name} can't be created: {failure.message}{failure.replicas_hint}"
                ) from None
            for key in tiered:
                del topic.configs[key]
            self._validate(client, topic)

    def _creation(self, topic: _Topic) -> NewTopic:
        configs = topic.configs | {MIRROR_SOURCE: topic.source}
        return {
            "topic_name": topic.name,
            "partitions_count": len(topic.copy.partitions),
            "replication_factor": self._choices.replication_factor or topic.copy.replication_factor,
            "configs": [{"name": name, "value": value} for name, value in configs.items()],
        }

    async def _check_retention(self, topics: Sequence[_Topic]) -> None:
        """Refuse topics that begin with an expired batch: retention deletes only from the start."""
        now_ms = time.time_ns() // 1_000_000
        expired: dict[str, str] = {}

        async def check(job: tuple[_Topic, int]) -> None:
            topic, index = job
            retention_ms = int(topic.configs["retention.ms"])
            if topic.name not in expired and retention_ms >= 0 and "delete" in topic.configs["cleanup.policy"]:
                first_ms = await self._first_time(topic.copy, index)
                if 0 <= first_ms < now_ms - retention_ms:
                    expired[topic.name] = f"retention.ms={retention_ms}, and it has records of {time_text(first_ms)}"

        await run_jobs(((topic, index) for topic in topics for index in range(len(topic.copy.partitions))), check)
        if expired:
            heading = (
                "retention would delete restored records, and nothing was changed: keep them with -c retention.ms=-1 "
                "or another time, or accept it with --allow-expiry"
            )
            raise Failure(
                lines_text(heading, [f"{name}: {expired[name]}" for name in sorted(expired)]), ExitCode.CONFLICT
            )

    async def _first_time(self, topic: TopicCopy, partition: int) -> int:
        """The time of the partition's first batch; -1 without one."""
        copy, files = topic.partitions[partition], PartitionFiles(self._store, topic.topic_id, partition)
        if copy.manifest is not None:
            pieces = read_pieces(files, await read_manifest_of(files, copy), copy.start_offset, blocks_max=1)
            async with contextlib.aclosing(pieces):
                async for piece in pieces:
                    for batch in committed_batches(piece, copy.start_offset, copy.end_offset):
                        return batch.max_timestamp
        return -1

    # ---- changes

    async def write_records(self) -> list[str]:
        """Create the topics that do not exist yet, and write what their partitions lack; returns what was left out."""
        await in_threads(self._client, [topic for topic in self._topics if topic.topic_id is None], self._create)
        partitions = [(topic, index) for topic in self._topics for index in range(len(topic.copy.partitions))]
        progress = CopyProgress("Restored", len(partitions), total_bytes=size_of(self._checkpoint))

        current_copies = CurrentCopies(self._store, self._checkpoint)

        async def write(client: HttpClient, job: tuple[_Topic, int]) -> None:
            topic, index = job
            files, name = PartitionFiles(self._store, topic.copy.topic_id, index), f"{topic.name}-{index}"
            routes = PartitionRoutes(client, topic_name=topic.name, topic_id=str(topic.topic_id), partition=index)
            await current_copies.read(
                files,
                topic.copy.partitions[index],
                lambda copy: PartitionRestore(files, copy, routes, name=name).run(progress),
            )
            progress.add(partitions=1)

        with progress.line:
            await run_requests(self._client, partitions, write)
        return progress.warnings

    def _create(self, client: HttpClient, topic: _Topic) -> None:
        topic.topic_id = client.api.create_topic(self._creation(topic))["topic_id"]

    def open(self) -> None:
        """Let clients write. A retention that the topic had from its cluster goes, if this cluster has the same."""
        for topic in self._topics:
            if not topic.is_open:
                inherited = topic.copy.retention.keys() - topic.copy.configs.keys() - self._choices.configs.keys()
                needless = [
                    row["name"]
                    for row in self._client.api.list_topic_configs(topic.name)["data"]
                    if row["name"] in inherited and [one["value"] for one in row["synonyms"][:2]] == [row["value"]] * 2
                ]
                changes: list[AlteredConfig] = [
                    {"name": name, "operation": "DELETE"} for name in (MIRROR_SOURCE, *needless)
                ]
                self._client.api.using(patient=True).update_topic_config_batch(topic.name, {"data": changes})
