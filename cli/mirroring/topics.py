"""Keeps a mirror of each selected topic of the source: creates the topic, adds partitions, and copies its settings.

A topic in this cluster is a mirror of a source topic if its `mirror.source` has the source's cluster id and that
topic's id. Every other topic is left alone, and no topic is ever deleted. Nothing more is copied to a promoted topic
(M2).
"""

import asyncio
import itertools
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol

from broker.steps import runs
from cli.backups.checkpoint_texts import names_text
from cli.client.cluster_partitions import list_brokers, list_partitions
from cli.client.http_client import RequestFailure
from cli.mirroring.followed_settings import FollowedSettings, followed_topic_settings
from cli.mirroring.mirror_source import mirror_source_text, mirrored_cluster_id
from cli.mirroring.source import Source, SourceTopic, refusal
from cli.mirroring.target import Target
from cli.mirroring.troubles import Troubles
from cli.terminal.compression_notice import COMPRESSION_NOTICE
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.rendering import count
from kraft_log.api_types import AlteredConfig, NewTopic, PartitionData, TopicData
from kraft_log.core.protocol.calls import Call
from kraft_log.core.requests.session import CALLS
from metadata.topic_configs import MIRROR_SOURCE, TOPIC_CONFIGS
from wire.identifiers import uuid_to_text
from wire.messages import ApiKey, config_resources
from wire.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource

SETTINGS_AT_ONCE: Final = 200
"""The most topics in one request for settings. Each round sends one, and rotates through the mirrored topics."""
_UNMARKED_INTERNAL: Final = frozenset({"__remote_log_metadata"})
"""Kafka's internal topics that its metadata does not mark as internal."""
_EXISTING: Final = "Skipped, since they exist here and are not mirrors of the source's topics"


@dataclass(kw_only=True)
class MirroredTopic:
    source: SourceTopic
    topic_id: str
    """The id that the topic has in this cluster."""
    partitions_count: int = 0
    """The number of partitions whose feeds have been started."""
    settings: dict[str, str] | None = None
    """The settings that this run last gave the topic, or None if it has not set any yet."""
    settings_round: int = 0


class Feeds(Protocol):
    def start_feed(self, topic: MirroredTopic, row: PartitionData) -> None:
        """Start copying one partition of the topic. `row` describes that partition in this cluster."""

    def end_feeds(self, topic: MirroredTopic) -> None: ...


