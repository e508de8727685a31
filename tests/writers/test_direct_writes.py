"""Every writer writes to a topic in every state, each unusual record between two ordinary ones.

- An acknowledged record is stored once, and every reader gets it byte for byte. A refused record is never stored.
- No writer stores a record that the topic must refuse, and none is refused for a record that the topic takes alone.
- A refusal that no retry can fix is not marked as retriable, and it names the setting.
"""

import pytest

from tests.waiting import wait_until
from tests.writers.harness.readers import READERS, are_same
from tests.writers.harness.records import Expected, batch_bytes, by_tag, expected_of, is_copy, make
from tests.writers.harness.states import (
    BATCH_LIMIT,
    BEFORE,
    KEY_SCHEMA,
    POLICY,
    READ_ONLY,
    RECORD_LIMIT,
    STATES,
    VALUE_SCHEMA,
)
from tests.writers.harness.writers import WRITERS

pytestmark = pytest.mark.long
IN_CI = ("record-limit-zstd", "zstd-compact")
SCHEDULE_FRAME_BYTES = 220
"""A schedule's record must leave this much space for its id and the headers of its delivery."""


def expected_for(name, record, settings):
    """Return what `expected_of` does, with the rules that the manual gives for this writer."""
    writer = WRITERS[name]
    added_bytes = SCHEDULE_FRAME_BYTES if name.startswith("schedule") else 0
    if writer.wraps_value:
        added_bytes = 3000 + batch_bytes(record.key, record.value) // 3  # Celery encodes its arguments as base64
    must, may = expected_of(record, settings, added_bytes=added_bytes, packs_itself=writer.packs_itself)
    if name.startswith("schedule"):
        must -= {READ_ONLY}  # the schedule waits until the topic is writable
    if name == "lines":
        must |= {VALUE_SCHEMA} & settings.keys()
        must -= {BATCH_LIMIT, RECORD_LIMIT}  # a long line is stored in parts
        # A line must fit into a batch before compression.
        may |= expected_of(record, settings, packs_itself=True).causes & {BATCH_LIMIT}
    if name.startswith("kafka") and record.kind == "at-limit":
        may |= {BATCH_LIMIT}  # librdkafka does not know the topic's limit, and joins the record with its neighbours
    if name == "celery":
        must = must - {POLICY} | {KEY_SCHEMA} & settings.keys()  # the task's id is the key
    return Expected(must, may)


def judge(nodes, topic, name, settings, records, outcomes):
    """Yield what is wrong with the outcomes of one write."""
    writer = WRITERS[name]
    expectations = [expected_for(name, record, settings) for record in records]
    all_causes = frozenset().union(*(expected.causes for expected in expectations))
    for record, (verdict, message), expected in zip(records, outcomes, expectations, strict=True):
        causes = all_causes if writer.fails_together else expected.causes
        cell = f"{name}, {record.kind} beside {records[1].kind}"
        if verdict == "written":
            if expected.must:
                yield f"{cell}: acknowledged against {sorted(expected.must)}"
        elif verdict == "retriable":
            # A log shipper must keep its lines while the topic is read-only, or refuses the node's own timestamp.
            if name != "lines" or not causes & {READ_ONLY, BEFORE}:
                yield f"{cell}: retriable: {message}"
        elif not causes:
            if not (writer.fails_together and "must fit into one batch" in message):
                yield f"{cell}: a valid record is refused: {message}"
        elif verdict == "left out":
            wait_until(lambda causes=causes: names_any(nodes.health_about(topic), causes), f"health names {causes}")
        elif writer.names_setting and not names_any(message, causes):
            yield f"{cell}: the message lacks {sorted(causes)}: {message}"


def names_any(message, causes):
    return any(cause in message for cause in causes)


def joined_from(stored, first):
    return b"".join(record.value or b"" for record in stored[stored.index(first) :])


def write_all(nodes, topic, state):
    """Let each writer write each kind of record. Return the faults, and each record with its writer and verdict."""
    faults = []
    ledger = []
    for name, writer in WRITERS.items():
        for kind in state.kinds or ("ordinary",):
            records = [make(each, state.settings, writer.abilities) for each in ("ordinary", kind, "ordinary")]
            if None in records or (kind.endswith("9m") and not writer.sends_megabytes):
                continue
            outcomes = writer.write(nodes, topic, records)
            faults += judge(nodes, topic, name, state.settings, records, outcomes)
            ledger += [(name, record, outcome.verdict) for record, outcome in zip(records, outcomes, strict=True)]
    return faults, ledger


@pytest.mark.parametrize(
    "state_name", [pytest.param(name, marks=[pytest.mark.ci] if name in IN_CI else []) for name in STATES]
)
def test_every_writer_stores_what_the_topic_takes_and_reports_the_rest(nodes, state_name):
    topic = f"direct.{state_name}"
    state = STATES[state_name]
    nodes.create(topic, state.settings)
    faults, ledger = write_all(nodes, topic, state)

    # Only these states can hold an accepted schedule back. It then waits, and says why.
    excuse = {"read-only": "read-only", "before-0": BEFORE}.get(state_name)
    wait_until(lambda: all(excuse and excuse in (why or "") for why in nodes.obstacles(topic).values()), "deliveries")
    waiting = nodes.obstacles(topic)
    for tag in waiting:
        nodes.send("DELETE", f"/v3/clusters/-/topics/{topic}/schedules/{tag}")

    stored = nodes.read(topic)
    copies = by_tag(stored)
    for name, record, verdict in ledger:
        found = copies[record.tag]
        allowed_counts = (0, 1) if record.tag in waiting else (int(verdict == "written"),)
        if len(found) not in allowed_counts:
            faults.append(f"{name}, {record.kind}: {verdict}, and stored {len(found)} times")
        elif found and name == "lines":
            if not joined_from(stored, found[0]).startswith(record.value):
                faults.append(f"{name}, {record.kind}: its parts have other bytes")
        elif found and not WRITERS[name].wraps_value and not is_copy(found[0], record):
            faults.append(f"{name}, {record.kind}: stored with other bytes")
    if stored:
        # Of a long line, only the first part has the tag that the search looks for.
        wanted = {"search": [one for one in stored if b"@r" in (one.key or b"") or b"@r" in (one.value or b"")]}
        faults += [
            f"reader {name} differs"
            for name, read in READERS.items()
            if not are_same(read(nodes, topic), wanted.get(name, stored))
        ]
    assert faults == []
    assert stored or state_name in ("read-only", "before-0")
