"""The file behind `kraft produce --resume`, and the search for the batches whose outcome it leaves open.

A batch is never sent again to find out, because its leader may have forgotten the producer and would write it twice.

Invariant (P7): a batch counts as missing only if a confirmed leader has served every offset that it could have.
"""

import contextlib
import math
import os
import secrets
import time
from collections.abc import Iterator
from functools import partial, reduce
from http import HTTPStatus
from itertools import chain, islice
from pathlib import Path
from typing import Final, Self

import msgspec

from cli.client.concurrent_requests import ConcurrentRequests
from cli.client.http_client import HttpClient, RequestFailure
from cli.records.inputs.line_runs import InputRun
from cli.records.producing.producer import RECORD_BATCH, SentBatch
from cli.records.producing.resumption import ChangedInput, ExpectedInput, InputDigest, ResumePoint
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from cli.terminal.rendering import count
from kraft_log.core.protocol.retries import WRITE_ATTEMPT_S
from kraft_log.core.requests.session import CALLS
from runtime.system.durable_files import PRIVATE, make_folder, write_file
from wire.record_batch import iterate_batches

SETTLING_S: Final = WRITE_ATTEMPT_S
"""How long a node may still work on a request of the failed command, as while it waits for a leader."""
KEPT_DAYS: Final = 30
_FILE_BYTES_MAX: Final = 64 << 20
_BEYOND_ANY_LOG: Final = 2**62


class ResumeFile(msgspec.Struct, forbid_unknown_fields=True):
    """What a failed command knew about its input and its batches. It has no records."""

    ids: tuple[str, str | None]
    """The ids of the cluster and of the topic."""
    resume_at: str
    batches: dict[str, SentBatch]
    """The batches with an unknown outcome, by their text for `--also-written`."""
    digest: InputDigest
    """The digest of the records that are written, and of those batches."""
    report: list[str]
    """The lines that tell the operator how to resume without the search."""
    ended_s: float = msgspec.field(default_factory=time.time)

    def save(self) -> str:
        """Write a new file that only this user can read, and return its path. Raises OSError or RuntimeError.

        It also deletes the files that nobody has used within `KEPT_DAYS`.
        """
        folder = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state", "kraft", "resume")
        make_folder(folder)
        for old in folder.glob("[0-9a-f]" * 12 + ".json"):
            with contextlib.suppress(OSError):  # another command has deleted it
                if old.stat().st_mtime < time.time() - KEPT_DAYS * 86_400:
                    old.unlink()
        write_file(path := folder / f"{secrets.token_hex(6)}.json", msgspec.json.encode(self), mode=PRIVATE)
        return str(path)

    @classmethod
    def read(cls, path: Path) -> Self:
        """Read and check a file. Raises Failure."""
        try:
            with path.open("rb") as file:
                saved = msgspec.json.decode(file.read(_FILE_BYTES_MAX), type=cls)
            for text in (saved.resume_at, *saved.batches):
                ResumePoint.parse(text)
        except FileNotFoundError:
            advice = f"A file works once and is kept for {KEPT_DAYS} days. Continue as the latest attempt has reported."
            raise Failure(f"--resume: {path} does not exist", ExitCode.NOT_FOUND, advice=advice) from None
        except (ValueError, msgspec.DecodeError):
            raise Failure(f"--resume: {path} is not a file that kraft produce has written", ExitCode.USAGE) from None
        return saved

    def expected_input(self) -> ExpectedInput:
        """Return what the input must have."""
        lines = reduce(ResumePoint.including, map(ResumePoint.parse, (self.resume_at, *self.batches)))
        return ExpectedInput(lines, self.digest)

    def find_start(self, client: HttpClient, topic: str) -> ResumePoint:
        """Search for the batches, and return which records are written. Raise Failure unless that is certain."""
        described = client.api.get_topic(topic)
        if (described["cluster_id"], described["topic_id"]) != self.ids:
            problem = (
                f"the failed command wrote to another cluster or topic than this {topic}. Unless this topic has that "
                "command's records, write the whole input without --resume or --resume-at, and ignore the advice below"
            )
            raise self._uncertain(Failure(problem))
        start = ResumePoint.parse(self.resume_at)
        batches = self.batches
        if batches:
            current().notice(f"Searching {count(len(batches), 'partition')} for the batches with an unknown outcome.")
            time.sleep(max(0, min(SETTLING_S, self.ended_s + SETTLING_S - time.time())))
        try:
            outcomes = ConcurrentRequests(client).map(partial(_is_written, client, topic), batches.values())
            for text, is_written in zip(batches, outcomes, strict=True):
                start = start.including(ResumePoint.parse(text)) if is_written else start
        except Failure as failure:
            if failure.exit_code is not ExitCode.UNAVAILABLE:
                raise self._uncertain(failure) from None
            raise Failure(failure.problem, failure.exit_code, advice="Retry the same command later.") from None
        return start

    def use_up(self, path: Path, runs: Iterator[InputRun]) -> Iterator[InputRun]:
        """Delete the file once the input has passed its checks, and return the runs. Of two commands, one fails."""
        try:
            first = list(islice(runs, 1))
        except ChangedInput as failure:
            raise Failure(
                f"can't resume safely: {failure.problem}\nkraft: nothing more was written. Retry with the written "
                "records unchanged and in the same places. If the source does not repeat its order, save its output to "
                "a file, and load that file into an empty topic, without --resume"
            ) from None
        path.resolve().unlink()
        return chain(first, runs)

    def _uncertain(self, failure: Failure) -> Failure:
        advice = "nothing more was written. Correct that and retry, or replace --resume as the failed command reports:"
        lines = [f"can't resume safely: {failure.problem}", advice, *map(printable, self.report)]
        return Failure("\nkraft: ".join(lines), failure.exit_code)


