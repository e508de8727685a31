"""Decides whether the keyed records of an export may keep their partition numbers in the topic that imports them.

Producers hash keys in different ways, so an import can't know where a key belongs. The same number is right for all of
them if the key has the same bytes, and the topic has as many partitions as the source. Otherwise the user decides.

Invariant (X2): without that decision, no keyed record is written whose number may have become wrong.
"""

from functools import cached_property
from typing import Protocol

from cli.client.http_client import HttpClient
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.rendering import count


class SplitKeysFailure(Failure):
    """A key's later records would go to another partition than its copied ones."""


class Placement(Protocol):
    """The part of `ProduceOptions` that says where records go."""

    @property
    def topic(self) -> str: ...
    @property
    def partition(self) -> int | None: ...
    @property
    def by_key(self) -> bool: ...
    @property
    def keeps_partitions(self) -> bool: ...
    @property
    def noun(self) -> str: ...


class KeyPartitions:
    """Checks the keyed records that name a partition."""

    def __init__(self, client: HttpClient, topic: str, noun: str) -> None:
        self._client = client
        self._topic = topic
        self._noun = noun

    @classmethod
    def of(cls, client: HttpClient, options: Placement) -> "KeyPartitions | None":
        """Return the check for a command, or None if its user has chosen the partitions."""
        has_chosen = options.by_key or options.keeps_partitions or options.partition is not None
        return None if has_chosen else cls(client, options.topic, options.noun)

    def _count_partitions(self) -> int:
        return self._client.api.using(patient=True).get_topic(self._topic)["partitions_count"]

    @cached_property
    def count(self) -> int:
        return self._count_partitions()

    def check(self, number: int, source_count: int | None, *, is_changed: bool) -> None:
        """Raise SplitKeysFailure unless the record with this number in the input may keep its partition.

        `source_count` is the number of partitions of the exported topic, if the export has it. `is_changed` says
        whether the import may give the key other bytes.
        """
        if source_count not in (None, self.count):
            self.count = self._count_partitions()  # a long copy may see both topics grow
        if source_count is not None and source_count != self.count:
            had = count(source_count, "partition")
            problem = f"its topic had {had}, and {self._topic} has {self.count}"
        elif is_changed and self.count > 1:
            problem = "the import encodes that key anew"
        else:
            return
        can_keep = self.count >= (source_count or 0)
        keep = "--keep-partitions to keep the numbers" if can_keep else "-p to name one"
        choices = ("--by-key", "--keep-partitions") if can_keep else ("--by-key",)
        raise SplitKeysFailure(
            f"{self._noun} {number} has a key, but {problem}, so the key's later records may go to another "
            f"partition. Add --by-key to choose partitions as Kraft's and Java's producers do, or {keep}",
            ExitCode.CONFLICT,
            needed_options=choices,
        )
