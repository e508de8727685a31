"""`kraft consume` without a group: prints a range of records, or follows the topics."""

import time
from collections.abc import Sequence
from functools import partial
from typing import Final

from cli.client.concurrent_requests import ask_each
from cli.records.consuming.consumer import TopicConsumer
from cli.records.consuming.reading import Reading
from cli.records.outputs.printer import Printer
from cli.terminal.failure import ExitCode, Failure, NoRecordFailure
from cli.terminal.offsets import END, Span

WAIT_MS: Final = 5_000
WAIT_AMONG_TOPICS_MS: Final = 100
UNREADABLE_PAUSE_S: Final = 0.2
UNREADABLE_TIMEOUT_S: Final = 30.0
WAITING: Final = "Waiting for new records (Ctrl-C stops). For existing ones, add --from-beginning."


def print_range(reading: Reading, printer: Printer, span_text: str | None, *, follow: bool) -> None:
    """Print the records. `span_text` is the value of `-o`, for messages. Raises Failure."""
    span = reading.span or Span(END)
    ends = reading.span is not None and not follow and reading.limit is None
    if ends and span.until is None:
        span = Span(span.start, END)
    begin = partial(TopicConsumer, reading, span=span, waits=not ends)
    consumers = list(ask_each(reading.client, begin, reading.topics))
    if all(consumer.is_outside for consumer in consumers):
        raise Failure(f"-o {span_text}: no record is in this range: {next(iter(consumers[0].outside.values()))}")
    reading.say_waiting(WAITING if reading.span is None else None)
    with printer.printing():
        _print_all(consumers, printer, reading, ends=ends)
    if skipped := [clause for consumer in consumers for clause in consumer.skipped.summaries(consumer.topic)]:
        raise Failure(f"{', '.join(skipped)}; the rest was printed")


def _print_all(consumers: Sequence[TopicConsumer], printer: Printer, reading: Reading, *, ends: bool) -> None:
    """Print the consumers' records until all consumers have finished, or until the limit is reached."""
    invocation = reading.invocation
    limit = reading.limit
    printed = 0
    found_any = True
    last_record_s = time.monotonic()
    while waiting := [consumer for consumer in consumers if not consumer.is_finished]:
        # After a round that found records, poll every topic again without waiting. With several topics each wait is
        # short, because a long wait for one topic would hold up the others.
        if found_any:
            wait_ms = 0
        elif len(waiting) == 1:
            wait_ms = WAIT_MS
        else:
            wait_ms = WAIT_AMONG_TOPICS_MS
        if invocation.timeout_s is not None:
            wait_ms = min(wait_ms, int(invocation.timeout_s * 1000))
        found_any = False
        for consumer in waiting:
            left = None if limit is None or reading.search is not None else limit - printed
            for pulled in consumer.pull(wait_ms=wait_ms, max_records=left):
                records = reading.select(pulled)[: None if limit is None else limit - printed]
                if records:
                    printer.write(records)
                printed += len(records)
                found_any = True
                if records or ends:  # a search of a range is making progress, but a wait is for a match
                    last_record_s = time.monotonic()
                if limit is not None and printed >= limit:
                    return
            if consumer.is_searching or consumer.is_finished:
                last_record_s = time.monotonic()
        silent_s = time.monotonic() - last_record_s
        if invocation.timeout_s is not None and silent_s >= invocation.timeout_s:
            raise NoRecordFailure(f"no record arrived for {invocation.timeout_s:g} s", ExitCode.UNAVAILABLE)
        _check_unreadable(waiting, silent_s, ends=ends)


def _check_unreadable(consumers: Sequence[TopicConsumer], silent_s: float, *, ends: bool) -> None:
    """Pause briefly if a partition can't be read at present.

    If the command is meant to end by itself (`ends`), raise Failure once no record has come for UNREADABLE_TIMEOUT_S.
    """
    for consumer in consumers:
        for partition, reason in consumer.unreadable.items():
            if ends and silent_s >= UNREADABLE_TIMEOUT_S:
                raise Failure(f"{consumer.topic} partition {partition}: {reason}", ExitCode.UNAVAILABLE)
    if any(consumer.unreadable for consumer in consumers):
        time.sleep(UNREADABLE_PAUSE_S)
