"""The node's side of `kraft restore --take-over`, by which this cluster becomes the owner of a store.

There are two steps. `adopt` notes in the metadata where the store has each partition's records, without copying them.
`complete` writes the checkpoint again with a token that marks it as this cluster's. Nothing in the store changes before
that second step.

Each step names a checkpoint, is refused if the store has got a newer checkpoint meanwhile, and can be repeated.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from msgspec.structs import replace

from archive.checkpoints import Checkpoint, TopicCopy, checkpoint_numbers, is_adoptable, read_checkpoint
from archive.store import DamagedFileError
from broker import steps
from broker.backups.cluster_state import history_of
from broker.errors import StoreConflictError
from broker.remote.adoption import adoption_of
from broker.remote.checkpoints import announce, publish
from broker.remote.context import COMMIT_TIMEOUT_S, RemoteContext
from broker.remote.own_copies import find_swept_records, repair_own_copies
from broker.remote.ownership import Ownership
from metadata.bounds import MAX_CHANGES_PER_COMMAND
from metadata.image import Image, Topic
from metadata.remote.remote_state import CheckpointToken
from metadata.remote.topic_rules import (
    CLEANUP_POLICY,
    DAMAGED_SOURCE,
    STORAGE_ENABLE,
    TAKE_OVER_MARK,
    has_remote_storage,
)
from metadata.requests import AlterConfigsRequest, ConfigChange, CreatePartitionsRequest, CreateTopicRequest
from metadata.topic_configs import MIRROR_SOURCE, in_force, waiting_flag
from wire.errors import RefusedError

PRODUCER_ID_STEP: Final = 2**32
"""How many producer ids a take-over skips, so that no id is given out twice.

