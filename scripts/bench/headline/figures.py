"""What a row has measured, and the file that keeps the finished rows of a run."""

import sys
from pathlib import Path
from typing import Final, Literal

import msgspec

from scripts.bench.peers.comparison import JIT_SHARE_MAX

TableName = Literal["readme", "details", "failover", "request-sizes"]
SAVED_FILE: Final = Path("build/bench/headline.json")


class Figure(msgspec.Struct, frozen=True, kw_only=True):
    """A line of a table. The results also have the lines of `readme`, and are the only page with those of `details`."""

    table: TableName = "readme"
    measure: str
    promise: str = ""
    """For a rate of writes, who fsyncs. The README has the figures of one `measure` in one line, by their promises."""
    kraft: str
    kafka: str = ""
    ratio: str = ""
    for_same_cpu: str = ""
    jit_share: float | None = None
    """The share of Kafka's CPU time that its compilers took during the measurement."""
    leaves_compiler_out: bool = False

    @property
    def is_kafka_warm(self) -> bool:
        return (self.jit_share or 0) <= JIT_SHARE_MAX

    @property
    def flatters_kraft(self) -> bool:
        """Whether Kafka was not warm, and its figure includes the compilers' work."""
        return not self.leaves_compiler_out and not self.is_kafka_warm


class FinishedRow(msgspec.Struct, frozen=True):
    figures: list[Figure]
    commit: str
    took_s: float


class Results(msgspec.Struct, kw_only=True):
    """The finished rows of one version of the code on one machine."""

    release: str
    machine: str
    kafka_version: str
    code: str = ""
    """The hash of the code. The release does not identify it, because many commits have the same release."""
    rows: dict[str, FinishedRow] = {}

    def resume(self, file: Path) -> None:
        """Take the rows of an earlier run from the file, unless the code, the machine or Kafka has changed."""
        if not file.exists():
            return
        try:
            saved = msgspec.json.decode(file.read_bytes(), type=Results)
        except msgspec.DecodeError as error:
            raise SystemExit(f"bench: {file} is damaged ({error}): delete it, and measure all rows again") from None
        if msgspec.structs.replace(saved, rows=self.rows) == self:
            self.rows = saved.rows
        else:
            print("bench: no earlier row is kept, because the code, the machine or Kafka has changed", file=sys.stderr)

    def save(self, file: Path) -> None:
        file.parent.mkdir(parents=True, exist_ok=True)
        unfinished = file.with_suffix(".new")
        unfinished.write_bytes(msgspec.json.format(msgspec.json.encode(self)))
        unfinished.replace(file)
