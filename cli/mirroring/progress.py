"""Shows a mirror's progress: as a status line on a terminal, and every few seconds as JSON with `--format ndjson`."""

import time
from collections import deque
from collections.abc import Callable, Mapping
from typing import Any, Final

import click

from cli.terminal.invocation import Invocation
from cli.terminal.plain_text import printable
from cli.terminal.progress import StatusLine
from cli.terminal.rendering import count, json_text, size

DOCUMENT_S: Final = 5.0
RATE_SAMPLES: Final = 10

Facts = Mapping[str, Any]


class MirrorProgress:
    """Prints all output of a running mirror. It escapes texts, because they may have names that the source chose."""

    def __init__(self, invocation: Invocation) -> None:
        self.line = StatusLine(invocation)
        self._invocation = invocation
        self._samples = deque([(time.monotonic(), 0)], maxlen=RATE_SAMPLES)
        self._document_due_s = time.monotonic() + DOCUMENT_S

    def notice(self, text: str) -> None:
        self.line.clear()
        self._invocation.notice(printable(text))

    def warn(self, text: str) -> None:
        """Print a warning on stderr, even with --quiet."""
        self.line.clear()
        click.echo(f"kraft: {printable(text)}", err=True)

    def show(self, size_bytes: int, read_facts: Callable[[], Facts]) -> None:
        """Record the total of copied bytes for the rate, and print the status line or a document if either is due."""
        now_s = time.monotonic()
        self._samples.append((now_s, size_bytes))
        if self._invocation.format == "ndjson" and now_s >= self._document_due_s:
            self._document_due_s = max(now_s, self._document_due_s + DOCUMENT_S)
            self.line.clear()
            click.echo(json_text(read_facts()))
        if self.line.is_due:
            self.line.show(_status_text(read_facts()))

    @property
    def bytes_per_s(self) -> int:
        first_s, first_bytes = self._samples[0]
        last_s, last_bytes = self._samples[-1]
        return round((last_bytes - first_bytes) / (last_s - first_s)) if last_s > first_s else 0


def _status_text(facts: Facts) -> str:
    lag = "?" if facts["lag"] is None else f"{facts['lag']:,}"
    troubles = f"{len(facts['troubles']):,} failing, " if facts["troubles"] else ""
    return (
        f"Lag {lag}, {troubles}copied {size(facts['size_bytes'])} at {size(facts['bytes_per_s'])}/s; "
        f"{count(facts['topics_count'], 'topic')}, {count(facts['groups_count'], 'group')}"
    )


def summary_text(facts: Facts) -> str:
    return (
        f"Mirrored {count(facts['topics_count'], 'topic')} with {count(facts['partitions_count'], 'partition')} and "
        f"{count(facts['groups_count'], 'group')}: {count(facts['records_count'], 'new record')}, "
        f"{size(facts['size_bytes'])}."
    )
