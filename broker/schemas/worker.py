"""The program of the worker process, which parses schemas and converts payloads.

It reads one job at a time from its standard input, and writes the answer to its standard output. A small schema can
take hours to check or to apply, and Python can't stop a thread. So the kernel ends this process when a job takes too
much CPU time, and limits its memory. The process also ends when its input closes, so it does not outlive its node.
"""

import hashlib
import os
import resource
import signal
import sys
import time
import warnings
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from typing import Final

import msgspec
from msgspec import Raw

from broker.schemas.jobs import (
    CPU_S_MAX,
    LENGTH_BYTES,
    Analyse,
    Analysis,
    AnyJob,
    Compare,
    Convert,
    DeriveTypes,
    JobAnswer,
    Mismatch,
    Normalise,
)
from broker.schemas.worker_memory import MEMORY_BYTES_MAX
from schemas.errors import Code, MismatchError, RegistryError, invalid_schema, shorten
from schemas.formats.parsed import ParsedSchema
from schemas.model import Definition

SLICE_CPU_S: Final = 0.1
"""The CPU time after which a job begins no further item, so that other requests get their turn."""
RESULT_BYTES: Final = 2 * 1024 * 1024
"""The size of results after which a conversion begins no further item."""
ITEMS_TOGETHER: Final = 100
TOGETHER_BYTES_MAX: Final = 256 * 1024
"""Payloads that are decoded in one call cost at most as much time and memory as one payload of this size."""
DECODED_BYTES_MAX: Final = 16 * 1024 * 1024
KEPT_SHARE: Final = 128
"""The texts of the cached schemas may have this fraction of the worker's memory, because a parsed schema is many times
larger than its text. A schema counts at least `KEPT_BYTES_MIN`."""
KEPT_BYTES_MIN: Final = 8 * 1024
PROBLEMS_MAX: Final = 20
RECURSION_MAX: Final = 3_000
NEEDS_EXTRA: Final = (
    "Protobuf needs more packages: run `pip install googleapis-common-protos grpcio-tools protobuf` where each node is "
    "installed"
)


class ParsedSchemas:
    """A cache that parses a schema at its first use, and evicts the schemas that were used least recently."""

    def __init__(self) -> None:
        self._kept: dict[Definition, ParsedSchema] = {}
        self._kept_bytes = 0
        limit_bytes = resource.getrlimit(resource.RLIMIT_DATA)[0]  # `main` sets it, where the system allows that
        self._kept_bytes_max = (limit_bytes if 0 < limit_bytes < MEMORY_BYTES_MAX else MEMORY_BYTES_MAX) // KEPT_SHARE

    def __getitem__(self, definition: Definition) -> ParsedSchema:
        if (parsed := self._kept.pop(definition, None)) is None:
            parsed = _parse(definition)
            self._kept_bytes += max(definition.size_bytes, KEPT_BYTES_MIN)
            while self._kept and self._kept_bytes > self._kept_bytes_max:
                del self._kept[oldest := next(iter(self._kept))]
                self._kept_bytes -= max(oldest.size_bytes, KEPT_BYTES_MIN)
        self._kept[definition] = parsed
        return parsed


def _parse(definition: Definition) -> ParsedSchema:
    """Parse a schema. The library for each format is imported only when a schema of that format comes."""
    if definition.schema_type == "AVRO":
        from schemas.formats.avro_schema import AvroSchema  # noqa: PLC0415 - see above

        return AvroSchema(definition)
    if definition.schema_type == "JSON":
        from schemas.formats.json_schema import JsonSchema  # noqa: PLC0415 - see above

        return JsonSchema(definition)
    try:
        from broker.schemas.protoc import compile_text  # noqa: PLC0415 - see above
        from schemas.formats.protobuf_schema import ProtobufSchema  # noqa: PLC0415 - see above
    except ImportError:
        raise RegistryError(Code.NOT_PERMITTED, NEEDS_EXTRA) from None
    return ProtobufSchema(definition, compile_text)


@cache
def _schemas() -> ParsedSchemas:
    return ParsedSchemas()


def work_on(job: AnyJob) -> JobAnswer:
    """Do a job, and return its result or its error as a `JobAnswer`."""
    try:
        match job:
            case Analyse():
                parsed = _schemas()[job.definition]
                result: object = Analysis(hashlib.sha256(parsed.canonical).digest(), parsed.text, parsed.descriptor)
            case Normalise():
                result = hashlib.sha256(_schemas()[job.definition].normal_form()).digest()
            case DeriveTypes():
                result = _schemas()[job.definition].value_types()
            case Compare():
                result = list(_compare(job))
            case Convert():
                result = [Mismatch(outcome) if isinstance(outcome, str) else outcome for outcome in _convert(job)]
        return JobAnswer(Raw(msgspec.msgpack.encode(result)))
    except RegistryError as error:
        code = int(error.code)
        message = error.message
    except OSError as error:
        code = -1
        message = f"a schema cannot be compiled on this node: {error}"
    except Exception as error:  # noqa: BLE001 - the libraries fail in many ways on a client's input
        code = int(Code.INVALID_SCHEMA)
        message = invalid_schema(_reason(error)).message
    return JobAnswer(Raw(msgspec.msgpack.encode(None)), code, _printable(message))


