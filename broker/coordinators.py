"""The coordinators of one broker and the parts that serve them: built, started and stopped together.

A new kind of coordinator is added here. The order matters: transactions write to groups, so they close first.
"""

import ssl
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from broker.access.authorizer import Authorizer
from broker.calls.broker_calls import BrokerCalls
from broker.configuration.node_config import NodeConfig
from broker.controller.producer_ids import ProducerIds
from broker.coordination.host import HostContext
from broker.groups.all_offsets import ListAllOffsets, list_coordinated_offsets
from broker.groups.host import GroupHost
from broker.replication.replica import Replica
from broker.schemas.host import RegistryHost
from broker.shares.service import Shares
from broker.transactions.directory import TransactionDirectory
from broker.transactions.hanging import HangingWatch
from broker.transactions.host import TransactionHost
from broker.transactions.orphans import Orphans
from broker.transactions.participant import Participant
from metadata.delta import Delta
from metadata.image import Image


class Coordinators:
    """Used on the node's loop."""

    def __init__(
        self,
        new_context: Callable[[], HostContext],
        config: NodeConfig,
        authorizer: Authorizer,
        *,
        replicas: Callable[[], list[Replica]],
        tls: Callable[[], ssl.SSLContext | None],
    ) -> None:
        """Each kind of coordinator gets its own context, so that it loads its logs without waiting for another."""
        hosts = new_context()
        self.producer_ids = ProducerIds(
            hosts.admin,
            broker_id=hosts.broker_id,
            broker_epoch=hosts.broker_epoch,
            next_producer_id=lambda: hosts.image().next_producer_id,
        )
        self.groups = GroupHost(hosts, config.groups, has_transactions=lambda: self.transactions.has_topic)
        self.calls = BrokerCalls(hosts, tls=tls)
        self.calls.incoming.serve(ListAllOffsets, partial(list_coordinated_offsets, self.groups))
        self.shares = Shares(hosts, self.groups, self.calls)
        self.transactions = TransactionHost(new_context(), config.transactions, self.calls, self.producer_ids)
        self.participant = Participant(hosts, self.transactions, self.groups, self.calls)
        self.directory = TransactionDirectory(hosts, self.transactions, self.calls, authorizer)
        self.hanging_watch = HangingWatch(hosts, self.directory, self.calls, replicas)
        self._orphans = Orphans(hosts, self.directory, self.participant, self.calls, self.hanging_watch)
        self.schema_host = RegistryHost(new_context(), self.calls, config)
        self.schemas = self.schema_host.client

    def on_image_change(self, image: Image, delta: Delta) -> None:
        for part in (self.groups, self.transactions, self.hanging_watch, self.shares, self.schema_host, self.calls):
            part.on_image_change(image, delta)

    def run(self, start_task: Callable[[Coroutine[Any, Any, None], str], object]) -> None:
        """Start the work in the background; the caller cancels the tasks before `close`."""
        start_task(self.groups.run(), "consumer groups")
        start_task(self.transactions.run(), "transactions")
        start_task(self.hanging_watch.run(), "hanging transactions")

    def resign(self) -> None:
        """Stop coordinating, so that waiting clients look for the next coordinator."""
        self.groups.resign()
        self.transactions.resign()
        self.schema_host.resign()

    async def close(self) -> None:
        for part in (self.schema_host, self.shares, self.transactions, self.calls, self.producer_ids, self.groups):
            await part.close()
