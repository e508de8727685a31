"""Registers this broker with the controller and sends heartbeats, at least one every half second.

The broker epoch is None until this node has applied the registration of *this* process, so that the node never acts
under the epoch of an earlier process (S10). Lost replicas are reported before the broker serves (S3, S18, S19). Failed
requests are repeated until the task is cancelled. If the cluster does not know its epoch, the broker registers again.

Below `LOWEST_SERVED_VERSION` the broker only registers. It takes up no replica, and without heartbeats stays fenced.
"""

import asyncio
from collections.abc import Callable, Iterable
from typing import Final, Literal
from uuid import UUID

from msgspec import UNSET

from broker.configuration.stated_access import stated_access
from broker.configuration.stated_defaults import stated_defaults
from broker.controller.controller_link import ControllerLink
from broker.controller.controller_session import ControllerSession
from broker.controller.registration import Registration
from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from broker.node_context import NodeContext
from kraft.errors import OutcomeUnknown
from kraft.status import RoleChange
from metadata import features
from metadata.access.file_access import as_statement
from metadata.answers import HeartbeatAnswer, PartitionsChanged
from metadata.broker_reports import BrokerReport
from metadata.delta import Delta
from metadata.image import Image, SyncedEnd, SyncedEnds
from metadata.requests import Heartbeat, LostReplicasRequest
from runtime.background.backoff import wait_for_event
from wire.errors import ErrorCode, RefusedError

REGISTRATION_TIMEOUT_S: Final = 5.0
RETRY_S: Final = 0.05
LOST_REPLICAS_PER_REQUEST: Final = 1_000
UNKNOWN_HERE: Final = frozenset({ErrorCode.STALE_BROKER_EPOCH, ErrorCode.BROKER_ID_NOT_REGISTERED})
WORTH_NO_LOG: Final = frozenset({ErrorCode.BROKER_NOT_AVAILABLE, ErrorCode.NOT_CONTROLLER})

ReplicaLoss = Literal["DAMAGED", "MISSING", "SHORTENED", "HOLE"]
Replicas = Iterable[tuple[UUID, int]]