def _compare(job: Compare) -> Iterator[list[str]]:
    new = _schemas()[job.definition]
    until_s = time.process_time() + SLICE_CPU_S
    new.check_new()
    for definition in job.others:
        if definition.schema_type != job.definition.schema_type:
            problems = [f"it is of the type {definition.schema_type}, the new one of {job.definition.schema_type}"]
        else:
            old = _schemas()[definition]
            problems = (
                [f"read by the new one: {problem}" for problem in new.problems_reading(old)]
                if job.level.reads_older
                else []
            )
            if job.level.is_read_by_older:
                problems += [f"reading the new one: {problem}" for problem in old.problems_reading(new)]
        yield [_printable(shorten(problem, 600)) for problem in problems[:PROBLEMS_MAX]]
        if time.process_time() > until_s:
            return


def _convert(job: Convert) -> Iterator[bytes | str]:
    parsed = _schemas()[job.definition]
    until_s = time.process_time() + SLICE_CPU_S
    earliest_end_s = time.monotonic() + SLICE_CPU_S  # to read the CPU time takes as long as to convert a small item
    size_bytes = done_count = 0
    while job.conversion == "decode" and (decoded := _decode_together(parsed, job, done_count)):
        yield from decoded
        done_count += len(decoded)
        size_bytes += sum(map(len, decoded))
        if size_bytes > RESULT_BYTES or time.process_time() > until_s:
            return
    for item in job.items[done_count:]:
        try:
            if job.conversion in ("validate", "check_whole"):
                (parsed.validate if job.conversion == "validate" else parsed.check_whole)(item)
                converted = b""
            else:
                converted = (parsed.encode if job.conversion == "encode" else parsed.decode)(item, is_v2=job.is_v2)
        except MemoryError:
            # End the process as the CPU limit does, so that the node refuses this item and skips the later items.
            signal.raise_signal(signal.SIGPROF)
        except Exception as error:  # noqa: BLE001 - as above
            yield _printable(_reason(error))
        else:
            size_bytes += len(converted)
            yield converted if len(converted) <= DECODED_BYTES_MAX else f"it has more than {DECODED_BYTES_MAX:,} bytes"
        if size_bytes > RESULT_BYTES or (time.monotonic() > earliest_end_s and time.process_time() > until_s):
            return


def _decode_together(parsed: ParsedSchema, job: Convert, start: int) -> list[bytes] | None:
    """Decode the job's next items from `start` on. Return None if they must be decoded one by one."""
    payloads = job.items[start : start + ITEMS_TOGETHER]
    if len(payloads) > 1 and sum(map(len, payloads)) <= TOGETHER_BYTES_MAX:
        with suppress(Exception):  # the caller finds the item, and the reason
            decoded = parsed.decode_together(payloads, is_v2=job.is_v2)
            if decoded is not None and sum(map(len, decoded)) <= RESULT_BYTES:
                return decoded
    return None


def _reason(error: Exception) -> str:
    if isinstance(error, RecursionError):
        return "it is nested too deeply"
    if isinstance(error, MemoryError):
        return "it takes too much memory"
    return str(error) if isinstance(error, MismatchError | RegistryError) else shorten(str(error) or repr(error), 400)


def _printable(text: str) -> str:
    """Replace lone surrogates, which JSON input may contain but which can't be encoded in an error message."""
    return text.encode(errors="replace").decode()


def main() -> None:
    source = sys.stdin.buffer
    sink = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)  # whatever a library prints goes to standard error, so that the node can't take it for a result
    warnings.simplefilter("ignore")
    sys.setrecursionlimit(RECURSION_MAX)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with suppress(ValueError, OSError):  # the limit is lower already, or the system has none
        resource.setrlimit(resource.RLIMIT_DATA, (int(sys.argv[2]),) * 2)
    signal.signal(signal.SIGPROF, signal.SIG_DFL)
    # If the node is killed during a job, writing the answer ends this process without a traceback in the node's log.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    decoder = msgspec.msgpack.Decoder(AnyJob)
    while len(length := source.read(LENGTH_BYTES)) == LENGTH_BYTES:
        size_bytes = int.from_bytes(length)
        if len(encoded := source.read(size_bytes)) < size_bytes:
            return  # the node was killed while it sent this job
        job = decoder.decode(encoded)
        del encoded  # it would count against the limit of memory
        # This timer counts CPU time, and its signal SIGPROF ends the process.
        signal.setitimer(signal.ITIMER_PROF, CPU_S_MAX)
        outcome = msgspec.msgpack.encode(work_on(job))
        sink.write(len(outcome).to_bytes(LENGTH_BYTES) + outcome)
        sink.flush()
