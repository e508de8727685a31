"""Runs the controller: the pure `metadata.deciding.controller` decides, and this driver proposes to the quorum.

When this node becomes the quorum's leader, it first passes a `barrier()`, so that it has applied all earlier entries.
The controller is active from then until the node loses the leadership. At other times it answers every request with
`NotControllerAnswer`, which means that nothing was proposed.

Decisions are made on the committed image and carry preconditions. So a decision that is made after an unnoticed loss of
the leadership changes nothing (S16).
"""

import asyncio
from typing import Final

from msgspec import UNSET, structs

from broker.controller.cluster_keeping import ClusterKeeping
from broker.controller.unclean_elections import list_logs
from broker.event_log import logger
from broker.node_context import NodeContext
from kraft.errors import NotLeader, OutcomeUnknown
from kraft.status import RoleChange
from metadata import codec
from metadata.answers import AdminAnswer, HeartbeatAnswer, NotControllerAnswer, PartitionsChanged, Refused
from metadata.bounds import MAX_MESSAGE_CHARACTERS
from metadata.commands import BeginTimeline, ChangePartitions, Proposal
from metadata.deciding.clock_comparison import ClockComparison
from metadata.deciding.controller import Controller
from metadata.deciding.crash_elections import CrashElections, Key
from metadata.deciding.recovery_plan import RecoveryPlan
from metadata.delta import Delta
from metadata.image import CommandId, Image
from metadata.requests import (
    AdminRequest,
    AllocateProducerIdsRequest,
    AlterPartitionRequest,
    ChangeVoterRequest,
    DecidedRequest,
    Envelope,
    Heartbeat,
    LostReplicasRequest,
    RegistrationRequest,
    ReturnedReplicasRequest,
)
from metadata.versions import check_served
from runtime.background.backoff import wait_for_event
from wire.errors import NEEDS_OPERATOR, ErrorCode, RefusedError

TICK_S: Final = 0.1
ALONE_TICK_S: Final = 1.0
"""The slower tick of a cluster with one broker, which needs no quick failover. Each heartbeat causes a tick too."""
STALL_MS: Final = 2_000
"""If the wait for a tick takes this long, the node's loop has stood still, for example in a sync of a slow disk."""
AFTER_STALL_S: Final = 0.6
"""The pause before the first tick after a stall. It is a little more than the longest interval of heartbeats."""
PROPOSAL_TIMEOUT_S: Final = 5.0
BARRIER_TIMEOUT_S: Final = 5.0
REMOTE_REQUEST_TIMEOUT_S: Final = 10.0
BROKER_REQUESTS: Final = (
    RegistrationRequest, Heartbeat, LostReplicasRequest, AlterPartitionRequest, AllocateProducerIdsRequest,
    ReturnedReplicasRequest,
)  # fmt: skip
"""Requests that a broker may send only about itself."""


