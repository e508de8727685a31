"""The other parts of a node that tiered storage works with, and its way to read and change the store's metadata."""

from dataclasses import dataclass
from typing import Final
from uuid import UUID

from broker.access.authorizer import Authorizer
from broker.controller.active_controller import ActiveController
from broker.coordinators import Coordinators
from broker.disks.disk_space import DiskSpace
from broker.node_context import NodeContext
from broker.reconciler import Reconciler
from metadata.image import Image
from metadata.remote.remote_changes import RemoteChange
from metadata.remote.remote_state import UploadedPartition
from metadata.requests import ChangeRemoteRequest

COMMIT_TIMEOUT_S: Final = 10.0

Key = tuple[UUID, int]


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoteContext:
    node: NodeContext
    controller: ActiveController
    coordinators: Coordinators
    authorizer: Authorizer
    space: DiskSpace
    reconciler: Reconciler

    @property
    def image(self) -> Image:
        return self.node.image

    @property
    def now_s(self) -> float:
        return self.node.loop.time()

    def uploaded(self, key: Key) -> UploadedPartition:
        return self.node.image.remote.partition(*key)

    async def commit(self, change: RemoteChange, *, timeout_s: float = COMMIT_TIMEOUT_S) -> None:
        """Send a change to the quorum, and return when this node's image shows the outcome.

        A change whose precondition fails has no effect and raises no error, so the caller must look at the image.
        Raises as `Node.admin` does.
        """
        await self.node.admin(ChangeRemoteRequest(change=change), timeout_s=timeout_s)
