"""The checker of `--everything` finds each planted defect, and accepts what the manual says that a recipe loses."""

from dataclasses import replace

import pytest

from tests.faults.everything.checker import check
from tests.faults.everything.evidence import (
    Copy,
    Delivery,
    Due,
    Evidence,
    HeldPosition,
    Registration,
    Removal,
    Scheduled,
    Step,
    Survey,
    UselessAdvice,
    Wait,
    Watermark,
    key_of,
    load,
)
from tests.faults.harness.checkers.history import Outcome, Send
from tests.faults.harness.clients.queue_workers import Job

TEXTS = [f"text/{number}" for number in range(200)]
KEPT, OLD, NEW, ABORTED, OWN_KEY, *_ = (text for text in TEXTS if key_of(text) == text)
REPLACED, SUCCESSOR, *_ = (text for text in TEXTS if key_of(text) == "key-0")
EVENTS, STATE = PARTITIONS = ("events-0", "state-0")
NOTICE = "acknowledged records of events-0 may be lost"


def acknowledged(partition, offset, text, at_s):
    return Send(partition, (text,), at_s, at_s + 0.1, Outcome.ACKNOWLEDGED, (offset,))


def clean():
    """A recovery at 10 s truncates `events` to one record, and a new one takes the offset. `state` is compacted."""
    before = {EVENTS: {0: KEPT, 1: OLD}, STATE: {}}
    after = {EVENTS: {0: KEPT, 1: NEW}, STATE: {1: OWN_KEY, 2: SUCCESSOR}}
    return Evidence(
        sends=[
            acknowledged(EVENTS, 0, KEPT, 1),
            acknowledged(EVENTS, 1, OLD, 2),
            acknowledged(EVENTS, 1, NEW, 12),
            *(acknowledged(STATE, offset, text, 13) for offset, text in enumerate((REPLACED, OWN_KEY, SUCCESSOR))),
            Send(EVENTS, (ABORTED,), 14, 15, Outcome.REFUSED),
        ],
        deliveries=[
            Delivery("group", EVENTS, 0, KEPT, 3),
            Delivery("group", EVENTS, 1, OLD, 16),  # fetched before the log loss, and handed out after it
            Delivery("group", EVENTS, 1, NEW, 17),
            Delivery("group", STATE, 1, OWN_KEY, 17),
            Delivery("group", STATE, 2, SUCCESSOR, 17),
        ],
        jobs={NEW: Job(16, 17, was_accepted=True), OLD: Job(12, 3, was_accepted=True)},
        dead_letters={OWN_KEY},
        registrations=[Registration(1, "first", 1, 2), Registration(100_001, "second", 12, 13)],
        schemas={100_001: "second"},
        steps=[Step("quorum recover", 10, 11)],
        surveys=[Survey("the start", 4, 5, before), Survey("a recovery", 20, 21, after, frozenset({OLD}), (NOTICE,))],
        dues=[Due("group", PARTITIONS, 1, 30)],
        copies=[Copy("backup", "checkpoint 1", 6, before), Copy("mirror", "the mirror", 20, after)],
        waits=[Wait("a write", 0, (1, 74)), Wait("an upload", 0, ())],
    )


def names_after(**changes):
    return sorted({violation.name for violation in check(replace(clean(), **changes))})


def surveys(**changes):
    first, last = clean().surveys
    return [first, replace(last, **changes)]


def served(events, state=None):
    return {EVENTS: events, STATE: {1: OWN_KEY, 2: SUCCESSOR} if state is None else state}


def without(text):
    return [got for got in clean().deliveries if got.text != text]


def test_a_recovery_that_sets_aside_and_names_what_it_truncates_is_clean():
    assert names_after() == []


def test_the_evidence_is_the_same_after_it_was_saved(tmp_path):
    evidence = replace(clean(), jobs={NEW: Job(16)})
    evidence.save(tmp_path / "evidence.json")
    assert load(tmp_path / "evidence.json") == evidence


