"""A member of a group for `kraft consume -g`, which reads its assigned partitions and commits the printed records.

It uses a consumer instance of the HTTP API, and creates a new instance if the old one is gone or an answer was lost.

Invariants: only printed records are committed. Records that were printed but not committed are printed again by the
next reader. However the command ends, the instance leaves its group if the cluster is reachable.
"""

from __future__ import annotations

import contextlib
import os
import secrets
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, Self

from cli.client.http_client import HttpClient, RequestFailure
from cli.records.consumer import READ_COMMITTED
from cli.records.record_format import ConsumedRecords, parse_records
from cli.records.skipped_records import SkippedRecords
from cli.terminal.failure import ExitCode, Failure
from kraft_log.core.session import CALLS

if TYPE_CHECKING:
    from cli.records.decoded_records import DecodedRecords
    from kraft_log.api_types import Error, InstanceOffset, NewInstance, PolledPartitions

INSTANCE_TIMEOUT_MS: Final = 30_000
"""If the command is killed or its output blocks, other members get its partitions after this time."""
ATTEMPT_S: Final = 5.0
"""How long the client waits beyond a long poll's own timeout before it gives up on the node."""
LEAVE_TIMEOUT_S: Final = 5.0
POLL_BYTES: Final = 2 << 20
INSTANCE_GONE: Final = 40403
INSTANCE_EXISTS: Final = 40902
DAMAGED: Final = 50002
Notice = Callable[[str], None]


class GroupConsumer:
    """A group member that joins its group at the start of a `with` block, and commits and leaves at the block's end."""

    def __init__(
        self,
        client: HttpClient,
        group_id: str,
        topics: Sequence[str],
        *,
        reset: str,
        notice: Notice,
        isolation: str = READ_COMMITTED,
        decoded: DecodedRecords | None = None,
    ) -> None:
        """Prepare the member. `reset` is `earliest` or `latest`: where to start without a committed offset."""
        self.skipped = SkippedRecords()
        self._decoded = decoded
        self._client = client
        self._group_id = group_id
        self._topics = list(topics)
        self._reset = reset
        self._isolation = isolation
        self._notice = notice
        self._instance: str | None = None
        self._is_printed = False

    def __enter__(self) -> Self:
        for topic in self._topics:
            # Fail early for a topic that does not exist, because the member would wait for ever.
            self._client.api.get_topic(topic)
        self._join()
        return self

    def __exit__(self, *_: object) -> None:
        # Use a new connection, because the old one may still receive the answer to an interrupted request.
        self._client.close()
        self._client.timeout_s = min(self._client.timeout_s, LEAVE_TIMEOUT_S)
        with contextlib.suppress(Failure):
            if self._instance is not None:
                self.commit()
            if self._instance is not None:
                self._client.api.delete_consumer_instance(self._group_id, self._instance)

    def pull(self, *, wait_ms: int, max_records: int | None) -> list[ConsumedRecords]:
        """Return the next records.

        The list is empty after `wait_ms`, or if the consumer has to join the group again.
        """
        if self._instance is None:
            self._join()
        # The poll advances the instance's positions even if its answer is lost, so forbid a commit until the new
        # records are printed.
        self._is_printed = False
        parse = parse_records if self._decoded is None else self._decoded.parse
        # There is no instance if a new coordinator has lost it during `_join`. The node then answers that the instance
        # "-" is gone, which is handled below.
        call = CALLS.poll_consumer_instance(
            self._group_id,
            self._instance or "-",
            format="auto" if self._decoded is None else "schema",
            timeout=wait_ms,
            max_bytes=POLL_BYTES,
            max_records=max_records,
        )
        try:
            answer = self._client.request(call, attempt_s=ATTEMPT_S)
        except RequestFailure as failure:
            if failure.error_code == DAMAGED and "partition" in failure.document:
                self._skip_damaged(failure.document)
            elif failure.error_code == INSTANCE_GONE or failure.outcome_is_unknown:
                self._discard_instance("the group's coordinator has changed")
            else:
                raise
            return []
        except Failure as failure:
            if failure.exit_code is not ExitCode.UNAVAILABLE:
                raise
            self._discard_instance(failure.message)  # a new instance gets the records of the lost answer again
            return []
        document: PolledPartitions = answer.document() if self._decoded is None else self._decoded.document(answer.body)
        parts = [part for part in document["partition_data_list"] if part["records"]]
        pulled = [parse(part["topic_name"], part["partition_id"], part["records"]) for part in parts]
        if not pulled:
            self.mark_printed()
            # Commit even without records. Otherwise the next reader would start at a later end, and miss records.
            with contextlib.suppress(Failure):
                self.commit(retry=False)
        return pulled

    def mark_printed(self) -> None:
        """Mark all pulled records as printed, for the next `commit`."""
        self._is_printed = True

    def commit(self, *, retry: bool = True) -> None:
        """Commit the instance's positions, unless some pulled records have not been printed yet.

        Partitions without records are committed too, so that the group remembers where it started.
        """
        if not self._is_printed or self._instance is None:
            return
        try:
            self._client.api.using(retry=retry).commit_consumer_instance_offsets(self._group_id, self._instance)
        except RequestFailure as failure:
            if failure.error_code != INSTANCE_GONE:
                raise
            self._discard_instance("the group's coordinator has changed, what was printed last may come again")
        # Reset this only after the request, so that `__exit__` repeats a commit that was interrupted.
        self._is_printed = False

    def _join(self) -> None:
        """Create an instance at any node, and subscribe it."""
        settings: NewInstance = {
            "auto.offset.reset": self._reset,
            "auto.commit.enable": False,
            "consumer.instance.timeout.ms": INSTANCE_TIMEOUT_MS,
        }
        if self._isolation != READ_COMMITTED:  # a release without transactions refuses the setting
            settings["isolation.level"] = self._isolation
        api = self._client.api.using(repeatable=True, patient=True)
        created = None
        while created is None:
            request = settings | {"name": f"kraft-consume-{os.getpid()}-{secrets.token_hex(4)}"}
            try:
                created = api.create_consumer_instance(self._group_id, request)
            except RequestFailure as failure:
                # If the name exists, an attempt whose answer was lost has created it. Try a new name then, and let
                # that instance expire.
                if failure.error_code != INSTANCE_EXISTS:
                    raise
        self._instance = created["instance_id"]
        try:
            api.subscribe_consumer_instance(self._group_id, self._instance, {"topics": self._topics})
        except RequestFailure as failure:
            if failure.error_code != INSTANCE_GONE:
                raise
            self._instance = None

    def _discard_instance(self, why: str) -> None:
        """Delete the instance, so that the next pull joins again and the group does not wait for the old one."""
        instance, self._instance, self._is_printed = self._instance, None, False
        self._notice(f"kraft: group {self._group_id}: {why}; joining again")
        timeout_s, self._client.timeout_s = self._client.timeout_s, LEAVE_TIMEOUT_S
        with contextlib.suppress(Failure):
            self._client.api.using(retry=False).delete_consumer_instance(self._group_id, instance or "-")
        self._client.timeout_s = timeout_s

    def _skip_damaged(self, document: Error) -> None:
        topic, partition, following = document["topic"], document["partition"], document["next_offset"]
        self._notice(f"kraft: {topic} partition {partition}: {self.skipped.add(document['offset'], document)}")
        position: InstanceOffset = {"topic": topic, "partition": partition, "offset": following}
        self._client.api.seek_consumer_instance(self._group_id, self._instance or "-", {"offsets": [position]})
