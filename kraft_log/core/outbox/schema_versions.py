"""Chooses the version of its schema for each row, and tries refused rows again when their subject has a new one.

A batch is sent with each subject's latest version. Only after a refusal does the relay ask for older ones. It stores
them in the rows, which leave in a later batch. So every repeat of a batch has the same versions (P8).
"""

from __future__ import annotations

import logging
import math
from typing import TYPE_CHECKING, Final

from kraft_log._clock import monotonic
from kraft_log.core.outbox.rows import Schema
from kraft_log.core.outbox.store import SchemaReview
from kraft_log.core.producing.pending_writes import encoding_call, read_encoded
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.errors import Refused

if TYPE_CHECKING:
    from collections.abc import Collection

    from kraft_log.core.outbox.rows import ClaimedRow
    from kraft_log.core.outbox.store import Batch, Store
    from kraft_log.core.requests.session import Session

log: Final = logging.getLogger("kraft_log")

LOOK_S: Final = 10.0
"""How often a relay asks for the subjects that have refused rows."""


class SchemaVersions:
    def __init__(self, store: Store, session: Session, timeout_s: float) -> None:
        self.has_refusals_table = False
        """Tables of an earlier release lack it. Their refused rows wait for `Outbox.retry`."""
        self._store = store
        self._session = session
        self._timeout_s = timeout_s
        self._next_look_s = -math.inf

    def pin_latest(self, batch: Batch) -> Batch | None:
        """Fix which version is each subject's latest. Return the batch if it is still open."""
        schemas = (row.details.schema for row in batch.rows)
        subjects = {schema.subject for schema in schemas if schema is not None and schema.version is None}
        if not subjects or batch.schema_versions is not None:
            return batch
        # Without a version, the node refuses the subject's rows, and says why.
        versions = {subject: latest for subject in subjects if (latest := self._latest(subject))}
        return self._store.pin_schemas(batch, versions)

    def review(self, batch: Batch, blamed: Collection[int]) -> SchemaReview:
        """Find out which rows of a refused batch fit another version, and which of the `blamed` numbers fit none."""
        rows_by_choice: dict[tuple[str, Schema], list[ClaimedRow]] = {}
        for row in batch.rows:
            if (schema := row.details.schema) is not None and row.value is not None:
                asked = Schema(schema.subject) if schema.is_fallback else schema
                rows_by_choice.setdefault((row.topic, asked), []).append(row)
        review = SchemaReview({}, {})
        for (topic, asked), rows in rows_by_choice.items():
            if not any(row.number in blamed for row in rows):
                continue
            latest = self._latest(asked.subject)  # first, so that no version goes unnoticed which comes meanwhile
            has_new_latest = asked.version is None and latest != (batch.schema_versions or {}).get(asked.subject, 0)
            for row, fitting in zip(rows, self._fitting(topic, asked, rows), strict=False):
                if fitting is None and row.number in blamed:
                    review.refusals[row.id] = asked.subject, latest
                elif fitting is not None and (fitting != row.details.schema or (has_new_latest and fitting == asked)):
                    review.repaired[row.number] = row.details.with_schema(fitting)
        return review if self.has_refusals_table else review._replace(refusals={})

    def retry_refused(self) -> bool:
        """Let the rows wait again whose subject has changed since it refused them. Return whether there were any."""
        if not self.has_refusals_table or monotonic() < self._next_look_s:
            return False
        self._next_look_s = monotonic() + LOOK_S
        latest = {subject: self._latest(subject) for subject in self._store.refusing_subjects()}
        if count := self._store.retry_refusals(latest) if latest else 0:
            log.info("the outbox tries %d refused rows again, because their schemas have changed", count)
        return count > 0

    def _latest(self, subject: str) -> int:
        """Return the subject's latest version, or 0 if the relay sees none."""
        call = CALLS.get_subject_version(subject, "latest")
        try:
            return run(self._session.ask(call, timeout_s=self._timeout_s))["version"]
        except Refused as error:
            log.debug("the outbox finds no version of the subject %s: %s", subject, error)
            return 0

    def _fitting(self, topic: str, asked: Schema, rows: list[ClaimedRow]) -> list[Schema | None]:
        """Return the schema that takes each row, or None for it. The list is empty if no schema is at fault."""
        values = [row.value for row in rows]
        call = encoding_call(topic, values, subject=asked.subject, schema_version=asked.version or "compatible")
        try:
            answer = run(self._session.request(call, timeout_s=self._timeout_s, _limits_whole_call=False))
        except Refused as error:
            return [None] * len(rows) if error.status in (400, 422) else []
        fitting: list[Schema | None] = []
        for result in read_encoded(answer.body, len(rows)).results:
            older = result.schema_version and Schema(asked.subject, result.schema_version, is_fallback=True)
            fitting.append(None if result.data is None else older or asked)
        return fitting
