"""Prepares the reason and the traceback of a failed job for the cluster, which stores them in the job's dead letter.

Readers of the dead letters and every backup get these texts, so they must not contain the worker's own login. A text is
shortened only after it was masked, because a part of a secret would not be found.
"""

import json
import re
from collections.abc import Iterable
from typing import Final
from urllib.parse import quote, quote_plus

STORED_LENGTH_MAX: Final = 500
MASK: Final = "***"
_FRAME: Final = re.compile(rb'^(([ |]*)File ".*\n(?:\2  .*\n)*)', re.MULTILINE)
"""A frame of a traceback with its source lines, and its margin, which has bars in an exception group."""


def stored_reason(text: str, secrets: Iterable[str]) -> str:
    """Return the beginning of a reason, with each secret masked, and without characters that UTF-8 can't encode."""
    return _masked(text, secrets)[:STORED_LENGTH_MAX].encode(errors="replace").decode()


def stored_traceback(text: str | None, secrets: Iterable[str], bytes_max: int) -> str | None:
    """Return the end of a traceback, which has the exception, with each secret masked. With 0 bytes, return None.

    If the traceback is too long, the texts of its exceptions lose their middle first, so that the frames stay.
    """
    if not text or not bytes_max:
        return None
    encoded = _masked(text, secrets).encode(errors="replace")
    if len(encoded) > bytes_max and len(parts := _FRAME.split(encoded)) > 1:
        texts = parts[::3]
        frames = [*parts[1::3], b""]
        encoded = b"".join(
            _ends(exception_text, bytes_max // 8) + frame for exception_text, frame in zip(texts, frames, strict=True)
        )
    return encoded[-bytes_max:].decode(errors="ignore")


def _ends(text: bytes, end_bytes: int) -> bytes:
    return text if len(text) <= 2 * end_bytes else text[:end_bytes] + b" [...] " + text[len(text) - end_bytes :]


def _masked(text: str, secrets: Iterable[str]) -> str:
    """Mask each secret, also where it has the escapes of Python's `repr`, of JSON, of a URL or of a shell."""
    forms = {form for secret in secrets if secret for form in _forms(secret)}
    for form in sorted(forms, key=len, reverse=True):  # a short secret may be part of a longer one
        text = text.replace(form, MASK)
    return text


def _forms(secret: str) -> tuple[str, ...]:
    encoded = secret.encode(errors="replace")
    return (
        secret,
        repr(secret)[1:-1],
        repr(f'"{secret}')[2:-1],  # inside a longer text, whose double quote makes `repr` escape single quotes
        repr(encoded)[2:-1],
        json.dumps(secret)[1:-1],
        json.dumps(secret, ensure_ascii=False)[1:-1],
        quote(encoded, safe=""),
        quote(encoded),
        quote_plus(encoded),
        secret.replace("'", "'\\''"),  # as in bash's `set -x`
        secret.replace("'", "'\"'\"'"),  # as in dash and `shlex`
        re.sub(r'(["$`\\])', r"\\\1", secret),  # as in bash's `export -p`
    )
