"""Decode text as Kafka does, which replaces invalid UTF-8 by U+FFFD.

Java's decoder replaces an encoded surrogate by one U+FFFD, but Python's decoder by up to three. This module registers
an error handler that agrees with Java, so that two ids with invalid bytes are equal in Kraft if they are equal in
Kafka.
"""

import codecs
from typing import Final

AS_JAVA: Final = "replace-as-java"
"""The name of the error handler, to pass as `errors=` to `str` and `bytes.decode`."""

REPLACEMENT: Final = "\N{REPLACEMENT CHARACTER}"
_SURROGATE_LEAD: Final = 0xED


def _replace(error: UnicodeError) -> tuple[str, int]:
    assert isinstance(error, UnicodeDecodeError), error
    data = error.object
    start = error.start
    if data[start] != _SURROGATE_LEAD or not 0xA0 <= next(iter(data[start + 1 : start + 2]), 0) <= 0xBF:
        return REPLACEMENT, error.end
    has_third = 0x80 <= next(iter(data[start + 2 : start + 3]), 0) <= 0xBF
    return REPLACEMENT, start + 2 + has_third


codecs.register_error(AS_JAVA, _replace)
