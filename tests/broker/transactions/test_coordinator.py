"""The coordinator's core over a log in memory: what it answers when, and what the next one finds (T2, T3, T4)."""

import itertools
import random
from collections import Counter, deque
from contextlib import suppress
from types import SimpleNamespace
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from broker.clock_check import NOTHING_IS_OLD_MS
from broker.configuration.part_settings import TransactionSettings
from broker.coordination.effects import Now
from broker.producer import Producer
from broker.transactions.calls import WAIT_MS, AbortTransaction, AddPartitions, EndTransaction, InitProducer
from broker.transactions.coordinator import LOADED_LIFETIME_MS_MIN, RETRY_MS, TransactionCoordinator
from broker.transactions.records import read_transaction, transaction_record
from broker.transactions.shard import TransactionShard
from broker.transactions.transaction import COMMITTED, ENDING, State, Transaction, TransactionPartition
from broker.transactions.transitions import LAST_EPOCH
from wire.codec import DecodeError
from wire.errors import ErrorCode, RefusedError

A, B = (TransactionPartition("t", index, UUID(int=7)) for index in range(2))
TIMEOUT_MS = 1_000
SETTINGS = TransactionSettings()
FIRST, SECOND = Producer(1, 0), Producer(1, 1)
METHODS = {
    InitProducer: "init_producer",
    AddPartitions: "add_partitions",
    EndTransaction: "end",
    AbortTransaction: "abort",
}


def init(expected=None):
    return InitProducer("w", TIMEOUT_MS, expected)


def add(producer, partition=A):
    return AddPartitions("w", producer, (partition,))


def end(producer, *, commits=True, raises_epoch=True, receipt=None):
    return EndTransaction(
        transactional_id="w", producer=producer, commits=commits, raises_epoch=raises_epoch, receipt=receipt
    )


class Driven:
    """A core and its driver, with the id `w`."""

    def __init__(self, producer=FIRST):
        self.now = Now(0, 0)
        self.log = [
            transaction_record(Transaction(transactional_id="w", producer=producer, timeout_ms=TIMEOUT_MS, update_ms=0))
        ]
        self.answers = {}
        self.refuses = False
        self._numbers = itertools.count(100)
        self.fail_over()

    def fail_over(self, *, is_after_loss=False):
        """Writes that are not committed are lost."""
        self.unsynced = deque()
        self.open_calls = set()
        self.core = TransactionCoordinator(SETTINGS, lambda: Producer(next(self._numbers), 0))
        if self.durable is not None:
            self.core.load(self.durable, is_before_loss=is_after_loss)
        self.core.start(self.now)

    @property
    def durable(self):
        return self.log[-1].value and read_transaction(*self.log[-1])

    def carry_out(self):
        while writes := self.core.effects.take_writes():
            for write in writes:
                if self.refuses:
                    write.failed(ErrorCode.COORDINATOR_NOT_AVAILABLE, self.now)
                else:
                    self.unsynced.append(write)
                    write.appended()
        for call, answer in self.core.effects.take_answers():
            self.open_calls.remove(call)
            self.answers[call] = answer.code if isinstance(answer, RefusedError) else answer

    def send(self, asked):
        call = next(self._numbers)
        self.open_calls.add(call)
        getattr(self.core, METHODS[type(asked)])(call, asked, self.now)
        self.carry_out()
        return call

    def replicate(self, count=1_000):
        for _ in range(min(count, len(self.unsynced))):
            write = self.unsynced.popleft()
            self.log += write.records
            write.committed(self.now)
            self.carry_out()

    def ask(self, asked):
        call = self.send(asked)
        self.replicate()
        return self.answers[call]

    def write_markers(self):
        decided = self.core.decided.popleft()
        self.core.on_markers_written("w", self.now)
        self.carry_out()
        return decided

    def wait(self, ms):
        self.now = Now(self.now.monotonic_ms + ms, self.now.wall_ms + ms)
        self.core.expire(self.now)
        self.carry_out()


@pytest.fixture
def ongoing():
    driven = Driven()
    driven.ask(add(FIRST))
    return driven


