"""A topic gets every state between the acceptance of a schedule or a job and the write that follows from it.

A record that the topic then refuses is kept and reported with the setting, and holds up no other record. After the
setting is undone, it is written exactly once.
"""

import itertools
import re
import time

import pytest

from tests.waiting import wait_until
from tests.writers.harness.nodes import C
from tests.writers.harness.records import by_tag, expected_of, is_copy, make
from tests.writers.harness.states import AFTER, BATCH_LIMIT, CHANGES, POLICY, READ_ONLY, STATES, TAKES_LETTERS
from tests.writers.harness.writers import WRITERS, WRITTEN, document_of

pytestmark = pytest.mark.long
KINDS = ("ordinary", "no-key", "unframed", "no-value", "headers", "zeros-15k", "zeros-60k", "ordinary")


def states(names, *, in_ci):
    cases = [pytest.param(name, marks=[pytest.mark.ci] if name in in_ci else []) for name in names]
    return pytest.mark.parametrize("state", cases)


def wait_for_copies(nodes, topic, records):
    """Wait until the topic has all these records, and check that it has each of them once and unchanged."""
    wait_until(lambda: {record.tag for record in records} <= by_tag(nodes.read(topic)).keys(), f"{topic} has them all")
    copies = by_tag(nodes.read(topic))
    for record in records:
        (copy,) = copies[record.tag]
        assert is_copy(copy, record), record.kind


# ---- schedules


def schedule_and_change(nodes, state):
    """Schedule records, and give their topic the state before they are due. Return the topic and the records.

    The last record repeats every second.
    """
    settings = STATES[state].settings
    for delay_s in (3, 12, 48):  # a busy machine may need a second attempt
        topic = f"scheduled-{delay_s}.{state}"
        nodes.create(topic, {})
        records = [make(kind, settings) for kind in KINDS]
        entries = [{"id": record.tag, "delay_s": delay_s, **document_of(record)} for record in records]
        entries[-1]["every_s"] = 1
        due_s = time.monotonic() + delay_s
        nodes.must("POST", f"{C}/topics/{topic}/schedules:batch", {"entries": entries})
        nodes.alter(topic, settings)
        if time.monotonic() < due_s - 1:
            return topic, records
    raise AssertionError("the change took longer than the schedules' delay")


@states(CHANGES, in_ci=["value-schema"])
def test_d2_a_refused_schedule_stays_pending_and_holds_up_no_other(nodes, state):
    settings = STATES[state].settings
    topic, (*records, repeating) = schedule_and_change(nodes, state)
    expected = {record.tag: expected_of(record, settings, packs_itself=True) for record in records}

    def has_only_refused_schedules():
        obstacles = [(tag, why or "") for tag, why in nodes.obstacles(topic).items() if tag != repeating.tag]
        return all(any(cause in why for cause in expected[tag].causes) for tag, why in obstacles)

    wait_until(has_only_refused_schedules, "each pending schedule names the setting that refuses it")
    assert {tag for tag in expected if expected[tag].must} <= nodes.obstacles(topic).keys()
    nodes.reset(topic, settings)
    wait_until(lambda: list(nodes.obstacles(topic)) == [repeating.tag], "all single schedules are delivered")
    wait_for_copies(nodes, topic, records)
    wait_until(lambda: by_tag(nodes.read(topic))[repeating.tag], "the repeating schedule has run")
    nodes.must("DELETE", f"{C}/topics/{topic}/schedules/{repeating.tag}")
    due_times = [dict(copy.headers)["__schedule.due"] for copy in by_tag(nodes.read(topic))[repeating.tag]]
    assert len(set(due_times)) == len(due_times)


# ---- dead letters


def acquire(nodes, group, count):
    jobs = []

    def has_all():
        body = {"topics": [group], "max_records": 50, "timeout": 500, "lock_ms": 60_000}
        jobs.extend(nodes.post(f"{C}/share-groups/{group}/records:acquire", body)[1].get("records", ()))
        return len(jobs) >= count

    wait_until(has_all, f"{group} has {count} jobs")
    assert len(jobs) == count
    return sorted(jobs, key=lambda job: job["offset"])


def fail_jobs(nodes, group, records, before_rejection=lambda: None):
    """Write the records to a new topic with the group's name, and reject their jobs in order."""
    nodes.create(group, {AFTER: 10**8, BATCH_LIMIT: 24 << 20})
    for is_huge, run in itertools.groupby(records, lambda record: record.kind == "zeros-13m"):
        assert set(WRITERS["octets" if is_huge else "batch"].write(nodes, group, list(run))) == {WRITTEN}
    jobs = acquire(nodes, group, len(records))
    before_rejection()
    for job in jobs:
        body = {"reject": [job["receipt"]]}
        assert nodes.must("POST", f"{C}/share-groups/{group}/records:acknowledge", body)["failures"] == []