@dataclass(kw_only=True)
class TopicFollower:
    source: Source
    target: Target
    troubles: Troubles
    feeds: Feeds
    is_selected: Callable[[str], object]
    replication_factor: int | None
    mirrored: dict[str, MirroredTopic] = field(default_factory=dict)
    has_followed: bool = False
    """Whether `follow` has completed at least once."""
    protected: set[str] = field(default_factory=set)
    """The topics that have `deletion.protection` at the source."""
    _rounds: "itertools.count[int]" = field(default_factory=lambda: itertools.count(1))
    _troubled: set[str] = field(default_factory=set)
    _named: set[tuple[str, str]] = field(default_factory=set)
    """The pairs of a notice's text and a topic for which that notice has been printed."""

    def selected(self) -> dict[str, SourceTopic]:
        return {
            name: topic
            for name, topic in sorted(self.source.topics.items())
            if not topic.is_internal and name not in _UNMARKED_INTERNAL and self.is_selected(name)
        }

    def mirror_source_of(self, topic: SourceTopic) -> str:
        return mirror_source_text(self.source.cluster_id, uuid_to_text(topic.topic_id))

    async def follow(self, wanted: Mapping[str, SourceTopic]) -> bool:
        """Create, update or end mirrors, so that the `wanted` topics of the source are mirrored.

        A failure of one topic is noted as its trouble, and the result says whether any such failure is temporary.
        Raises Failure if a request for all topics fails.
        """
        here = {row["topic_name"]: row for row in (await self.target.read(CALLS.list_topics()))["data"]}
        self._forget_ended(wanted, here)
        failures: dict[str, Failure] = {}
        topics = self._to_follow(wanted, here, failures)
        settings = await self._read_settings(self._due_for_settings(topics))
        self._name_left_out(settings)
        new = [topic for topic in topics if topic.name not in here]
        brokers_count = len(await self.target.call(list_brokers)) if new and self.replication_factor is None else None
        if fewer := [
            topic.name for topic in new if brokers_count is not None and brokers_count < topic.replication_factor
        ]:
            self._name(
                f"Fewer replicas than at the source, as this cluster has {count(brokers_count or 0, 'broker')}", fewer
            )

        async def follow(topic: SourceTopic) -> None:
            factor = self.replication_factor or min(topic.replication_factor, brokers_count or 1)
            # A single node gets no explicit factor, because its default lets a topic gain replicas as nodes are added.
            is_growing = brokers_count == 1 and topic.replication_factor > 1
            try:
                await self._follow(
                    topic, here.get(topic.name), settings.get(topic.name), None if is_growing else factor
                )
            except Failure as failure:
                failures[topic.name] = failure

        await asyncio.gather(*(follow(topic) for topic in topics if topic.name in settings or self._lacks_feeds(topic)))
        for name in self._troubled - failures.keys():
            self.troubles.clear(f"topic {name}", goes_on=name in self.mirrored)
        for name, failure in sorted(failures.items()):
            self.troubles.note(f"topic {name}", failure)
        self._troubled = set(failures)
        self.has_followed = True
        return any(self.troubles.may_pass(f"topic {name}") for name in failures)

    def _forget_ended(self, wanted: Mapping[str, SourceTopic], here: Mapping[str, TopicData]) -> None:
        """End the feeds of the topics that were promoted, or were deleted in this cluster or at the source."""
        promoted = []
        for name, mirrored in list(self.mirrored.items()):
            row = here.get(name)
            there = wanted.get(name)
            is_here = row is not None and row["topic_id"] == mirrored.topic_id
            if is_here and "mirror_source" not in here[name]:
                promoted.append(name)
            elif is_here and there is not None and there.topic_id == mirrored.source.topic_id:
                mirrored.source = there
                continue
            self.feeds.end_feeds(self.mirrored.pop(name))
        self._name("Promoted, and not mirrored any more", promoted)
        # A promoted topic is not a mirror any more, but should not also be reported as left alone.
        self._named.update((_EXISTING, name) for name in promoted)
        self._name(
            "Deleted at the source or hidden from its user, and kept here until `kraft mirror promote --force`",
            [
                name
                for name, row in here.items()
                if name not in self.source.topics
                and mirrored_cluster_id(row.get("mirror_source", "")) == self.source.cluster_id
                and self.is_selected(name)
            ],
        )

    def _to_follow(
        self, wanted: Mapping[str, SourceTopic], here: Mapping[str, TopicData], failures: dict[str, Failure]
    ) -> list[SourceTopic]:
        """Return the wanted topics that are missing in this cluster or are mirrors already, and report the others."""
        topics = []
        existing = []
        for name, topic in wanted.items():
            mirror_source = here[name].get("mirror_source", "") if name in here else None
            if mirror_source is None or name in self.mirrored or mirror_source == self.mirror_source_of(topic):
                topics.append(topic)
            elif mirrored_cluster_id(mirror_source) == self.source.cluster_id:
                failures[name] = Failure(
                    "the source has deleted and recreated it. Nothing was deleted here: delete it here to "
                    "mirror the new one, or keep it with `kraft mirror promote --force`"
                )
            else:
                existing.append(name)
        self._name(_EXISTING, existing)
        return topics

    def _due_for_settings(self, topics: Sequence[SourceTopic]) -> list[str]:
        """Return the topics whose settings this round reads: all new topics, and `SETTINGS_AT_ONCE` mirrored topics.

        Mirrored topics that have a trouble come first, and then those whose settings were read longest ago.
        """
        known = [self.mirrored[topic.name] for topic in topics if topic.name in self.mirrored]
        known.sort(key=lambda mirrored: (mirrored.source.name not in self._troubled, mirrored.settings_round))
        round_number = next(self._rounds)
        for mirrored in known[:SETTINGS_AT_ONCE]:
            mirrored.settings_round = round_number
        new = [topic.name for topic in topics if topic.name not in self.mirrored]
        return new + [mirrored.source.name for mirrored in known[:SETTINGS_AT_ONCE]]

    async def _read_settings(self, names: Sequence[str]) -> dict[str, FollowedSettings | Failure]:
        found: dict[str, FollowedSettings | Failure] = {}
        await self.target.update_version()
        for some in runs(names, SETTINGS_AT_ONCE):
            resources = [DescribeConfigsResource(config_resources.TOPIC, name, None) for name in some]
            answer = await self.source.ask_any(ApiKey.DESCRIBE_CONFIGS, DescribeConfigsRequest(resources))
            for result in answer.results:
                needs = "DescribeConfigs on the topic"
                found[result.resource_name] = (
                    refusal(result.error_code, needs=needs)
                    if result.error_code
                    else followed_topic_settings(result.configs)
                )
        return found

    def name_new_mirrors(self) -> None:
        self._name("Mirroring", sorted(self.mirrored))

    def _name_left_out(self, settings: Mapping[str, FollowedSettings | Failure]) -> None:
        by_key: dict[str, list[str]] = {}
        for name, found in settings.items():
            if isinstance(found, Failure):
                continue
            for key in found.left_out:
                by_key.setdefault(key, []).append(name)
        for key, names in sorted(by_key.items()):
            self._name(f"The setting {key} is not copied", names)
        compressed = [name for name, found in settings.items() if not isinstance(found, Failure) and found.has_codec]
        self._name(COMPRESSION_NOTICE, compressed)
        protected = [name for name, found in settings.items() if not isinstance(found, Failure) and found.is_protected]
        self.protected = self.protected.difference(settings).union(protected)
        self._name("The setting deletion.protection is copied only by `kraft mirror promote --from`", protected)

    def _name(self, text: str, names: Sequence[str]) -> None:
        """Print `text` with the names of the topics, leaving out the topics for which it was printed before."""
        if new := [name for name in names if (text, name) not in self._named]:
            self._named.update((text, name) for name in new)
            self.troubles.notice_once(f"{text}: {names_text(new)}.")

    def _lacks_feeds(self, topic: SourceTopic) -> bool:
        return topic.name in self.mirrored and self.mirrored[topic.name].partitions_count < len(topic.leaders)

    async def _follow(
        self,
        topic: SourceTopic,
        row: TopicData | None,
        settings: FollowedSettings | Failure | None,
        replication_factor: int | None,
    ) -> None:
        """Create or update the mirror of one topic, and start the feeds of its new partitions.

        `row` is the topic in this cluster, or None if it is missing. The settings are copied before any record, because
        this cluster's default policy could compact the records.
        """
        if isinstance(settings, Failure):
            raise settings
        mirrored = self.mirrored.get(topic.name)
        if row is None:
            assert settings is not None, "they are read for each topic that is not mirrored"
            row = await self._create(topic, settings.values, replication_factor)
            mirrored = MirroredTopic(source=topic, topic_id=str(row["topic_id"]), settings=settings.values)
        mirrored = mirrored or MirroredTopic(source=topic, topic_id=str(row["topic_id"]))
        if settings is not None and settings.values != mirrored.settings:
            changes: list[AlteredConfig] = [{"name": key, "value": value} for key, value in settings.values.items()]
            version = self.target.metadata_version  # a key can't be deleted before the upgrade that brings it
            switched_off = [key for key in settings.switched_off if TOPIC_CONFIGS[key].metadata_version <= version]
            gone = {*(mirrored.settings or ()), *switched_off} - settings.values.keys()
            changes += [{"name": key, "operation": "DELETE"} for key in sorted(gone)]
            await self.target.change(CALLS.update_topic_config_batch(topic.name, {"data": changes}))
            mirrored.settings = settings.values
        if row["partitions_count"] < len(topic.leaders):
            await self._change(
                topic, CALLS.update_partition_count(topic.name, {"partitions_count": len(topic.leaders)})
            )
        if mirrored.partitions_count < len(topic.leaders):
            partitions = await self.target.call(lambda client: list_partitions(client, topic=topic.name))
            if len(partitions) < len(topic.leaders):
                raise Failure("the node that was asked does not know its new partitions yet", ExitCode.UNAVAILABLE)
            self.mirrored[topic.name] = mirrored
            for partition in partitions[mirrored.partitions_count : len(topic.leaders)]:
                self.feeds.start_feed(mirrored, partition)
            mirrored.partitions_count = len(topic.leaders)

    async def _create(
        self, topic: SourceTopic, settings: Mapping[str, str], replication_factor: int | None
    ) -> TopicData:
        configs = {**settings, MIRROR_SOURCE: self.mirror_source_of(topic)}
        creation: NewTopic = {
            "topic_name": topic.name,
            "partitions_count": len(topic.leaders),
            "replication_factor": replication_factor,
            "configs": [{"name": key, "value": value} for key, value in configs.items()],
        }
        return await self._change(topic, CALLS.create_topic(creation))

    async def _change(self, topic: SourceTopic, call: Call[TopicData]) -> TopicData:
        """Send the call that creates the topic or adds partitions to it, and return the topic's description.

        A refusal is ignored if the topic is already as wanted, because an earlier attempt or another mirror has done
        it.
        """
        try:
            row = await self.target.change(call)
        except RequestFailure as refused:
            if refused.status != 400:
                raise
            try:
                row = await self.target.read(CALLS.get_topic(topic.name))
            except RequestFailure:
                raise Failure(f"it can't be created here: {refused.message}{refused.replicas_hint}") from None
            if row.get("mirror_source") != self.mirror_source_of(topic) or row["partitions_count"] < len(topic.leaders):
                raise
        return row
