"""Sorts the errors of dead letters, of an outbox's rows and of an inbox's records into kinds. Pure."""

import re
from typing import Final

KIND_LENGTH_MAX: Final = 100
_VARYING_WORD: Final = re.compile(r"(?<![\w./@%+-])(?=[\w.%+-]*[\d/@])[\w./@%+-]+")
_CODE: Final = re.compile(r"\d{1,3}\.?")
_BEFORE_CODE: Final = re.compile(r"(?:http|httperror|status|code|errno|\berror|signal)\W{1,3}$", re.IGNORECASE)
_BEFORE_CODE_LENGTH_MAX: Final = 12


def kind_of_error(reason: str) -> str:
    """Return the reason's first line, with `#` for each word that has a digit, `/` or `@`. It is never empty.

    A status code stays, because HTTP 503 and HTTP 400 need different remedies. So does a name such as `S3Error`.
    """
    line = reason.strip().partition("\n")[0]

    def masked(word: re.Match[str]) -> str:
        text = word[0]
        start = word.start()
        if _CODE.fullmatch(text) and _BEFORE_CODE.search(line, max(0, start - _BEFORE_CODE_LENGTH_MAX), start):
            return text
        return text if not start and text.endswith(("Error", "Exception")) else "#"

    return _VARYING_WORD.sub(masked, line)[:KIND_LENGTH_MAX].rstrip() or "#"
