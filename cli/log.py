"""`kraft log`: inspect partition files on disk, without a node. It never changes them.

Only the comparison of replicas in `kraft log verify` needs a running cluster.
"""

import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import click

from broker.configuration.config import ConfigError, load_config
from cli.client.bootstrap import local_servers
from cli.client.http_client import HttpClient
from cli.client.login import chosen_access
from cli.completion import complete_topics
from cli.diagnosis.replica_comparison import COLUMNS as COMPARISON_COLUMNS
from cli.diagnosis.replica_comparison import compare_replicas, describe_problems, replicated_partitions
from cli.local.data_directory import display_path, read_cluster
from cli.local.node_process import running_pid
from cli.records.log_export import Export
from cli.records.outputs.log_dump import dump_batches
from cli.records.outputs.record_format import json_document
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import command, current, data_directory_option
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.rendering import Column, Columns, count, print_rows, size
from kraft_log.api_types import ReplicaComparisonData
from logstore.inspection import (
    FolderState,
    InspectedBatch,
    InspectedLog,
    Severity,
    VerifiedLog,
    iterate_folder,
    iterate_segment,
    list_all_logs,
    list_logs,
    segment_base_offset,
    segment_paths,
    verify_log,
)
from logstore.redone_storage import RedoneStorage
from logstore.storage import PosixStorage, Storage
from wire.identifiers import uuid_to_text

COMMANDS: Final = {
    "dirs": ("cli.log:dirs", "List partitions on disk with sizes and offsets."),
    "verify": ("cli.log:verify", "Verify partitions on disk, and compare replicas."),
    "dump": ("cli.log:dump", "Print the batches and records of a partition."),
    "export": ("cli.log:export", "Print records on disk as JSON lines for kraft produce."),
}
COMPARISON_TIMEOUT_S: Final = 10.0
"""How long `verify` tries a request. It is short, because the command is often used while the cluster is unwell."""

log_directory_option = click.option(
    "--log-dir",
    "log_directories",
    multiple=True,
    metavar="FOLDER",
    type=click.Path(exists=True, file_okay=False),
    help="Read this log directory instead of those in --data-dir. May be repeated.",
)
partition_option = click.option(
    "-p", "--partition", type=click.IntRange(min=0), metavar="N", help="Read only this partition of the topic."
)
offset_option = click.option(
    *("-o", "--offset", "from_offset"),
    type=click.IntRange(min=0),
    default=0,
    metavar="OFFSET",
    help="Start at this offset.",
)
set_aside_option = click.option(
    "--set-aside",
    is_flag=True,
    help="Read the records that kraft log dirs lists as set-aside, instead of the replicas.",
)
cut_tails_option = click.option(
    "--cut-tails",
    is_flag=True,
    help="Read the truncated records that kraft log dirs lists as cut-tail, instead of the replicas.",
)


@click.group(cls=LazyGroup, lazy=COMMANDS)
def log() -> None:
    """Inspect partition files on disk, whether their node runs or not."""


_DIRS_COLUMNS: Final[Columns[dict[str, Any]]] = (
    Column("TOPIC", lambda row: row["topic_name"]),
    Column("PARTITION", lambda row: row["partition_id"]),
    Column("SIZE", lambda row: size(row["size_bytes"])),
    Column("SEGMENTS", lambda row: row["segments"], spare=2),
    Column("START-OFFSET", lambda row: row["log_start_offset"], spare=2),
    Column("END-OFFSET", lambda row: row["log_end_offset"], spare=1),
    Column("RECOVERY-POINT", lambda row: _known_offset(row["recovery_point"]), wide=True),
    Column("HIGH-WATERMARK", lambda row: _known_offset(row["high_watermark"]), wide=True),
    Column("STATE", lambda row: _with_state(row, "damaged" if row["is_damaged"] else "ok")),
    Column("LOG-DIR", lambda row: display_path(Path(row["log_dir"]))),
    Column("FOLDER", lambda row: row["folder"], wide=True),
)


