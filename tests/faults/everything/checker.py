"""Judges a round of `scripts/faults --everything` by what each reader got, and by what health said (H1 to H3).

It shares no code with Kraft. A destructive step may take records out of a log, so most rules compare two moments only
if no such step lies between them. `test_everything_checker.py` plants each defect.
"""

import sys
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from itertools import accumulate, combinations
from math import inf
from pathlib import Path
from typing import NamedTuple

from tests.faults.everything.evidence import (
    QUEUE,
    STATE,
    Delivery,
    Due,
    Evidence,
    Logs,
    Survey,
    Watermark,
    key_of,
    load,
    texts_of,
)
from tests.faults.harness.checkers.checker import Violation
from tests.faults.harness.checkers.history import Outcome
from tests.faults.harness.clients.queue_workers import check_jobs

SILENCE_MAX_S = 75.0
"""The minute of H2, and the time that a node's report needs to reach the others."""


class Sighting(NamedTuple):
    """At some moment between these times the partition had this committed record."""

    partition: str
    offset: int | None
    text: str
    began_s: float
    ended_s: float


def is_calm(evidence: Evidence, began_s: float, ended_s: float) -> bool:
    """Whether no destructive step overlaps this time."""
    return not any(step.began_s <= ended_s and began_s <= step.ended_s for step in evidence.steps)


class _Facts:
    """The evidence, indexed."""

    def __init__(self, evidence: Evidence) -> None:
        self.evidence = evidence
        self.sent_s = {text: send.began_s for send in evidence.sends for text in send.values}
        self.refused = {text for send in evidence.sends if send.outcome is Outcome.REFUSED for text in send.values}
        self.sightings = [
            Sighting(send.partition, send.offsets[index] if send.offsets else None, text, send.began_s, send.ended_s)
            for send in evidence.sends
            if send.outcome is Outcome.ACKNOWLEDGED
            for index, text in enumerate(send.values)
        ]
        self.sightings += [
            Sighting(partition, offset, text, survey.began_s, survey.ended_s)
            for survey in evidence.surveys
            for partition, log in survey.logs.items()
            for offset, text in log.items()
        ]
        # A client may keep a fetched record for any time before it hands it out, so only the send bounds the moment.
        self.sightings += [
            Sighting(got.partition, got.offset, got.text, self.sent_s.get(got.text, -inf), got.at_s)
            for got in evidence.deliveries
            if not got.may_be_aborted
        ]

    def is_calm(self, began_s: float, ended_s: float) -> bool:
        return is_calm(self.evidence, began_s, ended_s)

    def missing_from(self, logs: Logs, at_s: float) -> list[Sighting]:
        """The records that were committed at that time, with no destructive step since, and are not in the logs."""
        texts = texts_of(logs)
        newest = {(partition, key_of(log[at])): at for partition, log in logs.items() for at in sorted(log)}

        def is_there(seen: Sighting) -> bool:
            if seen.text in texts:
                return seen.offset is None or logs[seen.partition].get(seen.offset) == seen.text
            return _is_replaced(seen, newest)

        earlier = (seen for seen in self.sightings if seen.ended_s < at_s and not is_there(seen))
        return [seen for seen in earlier if self.is_calm(seen.began_s, at_s)]


def check(evidence: Evidence) -> list[Violation]:
    facts = _Facts(evidence)
    rules = (
        *(_writes, _readers, _offsets, _losses, _isolation, _watermarks),
        *(_jobs, _job_order, _schedules, _copies, _schemas, _health, _replicas),
    )
    return [violation for rule in rules for violation in rule(facts)]


def _replicas(facts: _Facts) -> Iterator[Violation]:
    """S6, S25: whichever replica leads, readers get the same records and the same last value of each key."""
    for partition, difference in facts.evidence.differences:
        yield Violation("replica-divergence", partition, difference)


def _may_be_compacted(seen: Sighting) -> bool:
    return seen.partition.startswith(STATE) and key_of(seen.text) != seen.text


def _is_replaced(seen: Sighting, newest: Mapping[tuple[str, str], int]) -> bool:
    """`newest` has the highest offset by partition and key."""
    return _may_be_compacted(seen) and newest.get((seen.partition, key_of(seen.text)), -1) > (seen.offset or 0)