class Heartbeats:
    """Keeps this broker registered and its session alive."""

    def __init__(
        self,
        node: NodeContext,
        link: ControllerLink,
        registration: Registration,
        *,
        session: ControllerSession,
        report: Callable[[], BrokerReport],
        missing_replicas: Callable[[], Replicas],
        has_no_disk: Callable[[], bool],
        on_registered: Callable[[int], None],
        on_reported: Callable[[Replicas], None],
        on_answer: Callable[[HeartbeatAnswer], None],
        on_silence: Callable[[], None],
        shortened_replicas: Callable[[], Iterable[tuple[ReplicaLoss, tuple[UUID, int]]]] = tuple,
        synced_end: Callable[[tuple[UUID, int]], SyncedEnd | None] = lambda _: None,
    ) -> None:
        """Prepare the heartbeats, which begin with `run`. The callbacks are:

        - `missing_replicas` returns the replicas that are assigned to this broker but have no folder on its disks.
        - `shortened_replicas` returns the replicas whose logs may have lost committed records while this broker was
          down, each after the kind of its loss (G4).
        - `synced_end` returns how far a replica on a failed disk was synced, if it was intact (S30).
        - `has_no_disk` returns whether all log directories have failed, so that the controller must fence this broker
          (S19).
        - `on_registered` gets the broker epoch, once the registration is applied, the losses are reported, and the
          metadata version lets the broker serve.
        - `on_reported` gets the reported replicas, once the controller has processed their loss.
        - `on_silence` is called repeatedly while `session` is expired.
        """
        self._link = link
        self._quorum = quorum = node.quorum
        self._registration = registration
        self._session = session
        self._report = report
        self._interval_s = node.config.broker_heartbeat_interval_ms / 1000
        self._node = node
        self._statement = stated_defaults(node.config) | as_statement(stated_access(node.config))
        self._missing_replicas = missing_replicas
        self._shortened_replicas = shortened_replicas
        self._synced_end = synced_end
        self._has_no_disk = has_no_disk
        self._on_registered = on_registered
        self._on_reported = on_reported
        self._on_answer = on_answer
        self._on_silence = on_silence
        self._soon = asyncio.Event()
        self._unreported: list[tuple[ReplicaLoss, tuple[UUID, int]]] = []
        self._wants_shutdown = self._delays_fence = False
        self._is_silent = False
        self._has_begun = False
        self._logged_refusal = ""
        self._log = logger()
        self.broker_epoch: int | None = None
        self.may_shut_down = asyncio.Event()
        self.applied_by_all = 0
        """The log index that every broker in service has applied. It is 0 unless this broker is delaying its fence."""
        quorum.on_role_change(self._on_role_change)

    async def run(self) -> None:
        """Register and send heartbeats until cancelled."""
        while True:
            self._registration.check_quorum()
            try:
                if self.broker_epoch is None:
                    await self._register()
                elif self._quorum.foreign_leader_id is not None:
                    await self._registration.register()  # S22: a controller of another history refuses this
                if await self._begin_to_serve():
                    await self._send_heartbeat()
            except RefusedError as refused:
                self._on_refusal(refused)
            except (OutcomeUnknownError, OutcomeUnknown, TimeoutError) as unknown:
                self._log.info("registration or heartbeat unanswered", reason=str(unknown))
            self._note_silence()
            await self._wait()

    async def _begin_to_serve(self) -> bool:
        """Return whether the metadata version lets this broker serve. If so, call `on_registered` once per epoch."""
        epoch = self.broker_epoch
        if epoch is None or not await self._registration.reach_served_version() or epoch != self.broker_epoch:
            return False
        if not self._has_begun:
            self._has_begun = True
            self._on_registered(epoch)
        return True

    def _note_silence(self) -> None:
        is_silent = not self._session.is_live(1000 * asyncio.get_running_loop().time())
        if is_silent != self._is_silent and self.broker_epoch is not None and self._has_begun:
            self._is_silent = is_silent
            if is_silent:
                self._log.warning("controller unreachable", refused="writes that another broker may lead by now")
            else:
                self._log.info("controller reachable again")
        if is_silent:
            self._on_silence()

    def send_soon(self) -> None:
        """Send the next heartbeat early, because the broker's report has changed."""
        self._soon.set()

    def register_again(self) -> None:
        """Forget the broker epoch, so that `run` registers again and the controller confirms or replaces the epoch."""
        self.broker_epoch = None

    def report_lost(self, loss: ReplicaLoss, replicas: Replicas) -> None:
        """Queue a report that this broker has lost these replicas.

        It is sent before the next heartbeat, which is soon.
        """
        self._unreported += [(loss, replica) for replica in replicas]
        self._soon.set()

    def has_reported(self, loss: ReplicaLoss, replica: tuple[UUID, int]) -> bool:
        """Whether no report of this loss of the replica is still waiting for the controller to process it."""
        return (loss, replica) not in self._unreported

    def request_shutdown(self, *, delays_fence: bool) -> None:
        """Ask the controller to move this broker's leaderships and then to fence it, which sets `may_shut_down`.

        With `delays_fence`, the broker stays unfenced, and so listed for clients, until a later call without the delay.
        """
        self._wants_shutdown = True
        self._delays_fence = delays_fence
        self._soon.set()

    def on_image_change(self, image: Image, delta: Delta) -> None:
        """Send the next heartbeat early if this broker waits for the metadata version, or a broker is stopping.

        A stopping broker waits until all brokers have reported that they have applied the elections of its successors.
        """
        may_begin = not self._has_begun and bool(delta.metadata_version_changed or delta.changed_brokers)
        if may_begin or any(broker.in_controlled_shutdown and not broker.fenced for broker in image.brokers.values()):
            self._soon.set()

    async def _register(self) -> None:
        """Register this process and report its lost replicas.

        Only then set `broker_epoch`, which lets it serve (S3).
        """
        mine = await self._registration.register()
        proofs = self._registration.proofs
        if proofs.has_stale:
            self._unreported += [("MISSING", replica) for replica in (*proofs.stale_logs(), *self._missing_replicas())]
        if mine.lost_directory_ids or mine.lost_everything:
            missing = list(self._missing_replicas())
            self._log.error(
                "log directory missing since the last start, replicas lost",
                partitions=len(missing),
                lost_directory_ids=[str(directory) for directory in mine.lost_directory_ids],
            )
            if not mine.lost_everything:  # the controller knows that by itself
                self._unreported += [("MISSING", replica) for replica in missing]
        if not proofs.has_registered and self._node.image.cluster_metadata_version >= features.LOG_LOSSES:
            self._unreported += self._shortened_replicas()
        await self._report_losses(mine.epoch)
        proofs.on_registered(mine.epoch, self._node.image)
        self.broker_epoch = mine.epoch
        self._has_begun = False
        self._log.info("registered", broker_epoch=mine.epoch)

    async def _report_losses(self, broker_epoch: int) -> None:
        while self._unreported:
            loss = self._unreported[0][0]
            some = [entry for entry in self._unreported if entry[0] == loss][:LOST_REPLICAS_PER_REQUEST]
            request = LostReplicasRequest(
                broker_id=self._registration.broker_id,
                broker_epoch=broker_epoch,
                loss=loss,
                replicas=tuple(replica for _, replica in some),
                synced_ends=self._synced_ends(some) or UNSET,
            )
            answer = await self._link.ask(request, timeout_s=REGISTRATION_TIMEOUT_S)
            # A replica is refused if another change came first, such as the election after this registration. The
            # controller may then still count on the replica, so it is reported again (S3).
            refusals = answer.refusals if isinstance(answer, PartitionsChanged) else ()
            refused = {(refusal.topic_id, refusal.partition) for refusal in refusals}
            reported = {entry for entry in some if entry[1] not in refused}
            self._unreported = [entry for entry in self._unreported if entry not in reported]
            self._on_reported([replica for _, replica in some if replica not in refused])  # in a fixed order
            if refused:
                await asyncio.sleep(RETRY_S)

    def _synced_ends(self, losses: list[tuple[ReplicaLoss, tuple[UUID, int]]]) -> SyncedEnds:
        """Return the ends of the replicas whose disk has failed. Those that the start has missed have none."""
        if not self._registration.proofs.has_registered:
            return ()
        failed = (key for loss, key in losses if loss in {"DAMAGED", "MISSING"})
        return tuple((*key, end) for key in failed if (end := self._synced_end(key)))

    async def _send_heartbeat(self) -> None:
        assert self.broker_epoch is not None
        await self._report_losses(self.broker_epoch)
        statement = self._statement | as_statement(self._node.trusted_authorities)
        is_stored = self._node.image.file_defaults.get(self._registration.broker_id) == statement
        heartbeat = Heartbeat(
            broker_id=self._registration.broker_id,
            broker_epoch=self.broker_epoch,
            applied_index=self._quorum.last_applied,
            wants_fence=self._has_no_disk(),
            wants_shutdown=self._wants_shutdown,
            delays_fence=self._delays_fence,
            # `_report_losses` above has returned only after all losses were processed.
            reported_lost_replicas=True,
            report=self._report(),
            wall_ms=self._node.clock_check.reading(),
            file_defaults=UNSET if is_stored else statement,
        )
        sent_s = asyncio.get_running_loop().time()
        answer = await self._link.ask(heartbeat, timeout_s=max(1.0, 2 * self._interval_s))
        assert isinstance(answer, HeartbeatAnswer), answer
        is_applied = answer.index <= self._quorum.last_applied
        self._session.on_answer(sent_ms=1000 * sent_s, is_certain=answer.is_certain, is_applied=is_applied)
        self._on_answer(answer)
        self.applied_by_all = answer.applied_by_all
        if self._wants_shutdown and answer.should_shut_down:
            self.may_shut_down.set()
        elif self._wants_shutdown or not answer.is_caught_up:
            self._soon.set()

    def _on_refusal(self, refused: RefusedError) -> None:
        if refused.code in UNKNOWN_HERE:
            self._log.warning("broker epoch unknown to the controller: registering again", reason=str(refused))
            self.broker_epoch = None
        elif refused.code not in WORTH_NO_LOG and refused.message != self._logged_refusal:
            self._logged_refusal = refused.message
            self._log.warning("registration or heartbeat refused", code=refused.code.name, reason=str(refused))

    async def _wait(self) -> None:
        """Wait until the next heartbeat is due, or for `RETRY_S` if one is wanted soon."""
        if self._soon.is_set() or await wait_for_event(self._soon, self._interval_s):
            self._soon.clear()
            await asyncio.sleep(RETRY_S)

    def _on_role_change(self, change: RoleChange) -> None:
        if change.leader_id is not None:
            self._soon.set()
