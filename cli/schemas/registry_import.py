"""Imports everything from another registry that the cluster can take, and reports what it has left out.

Records may carry the ids of versions that are left out. The cluster therefore never gives these ids to new schemas, so
that such a record finds no schema instead of a wrong schema (C1).
"""

from collections.abc import Iterator
from http import HTTPStatus
from typing import Final

from cli.client.http_client import HttpClient, RequestFailure
from cli.schemas.registry_copies import ForeignCopy, check_import
from schemas.copies import RegistryCopy, parts_of, single_versions
from schemas.errors import Code

_FAULTS_OF_A_SCHEMA: Final = (Code.INVALID_SCHEMA, Code.TOO_LARGE)


def importable_copy(client: HttpClient, foreign: ForeignCopy) -> RegistryCopy:
    """Return the copy without the versions that the cluster refuses, and add these to `foreign.left_out`.

    Raises RequestFailure if the cluster refuses the rest too, for example because an id means another schema here.
    """
    for part in parts_of(_without_left_out(foreign)):
        if _fault_in(client, part) is not None:
            # A refusal is about the first fault only, so each version of this part is checked alone.
            for version_key, single in single_versions(part):
                if version_key not in foreign.left_out and (fault := _fault_in(client, single)) is not None:
                    foreign.left_out[version_key] = fault
    copy = _without_left_out(foreign)
    imported_ids = {schema.schema_id for schema in copy.schemas}
    for version_key, reason in foreign.left_out.items():
        # The id of a left-out version can be in use here, because each context of the other registry counts its own
        # ids, and because this cluster may have given out the id before the import.
        if (schema_id := foreign.ids.get(version_key)) and (schema_id in imported_ids or _has_id(client, schema_id)):
            warning = f"Its id {schema_id} is in use here, so its records may be read with a wrong schema"
            foreign.left_out[version_key] = f"{reason.removesuffix('.')}. {warning}"
    return copy


def _has_id(client: HttpClient, schema_id: int) -> bool:
    try:
        client.api.get_schema_by_id(schema_id)
    except RequestFailure as failure:
        if failure.status not in (HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN):
            raise
        return failure.status == HTTPStatus.FORBIDDEN
    return True


def _fault_in(client: HttpClient, copy: RegistryCopy) -> str | None:
    try:
        check_import(client, copy)
    except RequestFailure as failure:
        if failure.error_code in _FAULTS_OF_A_SCHEMA or failure.status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
            return failure.message
        raise
    return None


def _without_left_out(foreign: ForeignCopy) -> RegistryCopy:
    """Return the copy without the left-out versions, and without all versions that refer to them.

    The referring versions are added to `foreign.left_out`. They can't be imported, because in this cluster the subject
    and version that they refer to may hold a different schema.
    """
    copy = foreign.copy
    left_out = foreign.left_out
    schemas = {schema.schema_id: schema for schema in copy.schemas}
    versions = copy.versions
    former_count = -1
    while len(left_out) != former_count:
        former_count = len(left_out)
        versions = [version for version in versions if (version.subject, version.version) not in left_out]
        for version in versions:
            for reference in schemas[version.schema_id].source.references:
                if (reference.subject, reference.version) in left_out:
                    reason = f"it refers to version {reference.version} of {reference.subject}"
                    left_out[version.subject, version.version] = reason
    kept_ids = {version.schema_id for version in versions}
    return RegistryCopy(
        schemas=[schema for schema in copy.schemas if schema.schema_id in kept_ids],
        versions=versions,
        settings=copy.settings,
        highest_id=copy.highest_id,
    )


def left_out_lines(foreign: ForeignCopy) -> Iterator[str]:
    for (subject, number), reason in sorted(foreign.left_out.items()):
        yield f"Version {number} of {subject} is left out: {reason.removesuffix('.')}."


def setting_lines(foreign: ForeignCopy) -> Iterator[str]:
    for subject, names in foreign.unapplied_settings.items():
        yield f"These settings of {subject or 'the registry'} are not imported: {', '.join(names)}."
