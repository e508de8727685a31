"""Recognizes an answer that does not come from a node, such as a proxy's error page or a login page, and describes it.

Invariant (P1): such an answer is never taken for a node's word about a request.
"""

from __future__ import annotations

import re
from http.client import responses
from typing import TYPE_CHECKING, Any, Final

from kraft_log.core.protocol.calls import JSON
from kraft_log.core.protocol.error_codes import THROTTLED
from kraft_log.errors import OutcomeUnknown

if TYPE_CHECKING:
    from kraft_log.core.protocol.calls import Answer, Call
    from kraft_log.errors import KraftError

TOO_LARGE: Final = 413
QUOTED_CHARACTERS_MAX: Final = 120
PARSED_BYTES_MAX: Final = 2_048
"""A longer answer is first only searched for its keys, so that the client does not parse its records twice."""
_OWN_TYPES: Final = ("application/vnd.kafka.", "application/vnd.kraft.", "application/vnd.schemaregistry")


def node_error(answer: Answer) -> Any:
    """Return the body of a node's error, or None for any other answer.

    Some proxies answer with JSON too, so both fields that every error of a node has must be there.
    """
    fields = _fields(answer)
    return fields if isinstance(fields.get("error_code"), int) and "message" in fields else None


def is_throttled(answer: Answer) -> bool:
    """Whether a node has refused the request with 429. A proxy's own 429 does not count."""
    return answer.status == 429 and (node_error(answer) or {}).get("error_code") == THROTTLED


def is_overloaded(answer: Answer) -> bool:
    """Whether a node has refused the request for lack of its own capacity, and not for the client's quota."""
    return (node_error(answer) or {}).get("cause") == "overloaded"


def not_ready(answer: Answer) -> dict[str, Any] | None:
    """Return the body of a node's 503 to a question about its readiness, with a message, or else None."""
    fields = _fields(answer)
    if fields.get("ready") is not False or not isinstance(reasons := fields.get("reasons"), list):
        return None
    return {**fields, "message": f"the node is not ready: {'; '.join(map(str, reasons))}"}


def is_from_node(error: KraftError) -> bool:
    """Whether a node has answered with this error. Otherwise no answer has come, or only that of a proxy."""
    return error.status is not None and "error_code" in error.details


def is_own_answer(call: Call[Any], answer: Answer) -> bool:
    """Whether the response is a node's success or error. A redirect never counts, whatever its body says."""
    return is_success(call, answer) or (answer.status >= 400 and node_error(answer) is not None)


def is_proxy_failure(answer: Answer) -> bool:
    """Whether a proxy reports that it has no answer from a node. The node may still have carried the request out."""
    return answer.status >= 500 and node_error(answer) is None and not_ready(answer) is None


def is_success(call: Call[Any], answer: Answer) -> bool:
    """Whether the answer has a status of success, and the type and shape that a node gives it."""
    if answer.status >= 300:
        return False
    kind = answer.headers.get("content-type", "").partition(";")[0]
    if answer.status in (201, 204) and not answer.body:
        return not call.shapes
    if kind.startswith(_OWN_TYPES) or "kraft-cluster" in answer.headers:
        return True
    if call.accept != JSON and not kind.endswith(("/json", "+json")):
        return kind == call.accept or not kind.startswith("text/")
    if call.shapes is None:
        return "json" in call.accept and ("json" in kind or answer.body.startswith((b"{", b"[")))
    return "json" in call.accept and _has_shape(answer, call.shapes)


def _has_shape(answer: Answer, shapes: tuple[str, ...]) -> bool:
    body = answer.body
    if len(body) > PARSED_BYTES_MAX:
        for shape in shapes:
            keys = [f'"{key}":'.encode() for key in shape.split()]
            if keys and body.startswith(b"{" + keys[0]) and all(key in body for key in keys):
                return True
    try:
        document = answer.document()
    except ValueError:
        return False
    return any(_fits(document, shape) for shape in shapes)


def _fits(value: object, shape: str) -> bool:
    if shape.startswith("[]"):
        return isinstance(value, list) and (not value or _fits(value[0], shape[2:]))
    if isinstance(value, dict):
        return value.keys() >= set(shape.split()) if shape else not value
    return shape == f"<{type(value).__name__}>"


def summary(answer: Answer) -> str:
    """Return the status of a foreign answer, with the target of its redirect, its message or its page's title."""
    status = f"{answer.status} {responses.get(answer.status, '')}".rstrip()
    if location := answer.headers.get("location"):
        # The query of a login page and the user in a URL may hold secrets.
        return f"{status}, a redirect to {_quotable(re.sub(r'[?#;].*|(?<=//)[^/]*@', '', location))}"
    title = re.search(rb"<title>([^<]*)", answer.body[:4096], re.IGNORECASE)
    words = _quotable(title[1].decode(errors="replace") if title else str(_fields(answer).get("message") or ""))
    if answer.status < 300:
        status += f" with {_quotable(answer.headers.get('content-type', '').partition(';')[0]) or 'no content type'}"
        if keys := _quotable(", ".join(_fields(answer))):  # the values may be secrets
            status += f" and the fields {keys}"
    return f'{status} ("{words}")' if words and not words.startswith(str(answer.status)) else status


def explain(call: Call[Any], answer: Answer) -> str:
    """Return the message of the error for a foreign answer: what has come, and what to do."""
    if answer.status == TOO_LARGE:
        return (
            f"a proxy responded with 413, because a request of {len(call.body or b''):,} bytes is above its limit for "
            "bodies: raise that limit, which is client_max_body_size in nginx"
        )
    return (
        f"the server responded with {summary(answer)}, which is not a Kraft response: check the address with its "
        "path, and the rules of the proxy"
    )


def unconfirmed_write(answer: Answer) -> OutcomeUnknown:
    """Return the error for a write whose answer looks like a success, but has no offsets."""
    return OutcomeUnknown(f"the server responded with {summary(answer)}, but without the offsets of the records")


def check_receipts(receipts: object, count: int) -> None:
    """Raise OutcomeUnknown unless these are the receipts of `count` schedules. Many programs answer with `data`."""
    if not (isinstance(receipts, list) and len(receipts) == count and _fits(receipts, "[]id due")):
        raise OutcomeUnknown("the server responded with JSON, but its field data lacks the schedules' receipts")


def _fields(answer: Answer) -> dict[str, Any]:
    try:
        document = answer.document()
    except ValueError:
        return {}
    return document if isinstance(document, dict) else {}


def _quotable(text: str) -> str:
    """Shorten a foreign text to a part of one line, without the characters that control a terminal."""
    return "".join(filter(str.isprintable, " ".join(text.split())))[:QUOTED_CHARACTERS_MAX]