Producers of the former cluster may still run, including producers that got their id after the checkpoint.
"""
TOPICS_AT_ONCE: Final = 8
FORMER_CLUSTERS_MAX: Final = 16
RETENTION_LIMITS: Final = ("retention.ms", "retention.bytes")


class TopicChoices(NamedTuple):
    """The replication factor and the settings that the operator has chosen for the topics that a take-over creates."""

    replication_factor: int | None
    configs: Mapping[str, str]


class TakeOverPlan(NamedTuple):
    """The arguments that both steps of a take-over get from the command."""

    token: CheckpointToken
    """The number and the token of the checkpoint that the cluster takes over."""
    newest_number: int
    """The number of the store's newest checkpoint when the command looked.

    It is above `token.number` if the operator has chosen an earlier checkpoint.
    """
    is_after_rehearsal: bool
    """Whether the cluster keeps its topics as they are, and takes nothing from the checkpoint."""


def marked_topics(image: Image, mark: str) -> list[str]:
    """Return the names of the topics whose `mirror.source` begins with `mark`.

    A take-over leaves topics read-only in this way, with the mark `TAKE_OVER_MARK` or `DAMAGED_SOURCE`.
    """
    return sorted(
        topic.name for topic in image.topics.values() if topic.configs.get(MIRROR_SOURCE, "").startswith(mark)
    )


def _left_in_store(copy: TopicCopy, name: str) -> TopicCopy:
    """Turn a compacted topic with a damaged copy into a read-only topic `name` whose records all stay in the store.

    That way the sweep deletes none of its files, and an operator can still repair them or read what is intact.
    """
    kept = {CLEANUP_POLICY: "delete", **dict.fromkeys(RETENTION_LIMITS, "-1")}
    configs = {**kept, MIRROR_SOURCE: DAMAGED_SOURCE}
    return replace(copy, name=name, retention={**copy.retention, **kept}, configs=configs)


class TakeOver:
    """Runs the steps of one take-over. All methods raise StoreError, RefusedError and OutcomeUnknownError."""

    def __init__(self, context: RemoteContext, ownership: Ownership, plan: TakeOverPlan) -> None:
        self._context = context
        self._ownership = ownership
        self._plan = plan

    async def _checkpoint(self) -> Checkpoint | None:
        """Return the plan's checkpoint, or raise StoreConflictError if the store does not match the plan.

        Return None if an interrupted run of the command has already made this cluster the owner.
        """
        ownership = self._ownership
        plan = self._plan
        image = self._context.image
        with suppress(DamagedFileError):  # a damaged newest checkpoint is a reason to choose an earlier one
            await ownership.find_newest_checkpoint()
        store = ownership.store
        if ownership.is_owner:
            if marked_topics(image, TAKE_OVER_MARK) or (ownership.newest is not None and ownership.newest.is_take_over):
                return None
            raise StoreConflictError(f"this cluster owns {store.url} already: to copy from it, leave out --take-over")
        numbers = await checkpoint_numbers(store)
        if numbers and numbers[-1] > plan.newest_number:
            raise StoreConflictError(
                f"{store.url} has a newer checkpoint, {numbers[-1]}: stop the cluster that writes to it, and run this "
                "again"
            )
        is_there = plan.token.number in numbers and numbers[-1] == plan.newest_number
        checkpoint = await read_checkpoint(store, plan.token.number) if is_there else None
        if checkpoint is None or checkpoint.token != plan.token.token:
            raise StoreConflictError(
                f"node {self._context.node.broker_id} uses other remote storage, {store.url}: start all nodes with the "
                "URL of the restore as remote.storage.url"
            )
        if plan.is_after_rehearsal and not self._has_owned(checkpoint):
            raise StoreConflictError(
                f"{store.url} was never this cluster's remote storage, and --after-rehearsal would delete all that it "
                "has: leave that option out to restore it"
            )
        return checkpoint

    def _has_owned(self, checkpoint: Checkpoint) -> bool:
        """Return whether this cluster has owned the store before.

        A topic id that the checkpoint and the cluster share counts as evidence too, because release 0.2.0 did not
        record the former owners, and an adopted topic keeps its id.
        """
        image = self._context.image
        is_named = image.cluster_id in (checkpoint.cluster_id, *checkpoint.former_cluster_ids)
        shares_topic = any(topic.topic_id in image.topics for topic in checkpoint.topics)
        return image.remote.checkpoint is not None and (is_named or shares_topic)

    async def adopt(
        self,
        *,
        replication_factor: int | None,
        configs: Mapping[str, str],
        damaged: Mapping[str, str],
        validate_only: bool,
    ) -> list[str] | None:
        """Give this cluster the checkpoint's topics whose records stay in the store, and return their names.

        `damaged` maps each compacted topic that can't be copied to the name that it gets. Return None if the cluster
        owns the store already, so that an interrupted command has only its last steps left.
        """
        if (checkpoint := await self._checkpoint()) is None:
            return None
        if self._plan.is_after_rehearsal:
            return []
        image = self._context.image
        choices = TopicChoices(replication_factor, configs)
        copies = (
            _left_in_store(copy, damaged[copy.name]) if copy.name in damaged else copy for copy in checkpoint.topics
        )
        adopted = [
            copy for copy in copies if is_adoptable(copy) or (copy.has_records and copy.topic_id in image.topics)
        ]
        if taken := [copy.name for copy in adopted if image.topic_ids.get(copy.name, copy.topic_id) != copy.topic_id]:
            raise StoreConflictError(
                "this cluster has other topics under names that remote storage has too, and nothing was changed: "
                f"delete the topics here with `kraft topic delete {' '.join(taken[:10])}`, and run this again"
            )
        step = self._validate if validate_only else self._adopt
        for some in steps.runs(adopted, TOPICS_AT_ONCE):
            await steps.gather(step(copy, checkpoint, choices) for copy in some)
        return [copy.name for copy in adopted]

    async def find_unreadable(self) -> list[tuple[str, int, int]]:
        """Return the cluster's partitions whose first records the store's last owner has deleted with their topic.

        Each entry has the topic's name, the partition, and the first offset that can still be read.
        """
        store = self._ownership.store
        swept = await find_swept_records(self._context, store, await read_checkpoint(store, self._plan.token.number))
        topics = self._context.image.topics
        return sorted((topics[key[0]].name, key[1], offset) for key, offset in swept.items() if key[0] in topics)

    async def _validate(self, copy: TopicCopy, checkpoint: Checkpoint, choices: TopicChoices) -> None:
        if copy.topic_id not in self._context.image.topics:
            await self._create(copy, choices, validate_only=True)
            return
        store = self._ownership.store
        partitions = range(len(copy.partitions))
        await adoption_of(self._context, store, copy, partitions, next_producer_id=checkpoint.next_producer_id)

    async def _adopt(self, copy: TopicCopy, checkpoint: Checkpoint, choices: TopicChoices) -> None:
        """Enter one topic's manifests into the metadata, and create the topic or its missing partitions.

        The manifests are committed first, so that no leader ever serves a new partition as empty.
        """
        context = self._context
        topic = self._context.image.topics.get(copy.topic_id)
        admin = context.node.admin
        if topic is not None and (changes := self._missed_settings(topic, copy, choices)):
            await admin(AlterConfigsRequest(name=topic.name, changes=changes), timeout_s=COMMIT_TIMEOUT_S)
        known_count = 0 if topic is None else len(topic.partitions)
        store = self._ownership.store
        next_producer_id = checkpoint.next_producer_id + PRODUCER_ID_STEP
        for some in steps.runs(range(len(copy.partitions)), MAX_CHANGES_PER_COMMAND):
            await context.commit(await adoption_of(context, store, copy, some, next_producer_id=next_producer_id))
        if topic is None:
            await self._create(copy, choices, validate_only=False)
        elif known_count < len(copy.partitions):
            more = CreatePartitionsRequest(name=topic.name, partitions_count=len(copy.partitions))
            await admin(more, timeout_s=COMMIT_TIMEOUT_S)

    def _missed_settings(self, topic: Topic, copy: TopicCopy, choices: TopicChoices) -> tuple[ConfigChange, ...]:
        """Return the settings that an existing topic must take from the checkpoint.

        These are tiered storage, the cleanup policy and any longer retention. With the settings of older metadata, the
        cluster could delete records that the store keeps.
        """
        missed = {} if has_remote_storage(topic.configs) else {STORAGE_ENABLE: "true"}
        for key, kept in copy.retention.items():
            own = in_force(key, topic.configs, self._context.reconciler.topic_defaults)
            is_longer = key in RETENTION_LIMITS and int(own) >= 0 and not 0 <= int(kept) <= int(own)
            if is_longer or (key == CLEANUP_POLICY and kept != own):
                missed[key] = choices.configs.get(key, kept)
        if "retention.ms" in missed:
            missed |= _waiting_flag(copy, choices)
        return tuple(ConfigChange(name=key, value=value) for key, value in missed.items())

    async def _create(self, copy: TopicCopy, choices: TopicChoices, *, validate_only: bool) -> None:
        defaults = self._context.reconciler.topic_defaults
        retention = {key: value for key, value in copy.retention.items() if value != in_force(key, {}, defaults)}
        configs = {**retention, **copy.configs, **choices.configs, STORAGE_ENABLE: "true"}
        if "retention.ms" in retention:
            configs |= _waiting_flag(copy, choices)
        if MIRROR_SOURCE in copy.configs:
            configs |= copy.configs  # the operator's choices must not compact or expire a damaged copy
        request = CreateTopicRequest(
            name=copy.name,
            topic_id=copy.topic_id,
            partitions_count=len(copy.partitions),
            replication_factor=choices.replication_factor or copy.replication_factor,
            configs=tuple(ConfigChange(name=key, value=value) for key, value in configs.items()),
            validate_only=validate_only,
        )
        try:
            await self._context.node.admin(request, timeout_s=COMMIT_TIMEOUT_S)
        except RefusedError as refused:
            raise RefusedError(refused.code, f"topic {copy.name} can't be created: {refused.message}") from None

    async def complete(self) -> int:
        """Become the store's owner; returns the number of the checkpoint that says so."""
        context = self._context
        ownership = self._ownership
        if (checkpoint := await self._checkpoint()) is None:
            assert ownership.newest is not None
            return ownership.newest.number
        image = context.image
        lacking = [
            copy.name
            for copy in checkpoint.topics
            if copy.has_records
            and (copy.topic_id not in image.topics if is_adoptable(copy) else copy.name not in image.topic_ids)
        ]
        if lacking and not self._plan.is_after_rehearsal:
            raise StoreConflictError(f"the sweep would delete {', '.join(lacking[:10])}: restore these topics first")
        await ownership.locations.confirm()  # a take-over includes `kraft cluster confirm`
        await repair_own_copies(context, ownership.store, checkpoint)
        number = self._plan.newest_number + 1
        former_ids = dict.fromkeys((*checkpoint.former_cluster_ids, checkpoint.cluster_id))
        own = replace(
            checkpoint,
            number=number,
            token=await announce(context, number, expected=context.image.remote.checkpoint),
            cluster_id=image.cluster_id,
            quorum_id=image.quorum_id,
            history=history_of(image),
            former_cluster_ids=tuple(former_ids)[-FORMER_CLUSTERS_MAX:],
            is_take_over=True,
        )
        await publish(context, ownership, own, is_new_store=True)
        return number


def _waiting_flag(copy: TopicCopy, choices: TopicChoices) -> dict[str, str]:
    return waiting_flag({**copy.configs, **choices.configs}, copy.retention["retention.ms"])
