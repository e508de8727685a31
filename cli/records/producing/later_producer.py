"""The producer of `kraft produce --delay` and `--at`, which schedules its records instead of writing them."""

from typing import Any, Final

from cli.client.http_client import HttpClient
from cli.records.inputs.line_runs import InputRun, Line
from cli.records.producing.producer import ProduceOptions, Producer
from cli.records.producing.resumption import ResumePoint
from cli.records.producing.scheduling import entry_of, with_body
from cli.terminal.invocation import current
from kraft_log.core.producing.write_rules import SCHEDULES_MAX, ask_once
from kraft_log.core.protocol.foreign_answers import check_receipts
from kraft_log.core.requests.session import CALLS
from wire.compression import Compression

NO_PARTITION: Final = -1
KEYS_MAX: Final = 100_000
"""How many keys are remembered for the warning about a repeated key, in about 8 MB. Then all are forgotten."""


class LaterProducer(Producer):
    """Sends requests for schedules in place of batches. The cluster chooses a record's partition when it is due.

    `timing` has the fields of each request that name the time.
    """

    def __init__(self, client: HttpClient, options: ProduceOptions, start: ResumePoint, timing: dict[str, Any]) -> None:
        super().__init__(client, options, start)
        self.first_due: str | None = None
        """The time of the first schedule, as the cluster has named it."""
        self._timing = timing
        self._key_hashes: set[int] | None = set()
        """The hashes of the recent keys, or None after the warning."""

    def write(self, run: InputRun) -> None:
        self._warn_of_repeated_key(run)
        super().write(run)

    def _warn_of_repeated_key(self, run: InputRun) -> None:
        if (hashes := self._key_hashes) is None:
            return
        if len(hashes) >= KEYS_MAX:
            hashes.clear()
        for line in run:
            if line.key is None:
                continue
            if hash(line.key) in hashes:
                current().notice(
                    f"kraft: {self._options.noun} {line.number} repeats a key, but scheduled records can arrive in any "
                    "order, even with the same key"
                )
                self._key_hashes = None
                return
            hashes.add(hash(line.key))

    def _topic_compression(self) -> Compression:
        """Do not ask for the codec, because the cluster builds the batches."""
        return Compression.NONE

    def _get_identities(self) -> None:
        """Take no producer id, because each request has its own `Idempotency-Key`."""

    def _split_by_partition(self, run: InputRun) -> dict[int, InputRun]:
        return {NO_PARTITION: run}

    def _scale_runs(self, fullness: float, partitions_count: int, seconds: float) -> None:
        """Keep the runs small, because their requests are sent one after another."""

    def _batches_of(self, lines: InputRun) -> list[InputRun]:
        return [lines[start : start + SCHEDULES_MAX] for start in range(0, len(lines), SCHEDULES_MAX)]

    async def _post(self, _partition: int, lines: InputRun, _following: InputRun | None) -> None:
        call = CALLS.create_schedules(self._options.topic, {"entries": []})
        call = with_body(call, {"entries": list(map(self._entry_of, lines))})
        answer = await ask_once(self._session, call)
        check_receipts(answer["data"], len(lines))
        self.first_due = self.first_due or answer["data"][0]["due"]

    def _entry_of(self, line: Line) -> dict[str, Any]:
        options = self._options
        named = None if options.by_key else line.partition
        partition = named if options.partition is None else options.partition
        return entry_of(line.key, line.value, line.headers + options.headers, partition) | self._timing