PLANTED = {
    "a write after the step is lost": ("lost-write", {"surveys": surveys(logs=served({0: KEPT}))}),
    "a record has moved": ("lost-write", {"surveys": surveys(logs=served({0: KEPT, 2: NEW}))}),
    "the last value of a key is lost": (
        "lost-write",
        {"surveys": surveys(logs=served({0: KEPT, 1: NEW}, {0: REPLACED, 1: OWN_KEY}))},
    ),
    "records are lost without any step": ("lost-write", {"steps": []}),
    "a record is served twice": ("duplicate", {"surveys": surveys(logs=served({0: KEPT, 1: NEW, 2: NEW}))}),
    "a commit beyond the cut hides a new record": ("skipped", {"deliveries": without(NEW)}),
    "a group jumps over an old record": ("skipped", {"deliveries": without(KEPT)}),
    "a group lacks the last value of a key": ("skipped", {"deliveries": without(SUCCESSOR)}),
    "a record comes too late": ("skipped", {"dues": [Due("group", PARTITIONS, 1, 16.5)]}),
    "the store has another history than the disk": (
        "changed-offset",
        {"surveys": [*clean().surveys, Survey("a while", 40, 41, served({0: KEPT, 1: OLD}))]},
    ),
    "a cut record is deleted": ("deleted", {"surveys": surveys(set_aside=frozenset())}),
    "no notice names the file that alone has a record": (
        "deleted",
        {"surveys": surveys(set_aside=frozenset(), in_store=frozenset({OLD}))},
    ),
    "no notice names a loss": ("unnoticed-loss", {"surveys": surveys(notices=("a group was moved back",))}),
    "no notice names what only lost disks had": (
        "unnoticed-loss",
        {"surveys": surveys(set_aside=frozenset(), notices=("set aside",)), "removals": [Removal(9, frozenset({OLD}))]},
    ),
    "an aborted record is read": ("aborted-read", {"deliveries": [Delivery("other", EVENTS, 2, ABORTED, 25)]}),
    "a record is read before its commit": ("read-beyond-high-watermark", {"watermarks": [Watermark(EVENTS, 1, 18)]}),
    "a reader of uncommitted records is ahead of the high watermark": (
        "read-beyond-high-watermark",
        {
            "deliveries": [Delivery("other", EVENTS, 2, ABORTED, 14.2, may_be_aborted=True)],
            "watermarks": [Watermark(EVENTS, 2, 14.5)],
        },
    ),
    "a scheduled record comes early": ("early-record", {"schedules": [Scheduled(NEW, 12, 18, 19)]}),
    "a cancelled record is written": (
        "cancelled-record",
        {"schedules": [Scheduled(NEW, 12, 12, 13, is_withdrawn=True)]},
    ),
    "a schedule ends without its record": (
        "lost-schedule",
        {"schedules": [Scheduled("later", 12, 14, 15)], "surveys": surveys(delivered_until_s=19)},
    ),
    "a job is neither accepted nor dead": ("lost-job", {"dead_letters": set()}),
    "a job comes after its accept": ("job-after-its-end", {"jobs": {NEW: Job(18, 17, was_accepted=True)}}),
    "a job comes after a later one with its key": (
        "job-out-of-order",
        {"deliveries": [Delivery("queue", STATE, 2, SUCCESSOR, 16), Delivery("queue", STATE, 0, REPLACED, 17)]},
    ),
    "a backup lacks a record": ("incomplete-backup", {"copies": [Copy("backup", "1", 6, served({0: KEPT}, {}))]}),
    "a backup can't be restored": ("broken-backup", {"copies": [Copy("backup", "1", 6, {}, "a file is missing")]}),
    "a backup has an aborted record": (
        "joined-backup",
        {"copies": [Copy("backup", "1", 22, served({0: KEPT, 1: NEW, 2: ABORTED}))]},
    ),
    "a mirror keeps the old history": (
        "joined-mirror",
        {"copies": [Copy("mirror", "it", 20, served({0: KEPT, 1: OLD}))]},
    ),
    "an id names a second schema": (
        "reused-schema-id",
        {"registrations": [Registration(100_001, "first", 1, 2), Registration(100_001, "second", 12, 13)]},
    ),
    "a new schema is lost": ("lost-schema", {"schemas": {}}),
    "all is well while a client waits": ("silent-stall", {"waits": [Wait("a write", 100, (101, 176))]}),
    "advice does not help": ("useless-advice", {"advice": [UselessAdvice("kraft x", "run `kraft x`", "exit code 4")]}),
}


@pytest.mark.parametrize("defect", PLANTED)
def test_a_planted_defect_is_found(defect):
    name, changes = PLANTED[defect]
    assert name in names_after(**changes)


def test_a_reader_of_uncommitted_records_may_get_an_aborted_one():
    deliveries = [*clean().deliveries, Delivery("other", EVENTS, 2, ABORTED, 15, may_be_aborted=True)]
    assert names_after(deliveries=deliveries) == []


def test_a_high_watermark_counts_neither_for_later_reads_nor_for_records_from_before_a_step():
    assert names_after(watermarks=[Watermark(EVENTS, 1, 16.5), Watermark(EVENTS, 2, 18)]) == []


def test_a_removal_that_no_node_can_know_of_needs_neither_a_folder_nor_a_notice():
    removals = [Removal(9, frozenset({OLD}), needs_notice=False)]
    assert names_after(surveys=surveys(set_aside=frozenset(), notices=()), removals=removals) == []


def test_the_notice_of_set_aside_records_names_the_loss_too():
    assert names_after(surveys=surveys(notices=("node 1 has set aside 0.1 MiB of records",))) == []


def test_a_file_that_a_recovery_has_left_in_the_store_counts_as_set_aside_if_a_notice_names_it():
    notices = (NOTICE, "the store has 2 files; no reader gets their records")
    assert names_after(surveys=surveys(set_aside=frozenset(), in_store=frozenset({OLD}), notices=notices)) == []


@pytest.mark.parametrize(("offset", "began_s", "names"), [(2, 9, []), (1, 9, ["skipped"]), (2, 12, ["skipped"])])
def test_only_a_position_that_a_client_carried_over_a_step_excuses_records_before_it(offset, began_s, names):
    held_positions = [HeldPosition("group", EVENTS, offset, began_s, 13)]
    assert names_after(deliveries=without(NEW), held_positions=held_positions) == names


def test_an_id_may_come_again_after_the_steps_that_the_manual_names():
    registrations = [Registration(100_001, "first", 1, 2), Registration(100_001, "second", 12, 13)]
    steps = [Step("restore everything", 10, 11, may_reuse_schema_ids=True)]
    assert names_after(registrations=registrations, steps=steps) == []


def test_replicas_that_differ_are_found():
    assert names_after(differences=[(STATE, "replica 1 and replica 2 differ at offset 0")]) == ["replica-divergence"]
