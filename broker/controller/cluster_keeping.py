"""Changes voters and moves replicas on the active controller, for an operator or as `RedundancyKeeper` decides.

The driver takes one step at a time, and logs each step with its reason. Nothing happens while the cluster is on hold,
or below the lowest served metadata version.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Final
from uuid import UUID

from broker.clock import Clock
from broker.event_log import logger
from kraft.errors import NotLeader, OutcomeUnknown
from kraft.peers.origins import dated_origin
from kraft.quorum import MetadataQuorum, QuorumStatus
from metadata.answers import AdminAnswer, Done, Refused
from metadata.broker_settings import CLUSTER_WIDE, WANTED_VOTERS
from metadata.commands import AlterBrokerConfigs, AlterTopicConfigs, ChangePartitions, Command, EndGrowth, MarkBroker
from metadata.deciding.controller import Controller
from metadata.deciding.keeper import QuorumView, RedundancyKeeper
from metadata.deciding.voter_choice import VoterStep
from metadata.delta import Delta
from metadata.image import Image
from metadata.requests import ChangeVoterRequest
from runtime.background.backoff import wait_for_event
from wire.errors import ErrorCode, RefusedError

IDLE_S: Final = 1.0
BUSY_S: Final = 0.05
"""The pause between rounds for `BUSY_FOR_MS` after a change of brokers or settings.

