"""`/config` and `/mode`: the compatibility level and the mode, for the whole registry and for single subjects.

This module also has the routes with which clients ask about the registry itself, such as its id and version.
"""

from collections.abc import AsyncIterator, Iterator
from enum import StrEnum
from typing import Final, TypeVar

from aiohttp import web
from msgspec import UNSET, field

from api.http.access.needs import ALTER_CONFIGS, ALTER_SUBJECT, DESCRIBE_SUBJECT, LOGIN
from api.http.access.rights import client_rights
from api.http.protocol.answers import Answer
from api.http.protocol.query import LenientQuery
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
    Consequence,
    ProposedRequest,
    clients_stop,
    protection_ends,
)
from api.http.routing.context import Context
from api.http.routing.declared_input import query_of
from api.http.schemas.bodies import CurrentLevel, CurrentMode, LevelUpdate, ModeUpdate, UpdatedLevel
from api.http.schemas.registry_requests import ask, audited_change, body_of, config_of, registry_route, subject_in
from broker.access.changes import old_fields
from broker.schemas import calls
from metadata.access.acls import CLUSTER_NAME
from schemas.errors import Code, RegistryError, shorten
from schemas.model import GLOBAL, Level, Mode, SubjectSettings
from schemas.registry import subject_not_found

API_VERSION: Final = "8.1.0"
"""The release of Confluent's registry that this API reports. Clients choose the features that they use by it."""

Choice = TypeVar("Choice", bound=StrEnum)


class SettingQuery(LenientQuery):
    default_to_global: bool = field(default=False, name="defaultToGlobal")
    """If the subject has no setting of its own, return the registry's global setting instead of an error."""


class ModeQuery(LenientQuery):
    force: bool = False
    """Allow the mode IMPORT even if schemas are registered already."""


class RegistryClusters(Answer, rename="kebab"):
    kafka_cluster: str
    schema_registry_cluster: str


class RegistryScope(Answer):
    clusters: RegistryClusters


class RegistryId(Answer):
    id: str
    scope: RegistryScope


class RegistryVersion(Answer, rename="camel"):
    version: str
    """The release of Confluent's registry whose API Kraft follows."""
    commit_id: str


def _subject(request: web.Request) -> str:
    return subject_in(request) if "subject" in request.match_info else GLOBAL


def _choice(kind: type[Choice], text: str | None, code: Code, name: str) -> Choice:
    try:
        return kind((text or "").upper())
    except ValueError:
        raise RegistryError(code, f"Invalid {name} {shorten(text or '')!r}: use one of {', '.join(kind)}") from None


async def _settings(request: web.Request) -> SubjectSettings:
    subject = _subject(request)
    own, in_force = await ask(request, calls.GetSubjectSettings(subject))
    return in_force if subject == GLOBAL or query_of(request, SettingQuery).default_to_global else own


def _current_level(settings: SubjectSettings) -> CurrentLevel:
    normalize = UNSET if settings.normalize is None else settings.normalize
    return CurrentLevel(compatibility_level=settings.level or UNSET, normalize=normalize)


@registry_route("GET", "/config", "getGlobalConfig", needs=LOGIN)
async def get_default_level(request: web.Request) -> CurrentLevel:
    """Show the default compatibility level."""
    return await _get_level(request)


@registry_route("GET", "/config/{subject}", "getSubjectConfig", needs=DESCRIBE_SUBJECT, query=SettingQuery)
async def get_subject_level(request: web.Request) -> CurrentLevel:
    """Show a subject's compatibility level."""
    return await _get_level(request)


async def _get_level(request: web.Request) -> CurrentLevel:
    settings = await _settings(request)
    if settings.level is None and settings.normalize is None:
        message = f"Subject {settings.subject!r} does not have subject-level compatibility configured"
        raise RegistryError(Code.NO_LEVEL, message)
    return _current_level(settings)


@registry_route("GET", "/mode", "getGlobalMode", needs=LOGIN)
async def get_default_mode(request: web.Request) -> CurrentMode:
    """Show the default mode of subjects."""
    return await _get_mode(request)


@registry_route("GET", "/mode/{subject}", "getSubjectMode", needs=DESCRIBE_SUBJECT, query=SettingQuery)
async def get_subject_mode(request: web.Request) -> CurrentMode:
    """Show the mode of a subject."""
    return await _get_mode(request)


