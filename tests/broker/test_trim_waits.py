"""For which followers a trim waits (S36)."""

from types import SimpleNamespace

import pytest

from broker.record_deletion import low_watermark


@pytest.mark.parametrize(
    ("adding", "eligible", "is_joining", "expected"),
    [((), (), False, 0), ((2,), (), False, 50), ((2,), (), True, 0), ((2,), (2,), False, 0)],
)
def test_s36_a_trim_waits_for_an_added_replica_only_once_it_may_get_readers(adding, eligible, is_joining, expected):
    state = SimpleNamespace(adding_replicas=adding, eligible_leader_replicas=eligible)
    image = SimpleNamespace(partition=lambda *_: state, brokers={2: SimpleNamespace(fenced=False)})
    replica = SimpleNamespace(
        key=("topic", 0),
        log=SimpleNamespace(stored_start_offset=50),
        follower_states=lambda: [SimpleNamespace(broker_id=2, log_start_offset=0)],
        waits_for=lambda _: is_joining,
    )
    assert low_watermark(replica, image) == expected