@pytest.mark.parametrize("stored_epoch", [0, LAST_EPOCH])
@pytest.mark.parametrize("is_ongoing", [False, True])
def test_t4_a_log_loss_fences_every_epoch_and_the_next_producer_gets_a_new_id(stored_epoch, is_ongoing):
    driven = Driven(Producer(1, stored_epoch))
    if is_ongoing:
        driven.ask(add(Producer(1, stored_epoch)))
    driven.fail_over(is_after_loss=True)
    for survivor in (FIRST, SECOND, Producer(1, LAST_EPOCH)):
        for asked in (add(survivor), end(survivor), end(survivor, raises_epoch=False), init(survivor)):
            assert ErrorCode.PRODUCER_FENCED is driven.ask(asked), asked
    assert ErrorCode.PRODUCER_FENCED is driven.ask(add(Producer(1, LAST_EPOCH + 1)))
    if is_ongoing:
        assert State.PREPARE_ABORT is driven.ask(init()).state
        assert driven.write_markers().producer == Producer(1, LAST_EPOCH + 1)
    assert driven.ask(init()).producer.producer_id != 1


@pytest.mark.parametrize("producer", [FIRST, Producer(1, LAST_EPOCH)])
@pytest.mark.parametrize("raises_epoch", [False, True])
def test_t1_markers_keep_their_epoch_after_a_log_loss_and_complete_retires_the_id(producer, raises_epoch):
    driven = Driven(producer)
    driven.ask(add(producer))
    decided = driven.ask(end(producer, raises_epoch=raises_epoch, receipt=b"receipt"))
    driven.fail_over(is_after_loss=True)
    repeat = driven.send(end(producer, raises_epoch=raises_epoch))
    assert not driven.unsynced, "a new record would hide the loss from the next coordinator"
    assert driven.write_markers().producer == decided.producer
    driven.replicate()
    assert driven.answers[repeat] in (ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_PRODUCER_ID_MAPPING)
    driven.fail_over()
    assert ErrorCode.PRODUCER_FENCED is driven.ask(add(decided.next_producer))
    started = driven.ask(init())
    assert started.producer.producer_id not in (1, decided.next_producer.producer_id)
    assert started.receipt == b"receipt"


def test_t3_a_transaction_that_was_ongoing_at_a_log_loss_is_aborted_at_once(ongoing):
    ongoing.fail_over(is_after_loss=True)
    ongoing.wait(1)
    ongoing.replicate()
    assert [one.state for one in ongoing.core.decided] == [State.PREPARE_ABORT]


def test_t4_a_log_loss_retires_only_one_producer_id(ongoing):
    ongoing.ask(end(FIRST))
    ongoing.fail_over(is_after_loss=True)
    ongoing.write_markers()
    producer = ongoing.ask(init()).producer
    ongoing.ask(add(producer))
    following = ongoing.ask(end(producer)).next_producer
    ongoing.write_markers()
    assert State.ONGOING is ongoing.ask(add(following)).state


def test_neither_answer_nor_marker_leaves_before_the_decision_is_durable(ongoing):
    first, repeat = ongoing.send(end(FIRST)), ongoing.send(end(FIRST))
    assert (ongoing.open_calls, len(ongoing.core.decided)) == ({first, repeat}, 0)
    ongoing.replicate()
    assert ongoing.answers[first].next_producer == ongoing.answers[repeat].next_producer == SECOND
    assert [one.partitions for one in ongoing.core.decided] == [{A}]


def test_a_decision_that_is_committed_after_its_timeout_stands(ongoing):
    call = ongoing.send(end(FIRST))
    ongoing.unsynced[0].failed(ErrorCode.COORDINATOR_NOT_AVAILABLE, ongoing.now)
    ongoing.wait(2 * TIMEOUT_MS)
    assert ErrorCode.COORDINATOR_NOT_AVAILABLE is ongoing.answers[call]
    ongoing.replicate()
    assert ErrorCode.INVALID_TXN_STATE is ongoing.ask(end(FIRST, commits=False))
    assert ErrorCode.INVALID_TXN_STATE is ongoing.ask(AbortTransaction("w"))
    assert State.PREPARE_COMMIT is ongoing.write_markers().state