async def _get_mode(request: web.Request) -> CurrentMode:
    settings = await _settings(request)
    if settings.mode is None:
        raise RegistryError(Code.NO_MODE, f"Subject {settings.subject!r} does not have subject-level mode configured")
    return CurrentMode(mode=settings.mode)


def _scope_of(proposed: ProposedRequest) -> str:
    subject = proposed.parameters.get("subject")
    return "each subject without a value of its own" if subject is None else f"subject {subject}"


async def _level_consequences(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    body = await proposed.body(LevelUpdate)
    for consequence in _of_level(proposed, body.compatibility or body.compatibility_level):
        yield consequence


async def _level_reset_consequences(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    _, default = await ask(proposed.request, calls.GetSubjectSettings(GLOBAL))
    for consequence in _of_level(proposed, default.level):
        yield consequence


def _of_level(proposed: ProposedRequest, level: str | None) -> Iterator[Consequence]:
    if (level or "").upper() == "NONE":
        sentence = f"Any schema can then be added to {_scope_of(proposed)}, even one that breaks its consumers."
        yield protection_ends(sentence, is_destructive=False)


@registry_route(
    "PUT",
    "/config",
    "updateGlobalConfig",
    needs=ALTER_CONFIGS,
    consequences=_level_consequences,
    body=LevelUpdate,
    example={"compatibility": "FULL"},
)
async def put_default_level(request: web.Request) -> UpdatedLevel:
    """Set the default compatibility level."""
    return await _put_level(request)


@registry_route(
    "PUT",
    "/config/{subject}",
    "updateSubjectConfig",
    needs=ALTER_SUBJECT,
    consequences=_level_consequences,
    body=LevelUpdate,
    example={"compatibility": "FULL"},
)
async def put_subject_level(request: web.Request) -> UpdatedLevel:
    """Set a subject's compatibility level."""
    return await _put_level(request)


async def _put_level(request: web.Request) -> UpdatedLevel:
    """Set the compatibility level, `normalize` or both, as the body names them, and answer with the new values."""
    subject = _subject(request)
    body = await config_of(request)
    updated = UpdatedLevel()
    if (text := body.compatibility or body.compatibility_level) or body.normalize is None:
        level = _choice(Level, text, Code.INVALID_LEVEL, "compatibility level")
        await _set_level(request, subject, level)
        updated.compatibility = level
    if body.normalize is not None:
        await _set_normalize(request, subject, normalize=body.normalize)
        updated.normalize = body.normalize
    return updated


async def _set_level(request: web.Request, subject: str, level: Level | None) -> None:
    with audited_change("set schema compatibility", subject=subject, compatibility=level and level.value) as logged:
        old = (await ask(request, calls.SetSubjectLevel(subject, level))).level
        logged.update(old_fields([("compatibility", old and old.value)], 1))


async def _set_mode(request: web.Request, subject: str, mode: Mode | None, *, force: bool = False) -> None:
    with audited_change("set schema mode", subject=subject, mode=mode and mode.value) as logged:
        old = (await ask(request, calls.SetSubjectMode(subject, mode, force))).mode
        logged.update(old_fields([("mode", old and old.value)], 1))


async def _set_normalize(request: web.Request, subject: str, *, normalize: bool | None) -> None:
    with audited_change("set schema normalization", subject=subject, normalize=normalize):
        await ask(request, calls.SetSubjectNormalize(subject, normalize))


async def _mode_consequences(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    for consequence in _of_mode(proposed, (await proposed.body(ModeUpdate)).mode):
        yield consequence


async def _mode_reset_consequences(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    _, default = await ask(proposed.request, calls.GetSubjectSettings(GLOBAL))
    for consequence in _of_mode(proposed, default.mode):
        yield consequence


def _of_mode(proposed: ProposedRequest, mode: str | None) -> Iterator[Consequence]:
    if (mode or "").upper() in ("READONLY", "IMPORT"):
        yield clients_stop(f"Producers can no longer add schemas to {_scope_of(proposed)}.", is_destructive=False)


@registry_route(
    "PUT",
    "/mode",
    "updateGlobalMode",
    needs=ALTER_CONFIGS,
    consequences=_mode_consequences,
    body=ModeUpdate,
    example={"mode": "READWRITE"},
)
async def put_default_mode(request: web.Request, query: ModeQuery) -> CurrentMode:
    """Set the default mode of subjects."""
    return await _put_mode(request, query)


@registry_route(
    "PUT",
    "/mode/{subject}",
    "updateSubjectMode",
    needs=ALTER_SUBJECT,
    consequences=_mode_consequences,
    body=ModeUpdate,
    example={"mode": "READWRITE"},
)
async def put_subject_mode(request: web.Request, query: ModeQuery) -> CurrentMode:
    """Set the mode of a subject.

    IMPORT also needs `ALTER_CONFIGS` on the cluster.
    """
    return await _put_mode(request, query)


async def _put_mode(request: web.Request, query: ModeQuery) -> CurrentMode:
    subject = _subject(request)
    body = await body_of(request, ModeUpdate)
    mode = _choice(Mode, body.mode, Code.INVALID_MODE, "mode")
    if mode is Mode.IMPORT:
        client_rights().require(ALTER_CONFIGS[0], CLUSTER_NAME)
    await _set_mode(request, subject, mode, force=query.force)
    return CurrentMode(mode=mode)


@registry_route("DELETE", "/config", "deleteGlobalConfig", needs=ALTER_CONFIGS, consequences=NO_CONSEQUENCES)
async def delete_default_level(request: web.Request) -> CurrentLevel:
    """Reset the default compatibility level to BACKWARD."""
    return await _delete_level(request)


@registry_route(
    "DELETE", "/config/{subject}", "deleteSubjectConfig", needs=ALTER_SUBJECT, consequences=_level_reset_consequences
)
async def delete_subject_level(request: web.Request) -> CurrentLevel:
    """Reset a subject's compatibility level to the default."""
    return await _delete_level(request)


async def _delete_level(request: web.Request) -> CurrentLevel:
    """Remove the compatibility level and `normalize`, and answer with the values that applied before."""
    subject = _subject(request)
    own, in_force = await ask(request, calls.GetSubjectSettings(subject))
    if own.level is not None:
        await _set_level(request, subject, None)
    if own.normalize is not None:
        await _set_normalize(request, subject, normalize=None)
    if own.level is None and own.normalize is None and subject != GLOBAL:
        raise subject_not_found(subject)
    return _current_level(in_force)


@registry_route("DELETE", "/mode", "deleteGlobalMode", needs=ALTER_CONFIGS, consequences=NO_CONSEQUENCES)
async def delete_default_mode(request: web.Request) -> CurrentMode:
    """Reset the default mode of subjects to READWRITE."""
    return await _delete_mode(request)


@registry_route(
    "DELETE", "/mode/{subject}", "deleteSubjectMode", needs=ALTER_SUBJECT, consequences=_mode_reset_consequences
)
async def delete_subject_mode(request: web.Request) -> CurrentMode:
    """Reset a subject's mode to the default."""
    return await _delete_mode(request)


async def _delete_mode(request: web.Request) -> CurrentMode:
    """Remove the mode of a subject or of the registry, and answer with the mode that applied before."""
    subject = _subject(request)
    own, in_force = await ask(request, calls.GetSubjectSettings(subject))
    if own.mode is not None:
        await _set_mode(request, subject, None)
    elif subject != GLOBAL:
        raise subject_not_found(subject)
    assert in_force.mode is not None
    return CurrentMode(mode=in_force.mode)


@registry_route("GET", "/contexts", "listSchemaContexts", needs=LOGIN)
async def list_contexts() -> list[str]:
    """List the contexts. Only the default context exists."""
    return ["."]


@registry_route("GET", "/associations/resources/{namespace}/{resource}", "listAssociations", needs=LOGIN)
async def list_associations() -> list[str]:
    """Return an empty list of associations, so that serializers use the topic's name."""
    return []


@registry_route("GET", "/v1/metadata/id", "getRegistryId", needs=LOGIN)
async def get_id(context: Context) -> RegistryId:
    """Show to which cluster the registry belongs."""
    cluster_id = context.node.cluster_id
    clusters = RegistryClusters(kafka_cluster=cluster_id, schema_registry_cluster="schema-registry")
    return RegistryId(id=cluster_id, scope=RegistryScope(clusters=clusters))


@registry_route("GET", "/v1/metadata/version", "getRegistryVersion", needs=LOGIN)
async def get_version() -> RegistryVersion:
    """Show which release of Confluent's API the registry follows."""
    return RegistryVersion(version=API_VERSION, commit_id="kraft")
