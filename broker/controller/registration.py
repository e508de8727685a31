"""Registers this process with the controller, which first judges its log directories by their proofs (S22).

If a process gets a new verdict after it has served clients, the metadata was restored meanwhile, and all that the
process has in memory may be wrong. So the node starts again (`OtherHistoryError`).

The node also starts again when it has formed a second quorum and gives that quorum up (V14). It then takes part in the
older quorum, but registers only after an operator has restarted it. Clients have taken this node for the cluster, and
that must not pass unnoticed.
"""

from typing import Final

from msgspec import structs

from broker.controller.controller_link import ControllerLink
from broker.disks.log_directories import LogDirectories
from broker.event_log import logger
from broker.formation import second_quorum
from broker.node_context import NodeContext
from kraft.errors import OtherHistoryError
from metadata.answers import DirectoriesJudged, RegistrationAnswer
from metadata.directory_trust import DirectoryTrust
from metadata.image import LOWEST_SERVED_VERSION, Broker
from metadata.requests import RegistrationRequest, SetMetadataVersionRequest
from metadata.versions import supported_version
from wire.errors import ErrorCode, RefusedError

TIMEOUT_S: Final = 5.0


class Registration:
    """Registers this process as a broker, and acts on the controller's verdicts on its log directories."""

    def __init__(
        self, node: NodeContext, request: RegistrationRequest, link: ControllerLink, directories: LogDirectories
    ) -> None:
        """`request` has the facts about this broker that do not change while the process runs."""
        self.broker_id = request.broker_id
        self.proofs = directories.proofs
        self.refusal: str | None = None
        """The reason why this broker is not registered, if an operator must act on it. Otherwise None."""
        self._request = request
        self._link = link
        self._quorum = node.quorum
        self._directories = directories
        self._node = node

    def request(self) -> RegistrationRequest:
        """Return the registration request, with the present state of the log directories and of the journal."""
        return structs.replace(
            self._request,
            has_partitions=bool(self._directories.logs()),
            proofs=self.proofs.all(),
            has_foreign_journal=self._quorum.foreign_leader_id is not None,
        )

    async def register(self) -> Broker:
        """Register this process, and return its `Broker` once this node's image has the registration.

        After RefusedError, OutcomeUnknownError, OutcomeUnknown or TimeoutError, the caller may try again.
        OtherHistoryError means that the node must start again.
        """
        if self._directories.were_given_up:
            self.refusal = second_quorum.given_up_reason(self.broker_id)
            raise RefusedError(ErrorCode.INCONSISTENT_CLUSTER_ID, self.refusal)
        try:
            answer = await self._ask()
        except RefusedError as refused:
            if refused.code is ErrorCode.INCONSISTENT_CLUSTER_ID:
                self.refusal = refused.message
                self._start_again_if_served(refused.message)
            raise
        self.refusal = None
        await self._quorum.wait_applied(answer.index, timeout_s=TIMEOUT_S)
        mine = self._node.image.brokers.get(self.broker_id)
        if mine is None or (mine.epoch, mine.incarnation_id) != (answer.broker_epoch, self._request.incarnation_id):
            raise RefusedError(ErrorCode.STALE_BROKER_EPOCH, "this node's metadata lacks its new registration")
        return mine

    async def reach_served_version(self) -> bool:
        """Have an older cluster raised to `LOWEST_SERVED_VERSION`, and return whether this node's image has it.

        Each node asks for itself, because a controller of the previous release raises nothing. A cluster without topics
        is left to its controller, whose command also notes that the cluster is new. Raises as `register` does.
        """
        image = self._node.image
        if not image.is_served and image.topics and supported_version(image) >= LOWEST_SERVED_VERSION:
            answer = await self._link.ask(SetMetadataVersionRequest(version=LOWEST_SERVED_VERSION), timeout_s=TIMEOUT_S)
            await self._quorum.wait_applied(answer.index, timeout_s=TIMEOUT_S)
            logger().warning("metadata version raised", before=image.cluster_metadata_version, to=LOWEST_SERVED_VERSION)
        return self._node.image.is_served

    def check_quorum(self) -> None:
        """Raise OtherHistoryError if this node has formed a second quorum, and an older one lists it as a member."""
        if (claim := second_quorum.claim_to_obey(self._node.quorum.status(), self._node.image)) is not None:
            self.proofs.give_up()
            reason = f"node {claim.node_id} is of an older quorum with this cluster id, which has this node as a member"
            raise OtherHistoryError(reason, gives_up_journal=True)

    async def _ask(self) -> RegistrationAnswer:
        """Ask to be registered. Each time the controller answers with verdicts, store them and ask again."""
        while True:
            request = self.request()
            answer = await self._link.ask(request, timeout_s=TIMEOUT_S)
            if not isinstance(answer, DirectoriesJudged):
                assert isinstance(answer, RegistrationAnswer), answer
                return answer
            if request.has_foreign_journal and DirectoryTrust.RECOVERED in answer.verdicts:
                raise OtherHistoryError("the cluster was recovered from other metadata", gives_up_journal=True)
            self._start_again_if_served("the cluster was recovered, or no longer counts on this broker's directories")
            self.proofs.on_verdicts(answer.verdicts)

    def _start_again_if_served(self, reason: str) -> None:
        if self.proofs.has_registered:
            raise OtherHistoryError(reason)
