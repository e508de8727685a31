"""Copies the settings of the source's groups to this cluster, and reports the settings that stay different (M5).

A share group gets a value only if another value applies to it in this cluster, or if the value is set on the group
itself at the source. So a group without special settings keeps following this cluster's defaults.

A value that a group already has in this cluster is not replaced, because an operator may have chosen it. The exception
is the value that this run last saw at the source, so that changes at the source are followed.

A share group without its dead-letter topic would drop its failed jobs here, so that is a trouble, and not a warning.
"""

import time
from collections.abc import Callable, Collection, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from broker.steps import runs
from cli.backups.group_requests import config_command, configs_call, fits_into_path, group_text
from cli.mirroring.followed_settings import FollowedSettings, followed_group_settings
from cli.mirroring.source import Source, refusal
from cli.mirroring.target import Target
from cli.mirroring.troubles import Troubles
from cli.terminal.failure import ExitCode, Failure
from kraft_log.core.requests.session import CALLS
from metadata.group_configs import CREATE_DEAD_LETTER_TOPICS, DEAD_LETTER_TOPIC, find_config
from metadata.topic_configs import TAKES_DEAD_LETTERS, ConfigSource
from wire.errors import ErrorCode
from wire.messages import ApiKey, config_resources
from wire.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResult
from wire.messages.list_config_resources import ListConfigResourcesRequest

if TYPE_CHECKING:
    from kraft_log.api_types import AlteredConfig

GROUPS_AT_ONCE: Final = 100
ROUND_S: Final = 4.0
_LISTS_GROUPS_SINCE: Final = 1
"""The first version of ListConfigResources that can list groups. It came with Kafka 4.1."""
_OF_THE_GROUP: Final = frozenset({ConfigSource.GROUP, ConfigSource.PRESET})
"""The origins of a value that count as the group's own in this cluster, so that the mirror does not replace it.

A preset counts, because the group may be running with it, or an operator has chosen the presets for all groups.
"""


class ValueHere(NamedTuple):
    value: str | None
    source: str


