"""Refuses records whose own timestamps are so old that the topic's own `retention.ms` would delete them at once.

The cluster's default retention counts from a record's write, and so does a topic with `retention.waits`.
"""

import time
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from http import HTTPStatus

from cli.client.http_client import HttpClient, RequestFailure
from cli.records.inputs.line_runs import InputRun
from cli.records.inputs.needed_options import CORRECTED
from cli.terminal.failure import ExitCode, Failure


def refusing_expired(
    runs: Iterable[InputRun], client: HttpClient, topic: str, *, noun: str, notice: Callable[[str], None]
) -> Iterator[InputRun]:
    """Yield the records up to the first one that would expire at once, and raise Failure for that one."""

    @cache
    def retention_ms() -> int | None:
        try:
            rows = client.api.list_topic_configs(topic)["data"]
        except RequestFailure as failure:
            if failure.status not in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
                raise
            notice(f"can't check whether the retention.ms of {topic} keeps records of this age: {failure.message}")
            return None
        values = {row["name"]: row["value"] or "" for row in rows}
        if values["message.timestamp.type"] != "CreateTime":
            notice(f"{topic} has message.timestamp.type=LogAppendTime, so it replaces the records' own timestamps")
        is_own = any(row["name"] == "retention.ms" and row["source"] == "DYNAMIC_TOPIC_CONFIG" for row in rows)
        is_hard_limit = is_own and values["retention.ms"] != "-1" and values.get("retention.waits") != "true"
        goes_by_timestamps = "delete" in values["cleanup.policy"] and values["message.timestamp.type"] == "CreateTime"
        return int(values["retention.ms"]) if is_hard_limit and goes_by_timestamps else None

    for run in runs:
        now_ms = time.time_ns() // 1_000_000
        for index, line in enumerate(run.others or ()):
            if line.timestamp_ms is None or line.timestamp_ms < 0:  # a negative timestamp counts as none
                continue
            if (limit_ms := retention_ms()) is not None and line.timestamp_ms < now_ms - limit_ms:
                if index:
                    yield run[:index]
                dated = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(line.timestamp_ms // 1000))
                raise Failure(
                    f"{noun} {line.number} is dated {dated}, so the retention.ms={limit_ms} of topic {topic} would "
                    f"delete it at once: count from the write with `kraft topic config {topic} -c "
                    "retention.waits=true`, raise the limit, or accept the loss with --allow-expiry",
                    ExitCode.CONFLICT,
                    needed_options=[CORRECTED, "--allow-expiry"],
                )
        yield run
