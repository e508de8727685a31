"""Adds the registry's schemas to a checkpoint, and selects and checks the schemas that a restore imports.

A backup reads the schemas after the records, so that it has the schema of every record.
"""

from collections.abc import Collection
from http import HTTPStatus

from msgspec import Raw, msgpack
from msgspec.structs import replace

from archive.checkpoints import SCHEMAS, Checkpoint
from cli.client.http_client import HttpClient, RequestFailure
from cli.schemas.registry_copies import check_import, export_registry, read_highest_id, read_schemas_of
from cli.terminal.failure import ExitCode, Failure
from schemas.copies import RegistryCopy, with_subjects
from schemas.model import NUMBER_MAX, SKIPPED_IDS
from schemas.subjects import topic_of


def with_schemas(client: HttpClient, checkpoint: Checkpoint, *, is_whole: bool) -> Checkpoint:
    """Return the checkpoint with the cluster's whole registry, or without `is_whole` only its topics' subjects."""
    copy = export_registry(client) if is_whole else read_schemas_of(client, {topic.name for topic in checkpoint.topics})
    return _with_copy(checkpoint, copy)


def with_schemas_of(checkpoint: Checkpoint, topics: Collection[str]) -> Checkpoint:
    """Return the checkpoint with only the subjects of these topics, and the schemas that these subjects refer to."""
    return _with_copy(checkpoint, with_subjects(_copy_in(checkpoint), lambda subject: topic_of(subject) in topics))


def without_schemas(checkpoint: Checkpoint) -> Checkpoint:
    return _with_copy(checkpoint, RegistryCopy())


def with_only_highest_id(checkpoint: Checkpoint) -> Checkpoint:
    """Return the checkpoint without its schemas and other sections, except for the registry's highest schema id.

    That id is kept so that the cluster does not give new schemas the ids that the restored records use.
    """
    return _with_copy(replace(checkpoint, sections={}), RegistryCopy(highest_id=_copy_in(checkpoint).highest_id))


def _with_copy(checkpoint: Checkpoint, copy: RegistryCopy) -> Checkpoint:
    sections = {name: section for name, section in checkpoint.sections.items() if name != SCHEMAS}
    return replace(checkpoint, sections=sections | ({SCHEMAS: Raw(msgpack.encode(copy))} if copy.entries() else {}))


def _copy_in(checkpoint: Checkpoint) -> RegistryCopy:
    section = checkpoint.sections.get(SCHEMAS)
    return RegistryCopy() if section is None else msgpack.decode(section, type=RegistryCopy)


def schemas_to_restore(client: HttpClient, checkpoint: Checkpoint) -> RegistryCopy:
    """Return the checkpoint's schemas for the import. Raises Failure if the cluster would refuse them.

    The highest id is raised by `SKIPPED_IDS`, so that the registry does not give out ids that are already in use (C1).
    Clients may know newer ids than the checkpoint, and so may its records if it only repeats earlier schemas.
    """
    copy = _copy_in(checkpoint)
    if copy.highest_id is not None:
        if len(copy.entries()) == 1 and read_highest_id(client) >= copy.highest_id:
            # There is only a highest id, and the cluster has reached it. So records can return to their own cluster
            # without the right to import schemas.
            return RegistryCopy()
        copy.highest_id = min(copy.highest_id + SKIPPED_IDS, NUMBER_MAX)
    try:
        check_import(client, copy)
    except RequestFailure as failure:
        if failure.status not in (HTTPStatus.FORBIDDEN, HTTPStatus.UNPROCESSABLE_ENTITY):
            raise
        raise Failure(
            f"the backup's schemas cannot be restored, and nothing was changed: {failure.message}. "
            "--without-schemas restores the rest",
            ExitCode.DENIED if failure.status == HTTPStatus.FORBIDDEN else ExitCode.CONFLICT,
        ) from None
    return copy
