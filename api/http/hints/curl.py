r"""Writes a request as a `curl` command that is safe to paste into a shell.

Most users copy the command from the raw JSON of an error, where each `"` has become `\"`. Inside `$'...'` both forms
mean the same. No quoting does that for apostrophes, backslashes and control characters, so a body that has any of these
is not repeated, and the command reads a file instead.
"""

import shlex
from typing import Final
from urllib.parse import quote

from aiohttp import hdrs, web

from api.http.routing.public_url import public_url

BODY_BYTES_MAX: Final = 500
"""The size of the largest body that a hint parses or repeats."""
FROM_FILE: Final = "--data-binary @FILE"
_LOGINS: Final = {"basic": "-u USER", "bearer": "--oauth2-bearer TOKEN"}


def curl(request: web.Request, target: str, *options: str) -> str:
    """Return the command for `target`, an encoded path with its query. A login in the request becomes a placeholder."""
    url = quote(public_url(request) + target, safe="/:%?&=,+@[]", errors="surrogateescape")
    login = _LOGINS.get(request.headers.get(hdrs.AUTHORIZATION, "").partition(" ")[0].lower(), "")
    trust = "--cacert CA_FILE" if request.secure else ""
    return " ".join(filter(None, ["curl", trust, login, shlex.quote(url), *options]))


def data_option(body: bytes) -> str:
    """Return the option that sends exactly this body, or `FROM_FILE` if the body is empty or can't be repeated."""
    if not 0 < len(body) <= BODY_BYTES_MAX:
        return FROM_FILE
    text = body.decode(errors="surrogateescape")
    if not text.isprintable() or "'" in text or "\\" in text:
        return FROM_FILE
    option = "--data-raw" if text.startswith("@") else "-d"  # `-d @name` would send the file of that name
    return f"{option} $'{text}'" if '"' in text else f"{option} '{text}'"


def with_query(request: web.Request, path: str) -> str:
    """Return the path with the request's own query, because a request without it might do more than the user meant."""
    query = request.rel_url.raw_query_string
    return f"{path}?{query}" if query else path
