"""Reads the JSON of `kafka-reassign-partitions`: which brokers each partition gets, the preferred leader first."""

import json
from pathlib import Path
from typing import Any, Final

from broker.configuration.saved_text import decode_text
from cli.records.line_source import stdin_descriptor
from cli.records.record_documents import unique_fields
from cli.terminal.failure import ExitCode, Failure

_EXAMPLE: Final = '{"version":1,"partitions":[{"topic":"orders","partition":0,"replicas":[2,3]}]}'
_ANY_DIRECTORY: Final = "any"
Plan = dict[tuple[str, int], tuple[int, ...]]


def read_plan(path: str) -> Plan:
    """Read a plan from a file, or from stdin for `-`, and return the replicas of each (topic, partition).

    Raise Failure, naming the faulty entry, if the plan is invalid.
    """
    try:
        with open(stdin_descriptor() if path == "-" else Path(path), "rb", closefd=path != "-") as file:
            return _plan(json.loads(decode_text(file.read()), object_pairs_hook=unique_fields))
    except OSError as error:
        reason = str(error.strerror)
    except json.JSONDecodeError as error:
        reason = f"line {error.lineno} is not JSON ({error.msg}): the file must hold one plan, such as {_EXAMPLE}"
    except (ValueError, RecursionError) as error:
        reason = str(error)
    raise Failure(f"--plan {path}: {reason}", ExitCode.USAGE)


def _plan(document: Any) -> Plan:
    entries = document.get("partitions") if isinstance(document, dict) else None
    if not isinstance(entries, list) or not entries:
        raise ValueError(f"it names no partitions: expected {_EXAMPLE}")
    if document.get("version", 1) != 1:
        raise ValueError("version must be 1")
    plan: Plan = {}
    for number, entry in enumerate(entries, 1):
        match entry:
            case {"topic": str(topic), "partition": partition, "replicas": [*replicas]} if topic and all(
                type(one) is int and one >= 0 for one in (partition, *replicas)
            ):
                name = f"{topic}-{partition}"
            case _:
                raise ValueError(f"entry {number} needs topic, partition and replicas, as in {_EXAMPLE}")
        if (topic, partition) in plan:
            raise ValueError(f"{name} occurs twice")
        if not replicas or len({*replicas}) < len(replicas):
            raise ValueError(f"{name} needs at least one replica, and each broker once")
        directories = entry.get("log_dirs") or []
        if not isinstance(directories, list) or any(one != _ANY_DIRECTORY for one in directories):
            raise ValueError(f'{name}: a broker chooses the log directory itself: remove log_dirs, or write "any"')
        plan[topic, partition] = tuple(replicas)
    return plan
