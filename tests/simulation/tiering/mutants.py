"""Bugs of tiered storage, put into real nodes one at a time."""

from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

from msgspec.structs import replace

from broker.errors import StoreUnavailableError
from broker.remote import leaders, uploads
from broker.remote.reads import TieredReads
from broker.remote.sweep import Sweep
from broker.repair.producer_snapshots import ProducerSnapshots
from logstore.log_answers import OffsetOutOfRangeError
from logstore.partition_log import PartitionLog
from metadata.remote.remote_state import NOTHING_UPLOADED
from tests.simulation.harness.kinds import TIERED_TRANSACTIONS, TIERING
from tests.simulation.harness.mutant import Mutants

MUTANTS = Mutants()
mutant = MUTANTS.add


@mutant("a leader frees its disk when the objects are written, before the commit", "R1", kind=TIERING)
def delete_before_commit() -> Iterator[None]:
    write = uploads.Uploads.next_manifest

    async def write_and_free(self: uploads.Uploads, led: Any, *mended: Any) -> Any:
        change = await write(self, led, *mended)
        if change is not None and led.is_current:
            led.log.delete_records_before(min(change.end_offset, led.log.high_watermark))
        return change

    with patch.object(uploads.Uploads, "next_manifest", write_and_free):
        yield


@mutant("a leader uploads up to the high watermark", "R2", kind=TIERED_TRANSACTIONS)
def upload_to_the_high_watermark() -> Iterator[None]:
    def high_watermark(log: PartitionLog) -> int:
        return log.high_watermark

    with patch.object(uploads, "storable_end", high_watermark), patch.object(leaders, "storable_end", high_watermark):
        yield


@mutant("an object does not list its aborted transactions", "T1", "T2", "T5", kind=TIERED_TRANSACTIONS)
def objects_without_aborts() -> Iterator[None]:
    with patch.object(PartitionLog, "aborted_ranges", lambda *_: ()):
        yield


@mutant("the sweep deletes unnamed files whatever their number", "R3", kind=TIERING)
def sweep_ignores_the_number() -> Iterator[None]:
    sweep = Sweep._sweep_partition

    def sweep_all(self: Sweep, key: Any, *args: Any) -> Any:
        topics = dict(self._image.remote.topics)
        topics[key[0]] = {**topics.get(key[0], {}), key[1]: replace(NOTHING_UPLOADED, number=2**62)}
        self._image = replace(self._image, remote=replace(self._image.remote, topics=topics))
        return sweep(self, key, *args)

    with patch.object(Sweep, "_sweep_partition", sweep_all):
        yield


@mutant("the sweep leaves the files of deleted topics and former manifests", "R3", kind=TIERING)
def sweep_deletes_nothing() -> Iterator[None]:
    async def keep(*_: Any) -> None:
        pass

    with patch.object(Sweep, "_delete", keep):
        yield


@mutant("a failed download is answered with OFFSET_OUT_OF_RANGE", "R4", kind=TIERING)
def failed_download_is_out_of_range() -> Iterator[None]:
    read = TieredReads.read

    def read_or_give_up(self: TieredReads, wanted: Any) -> Any:
        try:
            return read(self, wanted)
        except StoreUnavailableError:
            log = wanted.log
            raise OffsetOutOfRangeError(
                wanted.offset, earliest=log.log_start_offset, latest=log.high_watermark
            ) from None

    with patch.object(TieredReads, "read", read_or_give_up):
        yield


@mutant("a new replica fetches without the producers below its start", "S13", kind=TIERING)
def no_producer_snapshot() -> Iterator[None]:
    with patch.object(ProducerSnapshots, "is_known", lambda *_: True):
        yield
