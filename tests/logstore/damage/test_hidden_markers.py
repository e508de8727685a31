"""A gap that may hide a marker aborts only what it must, and commits only what is proved (S18, T1)."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from logstore.log_config import LogConfig
from logstore.producers.log_producers import REPLAY_STEP_BYTES
from tests.logstore.damage.repairs import give_up, patch_gaps
from tests.logstore.harness.cleaning_harness import COMPACT, commit
from tests.logstore.harness.damaged_logs import CONFIG, flip, reopen
from tests.logstore.harness.owner import Owner, append
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.logstore.harness.transaction_harness import committed_values, end, send

INDEXED = "9:x 9:abort "
"""A log gets abort indexes with its first abort."""


def play(log, history: str) -> int | None:
    """Append the steps `producer:value`, `producer:commit`, `producer:abort` and `SIZE`. Return the offset of `!`."""
    damaged = None
    for step in history.split():
        producer, _, word = step.lstrip("!").partition(":")
        damaged = log.log_end_offset if step.startswith("!") else damaged
        if not word:
            append(log, [b"p" * int(producer)])
        elif word in ("commit", "abort"):
            end(log, int(producer), commits=word == "commit")
        else:
            send(log, int(producer), word.encode())
    return damaged


def values(log) -> str:
    log.advance_high_watermark(log.log_end_offset)
    return " ".join(value.decode() for value in committed_values(log) if not value.startswith(b"p"))


def restarted_with_damage(history: str, stop: str, *, at: int = 10, bit: int = 6):
    """By default the length is flipped, which hides the batch's size too."""
    storage = SimulatedStorage()
    owner = Owner(storage).open(CONFIG)
    log = owner.log(config=CONFIG)
    damaged = play(log, history)
    send(log, 8, b"p", sequence=0, is_transactional=False)  # a start replays the log up to the last producer's batch
    commit(owner, log)
    flip(storage, log.segments[0].file.path, log.segments[0].locate(damaged).position + at, bit)
    if stop == "clean stop":
        owner.close()
    storage.kill()
    return storage, *reopen(storage)


@pytest.mark.parametrize("stop", ["clean stop", "crash"])
@pytest.mark.parametrize(
    ("history", "later", "visible"),
    [
        pytest.param("1:a !1000 1:commit", "", "a", id="a large batch was no marker"),
        pytest.param("1:a !1000", "1:commit", "a", id="and leaves a transaction open"),
        pytest.param("1:a !1:commit 2:b 2:commit", "", "b", id="without an index an abort is guessed"),
        pytest.param("1:a !1:abort 1:b 1:commit", "", "b", id="an abort does not join the next commit"),
        pytest.param("1:a !5", "1:abort", "", id="a small batch commits nothing"),
        pytest.param(INDEXED + "1:a !5", "1:abort", "", id="nor beside an index"),
        pytest.param(INDEXED + "1:a !5", "1:commit", "a", id="the index proves that a transaction is open"),
        pytest.param(INDEXED + "1:a !1:commit", "", "a", id="the index proves a commit"),
        pytest.param(INDEXED + "1:a !1:abort 1:b 1:commit", "", "b", id="the index proves an abort"),
        pytest.param(INDEXED + "1:a !1:commit 1:b 1:abort", "", "a", id="a commit before an abort"),
        pytest.param(INDEXED + "1:a !1:commit 1:b", "1:abort", "a", id="a commit before an open transaction"),
        pytest.param(INDEXED + "1:a 2:b !1:commit", "2:abort", "a", id="a commit beside an open transaction"),
        pytest.param(INDEXED + "1:a 2:b !1:abort 2:commit", "", "b", id="the marker of another producer"),
        pytest.param(INDEXED + "1:a 2:b !5 2:abort 1:commit", "", "a", id="markers after the gap"),
        pytest.param(INDEXED + "1:a 2:b !5", "1:commit 2:abort", "a", id="two open transactions"),
    ],
)
def test_t1_the_outcome_of_a_transaction_that_is_open_at_a_gap(history, later, visible, stop):
    storage, owner, log = restarted_with_damage(history, stop)
    assert set(values(log).split()) <= set(visible.split())
    if not later:
        assert values(log) == visible
    give_up(owner, log)
    play(log, later)
    for _ in range(2):
        commit(owner, log)
        assert (values(log), log.last_stable_offset) == (visible, log.log_end_offset)
        owner.close()
        owner, log = reopen(storage)


