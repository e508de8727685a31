"""Restores topics under new ids: checks them all, creates them read-only, writes their records, makes them writable.

A topic that is being restored names its checkpoint in the setting `mirror.source`. That is the restore's only state. A
later run recognizes its own topics by this setting, and refuses any other topic that has the name of a topic to
restore.
"""

import contextlib
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from archive.checkpoints import Checkpoint, TopicCopy, checkpoint_numbers, is_adoptable
from archive.partition_files import PartitionFiles
from archive.store import DamagedFileError, MissingFileError, Store
from cli.backups.archived_records import CurrentCopies, committed_batches, read_manifest_of, read_pieces
from cli.backups.checkpoint_texts import lines_text, names_text, size_of, time_text
from cli.backups.partition_restore import PartitionRestore
from cli.backups.partition_routes import PartitionRoutes
from cli.backups.workers import CopyProgress, in_threads, run_jobs, run_requests
from cli.changes.configs import opening_changes
from cli.changes.questions import ask_or_warn, name_cluster
from cli.client.cluster_partitions import in_service, list_brokers, list_topics
from cli.client.concurrent_requests import ask_each
from cli.client.http_client import HttpClient, RequestFailure
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from kraft_log.api_types import NewTopic
from metadata.retention_changes import begins_compaction, compacted_letters_text, counted
from metadata.topic_configs import (
    DELETION_PROTECTION,
    MIRROR_SOURCE,
    RETENTION_WAITS,
    TAKES_DEAD_LETTERS,
    is_protected,
    retention_of,
    waiting_flag,
)
from wire.identifiers import uuid_to_text

STORE_SETTINGS: Final = ("remote.", "local.retention.", "log.remote.", "log.local.retention.")
"""The prefixes of the settings for tiered storage. The cluster that is restored into may have no store."""
CREATES_TOPICS: Final = "auto.create.topics.enable"


@dataclass(frozen=True, kw_only=True)
class TopicChoices:
    """The options of `kraft restore` that change how topics are restored."""

    prefix: str
    configs: Mapping[str, str]
    replication_factor: int | None
    allows_expiry: bool


@dataclass(kw_only=True)
class _Topic:
    copy: TopicCopy
    name: str
    source: str
    """The value of `mirror.source` that the topic has while it is being restored."""
    configs: dict[str, str]
    topic_id: str | None = None
    """The id of the restored topic in the cluster, or None until that topic exists."""
    is_open: bool = False
    """Whether an earlier run has already made the topic writable."""


def end_of(client: HttpClient, name: str, partition: int) -> int:
    """Return the latest offset of a partition in the cluster, or -1 if there is no such partition."""
    try:
        return client.api.list_partition_offsets(name, partition)["latest_offset"]
    except RequestFailure as failure:
        if failure.status == 404:
            return -1
        raise


def _recreated_advice(client: HttpClient) -> str:
    """Return a sentence that names the clients which create missing topics in this cluster, and what to do."""
    creators = "a task's enqueue does that by itself"
    with contextlib.suppress(Failure):  # the user may lack the permission to see the brokers' settings
        broker_ids = [broker["broker_id"] for broker in list_brokers(client) if in_service(broker)]
        if any(client.api.get_broker_config(at, CREATES_TOPICS)["value"] == "true" for at in broker_ids):
            creators += f", and so does a Kafka client because of {CREATES_TOPICS}=true"
    return (
        f"If a deleted topic is back, a client has recreated it ({creators}): stop its clients, and save its new "
        'records and schedules before you delete it again, as "A deleted topic" in docs/operate/undo.md shows'
    )


def confirm_compaction(client: HttpClient, copies: Sequence[TopicCopy], choices: TopicChoices) -> None:
    """Ask or warn if the chosen settings let compaction delete restored records. Raise Failure for a no."""
    compacted = {choices.prefix + copy.name: copy for copy in copies if _becomes_compacted(copy, choices)}

    def find_losses() -> Iterator[str]:
        parts = [part for copy in compacted.values() if copy.has_records for part in copy.partitions]
        if record_count := sum(part.end_offset - part.start_offset for part in parts):
            yield (
                f"cleanup.policy={choices.configs['cleanup.policy']} compacts topics that were not compacted in the "
                f"backup: {names_text(list(compacted))}. Of about {counted(record_count, 'record')}, compaction will "
                "keep only the last of each key, and none without a key."
            )
        for name, copy in compacted.items():
            if copy.configs.get(TAKES_DEAD_LETTERS) == "true":
                yield f"Then {compacted_letters_text(name)}."

    if compacted:
        ask_or_warn(name_cluster(client), "Restore with these settings", list(find_losses()))


