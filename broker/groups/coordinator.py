"""The coordinator of the groups in one partition of the offsets topic, as a pure core.

The core takes requests, log records and the time, and puts answers, records and deadlines into `effects`. Its driver
(`shard.py`) carries these out after each call. The core only finds the group for a member's request. The group has the
rules of its protocol, and `offsets` has the rules for committed offsets. Error codes are Kafka's.

Invariant: a group id names one group of one kind.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from broker.configuration.part_settings import GroupSettings
from broker.coordination.effects import Call, Now
from broker.coordination.versioned import decode_versioned
from broker.groups.classic.departures import departure_tombstones
from broker.groups.classic.group import ClassicGroup
from broker.groups.classic.member import Joining
from broker.groups.consumer import classic_members
from broker.groups.consumer.group import ConsumerGroup
from broker.groups.consumer.requests import ConsumerRequests
from broker.groups.context import GroupContext
from broker.groups.group import Group, GroupState
from broker.groups.kind import KindRecord, kind_record
from broker.groups.kinds import KINDS, read_kind_record
from broker.groups.log_losses import LogLoss
from broker.groups.offset_store import OffsetStore
from broker.groups.records import (
    GoneServiceValue,
    GroupRecord,
    OffsetRecord,
    gone_service_record,
    read_departure,
    read_gone_service,
    read_record,
)
from broker.groups.share.coordinator import ShareCoordinator
from metadata.image import Image
from wire.errors import ErrorCode
from wire.messages.join_group import JoinGroupResponse
from wire.messages.sync_group import SyncGroupRequest, SyncGroupResponse


class GroupCoordinator:
    """Holds the groups of one partition of the offsets topic, and passes each request to its group."""

    def __init__(self, settings: GroupSettings, image: Callable[[], Image]) -> None:
        self.context = GroupContext(settings, image)
        self.effects = self.context.effects
        self.groups = self.context.groups
        self._loaded: dict[str, dict[int, list[KindRecord]]] = {}
        """The records that `load` keeps for `start_groups`, by group id and by the position of their kind in
        `KINDS`."""
        self._departed: dict[str, list[str]] = {}
        """The ids of the classic members whose departures `load` keeps for `start_groups`, by group id."""
        self._settings = settings
        self.offsets = OffsetStore(self.context, new_group=self._new)
        self.consumers = ConsumerRequests(self.context)
        self.shares = ShareCoordinator(self.context)
        self.gone_services: dict[str, GoneServiceValue] = {}

    # ---- members that use the classic protocol

    def join(self, call: Call[JoinGroupResponse], joining: Joining, now: Now) -> None:
        """Handle a JoinGroup request, and create its group if needed. A classic group answers when all have joined."""
        request = joining.request
        group = self.groups.get(request.group_id)
        refusal = self._join_error(joining, group)
        if refusal is not ErrorCode.NONE:
            self.effects.answer(call, JoinGroupResponse(error_code=refusal, member_id=request.member_id))
            return
        if isinstance(group, ConsumerGroup):
            self.consumers.join(call, group, joining, now)
            return
        group = group or self._new(request.group_id, now)
        assert isinstance(group, ClassicGroup), group
        group.join(call, joining, now)
        self.offsets.remove_if_unused(group)

    def _join_error(self, joining: Joining, group: Group | None) -> ErrorCode:
        request = joining.request
        settings = self._settings
        if not request.group_id:
            return ErrorCode.INVALID_GROUP_ID
        if not settings.session_timeout_ms_min <= request.session_timeout_ms <= settings.session_timeout_ms_max:
            return ErrorCode.INVALID_SESSION_TIMEOUT
        protocols_bytes = sum(len(protocol.metadata) + len(protocol.name) for protocol in request.protocols)
        if protocols_bytes > settings.member_metadata_bytes_max:
            return ErrorCode.INVALID_REQUEST
        if group is None:
            return ErrorCode.UNKNOWN_MEMBER_ID if request.member_id else self.offsets.admission_error(request.group_id)
        if group.state is GroupState.DEAD:
            return ErrorCode.COORDINATOR_NOT_AVAILABLE
        can_join = isinstance(group, ClassicGroup | ConsumerGroup)
        return ErrorCode.NONE if can_join else ErrorCode.INCONSISTENT_GROUP_PROTOCOL

    def sync(self, call: Call[SyncGroupResponse], request: SyncGroupRequest, now: Now) -> None:
        """Handle a SyncGroup request. The member gets its assignment once the log has committed that assignment."""
        group, refusal = self._active_group(request.group_id)
        if group is None:
            self.effects.answer(call, SyncGroupResponse(error_code=refusal))
        elif isinstance(group, ConsumerGroup):
            self.consumers.sync(call, group, request, now)
        else:
            group.sync(call, request, now)

    def heartbeat(
        self, group_id: str, member_id: str, instance_id: str | None, generation_id: int, now: Now
    ) -> ErrorCode:
        group, refusal = self._active_group(group_id)
        if isinstance(group, ClassicGroup):
            return group.heartbeat(member_id, instance_id, generation_id, now)
        return (
            refusal if group is None else classic_members.heartbeat(group, member_id, instance_id, generation_id, now)
        )

    def leave(self, group_id: str, members: Iterable[tuple[str, str | None]], now: Now) -> list[ErrorCode]:
        """Remove members, given as (member id, instance id); returns an error code for each."""
        group, refusal = self._active_group(group_id)
        if group is None:
            return [refusal for _ in members]
        if isinstance(group, ConsumerGroup):
            return self.consumers.leave(group, members, now)
        codes = [group.leave(member_id, instance_id, now) for member_id, instance_id in members]
        self.offsets.remove_if_unused(group)
        return codes

    def cancel_call(self, group_id: str, call: Call[Any], now: Now) -> None:
        """End the waiting JoinGroup or SyncGroup call of a client that has disconnected."""
        if isinstance(group := self.groups.get(group_id), ClassicGroup):
            group.cancel_call(call, now)
            self.offsets.remove_if_unused(group)

    # ---- log losses

    def move_to_losses(self, group_id: str, loss_offsets: Mapping[LogLoss, int], now: Now) -> None:
        """Move the group's outdated commits back to their log losses, and remove all members of the group (G4).

        `loss_offsets` has the offset of each loss that was found. Nothing changes unless a commit is older than one of
        these losses. The members are removed because a member's position may lie beyond the loss even if its commit
        does not, and a removed member can't commit that position. It joins again by itself, and starts at the committed
        offsets.
        """
        outdated = self.offsets.outdated(group_id, list(self.offsets.committed(group_id).by_topic))
        losses = {partition: (loss, loss_offsets[loss]) for partition, loss in outdated.items() if loss in loss_offsets}
        if not losses or (group := self.offsets.existing_group(group_id)) is None:
            return
        # The removal must come first in the log. Otherwise a new coordinator could find the commits already moved but
        # the members still there, and would see no reason to remove the members.
        self.leave(group_id, [(member.member_id, member.instance_id) for member in group.members], now)
        self.context.resized.add(group_id)
        self.offsets.log_losses.restarts[group_id] += 1
        self.offsets.move_to_losses(self.groups[group_id], losses)

    # ---- groups that notices name, and services that are gone

    def set_reported(self, group_id: str, now: Now, *, is_reported: bool) -> None:
        """Keep a group while a notice names it. One that has expired, or was never stored, is added in memory only."""
        group = self.groups.get(group_id)
        if group is None and is_reported:
            group = self._new(group_id, now)
        if group is not None:
            group.is_reported = is_reported
            self.offsets.remove_if_unused(group)

    def store_gone_service(self, group_id: str, value: GoneServiceValue | None) -> None:
        """Write the record of a service that is gone, or with None delete it."""

        def put(wanted: GoneServiceValue | None) -> None:
            if wanted is None:
                self.gone_services.pop(group_id, None)
            else:
                self.gone_services[group_id] = wanted

        former = self.gone_services.get(group_id)
        put(value)
        self.context.journal.write([gone_service_record(group_id, value)], undo=lambda _: put(former))

    # ---- time

    def expire(self, now: Now) -> None:
        """Handle all deadlines that have passed."""
        while (due := self.effects.deadlines.pop_due(now.monotonic_ms)) is not None:
            if (group := self.groups.get(due.group_id)) is not None:
                group.on_deadline(due, now)
                self.consumers.convert_if_classic(group, now)
                self.offsets.remove_if_unused(group)

    # ---- the log

    def load(self, key: bytes, value: bytes, now: Now) -> None:
        """Load the last value of one key of the log. Raises DecodeError.

        The keys may come in any order. The driver calls `start_groups` after the last key.
        """
        record = read_record(key, value)
        if isinstance(record, OffsetRecord):
            self.offsets.load(record, now)
        elif isinstance(record, GroupRecord):
            group = self.groups.get(record.group_id) or self._new(record.group_id, now)
            assert isinstance(group, ClassicGroup), group
            group.restore(record.value)
        elif (departure := read_departure(key)) is not None:
            self._departed.setdefault(departure.group_id, []).append(departure.member_id)
        elif (service := read_gone_service(key)) is not None:
            self.gone_services[service.group_id] = decode_versioned(GoneServiceValue, value)
        elif (found := read_kind_record(key, value)) is not None:
            position, other = found
            self._loaded.setdefault(other.key.group_id, {}).setdefault(position, []).append(other)

    def start_groups(self, now: Callable[[], Now]) -> Iterable[int]:
        """Build the groups from the loaded records, and start the sessions of their members.

        Yields each group's number of members, so that the driver can pause between groups and within large ones.

        A conversion writes the records of the new kind before it deletes the old records. So if an id has both a
        classic record and records of another kind, a conversion in either direction was interrupted. The classic record
        is complete in both cases, so the group is loaded as a classic group and its other records are deleted.
        """
        for group_id in list(dict.fromkeys([*self.groups, *self._loaded])):
            group = self.groups.get(group_id)
            if isinstance(group, ClassicGroup) and group.stored_count:
                group.restore_departures(self._departed.pop(group_id, ()))
            for position, records in sorted(self._loaded.pop(group_id, {}).items()):
                if group is not None and group.stored_count:
                    self.context.journal.repair(kind_record(record.key, None) for record in records)
                    continue
                loaded = self.groups[group_id] = KINDS[position].load(group_id, records, self.context, now())
                # Loading an offset has created an empty classic group, which only served to hold the offsets.
                loaded.offsets = loaded.offsets if group is None else group.offsets
                loaded.stored_count = 1
                group = loaded
                yield from loaded.load_in_steps(records, now())
            self.groups[group_id].start_sessions(now())
            self.context.resized.add(group_id)
            yield len(self.groups[group_id].members)
        while self._departed:  # an interrupted write has deleted only the record of their group
            self.context.journal.repair(departure_tombstones(*self._departed.popitem()))

    # ---- helpers

    def _new(self, group_id: str, now: Now) -> ClassicGroup:
        group = self.groups[group_id] = ClassicGroup(group_id, self.context, wall_ms=now.wall_ms)
        self.context.resized.add(group_id)
        return group

    def _active_group(self, group_id: str) -> tuple[ClassicGroup | ConsumerGroup | None, ErrorCode]:
        """Return the group for a request of the classic protocol, or None and the error code for that request."""
        group = self.groups.get(group_id)
        if not isinstance(group, (ClassicGroup, ConsumerGroup)):
            return None, ErrorCode.UNKNOWN_MEMBER_ID if group_id else ErrorCode.INVALID_GROUP_ID
        if group.state is GroupState.DEAD:
            return None, ErrorCode.COORDINATOR_NOT_AVAILABLE
        return group, ErrorCode.NONE
