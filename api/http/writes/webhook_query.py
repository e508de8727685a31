"""Separates Kraft's parameters in the URL of a webhook from those that the sender adds.

A sender's parameters may be a part of its event or of what it signs, so they are never dropped: they are stored, or the
request is refused. They may also be a secret, or a misspelt parameter of Kraft. So they are stored only if the URL's
`params` asks for that, and `params=*` does not cover a name that suggests either.

The query has no parameter for a password, because URLs end up in logs. It has none for `acks`, because a sender never
repeats a delivery that was answered with 200.
"""

import re
from difflib import get_close_matches
from typing import Final

from aiohttp import web

from api.http.protocol.errors import bad_request
from api.http.protocol.query import SHOWN_MAX, LenientQuery, fields_of
from api.http.routing.declared_input import query_of

ANY_NAME: Final = "*"
ALWAYS_ACCEPTED: Final = frozenset({"bodySHA256"})
"""The parameters that are stored unasked. Twilio adds this one to JSON events, and it is only a hash of the body."""
_SECRET_NAME: Final = re.compile(r"token|secret|passw|pwd|auth|credential|(api|access)[_-]?key|^(key|code)$")
_PARAMETERS_OF_OTHER_WRITES: Final = frozenset({"acks", "expected_offset"})
_NAMES_MAX: Final = 100


class WebhookQuery(LenientQuery):
    headers: str = ""
    """The names of the request headers to store with the record, separated by commas, such as a signature's header."""
    key_header: str | None = None
    """The request header whose value becomes the record's key. A request without that header gets no key."""
    params: str = ""
    """The names of the parameters that the sender adds to this URL, separated by commas, or `*` for any.

    If a request has such parameters, its whole query is stored in the record's header `:query`.
    """


def has_senders_parameters(request: web.Request) -> bool:
    """Whether the request's query has any parameter that is not Kraft's."""
    return bool(request.rel_url.raw_query_string) and not request.query.keys() <= fields_of(WebhookQuery).keys()


def parse_webhook_query(request: web.Request) -> WebhookQuery:
    """Return Kraft's parameters. Raises ApiError (400) if one is repeated, or if any other may not be stored."""
    query = query_of(request, WebhookQuery)
    own_names = fields_of(WebhookQuery)
    if not request.rel_url.raw_query_string:
        return query
    given = request.query
    named = {name.strip() for name in query.params.split(",")}
    for name in own_names:
        if len(given.getall(name, ())) > 1:
            raise bad_request(f"the query parameter {name!r} is given twice: give it once")
    senders_names = [name for name in dict.fromkeys(given) if name not in own_names]
    if len(senders_names) > _NAMES_MAX:
        raise bad_request(f"the query has more than {_NAMES_MAX} different parameters: send the data in the body")
    for name in senders_names:
        if name not in named and name not in ALWAYS_ACCEPTED:
            _check_unnamed(name, has_value=bool(given[name]), accepts_any=ANY_NAME in named)
    return query


def _check_unnamed(name: str, *, has_value: bool, accepts_any: bool) -> None:
    """Raise ApiError (400) unless this parameter, which `params` does not name, may be stored."""
    folded = name[:SHOWN_MAX].lower()
    # The message goes to the log too, and a name without a value may be a secret itself.
    unknown = f"unknown query parameter {repr(name[:SHOWN_MAX]) if has_value else 'without a value'}"
    if meant := get_close_matches(folded, fields_of(WebhookQuery), n=1, cutoff=0.8):
        raise bad_request(f"{unknown}: write {meant[0]}, or if it is the sender's own, add its name to params=")
    if folded in _PARAMETERS_OF_OTHER_WRITES:
        raise bad_request(
            f"{unknown}: a webhook takes only headers, key_header and params. If it is the sender's own, add its name "
            "to params="
        )
    if _SECRET_NAME.search(folded):
        raise bad_request(
            f"{unknown}, which may be a secret: put a login before the URL's host instead. To store it where every "
            "reader of the topic sees it, add its name to params="
        )
    if not accepts_any:
        raise bad_request(
            f"{unknown}: this route takes headers, key_header and params. If the sender adds parameters of its own, "
            "name them in params=, or add params=*, to store them with the record"
        )
