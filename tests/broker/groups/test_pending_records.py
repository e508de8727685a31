"""Offsets in transactions take effect as a compacted log has them."""

from hypothesis import given
from hypothesis import strategies as st

from broker.groups.pending_records import PendingRecords

STEPS = st.tuples(
    st.sampled_from(["plain", "pending", "pending", "commit", "abort"]), st.integers(1, 3), st.sampled_from("ab")
)


@given(st.lists(STEPS, min_size=10))
def test_a_key_has_its_last_record_that_is_neither_aborted_nor_pending(steps):
    pending, values, log = PendingRecords(), {}, []
    for offset, (kind, producer_id, key) in enumerate(steps):
        if kind == "plain":
            log.append((key, offset, "commit"))
            pending.supersede([key])
            values[key] = offset
        elif kind == "pending":
            log.append((key, offset, producer_id))
            pending.add(producer_id, {key: offset})
        else:
            log = [(name, at, kind if owner == producer_id else owner) for name, at, owner in log]
            values |= pending.end(producer_id, commits=kind == "commit")
        assert values == {name: at for name, at, owner in log if owner == "commit"}
        assert pending.keys == {name for name, at, owner in log if isinstance(owner, int) and at > values.get(name, -1)}