def _report(name: str, what: str, records: Collection[Sighting]) -> Iterator[Violation]:
    """One violation for each partition that has some of the records."""
    for partition in sorted({seen.partition for seen in records}):
        positions = sorted({(seen.offset or 0, seen.text) for seen in records if seen.partition == partition})
        yield Violation(name, partition, f"{what}: {len(positions)} records, from {positions[0]} to {positions[-1]}")


def _writes(facts: _Facts) -> Iterator[Violation]:
    """S1, S12: what was committed after the last destructive step is served, and only once."""
    for survey in facts.evidence.surveys:
        missing = facts.missing_from(survey.logs, survey.began_s)
        yield from _report("lost-write", f"not served after {survey.after}", missing)
        for partition, log in survey.logs.items():
            last = {text: offset for offset, text in log.items()}
            twice = [
                Sighting(partition, offset, text, 0, 0)
                for offset, text in log.items()
                # A producer that repeats a batch over a destructive step may reach a log that has forgotten it.
                if last[text] != offset and facts.is_calm(facts.sent_s.get(text, inf), survey.ended_s)
            ]
            yield from _report("duplicate", f"served twice after {survey.after}", twice)


def unread(evidence: Evidence, due: Due) -> list[Sighting]:
    """The records of the survey that the reader has not got."""
    survey = evidence.surveys[due.survey]
    own = [got for got in evidence.deliveries if got.reader == due.reader and got.at_s <= due.at_s]
    texts = {got.text for got in own}
    # The cleaner may have removed a record between the survey and the reader's fetch, which then got its successor.
    newest = {(got.partition, key_of(got.text)): got.offset for got in own}
    # The cluster can't correct a position that a client outside of any group's membership carries over a log loss (G4).
    carried = {
        held.partition: held.offset
        for held in sorted(evidence.held_positions, key=lambda held: held.offset)
        if held.reader == due.reader and not is_calm(evidence, held.began_s, held.ended_s)
    }
    served = (Sighting(name, *record, 0, 0) for name in due.partitions for record in survey.logs[name].items())
    lacking = (seen for seen in served if seen.text not in texts and not _is_replaced(seen, newest))
    return [seen for seen in lacking if seen.offset >= carried.get(seen.partition, 0)]


def _readers(facts: _Facts) -> Iterator[Violation]:
    """Every record that is served reaches every group and the queue, whenever it was written."""
    for due in facts.evidence.dues:
        survey, skipped = facts.evidence.surveys[due.survey], unread(facts.evidence, due)
        yield from _report("skipped", f"{due.reader} never got what is served after {survey.after}", skipped)


def _offsets(facts: _Facts) -> Iterator[Violation]:
    """An offset changes its record only in a destructive step; `_losses` asks where the old record is then."""
    by_position = defaultdict[tuple[str, int], list[Sighting]](list)
    for seen in facts.sightings:
        if seen.offset is not None:
            by_position[seen.partition, seen.offset].append(seen)
    changed = [
        first
        for sightings in by_position.values()
        for first, second in combinations(sightings, 2)
        if first.text != second.text
        and facts.is_calm(min(first.began_s, second.began_s), max(first.ended_s, second.ended_s))
    ]
    yield from _report("changed-offset", "their offsets had other records too, with no step between", changed)


def _losses(facts: _Facts) -> Iterator[Violation]:
    """S21, H1: a record that is no longer served is set aside, unless the operator removed it, and health says so."""
    given_up: set[str] = set()
    for survey in facts.evidence.surveys:
        removals = [removal for removal in facts.evidence.removals if removal.at_s < survey.began_s]
        removed = set().union(*(removal.texts for removal in removals))
        unknowable = set().union(*(removal.texts for removal in removals if not removal.needs_notice))
        unserved = _unserved(facts, survey)
        # Disks may have freed records whose upload a recovery forgets. Their files stay, and a notice must say so.
        has_orphans = any("no reader gets their records" in notice for notice in survey.notices)
        kept = survey.set_aside | survey.in_store if has_orphans else survey.set_aside
        deleted = [seen for seen in unserved if seen.text not in removed and seen.text not in kept]
        yield from _report("deleted", f"neither served nor set aside after {survey.after}", deleted)
        unnoticed = [
            seen
            for seen in unserved
            if seen.text not in given_up and seen.text not in unknowable and not _has_notice(survey, seen)
        ]
        yield from _report("unnoticed-loss", f"given up in {survey.after}, and health has no notice", unnoticed)
        given_up = {seen.text for seen in unserved}


