"""What the parts that use the cluster's store need of their node."""

from dataclasses import dataclass
from typing import Final
from uuid import UUID

from broker.access.authorizer import Authorizer
from broker.configuration.node_config import NodeConfig
from broker.controller.active_controller import ActiveController
from broker.coordination.host import HostContext
from broker.coordinators import Coordinators
from broker.disks.disk_space import DiskSpace
from broker.machine import Machine
from broker.reconciler import Reconciler
from kraft.quorum import MetadataQuorum
from metadata.image import Image
from metadata.remote.remote_changes import RemoteChange
from metadata.remote.remote_state import StoredPartition
from metadata.requests import ChangeRemoteRequest

COMMIT_TIMEOUT_S: Final = 10.0

Key = tuple[UUID, int]


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoteContext:
    host: HostContext
    config: NodeConfig
    machine: Machine
    quorum: MetadataQuorum
    controller: ActiveController
    coordinators: Coordinators
    authorizer: Authorizer
    space: DiskSpace
    reconciler: Reconciler

    @property
    def image(self) -> Image:
        return self.host.image()

    @property
    def now_s(self) -> float:
        return self.host.shards.loop.time()

    def stored(self, key: Key) -> StoredPartition:
        return self.host.image().remote.partition(*key)

    async def commit(self, change: RemoteChange, *, timeout_s: float = COMMIT_TIMEOUT_S) -> None:
        """Return when the image shows the outcome of the change; raises as `Node.admin`."""
        await self.host.admin(ChangeRemoteRequest(change=change), timeout_s=timeout_s)
