"""The leader of a partition with replicas on brokers 1, 2 and 3.

Broker 1 leads in leader epoch 5 with broker epoch 11; brokers 2 and 3 have broker epochs 12 and 13.
"""

from msgspec import structs

from broker.replication.leader import FetchVerdict, FollowerFetch, PartitionLeader
from broker.replication.rejoin_waits import RejoinWaits
from broker.replication.undecided_changes import ChangeInSyncReplicas
from metadata.image import Partition
from tests.broker.replication.model_log import ListLog

LEADER_EPOCH = 5
LAG_TIME_MAX_MS = 1_000


class LedPartition:
    """The leader's core with its log, the brokers in service, and the clock."""

    def __init__(
        self,
        *in_sync_replicas: int,
        min_in_sync_replicas: int = 1,
        log_end_offset: int = 10,
        high_watermark: int = 0,
        replicas: tuple[int, ...] = (1, 2, 3),
        lag_time_max_ms: int = LAG_TIME_MAX_MS,
        broken: type[PartitionLeader] = PartitionLeader,
        rejoin_waits: RejoinWaits | None = None,
    ) -> None:
        self.now_ms = 0
        self.min_in_sync_replicas = min_in_sync_replicas
        self.in_service = {1: 11, 2: 12, 3: 13, 4: 14}
        self.log = ListLog()
        self.append(log_end_offset, epoch=LEADER_EPOCH - 1)
        self.log.on_synced(log_end_offset, self.log.generation)
        self.state = Partition(
            replicas=replicas,
            in_sync_replicas=in_sync_replicas,
            leader=1,
            leader_epoch=LEADER_EPOCH,
            leader_broker_epoch=11,
            partition_epoch=100,
        )
        self.core = broken(
            broker_id=1,
            state=self.state,
            min_in_sync_replicas=min_in_sync_replicas,
            high_watermark=high_watermark,
            log_end_offset=log_end_offset,
            durable_end_offset=log_end_offset,
            lag_time_max_ms=lag_time_max_ms,
            now_ms=0,
            epoch_in_service=self.in_service.get,
            rejoin_waits=rejoin_waits,
        )

    @property
    def high_watermark(self) -> int:
        return self.core.high_watermark

    def append(self, count: int, *, epoch: int = LEADER_EPOCH) -> None:
        end = self.log.log_end_offset
        self.log.append([(epoch, offset) for offset in range(end, end + count)])

    def write(self, count: int) -> None:
        """Append and sync."""
        self.append(count)
        self.log.on_synced(self.log.log_end_offset, self.log.generation)
        self.core.on_synced(self.log.durable_end_offset, now_ms=self.now_ms)

    def fetch(
        self,
        broker_id: int,
        offset: int,
        *,
        epoch: int | None = None,
        broker_epoch: int | None = None,
        leader_epoch: int = LEADER_EPOCH,
        takes_records: bool = True,
        is_read_again: bool = False,
        start: int = 0,
    ) -> FetchVerdict:
        """Fetch from `offset`; `epoch` is that of the follower's last record, by default as in the leader's log."""
        if epoch is None:
            epoch = self.log.record(offset - 1)[0] if self.log.log_start_offset < offset else -1
        asked = FollowerFetch(
            broker_id=broker_id,
            broker_epoch=self.in_service[broker_id] if broker_epoch is None else broker_epoch,
            leader_epoch=leader_epoch,
            fetch_offset=offset,
            last_fetched_epoch=epoch,
            log_start_offset=start,
            takes_records=takes_records,
            is_read_again=is_read_again,
        )
        return self.core.on_fetch(asked, self.log, now_ms=self.now_ms)

    def wanted(self) -> ChangeInSyncReplicas | None:
        return self.core.wanted_change(log_end_offset=self.log.log_end_offset, now_ms=self.now_ms)

    def commit(self, *in_sync_replicas: int, **changes: object) -> None:
        """Commit these in-sync replicas in the next partition epoch."""
        self.state = structs.replace(
            self.state, in_sync_replicas=in_sync_replicas, partition_epoch=self.state.partition_epoch + 1, **changes
        )
        self.apply_state(self.state)

    def apply_state(self, state: Partition) -> None:
        self.core.on_partition_change(state, min_in_sync_replicas=self.min_in_sync_replicas)
