"""What a failed `kraft produce` prints: how much is written, and how to resume."""

import contextlib
import os
from collections.abc import Iterator, Sequence
from typing import Final

from cli.records.inputs.line_runs import numbers_text
from cli.records.inputs.needed_options import CORRECTED
from cli.records.producing.producer import Producer
from cli.records.producing.resume_file import ResumeFile
from cli.records.producing.resumption import ResumePoint, Resumption
from cli.terminal.command_line import input_file, shell_line, typed_arguments
from cli.terminal.rendering import count

_RESUME_OPTIONS: Final = ("--resume", "--resume-at", "--also-written")
_SINGLE_OPTIONS: Final = ("--schema-ids", "--encoding")
"""The options whose typed value a choice replaces."""
_OPPOSITES: Final = {"--by-key": "--keep-partitions", "--no-quotes": "--quotes"}
"""The flag that each of these choices replaces."""


def failure_report(
    producer: Producer, resumption: Resumption, noun: str, descriptor: int | None, choices: Sequence[str] | None
) -> str:
    """Return the report. If any record may be written, try to save a file, and name the commands that use it.

    `descriptor` is that of stdin, if the records came from there. `choices` are the failure's `needed_options`.
    """
    if descriptor is not None and os.isatty(descriptor) and not (producer.doubts or producer.resume_point().later):
        return f"{count(producer.receipts.records, 'record')} acknowledged"  # nobody types the same lines again
    lines = list(_state_lines(producer, resumption, noun))
    point = producer.resume_point()
    if point == ResumePoint() and not producer.doubts:
        return "\nkraft: ".join(lines)
    lines.append(f"--resume-at does not check the {noun}s that it skips, so they must be the same, in the same order")
    batches = producer.sent_batches()
    numbers = {batch: frozenset(producer.doubts[batch.partition].numbers) for batch in batches or ()}
    digest = resumption.digest_of(ResumePoint(point.first, point.later.union(*numbers.values())))
    if batches is not None and digest is not None and choices != ():
        by_text = {resumption.text_of(ResumePoint(min(own), own)): batch for batch, own in numbers.items()}
        with contextlib.suppress(OSError, RuntimeError):  # without a home that takes files, the lines must do
            path = ResumeFile(producer.ids, resumption.text_of(point), by_text, digest, lines).save()
            unknown = f", {sum(map(len, numbers.values())):,} with an unknown outcome" if batches else ""
            return (
                f"{count(producer.receipts.records, 'record')} acknowledged{unknown}. To write what is missing from "
                f"{noun} {point.first} on, {_commands_text(path, descriptor, choices)}"
            )
    return "\nkraft: ".join(lines)


def _commands_text(path: str, descriptor: int | None, choices: Sequence[str] | None) -> str:
    if choices is None:
        return f"run this with the same input:\n  {resume_command(typed_arguments(), path, descriptor)}"
    lines = [f"run {'one of these' if len(choices) > 1 else 'this'} with the same input."]
    for choice in choices:
        lines.append("After you have corrected the cause:" if choice == CORRECTED else f"If you choose {choice}:")
        lines.append(f"  {resume_command(typed_arguments(), path, descriptor, choice)}")
    return "\n".join(lines)


def _state_lines(producer: Producer, resumption: Resumption, noun: str) -> Iterator[str]:
    """Yield the lines that say how many records are written, how to go on, and which records are in doubt."""
    point = producer.resume_point()
    acknowledged = f"{count(producer.receipts.records, 'record')} acknowledged"
    if not producer.receipts.records and not producer.is_resumed:
        yield acknowledged
    elif point.later:
        later = f"{count(len(point.later), 'later record')} already written"
        option = f"--resume-at {resumption.text_of(point)}"
        yield f"{acknowledged}; resume at {noun} {point.first}, without the {later} ({option})"
    else:
        yield f"{acknowledged}; resume at {noun} {point.first} (--resume-at {point})"
    for partition, lines in sorted(producer.doubts.items()):
        named = numbers_text(lines.numbers, noun)
        if partition < 0:
            yield (
                f"{named} may or may not have been scheduled, each by itself, and the next attempt schedules them "
                "again. `kraft schedule list` shows how many schedules the topic has"
            )
            continue
        if len(producer.doubts) == 1:
            advice = (
                f"continue with --resume-at {resumption.text_of(producer.resume_point(with_doubtful=True))} instead"
            )
        else:
            advice = f"add --also-written {resumption.text_of(ResumePoint(point.first, frozenset(lines.numbers)))}"
        yield (
            f"{named} may or may not have been written to partition {partition}, as one batch, which the next "
            f"attempt sends again. If you find {noun} {lines.numbers[0]} in that partition, {advice}"
        )


def resume_command(arguments: Sequence[str], path: str, descriptor: int | None, choice: str = CORRECTED) -> str:
    """Return the shell's line for the arguments with this file and choice, and with the same stdin if it is a file."""
    added = choice.split()
    replaced = {*_RESUME_OPTIONS, *(option for option in added if option in _SINGLE_OPTIONS)}
    kept = [
        word
        for before, word in zip(("", *arguments), arguments, strict=False)
        if before not in replaced and word.partition("=")[0] not in replaced and word != _OPPOSITES.get(choice)
    ]
    # A `--` either ends the options or is an option's value, so `--resume` is safe on neither side of it.
    at = kept.index("produce") + 1 if "--" in kept else len(kept)
    line = shell_line([*kept[:at], *added, "--resume", path, *kept[at:]])
    return f"{line} < {file}" if (file := input_file(descriptor)) else line
