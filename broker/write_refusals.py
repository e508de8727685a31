"""The one rule that says what the refusal of a write means (pure).

A refusal for the *content* of records is final, because the same records would be refused again. It names each of these
records and the topic's setting that refuses it. A writer of many records reports or keeps the named records, and writes
the others without them. Any other refusal is for the *state* of the topic or the cluster, such as a read-only topic, a
full disk or a schema registry that does not respond (C3). It blames no record, so the writer must give none up.

The HTTP routes and their clients get this verdict as an error's `record_errors`.
"""

from collections.abc import Sequence
from typing import Final

from wire.errors import ErrorCode, InvalidRecord, InvalidRecordsError, RefusedError

_CONTENT_CODES: Final = frozenset({ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.INVALID_RECORD, ErrorCode.INVALID_TIMESTAMP})


def refused_records(refused: RefusedError | None, *, is_one_record: bool = False) -> Sequence[InvalidRecord]:
    """Return the records that are finally refused, each with its index in the write and the reason.

    The result is empty for a refusal that is about the state, or about a batch as a whole. With `is_one_record` the
    write has only one record, which is then also the cause of its batch's refusal.
    """
    if refused is None or refused.code not in _CONTENT_CODES:
        return ()
    if isinstance(refused, InvalidRecordsError):
        return refused.records
    return [InvalidRecord(0, refused.message)] if is_one_record else ()
