"""Finds the version of a subject that has a client's schema, even if the client spells the schema differently.

Kafka Connect, for example, fetches a schema by its id, prints it with Java's libraries, and asks for the version of
that text. Such a text has another fingerprint, and fingerprints can't be changed, because ids and GUIDs depend on them
(C1). So if no fingerprint matches, the search compares normal forms. A normal form is computed when it is first needed
and is kept only in memory, so a later release may make it cover more spellings.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final

from msgspec import structs

from broker.schemas.jobs import Normalise
from broker.schemas.worker_process import WorkerProcess
from schemas.errors import Code, RegistryError
from schemas.metadata_rules import metadata_distance
from schemas.model import SchemaMetadata, SchemaReference, SchemaSource, StoredSchema, StoredVersion, fingerprint_of
from schemas.registry import Registry

SEARCHED_VERSIONS_MAX: Final = 1_000
"""How many of a subject's newest versions are compared by normal form. Older versions are found only by fingerprint.
There is a limit because a new coordinator must parse each compared version once."""
UNSTORED_DIGESTS_MAX: Final = 1_000
"""By how many the cached digests may outnumber the stored schemas before those of unregistered schemas are dropped."""


@dataclass(frozen=True, slots=True)
class AnalysedSchema:
    """A client's schema, after the worker has parsed it."""

    source: SchemaSource
    """The schema in the form in which the registry would store it."""
    digest: bytes
    """The digest of the schema's canonical form."""
    referenced: Sequence[bytes]
    """The fingerprint of each schema that this schema refers to."""

    @property
    def fingerprint(self) -> bytes:
        return fingerprint_of(self.source, self.digest, self.referenced)

    def with_metadata(self, metadata: SchemaMetadata | None) -> "AnalysedSchema":
        return AnalysedSchema(structs.replace(self.source, metadata=metadata), self.digest, self.referenced)

    def is_spelled_as(self, stored: StoredSchema) -> bool:
        """Whether this schema is the same as `stored`, apart from its metadata."""
        return self.with_metadata(stored.source.metadata).fingerprint == stored.fingerprint


class VersionSearch:
    """Searches a subject for the version with a given schema, and caches normal forms for that.

    Each coordinator has its own search. Call its methods on the node's loop.
    """

    def __init__(self, registry: Registry, worker: WorkerProcess) -> None:
        self._registry = registry
        self._worker = worker
        self._normal_digests: dict[bytes, bytes] = {}
        """The digest of each schema's normal form, by the schema's fingerprint."""
        self._claimed: set[bytes] = set()
        """The fingerprints of the stored schemas whose normal forms some search is waiting for."""

    async def find(
        self,
        subject: str,
        schema: AnalysedSchema,
        is_meant: Callable[[StoredVersion], bool] = lambda _: True,
        *,
        deleted: bool = False,
        has_empty_metadata: bool = False,
    ) -> StoredVersion | None:
        """Return the subject's version that matches the schema best, or None if no version matches.

        Only versions that pass `is_meant` count, and soft-deleted versions count only with `deleted`. A version with
        the schema's fingerprint always wins. Among versions with the same normal form, the search prefers a live
        version, then the closest metadata, then the same spelling, and then the newest version.
        """
        for version in self._registry.versions_of(subject, schema.fingerprint):
            if (deleted or not version.is_deleted) and is_meant(version):
                return version
        if not (candidates := self._candidates(subject, schema.source, deleted=deleted)):
            return None
        digests = self._normal_digests
        await self._normalise_all([stored for _, stored in candidates if stored.fingerprint not in digests])
        digest = await self._normal_digest(schema.source, schema.fingerprint)
        sent = SchemaMetadata() if has_empty_metadata else schema.source.metadata
        # The subject may have changed while the worker ran, so its versions are listed again.
        ranks = {
            version: (version.is_deleted, distance, not schema.is_spelled_as(stored), -version.version)
            for version, stored in self._candidates(subject, schema.source, deleted=deleted)
            if self._normal_digests.get(stored.fingerprint) == digest
            and (distance := metadata_distance(self._registry, version, sent)) is not None
            and is_meant(version)
        }
        return min(ranks, key=ranks.__getitem__, default=None)

    def _candidates(
        self, subject: str, source: SchemaSource, *, deleted: bool
    ) -> list[tuple[StoredVersion, StoredSchema]]:
        """Return the subject's newest versions that could match `source`, judged by schema type and references."""
        references = _used_references(source)
        # A class that is generated from Avro has the types of all references written out.
        takes_any_references = source.schema_type == "AVRO" and not references
        return [
            (version, stored)
            for version in islice(self._registry.newest_first(subject, deleted=deleted), SEARCHED_VERSIONS_MAX)
            if (stored := self._registry.schemas.get(version.schema_id)) is not None
            and stored.source.schema_type == source.schema_type
            and (takes_any_references or _used_references(stored.source) == references)
        ]

    async def _normalise_all(self, schemas: Sequence[StoredSchema]) -> None:
        """Compute the digest of the normal form for each of these schemas that has none in the cache.

        Many clients search the same subject at once when an application starts. In the first loop they divide the
        schemas between them, so that not every search has all schemas parsed. A search never waits for another search,
        whose user may have a long queue or may have left. So the second loop computes whatever is still missing.
        """
        for stored in schemas:
            if stored.fingerprint not in self._claimed:
                self._claimed.add(stored.fingerprint)
                try:
                    await self._normal_digest(stored.source, stored.fingerprint)
                finally:
                    self._claimed.remove(stored.fingerprint)
        for stored in schemas:
            await self._normal_digest(stored.source, stored.fingerprint)

    async def _normal_digest(self, source: SchemaSource, fingerprint: bytes) -> bytes:
        if (digest := self._normal_digests.get(fingerprint)) is not None:
            return digest
        try:
            digest = await self._worker.run(Normalise(self._registry.definition_of(source)))
        except RegistryError as error:
            if error.code is not Code.INVALID_SCHEMA:
                raise
            digest = fingerprint  # a version that can't be parsed matches no other, and must not block its subject
        if len(self._normal_digests) > len(self._registry.schemas) + UNSTORED_DIGESTS_MAX:
            self._normal_digests = {
                key: kept for key, kept in self._normal_digests.items() if self._registry.id_with(key) is not None
            }
        self._normal_digests[fingerprint] = digest
        return digest


def _used_references(source: SchemaSource) -> set[SchemaReference]:
    return set(filter(source.uses, source.references))