@command(only_prints=True, lacks="--bootstrap-server --command-config")
@click.argument("topics", metavar="[TOPIC...]", nargs=-1, shell_complete=complete_topics)
@data_directory_option
@log_directory_option
def dirs(*, topics: tuple[str, ...], data_directory: str, log_directories: tuple[str, ...]) -> None:
    """List partitions on disk with their sizes and offsets. Without a TOPIC, list those of all topics.

    The STATE set-aside marks records that a node has taken out of a replica, and keeps until you delete them. The STATE
    cut-tail marks the truncated end of a replica that was not known to be committed, which a node keeps for 7 days.
    kraft log export can print the records of both.
    """
    invocation = current()
    logs = _find_logs(_directories(data_directory, log_directories), topics)
    rows = [_row(found) for found in logs]
    if rows or invocation.is_machine_readable:
        print_rows(invocation, _DIRS_COLUMNS, rows)
    else:
        invocation.notice("No partitions on disk.")


_VERIFY_COLUMNS: Final[Columns[dict[str, Any]]] = (
    Column("TOPIC", lambda row: row["topic_name"]),
    Column("PARTITION", lambda row: row["partition_id"]),
    Column("BATCHES", lambda row: row["batches"], spare=2),
    Column("RECORDS", lambda row: row["records"], spare=2),
    Column("SIZE", lambda row: size(row["size_bytes"]), spare=2),
    Column("END-OFFSET", lambda row: row["log_end_offset"], spare=1),
    Column("OPEN-TRANSACTIONS", lambda row: len(row["open_transactions"]), wide=True),
    Column("VERDICT", lambda row: _with_state(row, row["verdict"])),
    Column("LOG-DIR", lambda row: display_path(Path(row["log_dir"]))),
)
_REPLICAS_COLUMN: Final[Column[dict[str, Any]]] = Column(
    "REPLICAS", lambda row: "DIFFERENT" if row["replicas"] == "different" else row["replicas"]
)


@command(only_prints=True)
@click.argument("topics", metavar="[TOPIC...]", nargs=-1, shell_complete=complete_topics)
@data_directory_option
@log_directory_option
@click.option(
    "--replicas",
    "only_compares",
    is_flag=True,
    help="Only have the running cluster compare the replicas. This reads no local file, so it works from any machine.",
)
def verify(
    *, topics: tuple[str, ...], only_compares: bool, data_directory: str, log_directories: tuple[str, ...]
) -> None:
    """Check every byte of partitions on disk: CRCs, offsets, epochs, indexes. Compare their replicas too.

    In-sync replicas must have the same records, and in a compacted topic the same last value of each key. The running
    nodes compare them, each by reading its whole log. Without --replicas, they are asked only if a node of --data-dir
    runs and --log-dir is not given.

    Exit code 1 means damage, or replicas that differ. With --replicas, it also means that some could not be compared.
    An incomplete last batch, from a crash or a write in progress, is only a note.
    """
    invocation = current()
    if only_compares:
        if log_directories:
            raise click.UsageError("--replicas asks the running cluster, and reads no folder: leave --log-dir out.")
        _verify_replicas(topics)
        return
    if "bootstrap_servers" in invocation.typed:
        raise click.UsageError("-b needs --replicas, because files are read on this machine only.")
    storage = _storage()
    logs = _find_logs(_directories(data_directory, log_directories), topics)
    verified = [verify_log(storage, found) for found in logs]
    if not verified and not invocation.is_machine_readable:
        invocation.notice("No partitions on disk.")
        return
    compared = [] if log_directories else _compare_if_running(Path(data_directory), logs)
    verdicts = {(result["topic_name"], result["partition_id"]): result["verdict"] for result in compared}
    columns = (*_VERIFY_COLUMNS, _REPLICAS_COLUMN) if compared else _VERIFY_COLUMNS
    print_rows(invocation, columns, [_verdict(found, verdicts) for found in verified])
    findings = [finding for found in verified for finding in found.findings]
    if not invocation.is_machine_readable:
        for finding in findings:
            location = f"{display_path(Path(finding.path))} at byte {finding.position:,}"
            offset = f", offset {finding.offset:,}" if finding.offset >= 0 else ""
            click.echo(f"{finding.severity}: {location}{offset}: {finding.message}")
    damage = [finding for finding in findings if finding.severity is Severity.DAMAGE]
    _report_comparisons(compared, [f"{count(len(damage), 'place')} of damage found"] if damage else [])


