"""How the `metadata` of schemas affects look-ups and registrations.

Metadata is part of a schema's identity, but serializers send only the schema's text. So a look-up without metadata also
finds a version that has metadata, and a new version inherits the metadata of the latest version. Confluent's registry
does the same.
"""

from typing import Final

from msgspec import structs

from schemas.model import SchemaMetadata, StoredVersion
from schemas.registry import Registry

VERSION_PROPERTY: Final = "confluent:version"
"""The metadata property in which Confluent's registry automatically stores the number of the version."""


def in_one_spelling(metadata: SchemaMetadata | None) -> SchemaMetadata | None:
    """Return the metadata with sorted lists and without empty parts, or None if all its parts are empty."""
    if metadata is None:
        return None
    spelled = SchemaMetadata(
        {path: tuple(sorted(tags)) for path, tags in (metadata.tags or {}).items()} or None,
        metadata.properties or None,
        tuple(sorted(metadata.sensitive or ())) or None,
    )
    return None if spelled == SchemaMetadata() else spelled


def inherited_metadata(registry: Registry, subject: str, number: int) -> SchemaMetadata | None:
    """Return the metadata for the new version `number` of a subject, if the client has sent no metadata.

    That is the metadata of the latest version. If it has `VERSION_PROPERTY`, that property is set to `number`.
    """
    metadata = _latest_metadata(registry, subject)
    if metadata is None or _version_property(metadata) is None:
        return metadata
    return structs.replace(metadata, properties={**(metadata.properties or {}), VERSION_PROPERTY: str(number)})


def metadata_distance(registry: Registry, version: StoredVersion, sent: SchemaMetadata | None) -> int | None:
    """Return how well a version matches the metadata that a client has sent: 0 is best, and None is no match.

    Equal metadata gives 0. `sent` is None if the client has sent no metadata, and then every version matches. A version
    with metadata then gets 1 if its metadata equals that of the subject's latest version, and otherwise 2. Empty
    metadata in `sent` matches only a version without metadata.
    """
    stored = registry.schema_of(version).source.metadata
    if _version_property(sent) not in (None, _version_property(stored) or str(version.version)):
        return None
    if _without_version(stored) == _without_version(sent):
        return 0
    if sent is not None:
        return None
    return 1 if _without_version(stored) == _without_version(_latest_metadata(registry, version.subject)) else 2


def _latest_metadata(registry: Registry, subject: str) -> SchemaMetadata | None:
    latest = next(registry.newest_first(subject), None)
    schema = None if latest is None else registry.schemas.get(latest.schema_id)
    return None if schema is None else in_one_spelling(schema.source.metadata)


def _version_property(metadata: SchemaMetadata | None) -> str | None:
    return None if metadata is None else (metadata.properties or {}).get(VERSION_PROPERTY)


def _without_version(metadata: SchemaMetadata | None) -> SchemaMetadata | None:
    if metadata is None:
        return None
    properties = {name: value for name, value in (metadata.properties or {}).items() if name != VERSION_PROPERTY}
    return in_one_spelling(structs.replace(metadata, properties=properties))