It is short because no event announces that a node has caught up.
"""
BUSY_FOR_MS: Final = 3_000
PAUSE_FACTOR: Final = 10
"""After a decision, the driver pauses this many times as long as the decision took, because large plans are slow."""
FIRST_ANSWERS_MS: Final = 1_000
"""How long a new controller waits before it changes a voter, so that all nodes have had time to answer it."""
ANSWERED_MS: Final = 2_500
LAG_MAX: Final = 100
"""A node is up to date if it lacks at most this many log entries, and has answered within `ANSWERED_MS`."""
CHANGE_TIMEOUT_S: Final = 5.0


class ClusterKeeping:
    """Carries out the automatic upkeep of voters and replicas, and an operator's changes of the voters.

    `active_term` returns the term in which this node is the active controller, or None. Use it on the node's loop.
    """

    def __init__(
        self,
        quorum: MetadataQuorum,
        controller: Controller,
        *,
        image: Callable[[], Image],
        active_term: Callable[[], int | None],
        propose: Callable[[Command], Awaitable[AdminAnswer]],
        clock: Clock,
        new_id: Callable[[], UUID],
    ) -> None:
        self.notes: tuple[str, ...] = ()
        """Messages for the operator about the voters and replicas that are moving or waiting, and why."""
        self._quorum = quorum
        self._controller = controller
        self._image = image
        self._active_term = active_term
        self._propose = propose
        self._clock = clock
        self._new_id = new_id
        self._log = logger()
        self._soon = asyncio.Event()
        self._busy_until_ms = 0.0
        self._changing = asyncio.Lock()
        self._refusal: tuple[VoterStep, str] | None = None

    def on_image_change(self, _: Image, delta: Delta) -> None:
        if delta.changed_brokers or delta.broker_configs_changed or delta.metadata_version_changed:
            self._busy_until_ms = self._clock.monotonic_ms() + BUSY_FOR_MS
        elif delta.created_topics and delta.changed_partitions.keys() <= delta.created_topics:
            return  # a new topic has just been placed, and a decision looks at all topics: it can wait for `IDLE_S`
        self._soon.set()

    async def keep(self) -> None:
        """Decide and take steps in rounds, for as long as this node stays the active controller of its present term."""
        term = self._active_term()
        keeper = RedundancyKeeper()
        began_ms = self._clock.monotonic_ms()
        self.notes = ()
        self._busy_until_ms = began_ms + BUSY_FOR_MS
        while term is not None and self._active_term() == term:
            self._soon.clear()
            now_ms = self._clock.monotonic_ms()
            if self._may_keep(now_ms):
                with contextlib.suppress(NotLeader, OutcomeUnknown, RefusedError):  # the next round decides again
                    await self._take_steps(keeper, may_change_voters=now_ms - began_ms >= FIRST_ANSWERS_MS)
            await wait_for_event(self._soon, BUSY_S if now_ms < self._busy_until_ms else IDLE_S, clears=False)

    def _may_keep(self, now_ms: float) -> bool:
        image = self._image()
        controller = self._controller
        must_wait = controller.hold.broker_ids(int(now_ms)) or controller.awaited_brokers(image, int(now_ms))
        return image.is_served and not must_wait

    async def _take_steps(self, keeper: RedundancyKeeper, *, may_change_voters: bool) -> None:
        """Run one round: ask the keeper, propose its commands, and change one voter if that is due."""
        status = self._quorum.status()
        # The voters can change only once they are in the quorum's log.
        if not status.are_voters_logged:
            origin = self._new_id()
            if self._image().first_voters_count:  # else an earlier release has formed the cluster, at an unknown time
                origin = dated_origin(origin, self._clock.wall_ms())
            await self._quorum.log_voters(origin)
        async with self._changing:
            image = self._image()
            began_ms = self._clock.monotonic_ms()
            controller = self._controller
            keeping = keeper.decide(
                controller.context(image, int(began_ms), new_id=UUID(int=0)),
                controller.keeping_settings(image),
                _view_of(self._quorum.status()),
                disk_percents=controller.disk_percents(),
                now_ms=int(began_ms),
            )
            took_s = (self._clock.monotonic_ms() - began_ms) / 1000
            step = keeping.voter_step
            refusal = self._refusal[1] if self._refusal is not None and self._refusal[0] == step else None
            self.notes = (*filter(None, [refusal]), *keeping.notes)
            for command in (*keeping.commands, *keeper.end_old_notices(image, now_ms=int(began_ms))):
                if not isinstance(await self._propose(command), Refused):
                    self._log_command(command, image)
            if step is not None and may_change_voters and status.are_voters_logged:
                await self._take_voter_step(step)
        await asyncio.sleep(PAUSE_FACTOR * took_s)

    async def _take_voter_step(self, step: VoterStep) -> None:
        verb = "added" if step.is_voter else "removed"
        try:
            await self._quorum.change_voter(step.node_id, is_voter=step.is_voter, timeout_s=CHANGE_TIMEOUT_S)
        except RefusedError as refused:
            refusal = step, f"node {step.node_id} can't be {verb} as a voter yet: {refused.message}"
            if refusal != self._refusal:
                self._log.warning("voter change refused", voter=step.node_id, reason=refused.message)
            self._refusal = refusal
            return
        self._refusal = None
        self._soon.set()
        self._log.info(f"voter {verb}", voter=step.node_id, reason=step.reason)

    def _log_command(self, command: Command, image: Image) -> None:
        match command:
            case ChangePartitions():
                event = "replica move cancelled" if command.automatic == "cancel" else "replica move started"
                for change in command.changes:
                    assert change.placement is not None, "the cluster's own commands move replicas"
                    self._log.info(
                        event,
                        topic=image.topics[change.topic_id].name,
                        partition=change.partition,
                        adding=change.placement.adding_replicas,
                        removing=change.placement.removing_replicas,
                        reason=command.cause,
                    )
            case EndGrowth():
                name = image.topics[command.topic_id].name
                self._log.info("topic has grown", topic=name, min_in_sync_replicas=command.minimum)
            case AlterTopicConfigs():
                name = image.topics[command.topic_id].name
                minimum = command.min_in_sync_replicas
                self._log.info("minimum restored after a recovery", topic=name, min_in_sync_replicas=minimum)
            case MarkBroker():
                self._log.info("new broker has its share of replicas", broker_id=command.broker_id)

    async def change_voter(self, request: ChangeVoterRequest) -> AdminAnswer:
        """Add or remove a voter for an operator, and switch off the automatic choice of voters, which would undo that.

        Raises the errors of `MetadataQuorum.change_voter`, or RefusedError(BROKER_ID_NOT_REGISTERED |
        UNSUPPORTED_VERSION).
        """
        image = self._image()
        node_id = request.node_id
        self._controller.hold.check(int(self._clock.monotonic_ms()))
        if node_id not in image.brokers and node_id not in self._quorum.status().voter_ids:
            reason = f"there is no node {node_id}; registered are {sorted(image.brokers)}"
            raise RefusedError(ErrorCode.BROKER_ID_NOT_REGISTERED, reason)
        self._check_directory(request)
        async with self._changing:
            was_voter = node_id in self._quorum.status().voter_ids
            index = await self._quorum.change_voter(node_id, is_voter=request.is_voter, timeout_s=CHANGE_TIMEOUT_S)
            if was_voter != request.is_voter:
                self._log.info(
                    f"voter {'added' if request.is_voter else 'removed'}", voter=node_id, reason="on request"
                )
            if not self._controller.keeping_settings(self._image()).wanted_voters:
                return Done(index=index)
            turn_off = AlterBrokerConfigs(broker_id=CLUSTER_WIDE, set_configs={WANTED_VOTERS: "0"}, deleted_configs=())
            return await self._propose(turn_off)

    def _check_directory(self, request: ChangeVoterRequest) -> None:
        """Raise RefusedError if the request names a directory id that the observer does not have."""
        observers = self._quorum.status().observers
        observer = next((observer for observer in observers if observer.node_id == request.node_id), None)
        broker = self._image().brokers.get(request.node_id)
        if (
            observer is None
            or broker is None
            or request.directory_id in (None, observer.directory_id, *broker.directory_ids)
        ):
            return
        reason = (
            f"node {request.node_id} has no directory with this id: use the meta.properties in its metadata.log.dir"
        )
        raise RefusedError(ErrorCode.INVALID_REQUEST, reason)


def _view_of(status: QuorumStatus) -> QuorumView:
    def is_up_to_date(lag: int | None, silent_ms: int | None) -> bool:
        return lag is not None and silent_ms is not None and lag <= LAG_MAX and silent_ms <= ANSWERED_MS

    voters = [
        voter.node_id for voter in status.voters if voter.directory_ok and is_up_to_date(voter.lag, voter.silent_ms)
    ]
    observers = [observer.node_id for observer in status.observers if is_up_to_date(observer.lag, observer.silent_ms)]
    barred = [observer.node_id for observer in status.observers if not observer.may_vote]
    return QuorumView(status.node_id, status.voter_ids, {*voters, *observers}, barred)