def _unserved(facts: _Facts, survey: Survey) -> list[Sighting]:
    served = texts_of(survey.logs)

    def may_be_aborted(seen: Sighting) -> bool:
        """A transaction whose marker was given up is aborted: its records stay in the log, and readers pass them."""
        log = survey.logs[seen.partition]
        return seen.text in facts.evidence.transactional and seen.offset not in log

    earlier = (seen for seen in facts.sightings if seen.ended_s < survey.began_s and seen.text not in served)
    return [seen for seen in earlier if not _may_be_compacted(seen) and not may_be_aborted(seen)]


def _has_notice(survey: Survey, seen: Sighting) -> bool:
    """A notice about a folder counts only for the records in one. The notice of a log loss names only one partition."""
    words = ("may be lost", "set aside") if seen.text in survey.set_aside else ("may be lost",)
    return any(word in notice for word in words for notice in survey.notices)


def _isolation(facts: _Facts) -> Iterator[Violation]:
    """T1: no reader gets a record that was refused, or whose transaction was aborted."""
    read = [
        seen
        for seen in facts.sightings
        if seen.text in facts.refused and facts.is_calm(facts.sent_s[seen.text], seen.ended_s)
    ]
    yield from _report("aborted-read", "read, although they were refused or aborted", read)


def _watermarks(facts: _Facts) -> Iterator[Violation]:
    """S2, S31: no reader gets a record before the high watermark has passed it, from a leader or from a follower."""
    marks = defaultdict[str, list[Watermark]](list)
    for mark in sorted(facts.evidence.watermarks, key=lambda mark: mark.at_s):
        marks[mark.partition].append(mark)
    lowest_offsets = {
        partition: list(accumulate((mark.offset for mark in reversed(own)), min))[::-1]
        for partition, own in marks.items()
    }

    def is_early(got: Delivery) -> bool:
        own = marks[got.partition]
        later = bisect_right(own, got.at_s, key=lambda mark: mark.at_s)
        if later == len(own) or got.offset < lowest_offsets[got.partition][later]:
            return False
        sent_s = facts.sent_s.get(got.text, -inf)
        return any(got.offset >= mark.offset and facts.is_calm(sent_s, mark.at_s) for mark in own[later:])

    early = {Sighting(got.partition, got.offset, got.text, 0, 0) for got in filter(is_early, facts.evidence.deliveries)}
    yield from _report("read-beyond-high-watermark", "read before they were committed", early)


def _jobs(facts: _Facts) -> Iterator[Violation]:
    """Q1, Q2, for the records that were written after the last destructive step."""
    evidence = facts.evidence
    if evidence.dead_letters is None:
        return
    calm = {text for text, sent_s in facts.sent_s.items() if facts.is_calm(sent_s, inf)}
    jobs = {text: job for text, job in evidence.jobs.items() if text in calm}
    written = {text for text in texts_of(evidence.surveys[-1].logs) & calm if key_of(text) == text}
    for name, what in check_jobs(jobs, written, evidence.dead_letters, 0):
        yield Violation(name, "the queue", what)


def _job_order(facts: _Facts) -> Iterator[Violation]:
    """Q9, for the same records. The queue has one worker, so its deliveries are in the order of its requests."""
    last_offsets, late = dict[tuple[str, str], int](), []
    for got in facts.evidence.deliveries:
        if got.reader == QUEUE and facts.is_calm(facts.sent_s.get(got.text, -inf), inf):
            line = got.partition, key_of(got.text)
            if got.offset < last_offsets.get(line, 0):
                late.append(Sighting(got.partition, got.offset, got.text, got.at_s, got.at_s))
            last_offsets[line] = got.offset
    yield from _report("job-out-of-order", "delivered after a later job with their key", late)