def _verify_replicas(topics: Sequence[str]) -> None:
    invocation = current()
    client = HttpClient.of(invocation)
    compared = compare_replicas(client, replicated_partitions(client, topics))
    if compared or invocation.is_machine_readable:
        print_rows(invocation, COMPARISON_COLUMNS, compared)
    else:
        invocation.notice("No partition has several replicas.")
    unknown = sum(result["verdict"] == "unknown" for result in compared)
    _report_comparisons(compared, [f"the replicas of {count(unknown, 'partition')} were not compared"] * bool(unknown))


def _compare_if_running(data_directory: Path, logs: Sequence[InspectedLog]) -> list[ReplicaComparisonData]:
    """Have the cluster in `data_directory` compare the replicas of these logs. Print why if it can't."""
    invocation = current()
    cluster = read_cluster(data_directory)
    if cluster is None or not any(running_pid(node) for node in cluster.nodes):
        if cluster is not None and len(cluster.nodes) > 1:
            invocation.notice("The replicas were not compared, because the cluster does not run.")
        return []
    names = {(found.topic_name, found.partition) for found in logs if found.state is FolderState.LIVE}
    try:
        # The environment may name another cluster, whose replicas are not those on these disks.
        servers = local_servers(cluster, chosen=chosen_access(invocation))
        client = HttpClient(servers, timeout_s=invocation.timeout_s or COMPARISON_TIMEOUT_S)
        click.get_current_context().call_on_close(client.close)
        rows = replicated_partitions(client, ())
        return compare_replicas(client, (row for row in rows if (row["topic_name"], row["partition_id"]) in names))
    except Failure as failure:
        invocation.notice(f"The replicas were not compared: {failure.message}")
        return []


def _report_comparisons(compared: Sequence[ReplicaComparisonData], failures: list[str]) -> None:
    """Print the problems of these comparisons. Raise Failure if replicas differ, or if there are other `failures`."""
    for text in describe_problems(compared):
        click.echo(text, err=current().is_machine_readable)
    if different := sum(result["verdict"] == "different" for result in compared):
        failures = [*failures, f"the replicas of {count(different, 'partition')} differ"]
    if failures:
        raise Failure(", and ".join(failures))


@command(only_prints=True, lacks="--bootstrap-server --command-config")
@click.argument("target", metavar="TOPIC|FOLDER|SEGMENT", shell_complete=complete_topics)
@partition_option
@offset_option
@click.option("-n", "--num", "limit", type=click.IntRange(min=1), metavar="N", help="Stop after N batches.")
@click.option("--records", "with_records", is_flag=True, help="Print the records in each batch too.")
@set_aside_option
@cut_tails_option
@data_directory_option
@log_directory_option
def dump(*, target: str, from_offset: int, limit: int | None, with_records: bool, **choice: Any) -> None:
    """Print the record batches of a topic, a partition's folder or a segment file, as kafka-dump-log does."""
    if os.sep in target or target.endswith(".log"):
        _refuse_choice(target, choice)
        batches = _batches_at(Path(target), from_offset)
    else:
        batches = _batches_of(_logs_of_topic(target, **choice), from_offset)
    dump_batches(current(), batches, from_offset=from_offset, limit=limit, with_records=with_records)


