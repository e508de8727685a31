"""The registry's coordinator, which answers the calls of all nodes.

It has its worker process parse and compare schemas, and writes the changes that `schemas.decisions` decides.
Invariants:
- The coordinator decides one change at a time, and only when all earlier changes are committed. So two registrations
  are checked one after the other (C2).
- A client gets a schema's id only after that schema is committed (C1).
"""

import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Any, Final, Protocol
from uuid import UUID

from msgspec import structs

from broker.calls.messages import Answer, BrokerCall
from broker.errors import OutcomeUnknownError
from broker.schemas import calls
from broker.schemas.answers import ANSWERS
from broker.schemas.calls import ExportedPart, Registered
from broker.schemas.fair_lock import FairLock, current_owner, working_for
from broker.schemas.jobs import Analyse, Compare
from broker.schemas.version_search import AnalysedSchema, VersionSearch
from broker.schemas.worker_process import WorkerProcess
from schemas import decisions
from schemas.copies import ENTRIES_MAX, PART_BYTES, RegistryCopy, import_copy, in_order_of_use, part_with
from schemas.errors import Code, RegistryError, invalid_schema
from schemas.metadata_rules import inherited_metadata
from schemas.model import (
    LATEST,
    Change,
    Definition,
    Entry,
    Level,
    Mode,
    Removal,
    SchemaReference,
    SchemaSource,
    StoredSchema,
    StoredVersion,
    SubjectSettings,
)
from schemas.registry import Registry, definition_of, size_of
from schemas.subjects import subject_named
from wire.errors import ErrorCode, RefusedError

COMPARED_AT_ONCE: Final = 100
COMPARED_BYTES: Final = 1024 * 1024
PROBLEMS_MAX: Final = 20
EXPORTS_KEPT: Final = 4
"""How many unfinished exports the coordinator keeps. A further export ends the oldest."""

Find = Callable[[SchemaReference], StoredSchema]


class RegistryLog(Protocol):
    """The log in which the coordinator stores the registry. Its methods raise RefusedError or OutcomeUnknownError."""

    @property
    def registry(self) -> Registry:
        """The registry's state, which has only committed changes."""

    async def settle(self) -> None:
        """Wait until all earlier writes are committed and applied to `registry`."""

    async def write(self, changes: Sequence[Change]) -> None:
        """Append the changes, and wait until they are committed and applied to `registry`."""

    def drop(self, bug: Exception) -> None:
        """Give this coordinator up, so that a new one loads the log."""