def _schedules(facts: _Facts) -> Iterator[Violation]:
    """D1 to D3: a scheduled record is not early, not lost, and not written after a cancel. `_writes` finds it twice."""
    first_seen = {seen.text: seen for seen in sorted(facts.sightings, key=lambda seen: -seen.ended_s)}
    served = [(survey, texts_of(survey.logs)) for survey in facts.evidence.surveys]
    for one in facts.evidence.schedules:
        if (seen := first_seen.get(one.text)) is not None and seen.ended_s < one.due_min_s:
            yield Violation(
                "early-record", seen.partition, f"{one.text} came {one.due_min_s - seen.ended_s:.3f} s early"
            )
        if seen is not None and one.is_withdrawn and facts.is_calm(one.began_s, seen.ended_s):
            yield Violation(
                "cancelled-record", seen.partition, f"{one.text} was withdrawn in time, and is in the topic"
            )
        for survey, texts in served if one.is_acknowledged and one.is_withdrawn is False else ():
            is_due = one.due_max_s < survey.delivered_until_s and facts.is_calm(one.began_s, survey.ended_s)
            if is_due and one.text not in texts:
                yield Violation("lost-schedule", "-", f"{one.text} is neither pending nor served after {survey.after}")


def _copies(facts: _Facts) -> Iterator[Violation]:
    """R5, M1: a backup or a mirror that ended with 0 has the committed records at their offsets, and no others."""
    for copy in facts.evidence.copies:
        if copy.failure:
            yield Violation(f"broken-{copy.kind}", "-", f"{copy.name}: {copy.failure}")
            continue
        yield from _report(f"incomplete-{copy.kind}", f"{copy.name} lacks", facts.missing_from(copy.logs, copy.began_s))
        # The survey before the command shows the history that the cluster had then, up to each log's last record.
        survey = next((survey for survey in facts.evidence.surveys[::-1] if survey.began_s <= copy.began_s), None)
        history = survey.logs if survey is not None and facts.is_calm(survey.began_s, copy.began_s) else {}
        served = texts_of(history)
        copied = (Sighting(partition, *record, 0, 0) for partition, log in copy.logs.items() for record in log.items())
        foreign = [
            seen
            for seen in copied
            if seen.text not in served
            and (
                (seen.text in facts.refused and facts.is_calm(facts.sent_s[seen.text], copy.began_s))
                or (seen.offset <= max(history.get(seen.partition, ()), default=-1) and not _may_be_compacted(seen))
            )
        ]
        yield from _report(f"joined-{copy.kind}", f"{copy.name} has what the cluster did not serve", foreign)


def _schemas(facts: _Facts) -> Iterator[Violation]:
    """C1: an id names one schema, within the limits that the manual states."""
    evidence = facts.evidence
    reuses = [step for step in evidence.steps if step.may_reuse_schema_ids]
    for first, second in combinations(evidence.registrations, 2):
        is_excused = any(first.began_s <= step.ended_s and step.began_s <= second.ended_s for step in reuses)
        if first.schema_id == second.schema_id and first.schema != second.schema and not is_excused:
            yield Violation("reused-schema-id", "the registry", f"{first.schema_id}: {first.schema}, {second.schema}")
    for known in evidence.registrations if evidence.schemas is not None else ():
        if facts.is_calm(known.began_s, inf) and evidence.schemas.get(known.schema_id) != known.schema:
            yield Violation("lost-schema", "the registry", f"{known.schema_id} no longer names {known.schema}")


def _health(facts: _Facts) -> Iterator[Violation]:
    """H2, H3: a cluster that serves no waiting client for a minute is not well, and its advice helps."""
    for wait in facts.evidence.waits:
        if late_s := [at_s - wait.began_s for at_s in wait.well_at_s if at_s - wait.began_s > SILENCE_MAX_S]:
            yield Violation("silent-stall", "health", f"all was well after {late_s[-1]:.0f} s without: {wait.what}")
    for advice in facts.evidence.advice:
        what = f"`{advice.command}` did not end the reason {advice.reason!r}; it said: {advice.output}"
        yield Violation("useless-advice", "health", what)


if __name__ == "__main__":
    violations = check(load(Path(sys.argv[1])))
    sys.stdout.writelines(f"{violation.name} in {violation.partition}: {violation.what}\n" for violation in violations)
    sys.exit(bool(violations))