class GroupSettingsFollower:
    def __init__(
        self, source: Source, target: Target, troubles: Troubles, is_selected: Callable[[str], object]
    ) -> None:
        self.dropping: dict[str, Failure] = {}
        """The share groups that would drop their failed jobs here, because their dead-letter topic was refused."""
        self._source = source
        self._target = target
        self._troubles = troubles
        self._is_selected = is_selected
        self._followed: dict[str, dict[str, str]] = {}
        """The source's settings of each group, as they were when this run last copied or reported them."""
        self._share_ids: set[str] = set()
        self._awaited_topics: dict[str, str] = {}
        """The dead-letter topic of each group, from when its name is copied until it is looked for here."""
        self._due_s = 0.0

    def at_source(self, group_id: str) -> Mapping[str, str]:
        """Return the settings of a share group at the source, or nothing if they were not copied."""
        return self._followed.get(group_id, {})

    async def follow(self, share_ids: Collection[str], *, is_last: bool) -> None:
        """Copy the settings of these share groups, and of all selected groups that have settings at the source.

        It does nothing if it has run within the last `ROUND_S`, unless a share group is new. It raises Failure for a
        temporary problem, and prints a warning for a group whose settings are refused. With `is_last`, the mirror
        creates no further topics.
        """
        if time.monotonic() < self._due_s and self._share_ids.issuperset(share_ids):
            return
        for some in runs(sorted({*share_ids, *await self._groups_with_settings()}), GROUPS_AT_ONCE):
            resources = [DescribeConfigsResource(config_resources.GROUP, group_id, None) for group_id in some]
            answer = await self._source.ask_any(ApiKey.DESCRIBE_CONFIGS, DescribeConfigsRequest(resources))
            for result in answer.results:
                try:
                    await self._follow(result, is_share=result.resource_name in share_ids)
                except Failure as failure:
                    if failure.exit_code is ExitCode.UNAVAILABLE:
                        raise
                    name = group_text(result.resource_name)
                    self._troubles.warn_once(f"the settings of group {name} are not copied: {failure.message}")
        self.dropping = {group_id: failure for group_id, failure in self.dropping.items() if group_id in share_ids}
        await self._name_missing_topics(is_last=is_last)
        self._share_ids = set(share_ids)
        self._due_s = time.monotonic() + ROUND_S

    async def _groups_with_settings(self) -> list[str]:
        """Return the selected groups that have settings at the source, including groups without members or offsets.

        The list is empty before Kafka 4.1, and if the user lacks the right. `mirror_run.py` reports that right.
        """
        for connection in map(self._source.connection, self._source.broker_ids):
            if connection.version(ApiKey.LIST_CONFIG_RESOURCES) >= _LISTS_GROUPS_SINCE:
                request = ListConfigResourcesRequest([config_resources.GROUP])
                answer = await connection.ask(ApiKey.LIST_CONFIG_RESOURCES, request)
                names = [resource.resource_name for resource in answer.config_resources]
                return [name for name in names if name and self._is_selected(name)]
        return []

    async def _follow(self, result: DescribeConfigsResult, *, is_share: bool) -> None:
        if result.error_code:
            # A source that is itself a Kraft cluster asks the group's coordinator for its presets, so a missing
            # coordinator is temporary. Every other refusal is lasting.
            refused = refusal(result.error_code, needs="DescribeConfigs on the group")
            raise refused if result.error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE else Failure(refused.message)
        group_id = result.resource_name
        wanted = followed_group_settings(result.configs, is_share=is_share)
        for key in wanted.left_out:
            self._troubles.warn_once(f"the setting {key} of group {group_text(group_id)} is not copied")
        if wanted.values == self._followed.get(group_id, {}):
            self.dropping.pop(group_id, None)
            return
        try:
            values_here = await self.read_here(group_id)
        except Failure as failure:
            if is_share and wanted.values.get(DEAD_LETTER_TOPIC) and failure.exit_code is not ExitCode.UNAVAILABLE:
                self.dropping[group_id] = Failure(f"failed jobs may be dropped here, because {failure.message}")
            raise
        changes = self._changes(group_id, wanted, values_here)
        followed = dict(wanted.values)
        # A group's first dead-letter topic has a request of its own, so that its refusal holds up no other setting.
        topic_here = values_here[DEAD_LETTER_TOPIC].value if DEAD_LETTER_TOPIC in values_here else ""
        topic = changes.get(DEAD_LETTER_TOPIC, topic_here)
        if topic_here or not topic:
            self.dropping.pop(group_id, None)
        elif not await self._copy_dead_letter_topic(group_id, changes.pop(DEAD_LETTER_TOPIC), is_share=is_share):
            del followed[DEAD_LETTER_TOPIC]  # so the next round tries again
        await self._write(group_id, changes)
        self._followed[group_id] = followed
        if topic and DEAD_LETTER_TOPIC in followed:
            self._awaited_topics[group_id] = topic

    async def _write(self, group_id: str, changes: Mapping[str, str]) -> None:
        rows: list[AlteredConfig] = [{"name": key, "value": value} for key, value in changes.items()]
        if rows:
            await self._target.change(configs_call(group_id, rows))

    async def _copy_dead_letter_topic(self, group_id: str, topic: str, *, is_share: bool) -> bool:
        """Give a group that has no dead-letter topic here the source's, and return whether this cluster accepts it."""
        try:
            await self._write(group_id, {DEAD_LETTER_TOPIC: topic})
        except Failure as failure:
            if failure.exit_code is ExitCode.UNAVAILABLE:
                raise
            command = config_command(group_id, {DEAD_LETTER_TOPIC: ""})
            text = (
                f"failed jobs would be dropped here, because the dead-letter topic is refused: {failure.message}. To "
                f"accept that loss, run `{command}`"
            )
            if is_share:
                self.dropping[group_id] = Failure(text)
            else:  # it reads none of this run's topics
                self._troubles.warn_once(f"group {group_text(group_id)}: {text}")
            return False
        self.dropping.pop(group_id, None)
        return True

    async def _name_missing_topics(self, *, is_last: bool) -> None:
        """Warn of each dead-letter topic that this cluster lacks and would not create. Its group's jobs would wait."""
        for group_id, topic in list(self._awaited_topics.items()):
            if topic in self._source.topics and not is_last:
                continue  # the mirror may be about to create it
            if not await self._has_topic(topic) and not await self._creates_topics():
                self._troubles.warn_once(
                    f"group {group_text(group_id)} would stop at its failed jobs, because its dead-letter topic is "
                    f"missing here: set the brokers' {CREATE_DEAD_LETTER_TOPICS}=true, or mirror the topic, or run "
                    f"`kraft topic create {topic} -c {TAKES_DEAD_LETTERS}=true -c retention.ms=-1 "
                    "-c cleanup.policy=delete`"
                )
            del self._awaited_topics[group_id]

    async def _creates_topics(self) -> bool:
        values = await self._target.broker_settings([CREATE_DEAD_LETTER_TOPICS])
        return values.get(CREATE_DEAD_LETTER_TOPICS) == "true"

    async def _has_topic(self, name: str) -> bool:
        """Whether this cluster has the topic. One that the mirror's user may not describe is assumed to exist."""
        try:
            await self._target.read(CALLS.get_topic(name))
        except Failure as failure:
            if failure.exit_code is ExitCode.UNAVAILABLE:
                raise
            return failure.exit_code is not ExitCode.NOT_FOUND
        return True

    def _changes(self, group_id: str, wanted: FollowedSettings, values_here: dict[str, ValueHere]) -> dict[str, str]:
        """Return the settings to write for a group, and warn of each different value that the group keeps instead."""
        earlier = self._followed.get(group_id, {})
        changes = {}
        for key, value in wanted.values.items():
            here = values_here.get(key, ValueHere(find_config(key).default, ConfigSource.DEFAULT))
            if here.source in _OF_THE_GROUP and here.value not in (value, earlier.get(key)):
                self._troubles.warn_once(
                    f"group {group_text(group_id)} keeps {key}={here.value}, which it has here already, but at the "
                    f"source it has {key}={value}; `kraft group config` changes it"
                )
            elif here.value != value or (key in wanted.own and here.source != ConfigSource.GROUP):
                changes[key] = value
        return changes

    async def read_here(self, group_id: str) -> dict[str, ValueHere]:
        """Return a group's settings in this cluster, or nothing if no URL can hold the group's name."""
        if not fits_into_path(group_id):
            return {}
        rows = (await self._target.read(CALLS.list_group_configs(group_id)))["data"]
        return {row["name"]: ValueHere(row["value"], row["source"]) for row in rows}
