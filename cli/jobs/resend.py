"""`kraft group retry --resend`: writes the copy in a dead letter to the topic from which its job has expired.

The leader checks the copy first (Q6). The letter is discarded only after the write, so an interruption can duplicate a
job, but never lose it.
"""

import base64
from http import HTTPStatus
from typing import Final

from cli.client.http_client import HttpClient, RequestFailure
from cli.terminal.failure import ExitCode, Failure
from kraft_log.api_types import ChosenLetter, CopiedHeader, DeadLetter, LetterCopy, ProduceRequest, RetryRequest

ADDED_PREFIX: Final = "__dlq.errors."
RENAMED_PREFIX: Final = "__dlq.original."
"""What a dead letter has in place of `ADDED_PREFIX` in the names of the original's own headers."""


def concerns_one_letter(failure: Failure) -> bool:
    """Whether the response is about the letter or its job's topic, so that other letters may still be sent.

    That is so for a definite refusal and for an unreadable letter, but not if the cluster is unavailable or the login
    has failed.
    """
    if not isinstance(failure, RequestFailure) or failure.outcome_is_unknown:
        return False
    return failure.exit_code is not ExitCode.UNAVAILABLE and failure.status != HTTPStatus.UNAUTHORIZED


def why_not_resent(client: HttpClient, group: str, letter_topic: str, letter: DeadLetter) -> str | None:
    """Return why `resend_letter` would keep the letter before it writes anything, or None."""
    if (copy := _read_copy(client, letter_topic, letter)) is None:
        return f"it has left {letter_topic}"
    return client.api.check_share_group_letter_copy(group, copy)["problem"]


def resend_letter(client: HttpClient, group: str, letter_topic: str, letter: DeadLetter) -> str | None:
    """Write the letter's copy as a new job, and discard the letter. Return None, or why the letter is kept.

    Raises Failure if a request fails.
    """
    if (copy := _read_copy(client, letter_topic, letter)) is None:
        return f"it has left {letter_topic}"
    copy["begins_resend"] = True
    if (problem := client.api.check_share_group_letter_copy(group, copy)["problem"]) is not None:
        return problem
    record: ProduceRequest = {
        "key": None if copy["key"] is None else {"type": "BINARY", "data": copy["key"]},
        "value": None if copy["value"] is None else {"type": "BINARY", "data": copy["value"]},
        "headers": [{"name": header["name"], "value": header["value"]} for header in copy["headers"]],
    }
    client.api.produce_record_to_partition(letter["job_topic_name"], letter["job_partition_id"], record, acks="all")
    chosen: ChosenLetter = {"partition_id": letter["partition_id"], "offset": letter["offset"]}
    request: RetryRequest = {"letters": [chosen], "discard": True}
    try:
        kept = client.api.using(repeatable=True).retry_share_group_dead_letters(group, request)["kept"]
    except Failure as failure:
        raise Failure(f"it was resent, but not discarded: {failure.message}", failure.exit_code) from None
    return f"it was resent, but not discarded: {kept[0]['problem']}" if kept else None


def _read_copy(client: HttpClient, letter_topic: str, letter: DeadLetter) -> LetterCopy | None:
    """Return the original record as the letter has it, or None if the letter is gone."""
    partition = letter["partition_id"]
    offset = letter["offset"]
    records = client.api.fetch_records(
        letter_topic, partition, offset=str(offset), max_records=1, format="binary", isolation="read_uncommitted"
    )["records"]
    if not records or (record := records[0])["offset"] != offset:
        return None
    seal = ""
    headers = list[CopiedHeader]()
    for header in record["headers"]:
        name = header["name"]
        value = header["value"]
        if name == f"{ADDED_PREFIX}seal":
            seal = base64.b64decode(value or "").decode(errors="replace")
        elif name.startswith(RENAMED_PREFIX):
            headers.append({"name": ADDED_PREFIX + name.removeprefix(RENAMED_PREFIX), "value": value})
        elif not name.startswith(ADDED_PREFIX):
            headers.append({"name": name, "value": value})
    return {
        "topic_name": letter["job_topic_name"],
        "partition_id": letter["job_partition_id"],
        "offset": letter["job_offset"],
        "seal": seal,
        "key": None if record["key"] is None else record["key"]["data"],
        "value": None if record["value"] is None else record["value"]["data"],
        "headers": headers,
    }