@command(only_prints=True, lacks="--bootstrap-server --command-config")
@click.argument("target", metavar="TOPIC|FOLDER", shell_complete=complete_topics)
@partition_option
@offset_option
@set_aside_option
@cut_tails_option
@click.option(
    "--open-transactions",
    is_flag=True,
    help="Also print the records of transactions that have neither a commit nor an abort marker on disk.",
)
@data_directory_option
@log_directory_option
def export(*, target: str, from_offset: int, open_transactions: bool, **choice: Any) -> None:
    """Print the records of a topic or a partition's folder as kraft consume --format ndjson does.

    \b
      kraft log export orders --set-aside | kraft produce orders --input ndjson

    The lines name no schemas, so records that have one need --schema-ids keep, in the cluster that wrote them.
    Markers and aborted records are left out. A record that several folders have at the same offset is printed once.
    Exit code 1 means that damaged bytes were skipped.
    """  # noqa: D301 - click's mark for "keep these lines"
    if current().format not in ("text", "ndjson"):
        raise click.UsageError("kraft log export prints ndjson only: leave --format out.")
    if os.sep in target:
        _refuse_choice(target, choice)
    logs = _log_at(Path(target)) if os.sep in target else _logs_of_topic(target, **choice)
    run = Export(_storage(), from_offset=from_offset, with_open=open_transactions, notice=current().notice)
    sys.stdout.buffer.writelines(json_document(record) + b"\n" for record in run.records(logs))
    sys.stdout.buffer.flush()
    if run.damage:
        raise Failure("\nkraft: ".join([f"skipped {count(len(run.damage), 'place')} of damage", *run.damage]))


def _refuse_choice(path: str, choice: Mapping[str, Any]) -> None:
    """Raise UsageError if options choose among a topic's folders, although the command got a path."""
    if choice["partition"] is not None or choice["set_aside"] or choice["cut_tails"]:
        raise click.UsageError(f"{path} is a path: -p, --set-aside and --cut-tails need a topic's name.")


def _logs_of_topic(
    topic: str,
    *,
    partition: int | None,
    set_aside: bool,
    cut_tails: bool,
    data_directory: str,
    log_directories: tuple[str, ...],
) -> list[InspectedLog]:
    """Return the topic's folders on disk: its replicas, or else the requested set-aside folders or truncated tails.

    If the topic has set-aside folders or truncated tails that were not asked for, print which option reads them.
    """
    logs = _find_logs(_directories(data_directory, log_directories), [topic])
    logs = [found for found in logs if partition in (None, found.partition)]
    if not logs:
        raise Failure(f"topic {topic} has no partition {partition} on disk here", ExitCode.NOT_FOUND)
    wanted = {
        FolderState.LIVE: not (set_aside or cut_tails),
        FolderState.SET_ASIDE: set_aside,
        FolderState.TRUNCATED_TAIL: cut_tails,
    }
    hints = [
        f"{words}: {option} reads them"
        for state, words, option in (
            (FolderState.SET_ASIDE, f"topic {topic} has records that are set aside", "--set-aside"),
            (FolderState.TRUNCATED_TAIL, f"topic {topic} has cut tails", "--cut-tails"),
        )
        if not wanted[state] and any(found.state is state for found in logs)
    ]
    chosen = [found for found in logs if wanted[found.state]]
    if not chosen:
        states = " or ".join(state for state, is_wanted in wanted.items() if is_wanted)
        raise Failure("; ".join([f"topic {topic} has no {states} folder on disk here", *hints]), ExitCode.NOT_FOUND)
    for hint in hints:
        current().notice(f"The {hint}.")
    return chosen


def _storage() -> Storage:
    """Return the storage of this run of the command, which shows the files as they are after a replay."""
    context = click.get_current_context()
    if __name__ not in context.meta:
        redone = context.meta[__name__] = RedoneStorage(PosixStorage())
        notice = current().notice

        @context.call_on_close
        def print_notes() -> None:
            for note in redone.notes():
                notice(note)

    storage: Storage = context.meta[__name__]
    return storage


def _log_at(folder: Path) -> list[InspectedLog]:
    path = folder.resolve()
    logs = list_logs(_storage(), str(path.parent)) if path.is_dir() else []
    if not (logs := [found for found in logs if found.folder == str(path)]):
        raise Failure(
            f"{folder} is not a partition's folder: kraft log dirs --format wide lists them", ExitCode.NOT_FOUND
        )
    return logs