def test_t1_a_marker_whose_id_has_flipped_into_that_of_another_producer_still_aborts_its_own():
    _, owner, log = restarted_with_damage("2:a 3:b !3:abort 2:commit 3:c 3:commit", "crash", at=50, bit=0)
    give_up(owner, log)
    assert values(log) == "a c"


@pytest.mark.parametrize(("later", "visible"), [("", "a"), ("1:abort", "a"), ("1:commit", "a b")])
def test_t1_a_compacted_log_keeps_a_transaction_open_whose_only_batch_is_damaged(later, visible):
    storage = SimulatedStorage()
    owner = Owner(storage).open(COMPACT)
    log = owner.log(config=COMPACT)
    damaged = play(log, "2:a 2:commit !1:b 5")
    log.roll()
    commit(owner, log)
    path = log.segments[0].file.path
    intact = {path: bytes(storage.file(path).live)}
    flip(storage, path, log.segments[0].locate(damaged).position + 65)
    owner.close()
    owner, log = reopen(storage, COMPACT)
    play(log, later)
    patch_gaps(log, intact)
    assert (log.gaps, values(log)) == ((), visible)


@settings(max_examples=40)
@given(
    steps=st.lists(st.tuples(st.integers(1, 3), st.sampled_from(["write", "commit", "abort", "plain"])), min_size=1),
    damaged=st.integers(0, 99),
    is_indexed=st.booleans(),
)
def test_t1_no_gap_reveals_an_uncommitted_record(steps, damaged, is_indexed):
    history, open_values, committed = [], {1: [], 2: [], 3: []}, set()
    for number, (producer, kind) in enumerate(steps):
        history.append({"write": f"{producer}:v{number}", "plain": "5"}.get(kind, f"{producer}:{kind}"))
        if kind == "write":
            open_values[producer].append(f"v{number}")
        elif kind != "plain":
            committed.update(open_values[producer] if kind == "commit" else ())
            open_values[producer].clear()
    history[damaged % len(steps)] = "!" + history[damaged % len(steps)]
    storage, owner, log = restarted_with_damage(INDEXED * is_indexed + " ".join(history), "crash")
    assert set(values(log).split()) <= committed
    give_up(owner, log)
    play(log, "1:abort 2:abort 3:abort")
    for _ in range(2):
        commit(owner, log)
        assert set(values(log).split()) <= committed
        assert log.last_stable_offset == log.log_end_offset
        owner.close()
        owner, log = reopen(storage)


def large_batches(count: int):
    storage = SimulatedStorage()
    owner = Owner(storage).open(LogConfig())
    log = owner.log()
    for sequence in range(count):
        send(log, 1, (b"key", bytes(1_000_000)), sequence=sequence, is_transactional=False)
    return storage, owner, log


@pytest.mark.parametrize(("count", "snapshots_count"), [(16, 0), (17, 1)])
def test_a_checkpoint_takes_a_snapshot_after_16_mib_so_that_a_replay_reads_little(count, snapshots_count):
    storage, owner, log = large_batches(count)
    commit(owner, log)
    send(log, 1, b"small", sequence=count, is_transactional=False)
    commit(owner, log)
    assert len(storage.paths(".snapshot")) == snapshots_count


def test_a_replay_of_large_batches_yields_by_its_bytes():
    _, _, log = large_batches(12)
    assert len(list(log.producers.replay_in_steps(log.segments, 11))) > 11_000_000 // (REPLAY_STEP_BYTES + 1_000_000)