class RegistryCoordinator:
    """Answers the registry's calls during one leader epoch of the registry's log."""

    def __init__(self, log: RegistryLog, worker: WorkerProcess, *, now_ms: Callable[[], int]) -> None:
        self._log = log
        self._registry = log.registry
        self._worker = worker
        self._search = VersionSearch(log.registry, worker)
        self._now_ms = now_ms
        # A change also waits for the disks and for other users' jobs, so a slow change is not the fault of its user.
        self._fair_lock = FairLock(limits_costly=False)
        self._exports: dict[str, list[Entry]] = {}

    async def answer(self, call: BrokerCall[Answer]) -> Answer:
        """Handle a call and return its answer. Raises RegistryError, RefusedError or OutcomeUnknownError."""
        read = ANSWERS.get(type(call))
        answer: Answer = await METHODS[type(call)](self, call) if read is None else read(self._registry, call)
        return answer

    @asynccontextmanager
    async def _changing(self) -> AsyncIterator[None]:
        """Hold the exclusive right to change the registry, after all earlier writes have taken effect (C2).

        A bug during a change drops this coordinator with its lock (L11).
        """
        try:
            await self._fair_lock.acquire()
            try:
                await self._log.settle()  # an earlier write may have outlived its request
                with working_for(current_owner()._replace(is_urgent=True)):  # all other changes wait for this one
                    yield
            finally:
                self._fair_lock.release()
        except (RegistryError, RefusedError, OutcomeUnknownError):
            raise
        except Exception as bug:  # noqa: BLE001 - it is reported by `drop`
            self._log.drop(bug)
            self._fair_lock.refuse_waiting()
            reason = "a bug has interrupted the change: `kraft status` names the node whose log has it"
            # The node would retry the codes of a moving coordinator by itself, and reload the registry each time.
            raise OutcomeUnknownError(ErrorCode.UNKNOWN_SERVER_ERROR, reason) from None

    # ---- schemas

    async def _analyse(self, source: SchemaSource, find: Find) -> AnalysedSchema:
        """Check a schema and have the worker parse it. `find` returns the stored schema for each reference."""
        decisions.check_source(source)
        referenced = [find(reference).fingerprint for reference in source.references]
        analysis = await self._worker.run(Analyse(definition_of(source, lambda reference: find(reference).source)))
        if not source.descriptor:
            source = structs.replace(source, text=analysis.text, descriptor=analysis.descriptor)
            decisions.check_source(source)
        return AnalysedSchema(source, analysis.digest, referenced)

    def _analyse_given(self, source: SchemaSource) -> Awaitable[AnalysedSchema]:
        return self._analyse(decisions.with_fixed_references(self._registry, source), self._registry.referenced)

    def _registered(self, version: StoredVersion, *, is_new: bool = False) -> Registered:
        return Registered(version, self._registry.schema_of(version), is_new)

    async def _problems(self, definition: Definition, others: Sequence[StoredVersion], level: Level) -> list[str]:
        """Return the reasons why the schema is incompatible with the versions `others`, up to `PROBLEMS_MAX`.

        Raises RegistryError if the schema itself may not be registered. The worker checks that even without `others`.
        """
        registry = self._registry
        problems = list[str]()
        start = 0
        while True:
            some = []
            size_bytes = 0
            for version in others[start : start + COMPARED_AT_ONCE]:
                if size_bytes < COMPARED_BYTES:
                    some.append(registry.definition_of(registry.schema_of(version).source))
                    size_bytes += some[-1].size_bytes
            for found in await self._worker.run(Compare(definition, some, level)):
                problems += [f"version {others[start].version}, {problem}" for problem in found]
                start += 1
            if start == len(others) or len(problems) >= PROBLEMS_MAX:
                return problems[:PROBLEMS_MAX]

    async def look_up(self, call: calls.LookUpSchema) -> Registered:
        self._registry.check_subject(call.subject, deleted=call.deleted)
        schema = await self._analyse_given(call.source)
        if (version := await self._search.find(call.subject, schema, deleted=call.deleted)) is None:
            raise RegistryError(Code.SCHEMA_NOT_FOUND, f"Schema not found: no version of {call.subject!r} is this one")
        return self._registered(version)

    async def check(self, call: calls.CheckSchema) -> list[str]:
        registry = self._registry
        subject = call.subject
        if call.drafts:
            definition = decisions.definition_with_drafts(registry, call.source, call.drafts)
        else:
            schema = await self._analyse_given(call.source)
            if call.version is None:
                registration = calls.RegisterSchema(subject, call.source, has_empty_metadata=call.has_empty_metadata)
                if await self._repeated(registration, schema) is not None:
                    return []
                decisions.check_references_are_live(registry, schema.source.references)
            definition = registry.definition_of(schema.source)
        level = call.level or registry.level(subject)
        if call.version is None:
            others = decisions.versions_to_check(registry, subject, level)
        elif call.version == LATEST and not registry.has_subject(subject):
            others = []
        else:
            others = [registry.version(subject, call.version)]
        return await self._problems(definition, [] if level is Level.NONE else others, level)

    async def register(self, call: calls.RegisterSchema) -> Registered:
        registry = self._registry
        subject = call.subject
        schema = None
        # Producers register their schema again at each start. Such a call changes nothing, so it need not wait for
        # other changes.
        if registry.has_subject(subject):
            schema = await self._analyse_given(call.source)
            if (known := await self._repeated(call, schema)) is not None:
                return known
        async with self._changing():
            # Other changes may have run while this call waited. So its references are resolved again, and the search
            # for an existing version is repeated.
            if schema is None or call.source.references:
                schema = await self._analyse_given(call.source)
            if (known := await self._repeated(call, schema)) is not None:
                return known
            if call.schema_id is not None:
                return await self._register_with_id(call, call.schema_id, schema.source, schema.fingerprint)
            number = decisions.next_version(registry, subject)
            if schema.source.metadata is None and not call.has_empty_metadata:
                schema = schema.with_metadata(inherited_metadata(registry, subject, number))
                decisions.check_source(schema.source)
            entries = decisions.register(registry, subject, schema.source, schema.fingerprint, self._now_ms())
            if call.version not in (None, number):
                raise invalid_schema(f"the next version of the subject is {number}, not {call.version}")
            level = registry.level(subject)
            others = decisions.versions_to_check(registry, subject, level)
            if problems := await self._problems(registry.definition_of(schema.source), others, level):
                raise RegistryError(
                    Code.INCOMPATIBLE,
                    f"Schema being registered is incompatible with an earlier schema for subject {subject!r}, whose "
                    f"level is {level}: {'; '.join(problems)}",
                )
            await self._log.write(entries)
            return self._registered(registry.version(subject, number), is_new=True)

    async def _repeated(self, call: calls.RegisterSchema, schema: AnalysedSchema) -> Registered | None:
        """Return the subject's existing version that this registration only repeats, or None if there is none."""
        if call.guid is not None:
            return None
        if call.schema_id is not None:  # an id names exactly one schema (C1)
            for exact in self._registry.versions_of(call.subject, schema.fingerprint):
                if not exact.is_deleted and call.version in (None, exact.version) and call.schema_id == exact.schema_id:
                    return self._registered(exact)
            return None
        # The records of a client that sends a Protobuf descriptor name their message by its index, and that index also
        # counts the entry messages of maps. The normal form does not keep the positions of those messages, so a
        # descriptor with another spelling must become a version of its own.
        is_descriptor = call.source.schema_type == "PROTOBUF" and schema.source.text != call.source.text

        def is_meant(version: StoredVersion) -> bool:
            return call.version in (None, version.version) and (
                not is_descriptor or schema.is_spelled_as(self._registry.schema_of(version))
            )

        version = await self._search.find(call.subject, schema, is_meant, has_empty_metadata=call.has_empty_metadata)
        return None if version is None else self._registered(version)

    async def _register_with_id(
        self, call: calls.RegisterSchema, schema_id: int, source: SchemaSource, fingerprint: bytes
    ) -> Registered:
        """Register a schema under the id that the client has chosen, without a check of its compatibility."""
        registry = self._registry
        subject = call.subject
        if registry.mode(subject) is not Mode.IMPORT:
            raise RegistryError(Code.NOT_PERMITTED, f"subject {subject!r} is not in the mode IMPORT: leave out the id")
        same = (
            stored.version for stored in registry.versions_of(subject, fingerprint) if stored.schema_id == schema_id
        )
        number = call.version or next(same, None) or decisions.next_version(registry, subject)
        guid = None if call.guid is None else UUID(call.guid)
        schema = StoredSchema(schema_id=schema_id, guid=guid, fingerprint=fingerprint, source=source)
        version = StoredVersion(subject=subject, version=number, schema_id=schema_id, created_ms=self._now_ms())
        entries = import_copy(registry, RegistryCopy(schemas=[schema], versions=[version]))
        if (own := registry.version_at(subject, number)) is not None and own.is_deleted:
            entries.append(structs.replace(own, is_deleted=False))
        await self._log.write(entries)
        return self._registered(registry.version(subject, number), is_new=bool(entries))

    async def delete(self, call: calls.DeleteVersions) -> list[int]:
        async with self._changing():
            changes = decisions.delete(self._registry, call.subject, call.version, permanent=call.permanent)
            await self._log.write(changes)
        entries = (change.entry if isinstance(change, Removal) else change for change in changes)
        return sorted(entry.version for entry in entries if isinstance(entry, StoredVersion))

    # ---- settings

    async def set_level(self, call: calls.SetSubjectLevel) -> SubjectSettings:
        async with self._changing():
            former = decisions.own_settings(self._registry, call.subject)
            await self._log.write(decisions.set_level(self._registry, call.subject, call.level))
        return former

    async def set_normalize(self, call: calls.SetSubjectNormalize) -> None:
        async with self._changing():
            await self._log.write(decisions.set_normalize(self._registry, call.subject, normalize=call.normalize))

    async def set_mode(self, call: calls.SetSubjectMode) -> SubjectSettings:
        async with self._changing():
            former = decisions.own_settings(self._registry, call.subject)
            await self._log.write(decisions.set_mode(self._registry, call.subject, call.mode, force=call.force))
        return former

    # ---- copies

    async def export(self, call: calls.ExportRegistry) -> ExportedPart:
        """Return one page of a copy of the registry. A page is named by the export's random name and a position."""
        name, _, position = (call.page or f"{secrets.token_hex(8)}-0").partition("-")
        if call.page is None:
            self._exports[name] = self._registry.entries()
            if len(self._exports) > EXPORTS_KEPT:
                del self._exports[next(iter(self._exports))]
        if name not in self._exports or not position.isdecimal() or len(position) > 10:
            raise RefusedError(ErrorCode.RESOURCE_NOT_FOUND, "the export has ended: begin again without a page")
        entries = self._exports[name]
        start = int(position)
        end = start
        size_bytes = 0
        while end < min(len(entries), start + ENTRIES_MAX) and size_bytes < PART_BYTES:
            size_bytes += size_of(entries[end])
            end += 1
        if end >= len(entries):
            del self._exports[name]
        return ExportedPart(part_with(entries[start:end]), f"{name}-{end}" if end < len(entries) else None)

    async def import_part(self, call: calls.ImportRegistry) -> int:
        part = call.part
        for subject in [stored.subject for stored in part.versions] + [
            setting.subject for setting in part.settings if setting.subject
        ]:
            if subject_named(subject) != subject:
                raise RegistryError(Code.INVALID_SUBJECT, f"the subject {subject!r} names a context: leave that out")
        ids = {(version.subject, version.version): version.schema_id for version in part.versions}
        analysed: dict[int, StoredSchema] = {}

        def find(reference: SchemaReference) -> StoredSchema:
            own = analysed.get(ids.get((reference.subject, reference.version), 0))
            return own or self._registry.referenced(reference)

        async with self._changing():
            for schema in in_order_of_use(part):
                try:
                    parsed = await self._analyse(schema.source, find)
                except RegistryError as error:
                    raise RegistryError(error.code, f"schema {schema.schema_id}: {error.message}") from None
                analysed[schema.schema_id] = structs.replace(
                    schema, source=parsed.source, fingerprint=parsed.fingerprint
                )
            entries = import_copy(self._registry, structs.replace(part, schemas=list(analysed.values())))
            versions = (entry for entry in entries if isinstance(entry, StoredVersion))
            added = sum(self._registry.version_at(stored.subject, stored.version) is None for stored in versions)
            if not call.validate_only:
                await self._log.write(entries)
        return added


METHODS: Final[dict[type, Callable[[RegistryCoordinator, Any], Awaitable[Any]]]] = {
    calls.LookUpSchema: RegistryCoordinator.look_up,
    calls.CheckSchema: RegistryCoordinator.check,
    calls.RegisterSchema: RegistryCoordinator.register,
    calls.DeleteVersions: RegistryCoordinator.delete,
    calls.SetSubjectLevel: RegistryCoordinator.set_level,
    calls.SetSubjectNormalize: RegistryCoordinator.set_normalize,
    calls.SetSubjectMode: RegistryCoordinator.set_mode,
    calls.ExportRegistry: RegistryCoordinator.export,
    calls.ImportRegistry: RegistryCoordinator.import_part,
}


class NoLog:
    """Stands in for the registry's log until the cluster creates it. Its registry is empty, and never gets a change."""

    def __init__(self) -> None:
        self.registry = Registry()

    async def settle(self) -> None:
        pass

    async def write(self, changes: Sequence[Change]) -> None:
        assert not changes, "an empty registry has nothing to delete"

    def drop(self, bug: Exception) -> None:
        raise bug  # there is nothing to load, so the bug ends only its request
