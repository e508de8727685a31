"""`kraft consume -g GROUP --drain` without `--to`: prints what the group has not read, and then commits.

It commits once, when the output is complete and has arrived. So a run that is interrupted leaves all its records to the
next run, and the output may be a format that is valid only as a whole.
"""

import os
import stat
import sys
from collections.abc import Callable, Sequence
from contextlib import ExitStack

from cli.records.consuming.drained_group import DrainedGroup
from cli.records.consuming.piped_records import prints_to_pipe, wait_for_reader
from cli.records.consuming.reading import Reading
from cli.records.consuming.topic_drain import Position, TopicDrain, first_added_after, report_lacks
from cli.records.outputs.printer import Printer
from cli.terminal.failure import Failure, OutputClosed
from runtime.system.syncs import sync_file


def print_drain(reading: Reading, group_id: str, printer: Printer) -> None:
    """Print the records, and commit them. Raises Failure."""
    with ExitStack() as locks:
        drains: dict[TopicDrain, DrainedGroup] = {}
        for topic in reading.topics:
            described = reading.client.api.get_topic(topic)
            group = locks.enter_context(DrainedGroup(reading.client, group_id, topic, described["topic_id"]))
            stored = {partition: Position(offset) for partition, offset in group.offsets.items()}
            advice = "move the group with kraft group seek"
            drain = TopicDrain(reading, described, stored, first_added=first_added_after(stored), advice=advice)
            group.begin(drain.positions)
            drains[drain] = group
        try:
            with printer.printing():
                _print_all(list(drains), reading.limit, printer)
            _await_arrival(reading.notice)
        except (OutputClosed, BrokenPipeError):
            reading.notice("kraft: the pipe's reader left, so nothing was committed: use -n, not head")
            raise
        for drain, group in drains.items():
            group.commit(drain.reached)
    report_lacks(list(drains), reading.notice, rest="printed and committed")


def _print_all(drains: Sequence[TopicDrain], limit: int | None, printer: Printer) -> None:
    left = limit
    for drain in drains:
        for partition in drain.partitions:
            for records in drain.read(partition, left):
                printer.write(records)
                left = None if left is None else left - len(records)
            if left == 0:
                return


def _await_arrival(notice: Callable[[str], None]) -> None:
    """Wait until the reader of a pipe has taken the output, or until a file has it durably."""
    if prints_to_pipe():
        wait_for_reader(notice)
    elif stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode):
        try:
            sync_file(sys.stdout.fileno())
        except OSError as error:
            raise Failure(f"cannot write the output, so nothing was committed: {error.strerror}") from None
