"""Judges by their files whether all replicas of a partition give their readers the same (S6, S25).

Clients go on writing and each replica compacts by itself, so a difference counts only if it lasts. The simulator uses
this judge too. It shares no code with Kraft.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise

from tests.faults.harness.checkers.record_batches import parse
from tests.faults.harness.checkers.replica_logs import Segment, whole_batches
from tests.faults.transactions.stored_logs import StoredLog


def differences(replicas: Mapping[int, Sequence[Segment]], *, is_compacted: bool) -> Iterator[str]:
    """Describe how the replicas, by node id, differ in the offsets that all of them have."""
    batches = {
        node_id: [next(parse(batch)) for segment in segments for batch in whole_batches(segment.content)]
        for node_id, segments in replicas.items()
    }
    starts = {node_id: segments[0].base_offset if segments else 0 for node_id, segments in replicas.items()}
    start = max(starts.values(), default=0)
    end = min((found[-1].last_offset + 1 if found else 0 for found in batches.values()), default=0)
    logs = [StoredLog(f"replica {node_id}") for node_id in batches]
    for log, found in zip(logs, batches.values(), strict=True):
        for batch in found:
            if batch.last_offset >= start and batch.base_offset < end:
                log.add(batch)
    for one, other in pairwise(logs):
        both = f"{one.source} and {other.source}"
        if differing := [at for at, entry in one.entries.items() if other.entries.get(at, entry) != entry]:
            yield f"{both} differ at offset {differing[0]}"
        elif not is_compacted and (lacking := one.entries.keys() ^ other.entries.keys()):
            yield f"only one of {both} has offset {min(lacking)}"
        elif is_compacted and (values := one.values_by_key().items() ^ other.values_by_key().items()):
            keys = sorted({key or b"" for key, _ in values})
            yield f"{both} differ in the last value of {len(keys)} keys, such as {keys[0][-40:]!r}"