def _is_written(client: HttpClient, topic: str, sent: SentBatch) -> bool:
    """Read the batch's partition up to its present end, and wait until that end is committed. Raises Failure."""
    fetch = partial(CALLS.fetch_records, topic, sent.partition, isolation="read_uncommitted")
    try:
        # A replaced leader may lack the batch, but only a confirmed one refuses an offset beyond its log (S23).
        client.request(fetch(offset=str(_BEYOND_ANY_LOG), max_bytes=0))
    except RequestFailure as failure:
        if failure.status != HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE:
            raise
    offset = gap_start = sent.offset_min
    end = math.inf
    gap_max = 0
    moved_s = time.monotonic()
    while offset < end:
        call = fetch(offset=str(offset), timeout=0 if end == math.inf else 500)
        answer = client.request(call._replace(accept=RECORD_BATCH))
        for batch in iterate_batches(answer.body):
            if (batch.producer_id, batch.producer_epoch, batch.base_sequence) == sent.stamp:
                if batch.last_offset_delta + 1 != sent.records_count:  # a half has the numbers of its whole batch
                    raise Failure(f"partition {sent.partition} has the batch with another number of records")
                return True
            gap_max = max(gap_max, batch.base_offset - gap_start)
            gap_start = batch.next_offset
        end = min(end, int(answer.headers["log-end-offset"]))
        if (next_offset := int(answer.headers["stream-next-offset"])) > offset:
            offset = next_offset
            moved_s = time.monotonic()
        elif time.monotonic() > moved_s + client.timeout_s:
            raise Failure(f"partition {sent.partition} has records that are not committed yet", ExitCode.UNAVAILABLE)
    # Compaction leaves gaps. So does a transaction's marker, but a gap that is smaller than the batch can't hide it.
    if max(gap_max, offset - gap_start) >= sent.records_count:
        raise Failure(f"partition {sent.partition} has offsets without records, which may have been the batch's")
    return False
