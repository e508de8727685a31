"""The one rule that says what the refusal of a write means (pure).

A refusal for the *content* of records is final, because the same records would be refused again. It names each of these
records and the topic's setting that refuses it. A writer of many records reports or keeps the named records, and writes
the others without them. Any other refusal is for the *state* of the topic or the cluster, such as a read-only topic, a
full disk or a schema registry that does not respond (C3). It blames no record, so the writer must give none up.

The HTTP routes and their clients get this verdict as an error's `record_errors`.
"""

from collections.abc import Sequence

from wire.errors import InvalidRecord, InvalidRecordsError, RefusedError


def refused_records(refused: RefusedError | None) -> Sequence[InvalidRecord]:
    """Return the records that are finally refused, each with its index in the write and the reason.

    The result is empty for a refusal that is about the state, or about a batch as a whole.
    """
    return refused.records if isinstance(refused, InvalidRecordsError) else ()