def _configs_of(copy: TopicCopy, choices: TopicChoices) -> dict[str, str]:
    """Return the settings with which a topic is created. They include the defaults that it had in its old cluster."""
    own = {**copy.configs, **choices.configs}
    return {**copy.retention, **waiting_flag(own, copy.retention["retention.ms"]), **own}


def _becomes_compacted(copy: TopicCopy, choices: TopicChoices) -> bool:
    old = retention_of(copy.configs, copy.retention)
    return begins_compaction(old, retention_of(choices.configs, old))


class TopicRestore:
    """Restores the topics of a checkpoint. Call `check`, `write_records` and `open`, in this order."""

    def __init__(
        self, client: HttpClient, store: Store, checkpoint: Checkpoint, choices: TopicChoices, *, mark: str = ""
    ) -> None:
        """`mark` is a prefix for the `mirror.source` of each topic, by which a take-over recognizes its topics."""
        self._mark = mark
        self._client = client
        self._store = store
        self._checkpoint = checkpoint
        self._choices = choices
        self.prefix = choices.prefix
        self.damaged: dict[str, str] = {}
        """The first error of each topic in whose copy `write_records` has found damage, by its name in the checkpoint.

        Such a topic has its records up to the damage, and stays read-only.
        """
        self._topics = [
            _Topic(
                copy=copy,
                name=choices.prefix + copy.name,
                source=self._mirror_source(copy),
                configs=_configs_of(copy, choices),
            )
            for copy in checkpoint.topics
        ]

    def _mirror_source(self, copy: TopicCopy) -> str:
        """Return the value of `mirror.source` by which a later run recognizes this topic as its own.

        The value normally names the checkpoint. For an uncompacted topic in a cluster's store it names only the topic.
        Such a topic has the same history in all checkpoints, so its restore can continue from a later checkpoint.
        """
        checkpoint = self._checkpoint
        if checkpoint.token is not None and (is_adoptable(copy) or not copy.has_records):
            return f"{self._mark}store:{uuid_to_text(copy.topic_id)}"
        return f"{self._source_of(copy)}{checkpoint.number}:{checkpoint.created_ms}"

    def _source_of(self, copy: TopicCopy) -> str:
        return f"{self._mark}{self._checkpoint.cluster_id}:{uuid_to_text(copy.topic_id)}:checkpoint:"

    @property
    def is_opening(self) -> bool:
        """Whether an earlier run was interrupted in `open`, so that all records are already written."""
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
        """Note the topics that an earlier run has created. Raises Failure if another topic has one of the names."""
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
                    f"topic {topic.name} is being restored from another checkpoint: resume with --checkpoint {number} "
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
                advice = f"discard the records here with `kraft topic delete {' '.join(names)}`, and run this again"
            if any(topic.topic_id != uuid_to_text(topic.copy.topic_id) for topic in others) and not self.prefix:
                advice += f". {_recreated_advice(self._client)}"
            raise Failure(f"{existing} already, and nothing was changed: {advice}", ExitCode.CONFLICT)
        for topic in others:
            topic.is_open = True

    def _were_opened(self, others: Sequence[_Topic]) -> bool:
        """Whether `others`, the existing topics without this restore's mark, were made writable by an interrupted run.

        `open` begins when all records are written, and goes through the topics in order. So `others` must be the first
        topics but not all of them, and every partition must be complete.
        """
        topics = self._topics
        if (
            len(others) == len(topics)
            or others != topics[: len(others)]
            or any(topic.topic_id is None for topic in topics)
        ):
            return False
        ends = {(topic.name, at): copy.end_offset for topic in topics for at, copy in enumerate(topic.copy.partitions)}
        return all(ask_each(self._client, lambda key: end_of(self._client, *key) >= ends[key], ends))

    def _validate(self, client: HttpClient, topic: _Topic) -> None:
        """Check that the cluster would create the topic. If not, try again without the tiered storage settings."""
        try:
            client.api.using(repeatable=True).create_topic(self._creation(topic, validate_only=True))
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

    def _creation(self, topic: _Topic, *, validate_only: bool = False) -> NewTopic:
        """Return the request that creates the topic. A protection is only validated, because `open` sets it.

        Until then the operator must be able to delete the topic of a restore that has failed.
        """
        configs = topic.configs | {MIRROR_SOURCE: topic.source}
        if not validate_only or configs.get(DELETION_PROTECTION, "").lower() == "false":
            configs.pop(DELETION_PROTECTION, None)
        return {
            "topic_name": topic.name,
            "partitions_count": len(topic.copy.partitions),
            "replication_factor": self._choices.replication_factor or topic.copy.replication_factor,
            "configs": [{"name": name, "value": value} for name, value in configs.items()],
            "validate_only": validate_only,
        }

    async def _check_retention(self, topics: Sequence[_Topic]) -> None:
        """Raise Failure if retention would delete restored records at once.

        Only the first batch of each partition is checked, because retention deletes only from the start of a log.
        """
        now_ms = time.time_ns() // 1_000_000
        expired: dict[str, str] = {}

        async def check(job: tuple[_Topic, int]) -> None:
            topic, index = job
            if topic.configs.get(RETENTION_WAITS) == "true":
                return  # the records' age counts from the restore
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
        """Return the highest timestamp in the first committed batch of a partition's copy, or -1 if it has none."""
        copy = topic.partitions[partition]
        files = PartitionFiles(self._store, topic.topic_id, partition)
        if copy.manifest is not None:
            pieces = read_pieces(files, await read_manifest_of(files, copy), copy.start_offset, blocks_max=1)
            with contextlib.suppress(DamagedFileError):  # `write_records` reports it
                async with contextlib.aclosing(pieces):
                    async for piece in pieces:
                        for batch in committed_batches(piece, copy.start_offset, copy.end_offset):
                            return batch.max_timestamp
        return -1

    # ---- changes

    async def write_records(self) -> list[str]:
        """Create the missing topics, and write the records that they lack. Returns the warnings about bad batches."""
        await in_threads(self._client, [topic for topic in self._topics if topic.topic_id is None], self._create)
        partitions = [(topic, index) for topic in self._topics for index in range(len(topic.copy.partitions))]
        progress = CopyProgress("Restored", len(partitions), total_bytes=size_of(self._checkpoint))

        current_copies = CurrentCopies(self._store, self._checkpoint)

        async def write(client: HttpClient, job: tuple[_Topic, int]) -> None:
            topic, index = job
            files = PartitionFiles(self._store, topic.copy.topic_id, index)
            name = f"{topic.name}-{index}"
            routes = PartitionRoutes(client, topic_name=topic.name, topic_id=str(topic.topic_id), partition=index)
            try:
                await current_copies.read(
                    files,
                    topic.copy.partitions[index],
                    lambda copy: PartitionRestore(files, copy, routes, name=name).run(progress),
                )
            except (DamagedFileError, MissingFileError) as error:
                # A take-over has left its damaged topics out before. The files of a deleted checkpoint are no damage.
                if self._mark or self._checkpoint.number not in await checkpoint_numbers(self._store):
                    raise
                self.damaged.setdefault(topic.copy.name, str(error))
            progress.add(partitions=1)

        with progress.line:
            await run_requests(self._client, partitions, write)
        return progress.warnings

    def _create(self, client: HttpClient, topic: _Topic) -> None:
        try:
            created = client.api.using(repeatable=True).create_topic(self._creation(topic))
        except RequestFailure as failure:
            if not failure.document.get("topic_exists"):
                raise
            # An earlier copy of this request may have created it. The topic then has the mark of this restore.
            created = client.api.get_topic(topic.name)
            if created.get("mirror_source") != topic.source:
                failure.message += f". {_recreated_advice(client)}"
                raise
        topic.topic_id = created["topic_id"]

    def open(self) -> None:
        """Make the restored topics writable, by deleting their `mirror.source`.

        A topic was created with the retention settings that applied in its old cluster, even if they were only defaults
        there. Each such setting is deleted too if this cluster's brokers have the same value.
        """
        for topic in self._topics:
            if not topic.is_open and topic.copy.name not in self.damaged:
                inherited = topic.copy.retention.keys() - topic.copy.configs.keys() - self._choices.configs.keys()
                needless = [
                    row["name"]
                    for row in self._client.api.list_topic_configs(topic.name)["data"]
                    if row["name"] in inherited
                    and [synonym["value"] for synonym in row["synonyms"][:2]] == [row["value"]] * 2
                ]
                is_flag_own = RETENTION_WAITS in topic.copy.configs or RETENTION_WAITS in self._choices.configs
                if "retention.ms" in needless and RETENTION_WAITS in topic.configs and not is_flag_own:
                    needless.append(RETENTION_WAITS)
                changes = opening_changes(is_protected=is_protected(topic.configs))
                changes += [{"name": name, "operation": "DELETE"} for name in needless]
                self._client.api.using(patient=True).update_topic_config_batch(topic.name, {"data": changes})