def _batches_of(logs: Sequence[InspectedLog], from_offset: int) -> Iterator[InspectedBatch]:
    storage = _storage()
    for found in logs:
        if found.segments:
            yield from iterate_folder(storage, found.folder, from_offset=from_offset)


def _batches_at(path: Path, from_offset: int) -> Iterator[InspectedBatch]:
    storage = _storage()
    if len(path.parts) < (2 if path.is_dir() else 3):
        path = path.absolute()  # the storage finds the redo log only if the path names the log directory
    if path.is_dir() and not segment_paths(storage, str(path)):
        raise Failure(f"{path} holds no segment file", ExitCode.NOT_FOUND)
    if path.is_dir():
        return iterate_folder(storage, str(path), from_offset=from_offset)
    if not path.is_file():
        raise Failure(f"{path}: no such file", ExitCode.NOT_FOUND)
    try:
        segment_base_offset(str(path))
    except ValueError as error:
        raise Failure(str(error), ExitCode.USAGE) from None
    return iterate_segment(storage, str(path), from_offset=from_offset)


def _directories(data_directory: str, log_directories: Sequence[str]) -> list[Path]:
    if log_directories:
        if current().data_directory is not None:
            raise click.UsageError("--log-dir can't be combined with --data-dir.")
        return [Path(directory).absolute() for directory in log_directories]
    cluster = read_cluster(Path(data_directory))
    if cluster is None:
        raise Failure(
            f"no cluster in {display_path(Path(data_directory))}: name its folder with --data-dir or --log-dir",
            ExitCode.NOT_FOUND,
        )
    try:
        configs = [load_config(node.config_file, {}, ())[0] for node in cluster.nodes]
    except ConfigError as error:
        raise Failure(str(error)) from None
    return [directory for config in configs for directory in config.log_directories if directory.is_dir()]


def _find_logs(directories: Sequence[Path], topics: Sequence[str]) -> list[InspectedLog]:
    logs = [found for directory in directories for found in list_all_logs(_storage(), str(directory))]
    missing = sorted(set(topics) - {found.topic_name for found in logs})
    if missing:
        raise Failure(f"topic {missing[0]} is not on disk here", ExitCode.NOT_FOUND)
    wanted = [found for found in logs if not topics or found.topic_name in topics]
    return sorted(wanted, key=lambda found: (found.topic_name, found.partition, found.state is not FolderState.LIVE))


def _row(found: InspectedLog) -> dict[str, Any]:
    return {
        "log_dir": found.directory,
        "folder": Path(found.folder).name,
        "topic_name": found.topic_name,
        "topic_id": uuid_to_text(found.topic_id),
        "partition_id": found.partition,
        "size_bytes": found.size_bytes,
        "segments": found.segments,
        "log_start_offset": found.log_start_offset,
        "log_end_offset": found.log_end_offset,
        "recovery_point": found.recovery_point,
        "high_watermark": found.high_watermark,
        "is_damaged": found.is_damaged,
        "state": found.state,
    }


def _with_state(row: Mapping[str, Any], text: str) -> str:
    if row["state"] is FolderState.LIVE:
        return text
    return str(row["state"]) if text == "ok" else f"{row['state']}, {text}"


def _verdict(found: VerifiedLog, comparisons: Mapping[tuple[str, int], str]) -> dict[str, Any]:
    key = found.log.topic_name, found.log.partition
    is_damaged = any(finding.severity is Severity.DAMAGE for finding in found.findings)
    if is_damaged:
        verdict = "DAMAGED"
    elif found.findings:
        verdict = "ok, see notes"
    else:
        verdict = "ok"
    return _row(found.log) | {
        "batches": found.batches,
        "records": found.records,
        "log_end_offset": found.log_end_offset,
        "open_transactions": [
            {"producer_id": producer_id, "first_offset": offset}
            for producer_id, offset in found.open_transactions.items()
        ],
        "verdict": verdict,
        "replicas": comparisons.get(key) if found.log.state is FolderState.LIVE else None,
        "findings": [finding._asdict() for finding in found.findings],
    }


def _known_offset(offset: int) -> int | None:
    return None if offset < 0 else offset
