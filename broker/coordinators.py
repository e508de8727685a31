"""The coordinators of one broker and the parts that serve them. `node.py` lists them among the parts of a node."""

from functools import partial

from broker.access.authorizer import Authorizer
from broker.calls.broker_calls import BrokerCalls
from broker.controller.producer_ids import ProducerIds
from broker.groups.all_offsets import ListAllOffsets, list_coordinated_offsets
from broker.groups.expiry_watch import ExpiryWatch
from broker.groups.host import GroupHost
from broker.groups.lag.watch import LagWatch
from broker.groups.leaves import Leaves
from broker.groups.log_loss_watch import LogLossWatch
from broker.groups.missing_offset_watch import MissingOffsetWatch
from broker.groups.retention_watch import OvertakenGroups, StartAnnouncer
from broker.node_context import NodeContext
from broker.record_counts import RecordCounter
from broker.schedules.host import ScheduleHost
from broker.schemas.host import RegistryHost
from broker.shares.service import Shares
from broker.state_limits import StateUse
from broker.transactions.hanging import HangingWatch
from broker.transactions.host import TransactionHost
from broker.transactions.orphans import Orphans
from broker.transactions.participant import Participant
from broker.transactions.search import TransactionSearch


class Coordinators:
    """Builds and holds this broker's coordinators of groups, queues, transactions, schemas and schedules.

    Each is built after the parts that it needs.
    """

    def __init__(self, node: NodeContext, authorizer: Authorizer) -> None:
        self.producer_ids = ProducerIds(node)
        self.groups = GroupHost(node, node.config.groups, has_transactions=lambda: self.transactions.has_topic)
        self.calls = BrokerCalls(node)
        self.calls.incoming.serve(ListAllOffsets, partial(list_coordinated_offsets, self.groups), is_for_client=True)
        self.shares = Shares(node, self.groups, self.calls)
        self.record_counter = RecordCounter(node, self.calls, self.shares.needed_records.update)
        self.expiry_watch = ExpiryWatch(node, self.record_counter)
        self.groups.on_expired = self.expiry_watch.on_expired
        self.leaves = Leaves(node, self.groups, self.calls)
        self.log_loss_watch = LogLossWatch(node, self.groups, self.calls)
        self.start_announcer = StartAnnouncer(node, self.calls)
        self.lag_watch = LagWatch(node, self.groups, self.calls)
        self.overtaken_groups = OvertakenGroups(node, self.groups, self.calls, self.lag_watch.has_left)
        self.missing_offset_watch = MissingOffsetWatch(node, self.groups, self.lag_watch.unread_records)
        self.transactions = TransactionHost(node, node.config.transactions, self.calls, self.producer_ids)
        self.participant = Participant(node, self.transactions, self.groups, self.calls)
        self.transaction_search = TransactionSearch(node, self.transactions, self.calls, authorizer)
        self.hanging_watch = HangingWatch(node, self.transaction_search, self.calls)
        self._orphans = Orphans(node, self.transaction_search, self.participant, self.calls, self.hanging_watch)
        self.schema_host = RegistryHost(node, self.calls)
        self.schemas = self.schema_host.client
        self.schedules = ScheduleHost(
            node, self.calls, authorizer=authorizer, producer_ids=self.producer_ids, schemas=self.schemas
        )

    def state_uses(self) -> list[StateUse]:
        """Return how near each kind of stored state is to its limit on this broker."""
        return [self.groups.state_use(), self.transactions.state_use(), *self.schedules.state_uses()]

    def resign(self) -> None:
        """Stop coordinating, so that waiting clients look for the next coordinator."""
        self.groups.resign()
        self.transactions.resign()
        self.schema_host.resign()
        self.schedules.resign()

    def redirect_waiting(self) -> None:
        """Refuse the requests that wait at the coordinators and queues whose partition's leader is isolated (L6).

        Schedules are left out, because a change must hold its schedule until its write has an outcome (D3). Their
        requests have a short timeout instead.
        """
        for host in (self.groups, self.transactions, self.schema_host):
            for shard in host.loaded_shards():
                if shard.replica.is_isolated:
                    shard.redirect_waiting()
        if self.shares.running_leader is not None:
            self.shares.running_leader.redirect_waiting()