def wait_for_letter_count(nodes, group, count):
    wait_until(lambda: nodes.must("GET", f"{C}/share-groups/{group}")["dead_count"] == count, f"{count} letters wait")


@states(STATES, in_ci=["compact"])
def test_q2_a_refused_dead_letter_keeps_its_job_and_holds_up_no_other(nodes, state):
    settings = STATES[state].settings
    group = f"dying.{state}"
    topic = f"dlq.{group}"
    records = [make(kind, settings) for kind in ("old", "future", *KINDS)]
    is_read_only = READ_ONLY in settings
    change = nodes.recreate if is_read_only else nodes.alter
    fail_jobs(nodes, group, records, lambda: change(topic, settings | {TAKES_LETTERS: "true"}))

    # Dead letters skip the limits on sizes and times, and the validation of schemas.
    causes = {POLICY, READ_ONLY}
    refused = [record for record in records if expected_of(record, settings).must & causes]
    wait_for_letter_count(nodes, group, len(records) - len(refused))
    wait_for_copies(nodes, topic, [record for record in records if record not in refused])
    if refused:
        wait_until(lambda: f"share group {group!r} wait" in nodes.health_about(group), "health reports the jobs")
        said = nodes.health_about(group)
        assert "give every record a key" not in said
        if is_read_only:
            assert READ_ONLY in said
            nodes.reset(topic, settings)
        else:
            (advice,) = set(re.findall("`kraft ([^`]+)`", said))
            assert nodes.kraft(*advice.split())[0] == 0
    wait_for_copies(nodes, topic, records)
    wait_for_letter_count(nodes, group, len(records))
    wait_until(lambda: not nodes.health_about(group), "health is silent")
    code, said = nodes.kraft("group", "retry", group, "-y")
    assert (code, said.splitlines()[-1]) == (0, f"Retrying: {len(records)} dead letters. Still waiting: 0.")
    acquire(nodes, group, len(records))


@states(CHANGES, in_ci=["large"])
def test_resend_names_and_keeps_a_refused_letter_and_sends_the_others(nodes, state):
    settings = STATES[state].settings
    group = f"resent.{state}"
    records = [make(kind, settings) for kind in ("old", *KINDS)]
    # As base64, this record is above the limit for a request's body.
    huge = [make("zeros-13m", settings)] if state == "large" else []
    letters = [*huge, *records]
    fail_jobs(nodes, group, letters)
    wait_for_letter_count(nodes, group, len(letters))
    nodes.must("POST", f"{C}/topics/{group}/partitions/0/records:trim", {"before_offset": len(letters)})
    nodes.alter(group, settings)

    code, said = nodes.kraft("group", "retry", group, "--resend", "-y", "--format", "wide")
    copies = by_tag(nodes.read(group))
    rows = {int(line.split()[0]): line for line in said.splitlines() if line.split()[0].isdecimal()}
    assert rows.keys() == {offset for offset, letter in enumerate(letters) if not copies[letter.tag]}, said
    assert code == (1 if rows else 0), said
    for offset, letter in enumerate(letters):
        must, may = expected_of(letter._replace(time_ms=None), {BATCH_LIMIT: 24 << 20, **settings})
        if POLICY in settings:
            must = {"its topic is compacted"}
        if letter in huge:
            must = {"http.body.max.bytes"}
        assert any(cause in rows[offset] for cause in must | may) if offset in rows else not must, (letter.kind, said)

    nodes.reset(group, settings)
    nodes.kraft("group", "retry", group, "--resend", "-y")
    wait_for_copies(nodes, group, records)
    wait_for_letter_count(nodes, group, len(huge))


@states(CHANGES, in_ci=[])
@pytest.mark.parametrize("is_tiered", ["false", "true"])
def test_no_state_brings_a_trimmed_record_back_or_removes_another(nodes, state, is_tiered):
    topic = f"trimmed-{is_tiered}.{state}"
    nodes.create(topic, {"remote.storage.enable": is_tiered})
    assert WRITERS["single"].write(nodes, topic, [make("ordinary", {}), make("ordinary", {})]) == [WRITTEN] * 2
    nodes.must("POST", f"{C}/topics/{topic}/partitions/0/records:trim", {"before_offset": 1})
    nodes.alter(topic, STATES[state].settings)
    assert [record.offset for record in nodes.read(topic)] == [1]
