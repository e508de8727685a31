"""Copies a schema registry with its ids, so that the mirrored records stay readable. It never deletes anything.

Reading a whole registry takes a request for each version. So a round first asks whether the subjects have changed, or
whether a schema has the next id, and reads everything only then. It also does so from time to time, to find other
changes.
"""

import asyncio
import time
from http import HTTPStatus
from typing import Final

from cli.client.http_client import HttpClient, RequestFailure
from cli.mirroring.target import Target
from cli.mirroring.troubles import Troubles
from cli.schemas.registry_copies import ForeignCopy, RegistryReader, import_copy
from cli.schemas.registry_import import importable_copy, left_out_lines, setting_lines
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.plain_text import printable
from cli.terminal.rendering import count
from kraft_log.core.protocol.calls import Call
from kraft_log.core.requests.session import CALLS

READ_EVERY_S: Final = 60.0
REST_FACTOR: Final = 20
"""The next routine reading waits this many times as long as the last took, so a large registry is read less often."""


class RegistryCopier:
    def __init__(self, registry: tuple[HttpClient, str], target: Target, troubles: Troubles, *, follows: bool) -> None:
        """`registry` is the registry's client and the path before its routes.

        With `follows`, a round first checks whether the registry has changed. Without it, each round reads everything.
        """
        self._client, self._base = registry
        self._target = target
        self._troubles = troubles
        self._follows = follows
        self._subjects = b""
        self._next_id = 1
        self._due_s = 0.0
        self._refusal: Failure | None = None
        """The failure of the last import, which `copy` raises again until the registry is read the next time."""

    async def copy(self) -> None:
        """Import the source's registry into this cluster if it may have changed. Raises Failure."""
        try:
            foreign = await asyncio.to_thread(self._read_if_changed)
        except Failure as failure:
            raise Failure(f"--schemas: {self._explain(failure)}", failure.exit_code) from None
        if foreign is not None:
            self._refusal = None
            try:
                await self._import(foreign)
            except Failure as failure:
                self._refusal = failure
                self._due_s = 0.0 if failure.exit_code is ExitCode.UNAVAILABLE else self._due_s
        if self._refusal is not None:
            raise self._refusal.with_traceback(None)

    def _explain(self, failure: Failure) -> str:
        """Return the message for a failure at the source's registry, without the advice that is meant for Kraft."""
        if isinstance(failure, RequestFailure) and failure.status == HTTPStatus.UNAUTHORIZED:
            return f"{self._client.server} refuses the login: see basic.auth.user.info in --from-config"
        return failure.problem

    def _read_if_changed(self) -> ForeignCopy | None:
        began_s = time.monotonic()
        subjects = self._read(CALLS.list_subjects())
        if self._follows and began_s < self._due_s and subjects == self._subjects and not self._has_next_id():
            return None
        foreign = RegistryReader(self._client, self._base).read_to_import(None)
        self._next_id = max(self._next_id, 1 + max((schema.schema_id for schema in foreign.copy.schemas), default=0))
        self._subjects = subjects
        now_s = time.monotonic()
        self._due_s = now_s + max(READ_EVERY_S, REST_FACTOR * (now_s - began_s))
        return foreign

    def _read(self, call: Call[object]) -> bytes:
        return self._client.request(call._replace(target=self._base + call.target, shapes=None)).body

    def _has_next_id(self) -> bool:
        try:
            self._read(CALLS.get_schema_by_id(self._next_id))
        except RequestFailure as failure:
            if failure.status in {HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN}:
                return False
            raise
        # Move on even if no subject that the user may see has this id, or every round would read everything.
        self._next_id += 1
        return True

    async def _import(self, foreign: ForeignCopy) -> None:
        copy = await self._target.call(lambda client: importable_copy(client, foreign))
        await self._target.call(lambda client: import_copy(client, copy))
        self._troubles.notice_once(f"This cluster has the registry's {count(len(copy.schemas), 'schema')}.")
        for line in setting_lines(foreign):
            self._troubles.notice_once(printable(f"--schemas: {line}"))
        for line in left_out_lines(foreign):
            self._troubles.warn_once(printable(f"--schemas: {line}"))
        if foreign.left_out:
            raise Failure(
                f"{count(len(foreign.left_out), 'version')} cannot be imported, so the records that name them cannot "
                "be decoded here. All others are copied; to promote without these versions, leave out --schemas"
            )
