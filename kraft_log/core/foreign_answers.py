"""Recognizes an answer that does not come from a node, such as a proxy's error page or a login page, and describes it.

Invariant (P1): such an answer is never taken for a node's word about a request.
"""

from __future__ import annotations

import re
from http.client import responses
from typing import TYPE_CHECKING, Any, Final

from kraft_log.core.calls import JSON
from kraft_log.errors import OutcomeUnknown

if TYPE_CHECKING:
    from kraft_log.core.calls import Answer, Call
    from kraft_log.errors import KraftError

TOO_LARGE: Final = 413
QUOTED_CHARACTERS_MAX: Final = 120


def node_error(answer: Answer) -> Any:
    """Return the body of a node's error, or None for any other answer.

    Some proxies answer with JSON too, so both fields that every error of a node has must be there.
    """
    fields = _fields(answer)
    return fields if isinstance(fields.get("error_code"), int) and "message" in fields else None


def is_from_node(error: KraftError) -> bool:
    """Whether a node has answered with this error. Otherwise no answer has come, or only that of a proxy."""
    return error.status is not None and "error_code" in error.details


def is_proxy_failure(answer: Answer) -> bool:
    """Whether a proxy reports that it has no answer from a node. The node may still have carried the request out."""
    return answer.status >= 500 and node_error(answer) is None


def is_success(call: Call[Any], answer: Answer) -> bool:
    """Whether the answer has a status of success, and is not a page in place of the data that the call accepts."""
    if answer.status >= 300:
        return False
    kind = answer.headers.get("content-type", "")
    if kind == call.accept or not call.accept.startswith("application/"):
        return True
    if answer.status in (201, 204) and not answer.body:
        return True
    if call.accept == JSON:
        return "json" in kind or answer.body.startswith((b"{", b"["))
    return not kind.startswith("text/")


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
    return f'{status} ("{words}")' if words and not words.startswith(str(answer.status)) else status


def explain(call: Call[Any], answer: Answer) -> str:
    """Return the message of the error for a foreign answer: what has come, and what to do."""
    if answer.status == TOO_LARGE:
        return (
            f"a proxy answered 413, because a request of {len(call.body or b''):,} bytes is above its limit for "
            "bodies: raise that limit, which is client_max_body_size in nginx"
        )
    return (
        f"the server answered {summary(answer)}, which is not the answer of a Kraft node: check the address with its "
        "path, and the rules of the proxy"
    )


def unconfirmed_write(answer: Answer) -> OutcomeUnknown:
    """Return the error for a write whose answer looks like a success, but has no offsets."""
    return OutcomeUnknown(f"the server answered {summary(answer)}, but not with the offsets of the records")


def _fields(answer: Answer) -> dict[str, Any]:
    try:
        document = answer.document()
    except ValueError:
        return {}
    return document if isinstance(document, dict) else {}


def _quotable(text: str) -> str:
    """Shorten a foreign text to a part of one line, without the characters that control a terminal."""
    return "".join(filter(str.isprintable, " ".join(text.split())))[:QUOTED_CHARACTERS_MAX]