def test_the_next_transaction_waits_a_moment_for_the_markers_of_the_last(ongoing):
    ongoing.ask(end(FIRST))
    too_early = ongoing.send(add(SECOND))
    ongoing.wait(WAIT_MS // 2)
    in_time = [ongoing.send(add(SECOND, partition)) for partition in (A, B)]
    ongoing.wait(WAIT_MS // 2)
    assert ErrorCode.CONCURRENT_TRANSACTIONS is ongoing.answers[too_early]
    ongoing.write_markers()
    ongoing.replicate()
    assert [ongoing.answers[call].partitions for call in in_time] == [{A}, {A, B}]


@pytest.mark.parametrize("epoch", [0, LAST_EPOCH])
def test_a_repeated_end_gets_the_first_answer_from_any_coordinator(epoch):
    producer = Producer(1, epoch)
    driven = Driven(producer)
    driven.ask(add(producer))
    first = driven.ask(end(producer, receipt=b"first")).next_producer
    assert (first.producer_id != 1) == (epoch == LAST_EPOCH)
    driven.fail_over()
    assert driven.ask(end(producer, receipt=b"other")).next_producer == first
    assert driven.write_markers().producer == Producer(1, epoch + 1)
    driven.replicate()
    driven.fail_over()
    assert driven.ask(end(producer)).next_producer == first
    assert driven.ask(init()).receipt == b"first"


@pytest.mark.parametrize("epoch", [0, LAST_EPOCH])
def test_a_repeated_init_gets_the_first_answer_until_a_successor_starts(epoch):
    producer = Producer(1, epoch)
    driven = Driven(producer)
    first = driven.ask(init(producer)).producer
    driven.fail_over()
    assert producer != first == driven.ask(init(producer)).producer
    driven.ask(init())
    assert {driven.ask(init(one)) for one in (producer, first)} == {ErrorCode.PRODUCER_FENCED}


def test_a_fenced_producer_can_neither_return_nor_abort_the_transaction_of_its_successor(ongoing):
    assert State.PREPARE_ABORT is ongoing.ask(init()).state
    ongoing.write_markers()
    attempts = [init(FIRST), add(FIRST), end(FIRST, commits=False), end(FIRST, raises_epoch=False)]
    assert set(map(ongoing.ask, attempts)) == {ErrorCode.PRODUCER_FENCED}
    ongoing.ask(add(ongoing.ask(init()).producer))
    assert set(map(ongoing.ask, attempts)) == {ErrorCode.PRODUCER_FENCED}
    assert State.ONGOING is ongoing.durable.state


@pytest.mark.parametrize(
    ("start_ms", "loaded_at_ms", "left_ms"),
    [
        (1_000_000, 1_040_000, 80_000),
        (1_000_000, 1_115_000, 10_000),
        (1_000_000, 9_000_000, 10_000),
        (1_000_000, 500_000, 120_000),
        (1_000_000, NOTHING_IS_OLD_MS, 120_000),
        (-1, 1_040_000, 120_000),
    ],
    ids=["the rest", "nearly over", "long over", "a clock behind", "a clock in doubt", "no stored start"],
)
def test_t3_a_new_coordinator_gives_a_transaction_the_rest_of_its_timeout(start_ms, loaded_at_ms, left_ms):
    driven = Driven()
    stored = Transaction(
        transactional_id="w", producer=FIRST, timeout_ms=120_000, state=State.ONGOING, start_ms=start_ms
    )
    driven.log.append(transaction_record(stored))
    driven.now = Now(0, loaded_at_ms)
    driven.fail_over()
    driven.wait(left_ms - 1)
    assert driven.core.transactions["w"].state is State.ONGOING
    driven.wait(1)
    assert driven.core.transactions["w"].state is State.PREPARE_ABORT


def test_t2_an_abort_without_a_transaction_succeeds_only_if_the_epoch_has_had_none():
    driven = Driven()
    abort = end(FIRST, commits=False, raises_epoch=False)
    assert driven.ask(abort).state is State.EMPTY
    assert driven.ask(end(FIRST, raises_epoch=False)) is ErrorCode.INVALID_TXN_STATE
    driven.ask(add(FIRST))
    driven.ask(end(FIRST, raises_epoch=False))
    driven.write_markers()
    assert driven.ask(abort) is ErrorCode.INVALID_TXN_STATE
    assert driven.ask(init()).producer == SECOND
    assert driven.ask(abort) is ErrorCode.PRODUCER_FENCED


def test_a_timeout_below_ten_seconds_starts_again_at_a_new_coordinator_but_not_for_more_partitions(ongoing):
    ongoing.wait(TIMEOUT_MS - 1)
    ongoing.fail_over()
    ongoing.wait(TIMEOUT_MS - 1)
    assert State.ONGOING is ongoing.ask(add(FIRST, B)).state
    ongoing.wait(1)
    ongoing.replicate()
    assert State.PREPARE_ABORT is ongoing.write_markers().state
    assert ongoing.ask(init(FIRST)).producer == SECOND, "its producer may go on"


def test_an_idle_id_expires_but_not_by_a_jump_of_the_wall_clock():
    driven = Driven()
    driven.now = Now(0, 10 * SETTINGS.id_expiration_ms)
    driven.fail_over()
    driven.wait(LOADED_LIFETIME_MS_MIN - 1)
    driven.ask(init(FIRST))
    driven.wait(SETTINGS.id_expiration_ms - 1)
    assert driven.core.transactions["w"].producer == SECOND
    driven.wait(1)
    assert ErrorCode.INVALID_PRODUCER_ID_MAPPING is driven.ask(add(SECOND))
    assert (driven.durable, len(driven.core.effects.deadlines)) == (None, 0)


@pytest.mark.parametrize("is_clock_right", [True, False])
def test_a_shard_shortens_the_lifetime_of_a_loaded_id_only_by_a_clock_that_is_right(is_clock_right):
    """S20."""
    driven = Driven()
    driven.now = Now(0, 10 * SETTINGS.id_expiration_ms)
    driven.core = TransactionCoordinator(SETTINGS, lambda: FIRST)
    driven.core.load(driven.durable)
    check = SimpleNamespace(deletion_ms=lambda: driven.now.wall_ms if is_clock_right else NOTHING_IS_OLD_MS)
    shard = SimpleNamespace(core=driven.core, now=lambda: driven.now, _node=SimpleNamespace(clock_check=check))
    shard._loaded_deadlines = {}
    TransactionShard._on_loaded(shard)
    driven.wait(SETTINGS.id_expiration_ms - 1)
    assert ("w" not in driven.core.transactions) == is_clock_right


def step(driven, draw):
    known = driven.core.transactions["w"]
    producer = draw.choice([known.next_producer] * 3 + [known.previous or FIRST])
    match draw.randrange(12):
        case 0:
            driven.send(draw.choice([init(), init(producer), AbortTransaction("w")]))
        case 1 | 2:
            driven.send(add(producer, draw.choice([A, B])))
        case 3 | 4:
            driven.send(end(producer, commits=draw.random() < 0.7, raises_epoch=draw.random() < 0.5))
        case 5:
            driven.wait(draw.choice([1, WAIT_MS, TIMEOUT_MS]))
        case 6:
            driven.refuses = draw.random() < 0.3
        case 7 if draw.random() < 0.3:
            driven.fail_over()
        case 8 if driven.unsynced:
            driven.unsynced[0].failed(ErrorCode.COORDINATOR_NOT_AVAILABLE, driven.now)
        case 9 if driven.core.decided:
            assert driven.durable.state is driven.write_markers().state
        case _:
            driven.replicate(draw.randint(1, 3))


@pytest.mark.ci
def test_in_any_order_each_call_is_answered_once_no_decision_changes_and_the_transaction_ends():
    states = Counter()
    for seed in range(100):
        draw, driven = random.Random(seed), Driven(Producer(1, LAST_EPOCH - 3))
        for _ in range(200):
            step(driven, draw)
        driven.refuses = False
        for _ in range(4):
            driven.wait(TIMEOUT_MS + RETRY_MS)
            driven.replicate()
            if driven.core.decided:
                driven.write_markers()
        assert (driven.open_calls, driven.durable.is_idle) == (set(), True), seed
        log = [read_transaction(*record) for record in driven.log]
        answered = {(one.state, one.producer) for one in driven.answers.values() if isinstance(one, Transaction)}
        assert answered <= {(one.state, one.producer) for one in log}, seed
        for before, after in itertools.pairwise(log):
            assert before.producer <= after.producer, seed
            assert before.state not in ENDING or (after.state in COMMITTED) == (before.state in COMMITTED), seed
            assert before.state is not State.ONGOING or before.partitions <= after.partitions, seed
        states.update(one.state for one in log)
    assert min(states[one] for one in State if one is not State.DEAD) > 50


@given(at=st.integers(0, 120), noise=st.binary(max_size=4))
def test_a_record_is_read_as_written_and_a_changed_one_raises_nothing_but_decode_errors(at, noise):
    whole = Transaction(
        transactional_id="ü/1", producer=SECOND, timeout_ms=5, state=State.PREPARE_COMMIT, partitions=frozenset({A, B}),
        previous=FIRST, next_producer_id=0, raised_epoch=True, start_ms=1, update_ms=2, receipt=b"r",
    )  # fmt: skip
    key, value = transaction_record(whole)
    assert read_transaction(key, value) == whole
    with suppress(DecodeError):
        read_transaction(key, value[:at] + noise + value[at + 2 :])
