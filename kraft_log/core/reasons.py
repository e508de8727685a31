"""Prepares the reason of a failed job for the cluster, which stores it in the job's dead letter.

Readers of the dead letters and every backup get that text, so it must not contain the worker's own login.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Final
from urllib.parse import quote, quote_plus

if TYPE_CHECKING:
    from collections.abc import Iterable

STORED_LENGTH_MAX: Final = 500
MASK: Final = "***"


def stored_reason(text: str, secrets: Iterable[str]) -> str:
    """Return the text with each secret masked, shortened, and without characters that UTF-8 can't encode.

    A secret is also found with the escapes of Python's `repr`, of JSON, of a URL and of a shell. The text is shortened
    only afterwards, because the cut could go through a secret.
    """
    forms = {form for secret in secrets if secret for form in _forms(secret)}
    for form in sorted(forms, key=len, reverse=True):  # a short secret may be part of a longer one
        text = text.replace(form, MASK)
    return text[:STORED_LENGTH_MAX].encode(errors="replace").decode()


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
