"""`kraft restore --take-over`: this cluster adopts the records of a store where they are, and then becomes its owner.

Each step names the store's newest checkpoint, is refused if there is a newer one, and can be repeated. Nothing in the
store changes before the last step, which writes that checkpoint again with a token of this cluster.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from archive.checkpoints import Checkpoint, TopicCopy, is_adoptable, read_checkpoint
from broker import steps
from broker.errors import StoreConflictError
from broker.remote.adoption import adoption_of
from broker.remote.checkpoints import announce, publish
from broker.remote.context import COMMIT_TIMEOUT_S, RemoteContext
from broker.remote.ownership import Ownership
from metadata.bounds import MAX_CHANGES_PER_COMMAND
from metadata.image import Topic
from metadata.remote.remote_state import CheckpointToken
from metadata.remote.topic_rules import CLEANUP_POLICY, STORAGE_ENABLE, is_stored
from metadata.requests import AlterConfigsRequest, ConfigChange, CreatePartitionsRequest, CreateTopicRequest
from metadata.topic_configs import in_force
from wire.errors import RefusedError

PRODUCER_ID_STEP: Final = 2**32
"""Producers of the former cluster may still run, also those that got their id after the checkpoint."""
TOPICS_AT_ONCE: Final = 8
RETENTION_LIMITS: Final = ("retention.ms", "retention.bytes")


class TopicChoices(NamedTuple):
    """For the topics that are created."""

    replication_factor: int | None
    configs: Mapping[str, str]


class TakeOver:
    """All methods raise StoreError, RefusedError and OutcomeUnknownError."""

    def __init__(self, context: RemoteContext, ownership: Ownership, token: CheckpointToken) -> None:
        self._context = context
        self._ownership = ownership
        self._token = token

    async def _newest_checkpoint(self) -> Checkpoint:
        ownership = self._ownership
        await ownership.look()
        url, newest = ownership.store.url, ownership.token
        if ownership.is_owner:
            raise StoreConflictError(
                f"this cluster owns {url} already: to copy from it, leave out --take-over. If a take-over has left a "
                "topic read-only, delete its setting mirror.source"
            )
        if newest is not None and newest.number > self._token.number:
            raise StoreConflictError(
                f"{url} has a newer checkpoint, {newest.number}: stop the cluster that writes to it, and run this again"
            )
        if newest != self._token:
            raise StoreConflictError(
                f"node {self._context.node.broker_id} has another store, {url}: start all nodes with the URL of the "
                "restore as remote.storage.url"
            )
        return await read_checkpoint(ownership.store, self._token.number)

    def _adopted(self, checkpoint: Checkpoint) -> list[TopicCopy]:
        topics = self._context.image.topics
        return [one for one in checkpoint.topics if is_adoptable(one) or (one.has_records and one.topic_id in topics)]

    async def adopt(
        self, *, replication_factor: int | None, configs: Mapping[str, str], validate_only: bool
    ) -> list[str]:
        """Give this cluster the topics whose records stay in the store; returns their names."""
        checkpoint, choices = await self._newest_checkpoint(), TopicChoices(replication_factor, configs)
        adopted, image = self._adopted(checkpoint), self._context.image
        if taken := [one.name for one in adopted if image.topic_ids.get(one.name, one.topic_id) != one.topic_id]:
            raise StoreConflictError(f"this cluster has other topics named {', '.join(taken[:10])}: delete them first")
        for some in steps.runs(adopted, TOPICS_AT_ONCE):
            if validate_only:
                new = (one for one in some if one.topic_id not in image.topics)
                await steps.gather(self._create(one, choices, validate_only=True) for one in new)
            else:
                await steps.gather(self._adopt(one, checkpoint, choices) for one in some)
        return [one.name for one in adopted]

    async def _adopt(self, copy: TopicCopy, checkpoint: Checkpoint, choices: TopicChoices) -> None:
        """The manifests come before the partitions, so that no leader ever serves one of them as empty."""
        context, topic = self._context, self._context.image.topics.get(copy.topic_id)
        admin = context.node.admin
        if topic is not None and (changes := self._missed_settings(topic, copy, choices)):
            await admin(AlterConfigsRequest(name=topic.name, changes=changes), timeout_s=COMMIT_TIMEOUT_S)
        known_count = 0 if topic is None else len(topic.partitions)
        store, next_producer_id = self._ownership.store, checkpoint.next_producer_id + PRODUCER_ID_STEP
        for some in steps.runs(range(len(copy.partitions)), MAX_CHANGES_PER_COMMAND):
            await context.commit(await adoption_of(context, store, copy, some, next_producer_id=next_producer_id))
        if topic is None:
            await self._create(copy, choices, validate_only=False)
        elif known_count < len(copy.partitions):
            more = CreatePartitionsRequest(name=topic.name, partitions_count=len(copy.partitions))
            await admin(more, timeout_s=COMMIT_TIMEOUT_S)

    def _missed_settings(self, topic: Topic, copy: TopicCopy, choices: TopicChoices) -> tuple[ConfigChange, ...]:
        """What older metadata must take from the checkpoint, so that it deletes no record that the store keeps."""
        missed = {} if is_stored(topic.configs) else {STORAGE_ENABLE: "true"}
        for key, kept in copy.retention.items():
            own = in_force(key, topic.configs, self._context.reconciler.topic_defaults)
            is_longer = key in RETENTION_LIMITS and int(own) >= 0 and not 0 <= int(kept) <= int(own)
            if is_longer or (key == CLEANUP_POLICY and kept != own):
                missed[key] = choices.configs.get(key, kept)
        return tuple(ConfigChange(name=key, value=value) for key, value in missed.items())

    async def _create(self, copy: TopicCopy, choices: TopicChoices, *, validate_only: bool) -> None:
        defaults = self._context.reconciler.topic_defaults
        retention = {key: value for key, value in copy.retention.items() if value != in_force(key, {}, defaults)}
        configs = {**retention, **copy.configs, **choices.configs, STORAGE_ENABLE: "true"}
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
        checkpoint, context = await self._newest_checkpoint(), self._context
        image = context.image
        lacking = [
            one.name
            for one in checkpoint.topics
            if one.has_records
            and (one.topic_id not in image.topics if is_adoptable(one) else one.name not in image.topic_ids)
        ]
        if lacking:
            raise StoreConflictError(f"the sweep would delete {', '.join(lacking[:10])}: restore these topics first")
        await self._ownership.places.confirm()  # a take-over says no less than `kraft cluster confirm`
        number = checkpoint.number + 1
        token = await announce(context, number)
        own = replace(checkpoint, number=number, token=token, cluster_id=image.cluster_id, quorum_id=image.quorum_id)
        await publish(context, self._ownership, own, is_new_store=True)
        return number
