"""Sends smaller requests after a 413, because a proxy may take smaller bodies than a node does."""

import json
from http import HTTPStatus
from typing import TypeVar, Unpack

from cli.client.http_client import HttpClient, RequestFailure
from kraft_log.core.protocol.calls import Call, Options

T = TypeVar("T")


def is_too_large_for_proxy(failure: RequestFailure) -> bool:
    """Whether the failure is a 413 without an error code. A node's own errors always have a code."""
    return failure.status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE and failure.error_code is None


def ask_in_parts(client: HttpClient, call: Call[T], **options: Unpack[Options]) -> list[T]:
    """Send a call whose JSON body has a list of independent entries, in halves if need be. Return all answers."""
    try:
        return [client.ask(call, **options)]
    except RequestFailure as failure:
        document = json.loads(call.body or b"{}") if is_too_large_for_proxy(failure) else {}
        field = next((name for name, value in document.items() if isinstance(value, list) and len(value) > 1), None)
        if field is None:
            raise
    # A caller that retries by itself would begin with the first part again, and might never reach the last.
    options["retry"] = True
    entries = document[field]
    middle = len(document[field]) // 2
    bodies = (json.dumps(document | {field: half}).encode() for half in (entries[:middle], entries[middle:]))
    return [answer for body in bodies for answer in ask_in_parts(client, call._replace(body=body), **options)]
