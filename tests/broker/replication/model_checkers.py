"""Checks of replication's invariants at every step of a model cluster.

Each raises `ViolationError` with its invariant's number (S1 ... S14). They know every record that was ever written or
committed, which no broker does. Their work grows with the changes, not with the logs.
"""

from metadata.image import Partition
from tests.broker.replication.model_log import ListLog, Record


class ViolationError(AssertionError):
    """A broken invariant and its `name`."""

    def __init__(self, name: str, message: str) -> None:
        super().__init__(f"{name}: {message}")
        self.name = name


class Checkers:
    """The records written, committed, read and acknowledged so far, and the checks against them."""

    def __init__(self, logs: dict[int, ListLog]) -> None:
        self._logs = logs
        self._matching = dict.fromkeys(logs, 0)
        self.damaged: dict[int, int] = {}
        """Replicas that may have lost durable records (relaxed flushes, wiped disks) and may still be members, with
        the broker epoch of each process that stopped then."""
        self.committed: list[Record] = []
        self._written: dict[tuple[int, int], tuple[int, int]] = {}
        self._leaders: dict[int, tuple[int, int]] = {}
        self._observed: dict[int, int] = {}
        self._fetched: set[tuple[int, int, int]] = set()
        self.state: Partition | None = None
        self.acknowledged: dict[int, int] = {}
        self.last_acknowledged = -1

    def _require(self, name: str, holds: bool, *details: object) -> None:  # noqa: FBT001 - a condition, as in an assert
        if not holds:
            raise ViolationError(name, ", ".join(map(str, details)))

    # ---- logs

    def appended(self, broker_id: int, first_offset: int) -> None:
        """S4: an (epoch, offset) has one record with one predecessor, and epochs never fall along a log."""
        log = self._logs[broker_id]
        for offset in range(first_offset, log.log_end_offset):
            epoch, value = log.record(offset)
            before = log.record(offset - 1)[0] if offset > log.log_start_offset else -1
            self._require("S4", before <= epoch, "epochs fall", broker_id, offset, before, epoch)
            known = self._written.setdefault((epoch, offset), (value, before))
            self._require("S4", known[0] == value, "two records at", (epoch, offset), known[0], value)
            same_predecessor = -1 in (known[1], before) or known[1] == before
            self._require("S6", same_predecessor, "logs diverge below", (epoch, offset), broker_id, known[1], before)

    def matching(self, broker_id: int) -> int:
        """The offset up to which this log has exactly the committed records."""
        log, offset = self._logs[broker_id], self._matching[broker_id]
        offset = max(offset, log.log_start_offset)
        end = min(log.log_end_offset, len(self.committed))
        while offset < end and log.record(offset) == self.committed[offset]:
            offset += 1
        self._matching[broker_id] = offset
        return offset

    def will_truncate(self, broker_id: int, offset: int) -> None:
        """S5: a log that has a committed record never truncates it."""
        matching = self.matching(broker_id)
        self._require("S5", offset >= matching, f"broker {broker_id} drops from {offset}, committed up to", matching)
        self._matching[broker_id] = min(matching, offset)

    def will_start_at(self, broker_id: int, offset: int) -> None:
        """S5: a log restarts at an offset only if a replica has deleted all records below it."""
        start = max(log.log_start_offset for log in self._logs.values())
        self._require("S5", offset <= start, f"broker {broker_id} begins at {offset}, logs begin at most at", start)
        self._matching[broker_id] = offset

    def lost(self, broker_id: int, broker_epoch: int, *, counted: bool) -> None:
        """A power failure; `counted` if the replica may have lost records that counted as durable."""
        log = self._logs[broker_id]
        self._matching[broker_id] = min(self._matching[broker_id], log.log_end_offset)
        if counted:
            self.damaged[broker_id] = broker_epoch

    # ---- watermarks

    def leads(self, broker_id: int, broker_epoch: int, leader_epoch: int) -> None:
        """S4, S10: a leader epoch has one leader, in one broker epoch. S1: it has all committed records."""
        me = (broker_id, broker_epoch)
        known = self._leaders.setdefault(leader_epoch, me)
        self._require("S4", known == me, f"leader epoch {leader_epoch} has two leaders", known, me)
        if self.state is not None and self.state.leader_epoch == leader_epoch:
            self._leader_is_complete(broker_id)

    def led_watermark_moved(self, broker_id: int, maximal: frozenset[int], *, enough: bool) -> None:
        """S2, S3, S12: every member has the records below a leader's watermark, and committed records never change."""
        log = self._logs[broker_id]
        high_watermark = log.high_watermark
        self._require("S2", enough, f"broker {broker_id} commits up to {high_watermark} with too few in sync")
        state = self.state
        members = {*state.in_sync_replicas, *state.eligible_leader_replicas} if state is not None else set()
        for member in maximal & members - self.damaged.keys():
            end = self._logs[member].durable_end_offset
            self._require("S2", end >= high_watermark, f"{broker_id} commits up to {high_watermark}", member, end)
        for offset in range(len(self.committed), high_watermark):
            record = log.record(offset)
            observed = self._observed.get(offset, record[1])
            self._require("S12", observed == record[1], f"offset {offset} was read as {observed}, becomes", record)
            self.committed.append(record)
        self.watermark_moved(broker_id)
        self.members_hold_committed()

    def watermark_moved(self, broker_id: int) -> None:
        """S6: below its watermark every replica has the committed records."""
        high_watermark, matching = self._logs[broker_id].high_watermark, self.matching(broker_id)
        self._require("S6", high_watermark <= matching, f"broker {broker_id}: watermark {high_watermark}", matching)

    def members_hold_committed(self) -> None:
        """S3: every ISR or ELR member has all committed records, durably."""
        state = self.state
        if state is None:
            return
        for member in {*state.in_sync_replicas, *state.eligible_leader_replicas} - self.damaged.keys():
            held = min(self.matching(member), self._logs[member].durable_end_offset)
            self._require("S3", held >= len(self.committed), f"member {member} holds {held} of", len(self.committed))

    # ---- metadata

    def fetched(self, broker_id: int, broker_epoch: int, leader_epoch: int) -> None:
        self._fetched.add((broker_id, broker_epoch, leader_epoch))

    def state_changed(self, state: Partition, broker_epochs: dict[int, int]) -> None:
        """Check a committed partition change: S1 at an election, S8 and S9 at a join, S3 always."""
        before, self.state = self.state, state
        members = {*state.in_sync_replicas, *state.eligible_leader_replicas}
        if before is None:
            return
        known = {*before.in_sync_replicas, *before.eligible_leader_replicas}
        for broker_id, epoch in list(self.damaged.items()):
            if broker_epochs[broker_id] > epoch and broker_id not in members & known:
                del self.damaged[broker_id]
        if state.leader_epoch != before.leader_epoch and state.leader != -1:
            if state.leader not in self.damaged:  # otherwise its process has ended and cannot lead
                self._leader_is_complete(state.leader)
        else:
            for joiner in set(state.in_sync_replicas) - {*before.in_sync_replicas} - self.damaged.keys():
                held = min(self.matching(joiner), self._logs[joiner].durable_end_offset)
                self._require("S8", held >= len(self.committed), f"{joiner} joins with {held} of", len(self.committed))
                fetch = (joiner, broker_epochs[joiner], state.leader_epoch)
                self._require("S9", fetch in self._fetched, "joins without a fetch in this broker epoch", fetch)
        self.members_hold_committed()

    def _leader_is_complete(self, broker_id: int) -> None:
        held = self.matching(broker_id)
        self._require("S1", held >= len(self.committed), f"leader {broker_id} has {held} of", len(self.committed))

    # ---- clients

    def acknowledge(self, offset: int, value: int, *, sent_after: int) -> None:
        """S1, S14: an acknowledged record is committed at this offset, after those acknowledged before it was sent."""
        committed = self.committed[offset][1] if offset < len(self.committed) else None
        self._require("S1", committed == value, f"{value} acknowledged at {offset}, which has", committed)
        self._require("S14", offset > sent_after, f"{value} at {offset}, sent after the acknowledgement of", sent_after)
        self.acknowledged[offset] = value
        self.last_acknowledged = max(self.last_acknowledged, offset)

    def acknowledged_in(self, leader_epoch: int, broker_id: int, offset: int) -> None:
        """S7: the current leader has the records that a leader of an older epoch acknowledges."""
        state = self.state
        if state is not None and state.leader_epoch > leader_epoch and state.leader not in {-1, *self.damaged}:
            held = self.matching(state.leader)
            self._require("S7", held > offset, f"fenced {broker_id} acknowledged {offset}, its successor has", held)

    def read(self, broker_id: int, offset: int) -> None:
        """S12: a value that was read never changes."""
        value = self._logs[broker_id].record(offset)[1]
        known = self._observed.setdefault(offset, value)
        if offset < len(self.committed):
            known = self.committed[offset][1]
        self._require("S12", known == value, f"offset {offset} was {known}, broker {broker_id} shows", value)

    def healed(self) -> None:
        """S1 after healing: every replica has all acknowledged records that are not deleted."""
        for broker_id, log in self._logs.items():
            for offset, value in self.acknowledged.items():
                if offset >= log.log_start_offset:
                    held = log.record(offset)[1] if offset < log.log_end_offset else None
                    self._require("S1", held == value, f"replica {broker_id} has at {offset}", held, value)
