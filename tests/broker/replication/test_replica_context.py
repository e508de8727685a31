"""The error for damaged records is final only if no other replica has them."""

from types import SimpleNamespace
from typing import Any

import pytest

from broker.clock import SystemClock
from broker.replication.replica_context import ReplicaContext
from logstore.log_answers import DamagedRangeError
from wire.errors import ErrorCode, RefusedError


def context() -> ReplicaContext:
    purgatory: Any = None
    return ReplicaContext(
        broker_id=1,
        clock=SystemClock(),
        purgatory=purgatory,
        lag_time_max_ms=30_000,
        epoch_in_service={2: 20}.get,
        on_in_sync_change_wanted=lambda _: None,
        on_follower_disconnected=lambda _: None,
        on_damage=lambda _: None,
        is_up_to_date=lambda: True,
        has_live_session=lambda: True,
    )


LOG = SimpleNamespace(name="pay-0", stopped_from=None)
DAMAGED = DamagedRangeError("pay-0", offset=70, next_offset=110)


@pytest.mark.parametrize("in_sync_replicas", [(), (1,)])
def test_s18_the_last_copys_error_names_the_next_readable_offset(in_sync_replicas: tuple[int, ...]) -> None:
    assert DAMAGED is context().as_client_damage_error(DAMAGED, LOG, in_sync_replicas)


def test_s1_a_consumer_does_not_skip_damage_while_another_replica_has_the_records() -> None:
    """With the next readable offset, 110, it would skip 40 records that two brokers still have."""
    error = context().as_client_damage_error(DAMAGED, LOG, (1, 2, 3))
    assert error.code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert not isinstance(error, DamagedRangeError)
    assert "hands pay-0 over" in error.message


def test_other_errors_stay_as_they_are() -> None:
    refused = RefusedError(ErrorCode.KAFKA_STORAGE_ERROR, "the disk is gone")
    assert refused is context().as_client_damage_error(refused, LOG, (1, 2))