class ActiveController:
    """The driver of the controller. It exists on every node, but is active only on the quorum's leader."""

    def __init__(self, node: NodeContext, controller: Controller) -> None:
        self._node = node
        self._quorum = quorum = node.quorum
        self._controller = controller
        self._node_id = node.broker_id
        self._clock = node.clock
        self._clocks = ClockComparison()
        self._new_id = node.machine.new_id
        self._log = logger()
        self._active_term: int | None = None
        self._is_recovering = False
        self._leader_id: int | None = None
        self._ended_leader: tuple[int, int] | None = None  # the previous leader, and its last contact in monotonic ms
        self._soon = asyncio.Event()
        self._keeping_task: asyncio.Task[None] | None = None
        self._crash_elections = CrashElections()
        self._comparison: asyncio.Task[None] | None = None
        self._keeping = ClusterKeeping(
            quorum,
            controller,
            image=lambda: node.image,
            active_term=lambda: self._active_term if self.is_active else None,
            propose=lambda command: self._propose(Proposal(command=command), timeout_s=PROPOSAL_TIMEOUT_S),
            clock=self._clock,
            new_id=self._new_id,
        )
        controller.voters_count = lambda: len(quorum.status().voters)
        quorum.on_role_change(self._on_role_change)
        quorum.on_deaths_change(self._on_deaths_change)

    @property
    def is_active(self) -> bool:
        """Whether this node leads the quorum and had applied all earlier entries when it became active."""
        return self._quorum.is_leader and self._active_term == self._quorum.term

    async def run(self) -> None:
        """Activate the controller whenever this node leads the quorum, and propose what is due, until cancelled."""
        try:
            while True:
                if self._quorum.is_leader and not self.is_active:
                    await self._become_active()
                if self.is_active and not self._is_recovering:
                    self._tick()
                await self._wait()
        finally:
            self._stop_keeping()

    def _stop_keeping(self) -> None:
        if self._keeping_task is not None:
            self._keeping_task.cancel()

    def on_image_change(self, image: Image, delta: Delta) -> None:
        """Tick soon if brokers or their settings have changed, or if partitions may have lost their leader."""
        self._keeping.on_image_change(image, delta)
        if (
            delta.changed_brokers
            or delta.broker_configs_changed
            or delta.metadata_version_changed
            or (delta.changed_partitions and not delta.created_topics)
        ):
            self._soon.set()

    async def handle(self, envelope: Envelope, timeout_s: float) -> AdminAnswer:
        """Decide a request, propose its command if it has one, and return the answer. A refusal is an answer too.

        Raises OutcomeUnknown if the command may or may not be committed.
        """
        try:
            if self.is_active and isinstance(envelope.request, RegistrationRequest):
                await self._catch_up_for(envelope.request, timeout_s)
            if not self.is_active or self._is_recovering:
                return self._not_controller()
            if not isinstance(envelope.request, BROKER_REQUESTS):
                check_served(self._node.image, envelope.request)
            if isinstance(envelope.request, ChangeVoterRequest):
                return await self._keeping.change_voter(envelope.request)
            decision = self._decide(envelope.request, envelope.command_id)
            if isinstance(decision, Proposal):
                return await self._propose(decision, timeout_s=timeout_s)
        except RefusedError as refused:
            return Refused.of(refused, index=self._node.image.applied_index)
        except NotLeader:
            return self._not_controller()
        return decision

    async def _catch_up_for(self, request: RegistrationRequest, timeout_s: float) -> None:
        """Pass a barrier of the quorum if the registering broker's directories look newer than the image (S22).

        This node may have been deposed without knowing it, and must not put the cluster on hold because its own image
        is old.
        """
        if self._controller.would_hold(self._node.image, request, now_ms=int(self._clock.monotonic_ms())):
            await self._quorum.barrier(timeout_s=timeout_s)

    def check_held(self) -> None:
        """Raise RefusedError unless this node is the active controller and the cluster is on hold for a recovery."""
        if not self.is_active or self._is_recovering:
            raise RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, "nothing was changed: the controller is busy; try again")
        if not self._controller.hold.broker_ids(int(self._clock.monotonic_ms())):
            raise RefusedError(
                NEEDS_OPERATOR,
                "there is nothing to recover: the metadata quorum has a leader, and no running node has newer "
                "log directories than its metadata",
            )

    async def recover(self, plan: RecoveryPlan) -> None:
        """Commit the plan of a recovery, and end the hold. No broker can register meanwhile.

        Raises the errors of `check_held` and of `MetadataQuorum.propose`.
        """
        self.check_held()
        self._is_recovering = True
        try:
            for command in plan.commands:
                await self._propose(Proposal(command=command), timeout_s=PROPOSAL_TIMEOUT_S)
            await self._quorum.skip(plan.skipped_entries, timeout_s=PROPOSAL_TIMEOUT_S)
            self._controller.hold.clear()
        finally:
            self._is_recovering = False

    async def answer_peer(self, node_id: int, payload: bytes) -> bytes:
        """Answer an encoded request of another node."""
        try:
            envelope = codec.decode_request(payload)
            check_sender(node_id, envelope.request)
        except RefusedError as refused:
            return codec.encode_answer(Refused.of(refused, index=0))
        return codec.encode_answer(await self.handle(envelope, REMOTE_REQUEST_TIMEOUT_S))

    def _decide(
        self, request: DecidedRequest | RegistrationRequest | Heartbeat, command_id: CommandId | None
    ) -> Proposal | AdminAnswer:
        image = self._node.image
        now_ms = int(self._clock.monotonic_ms())
        if isinstance(request, Heartbeat):
            self._soon.set()
            answer = self._controller.on_heartbeat(image, request, now_ms=now_ms)
            troubles = self._controller.troubles(image, now_ms, controller_id=self._node_id)
            if notes := self._keeping.notes:
                troubles = structs.replace(troubles, keeping=tuple(note[:MAX_MESSAGE_CHARACTERS] for note in notes))
            answer = structs.replace(answer, is_certain=self._quorum.is_followed, troubles=troubles)
            return self._with_clocks(answer, request, now_ms)
        if isinstance(request, RegistrationRequest):
            return self._controller.register(image, request, now_ms=now_ms)
        return self._controller.decide(image, request, command_id=command_id, new_id=self._new_id(), now_ms=now_ms)

    def _with_clocks(self, answer: HeartbeatAnswer, heartbeat: Heartbeat, now_ms: int) -> HeartbeatAnswer:
        """Note the heartbeat's wall time, if any, and add the majority's time and wrong clocks to the answer (S20)."""
        if heartbeat.wall_ms is UNSET:
            return answer
        self._clocks.note(heartbeat.broker_id, wall_ms=heartbeat.wall_ms, now_ms=now_ms)
        unfenced = (broker.broker_id for broker in self._node.image.brokers.values() if not broker.fenced)
        majority_ms, wrong_clocks = self._clocks.compare(unfenced, now_ms)
        self._controller.wrong_clocks = wrong_clocks
        troubles = structs.replace(answer.troubles, wrong_clocks=wrong_clocks) if wrong_clocks else answer.troubles
        return structs.replace(answer, majority_ms=UNSET if majority_ms is None else majority_ms, troubles=troubles)

    async def _propose(self, proposal: Proposal, *, timeout_s: float) -> AdminAnswer:
        began_ms = self._clock.monotonic_ms()
        answer = await self._quorum.propose(codec.encode_proposal(proposal), timeout_s=timeout_s)
        assert isinstance(answer, AdminAnswer), answer
        self._node.counts.metadata_commits.add((self._clock.monotonic_ms() - began_ms) / 1000)
        if isinstance(proposal.command, ChangePartitions) and isinstance(answer, PartitionsChanged):
            self._node.counts.unclean_elections += _unclean_elections(proposal.command, answer)
        return answer

    async def _become_active(self) -> None:
        term = self._quorum.term
        try:
            await self._quorum.barrier(timeout_s=BARRIER_TIMEOUT_S)
            if self._node.image.timelines:  # S22: before any other command of this term
                begin = Proposal(command=BeginTimeline(timeline_id=self._new_id()))
                await self._propose(begin, timeout_s=PROPOSAL_TIMEOUT_S)
        except (NotLeader, OutcomeUnknown, RefusedError):
            return
        # The leadership may have changed during the awaits. If this node leads again, `run` passes a new barrier.
        if self._quorum.term != term:
            return
        ended = dict([self._ended_leader] if self._ended_leader is not None else ())
        self._controller.activate(self._node.image, int(self._clock.monotonic_ms()), ended)
        self._active_term = term
        self._crash_elections = CrashElections()
        self._log.info("became active controller", term=term)
        self._stop_keeping()
        self._keeping_task = self._node.tasks.start(self._keeping.keep(), "keeping")

    def _tick(self) -> None:
        image = self._node.image
        now_ms = int(self._clock.monotonic_ms())
        upgrade = self._controller.upgrade_new_cluster(image, now_ms, self._new_id)
        proposals = self._controller.tick(image, now_ms)
        if upgrade is not None:
            proposals = [upgrade, *proposals]
        for proposal in proposals:
            self._node.tasks.start(self._propose_and_log(proposal), "proposal")
        wait_ms = self._node.config.broker_session_timeout_ms or image.session_timeout_ms
        due = self._crash_elections.due(image, self._controller.undecided, now_ms=now_ms, wait_ms=wait_ms)
        if due and (self._comparison is None or self._comparison.done()):
            self._comparison = self._node.tasks.start(self._elect_best_logs(image, due), "comparison of logs")

    async def _elect_best_logs(self, image: Image, due: dict[Key, list[int]]) -> None:
        """Ask the candidates of these partitions for their logs, and propose the elections (S29)."""
        candidate_ids = {broker_id for candidates in due.values() for broker_id in candidates}
        logs = await list_logs(self._node, sorted(candidate_ids))
        if self.is_active and not self._is_recovering and self._controller.undecided:
            now_ms = int(self._clock.monotonic_ms())
            context = self._controller.context(image, now_ms, new_id=self._new_id())
            for command in self._crash_elections.decide(context, due, logs, now_ms=now_ms):
                await self._propose_and_log(Proposal(command=command))

    async def _propose_and_log(self, proposal: Proposal) -> None:
        """Propose a command from `Controller.tick`.

        A failure is only logged, because a later tick proposes it again.
        """
        kind = type(proposal.command).__name__
        try:
            answer = await self._propose(proposal, timeout_s=PROPOSAL_TIMEOUT_S)
        except (NotLeader, OutcomeUnknown, RefusedError) as error:
            self._log.info("proposal failed", command=kind, reason=str(error))
            return
        if isinstance(answer, Refused):
            self._log.info("proposal rejected: state changed", command=kind, reason=answer.message)
        elif isinstance(answer, PartitionsChanged) and not answer.changed:
            self._log.info("proposal rejected: state changed", command=kind, reason=answer.refusals[0].message)
        else:
            self._log.info("command committed", command=kind, broker_id=getattr(proposal.command, "broker_id", None))

    def _not_controller(self) -> NotControllerAnswer:
        leader_id = self._quorum.leader_id
        return NotControllerAnswer(index=0, leader_id=-1 if leader_id is None else leader_id)

    async def _wait(self) -> None:
        is_alone = self.is_active and self._node.image.brokers.keys() == {self._node_id}
        pause_s = ALONE_TICK_S if is_alone else TICK_S
        was_active = self.is_active
        began_ms = self._clock.monotonic_ms()
        await wait_for_event(self._soon, pause_s if self._quorum.is_leader else None)
        if was_active and self._clock.monotonic_ms() - began_ms > STALL_MS:
            # The brokers' heartbeats may still be waiting to be read, so a tick now would fence healthy brokers.
            await asyncio.sleep(AFTER_STALL_S)

    def _note_ended_leader(self, change: RoleChange) -> None:
        """Remember the previous leader of the quorum, and when this node last had contact with it.

        That node has probably died, so the session timeout of its broker counts from that contact.
        """
        if self._leader_id == self._node_id:
            self._ended_leader = None
        elif self._leader_id is not None and self._leader_id != change.leader_id:
            contact_ms = int(self._clock.monotonic_ms()) - change.leader_silent_ms
            self._ended_leader = (self._leader_id, contact_ms)
        self._leader_id = change.leader_id

    def _on_deaths_change(self, dead_ids: frozenset[int]) -> None:
        self._controller.on_deaths(dead_ids, now_ms=int(self._clock.monotonic_ms()))
        self._soon.set()

    def _on_role_change(self, change: RoleChange) -> None:
        self._log.info("quorum leader changed", leader_id=change.leader_id, term=change.term)
        self._note_ended_leader(change)
        if self._active_term is not None and not change.is_leader:
            self._active_term = None
            self._log.warning("resigned as active controller", term=change.term)
        self._soon.set()


def _unclean_elections(command: ChangePartitions, answer: PartitionsChanged) -> int:
    """Count the unclean elections in the command that were applied and not refused."""
    refused = {(refusal.topic_id, refusal.partition) for refusal in answer.refusals}
    return sum(change.unclean and (change.topic_id, change.partition) not in refused for change in command.changes)


def check_sender(node_id: int, request: AdminRequest) -> None:
    """Raise RefusedError if a request that a broker may send only about itself names another broker.

    `node_id` is the sender, whose id the peer link has checked.
    """
    if isinstance(request, BROKER_REQUESTS) and request.broker_id != node_id:
        raise RefusedError(
            ErrorCode.INVALID_REQUEST,
            f"node {node_id} sent a request for broker {request.broker_id}: a broker speaks for itself only",
        )
