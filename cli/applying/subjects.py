"""Plans schemas and compatibility levels.

The levels change first, and each schema is checked at the level that its subject will have. A schema is registered
after those to which it refers.
"""

from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path

from cli.applying.plan import Drift, Planning, Right, Step
from cli.applying.wanted import DEFAULT, Wanted, WantedReference, WantedSubject
from cli.client.http_client import RequestFailure
from cli.schemas.registrations import Drafts, level_change, refuse, register_schema, set_level
from cli.schemas.schema_files import Body, body_of
from cli.terminal.failure import Failure
from kraft_log.api_types import RegisteredSchema, SchemaReference
from metadata.access.acls import CLUSTER_NAME, Operation, ResourceType
from schemas.errors import Code
from schemas.model import LATEST, Level, Mode
from schemas.subjects import topic_of


class _ReportedError(Exception):
    """A schema can't be checked, because one to which it refers has a problem, which has been reported."""


class SubjectPlanner:
    def __init__(self, planning: Planning, wanted: Wanted) -> None:
        self._planning = planning
        self._client = planning.client
        self._subjects = wanted.subjects
        self._default_level = wanted.default_level
        self._drafts = Drafts(self._client)
        self._steps: list[Step] = []
        self._versions: dict[str, int | None] = {}
        """The version that has each planned subject's schema: `LATEST` for a draft, and None after a problem."""
        self._bodies: dict[str, Body] = {}
        self._unfinished: list[str] = []
        """The subjects whose references are being planned."""
        self._registered: dict[str, int] = {}
        """The versions that the steps have registered so far."""

    def plan(self) -> list[Step]:
        if self._default_level is not None:
            with self._planning.problems.at(self._default_level.place):
                self._plan_default_level()
        for name, subject in self._subjects.items():
            if subject.level is not None:
                with self._planning.problems.at(subject.level.place):
                    self._plan_level(name, self._own_level(name), subject.level.value)
        for name, subject in self._subjects.items():
            if subject.schema is not None:
                with suppress(_ReportedError):
                    self._version_in_files(name)
        return self._steps

    # -- levels

    @cached_property
    def _future_default_level(self) -> str:
        if self._default_level is None:
            return self._client.api.get_global_config()["compatibilityLevel"]
        return self._default_level.value or Level.BACKWARD

    def _own_level(self, name: str) -> str | None:
        try:
            return self._client.api.get_subject_config(name).get("compatibilityLevel")
        except RequestFailure as failure:
            if failure.error_code != Code.NO_LEVEL:
                raise
            return None

    def _future_level(self, name: str) -> str:
        wanted = self._subjects[name].level if name in self._subjects else None
        return (self._own_level(name) if wanted is None else wanted.value) or self._future_default_level

    def _plan_default_level(self) -> None:
        self._plan_level(None, self._client.api.get_global_config()["compatibilityLevel"], self._future_default_level)

    def _plan_level(self, name: str | None, old: str | None, new: str | None) -> None:
        if old == new:
            return
        api = self._client.api
        mode = api.get_global_mode() if name is None else api.get_subject_mode(name, default_to_global=True)
        if mode["mode"] == Mode.READONLY:
            raise Failure("the mode is READONLY, so the level can't change: set the mode to READWRITE")
        if name is None:
            right = Right(Operation.ALTER_CONFIGS, ResourceType.CLUSTER, CLUSTER_NAME)
        else:
            right = Right(Operation.ALTER_CONFIGS, ResourceType.TOPIC, topic_of(name))
        owner = "the registry" if name is None else f"subject {name}"
        step = Step(
            action="set_compatibility",
            name=name or "",
            title=f"Change the compatibility of {owner}: {old or DEFAULT} -> {new or DEFAULT}",
            facts={"old": old, "new": new},
            needs=[right],
            changes=[level_change(name, new)],
            run=partial(set_level, self._client, name, new),
        )
        self._steps.append(step)

    # -- schemas

    def _is_in_files(self, name: str) -> bool:
        return name in self._subjects and self._subjects[name].schema is not None

    def _version_in_files(self, name: str) -> int:
        """Plan the schema that the files give to a subject, and return its version, or `LATEST` if it is new."""
        if name in self._unfinished:
            raise Failure(f"the references form a cycle: {' -> '.join([*self._unfinished, name])}")
        subject = self._subjects[name]
        assert subject.schema is not None, "the callers check it"
        if name not in self._versions:
            self._versions[name] = None
            self._unfinished.append(name)
            try:
                with self._planning.problems.at(subject.schema.place):
                    self._versions[name] = self._plan_schema(name, self._body(subject, subject.schema.value))
            finally:
                self._unfinished.pop()
        if (version := self._versions[name]) is None:
            raise _ReportedError
        return version

    def _body(self, subject: WantedSubject, source: Path | str) -> Body:
        references = list(map(self._reference, subject.references))
        if isinstance(source, str):
            return {"schema": source, "schemaType": subject.type, "references": references}
        folders = subject.import_folders
        return body_of(source, subject.type, references, folders, self._import, folders_option="import_folders")

    def _import(self, name: str, body: Body) -> int:
        """Return the version for a file that a .proto file imports. Its subject has the name of the import."""
        if self._is_in_files(name):
            return self._version_in_files(name)
        if self._bodies.setdefault(name, body) != body:
            raise Failure(f"another schema imports a different file as {name}")
        if (version := self._versions.get(name)) is None:
            version = self._versions[name] = self._plan_schema(name, body)
        return version

    def _reference(self, reference: WantedReference) -> SchemaReference:
        name, subject, version = reference
        if version is None and self._is_in_files(subject):
            version = self._version_in_files(subject)
        elif version is None:
            version = self._client.api.get_subject_version(subject, "latest")["version"]
        elif self._is_in_files(subject) and version == self._next_version(subject):
            is_draft = self._version_in_files(subject) == LATEST
            version = LATEST if is_draft else version
        return {"name": name, "subject": subject, "version": version}

    def _next_version(self, name: str) -> int:
        try:
            return max(self._client.api.list_subject_versions(name, deleted=True)) + 1
        except RequestFailure as failure:
            if failure.error_code != Code.SUBJECT_NOT_FOUND:
                raise
            return 1

    def _plan_schema(self, name: str, body: Body) -> int:
        if (found := self._drafts.find_version(name, body)) is not None:
            return self._existing_version(found)
        level = self._future_level(name)
        if problems := self._drafts.problems_of(name, body, level):
            refuse(self._client, name, problems, level)
        self._drafts.add(name, body)
        version = self._next_version(name)
        step = Step(
            action="register_schema",
            name=name,
            title=f"Register version {version} of subject {name}",
            lines=[f"The registry accepts it at the level {level}."],
            facts={"version": version, "compatibility": level, **body},
            needs=[Right(Operation.WRITE, ResourceType.TOPIC, topic_of(name))],
            run=partial(self._register, name, body),
        )
        self._steps.append(step)
        return LATEST

    def _existing_version(self, found: RegisteredSchema) -> int:
        """Return the version of a schema that its subject has, and report drift if that is not the latest."""
        name = found["subject"]
        latest = self._client.api.get_subject_version(name, "latest")
        # Versions can differ only in their metadata, which files do not have.
        if (latest["schema"], latest.get("references")) == (found["schema"], found.get("references")):
            return latest["version"]
        text = f"the files have its version {found['version']}, but its latest version is {latest['version']}"
        self._planning.drift.append(Drift("subject", name, text))
        return found["version"]

    def _register(self, name: str, body: Body) -> None:
        """Register a schema whose references to drafts name the versions that earlier steps have registered."""
        references: list[SchemaReference] = [
            used | {"version": self._registered[used["subject"]]} if used["version"] == LATEST else used
            for used in body["references"] or ()
        ]
        self._registered[name] = register_schema(self._client, name, body | {"references": references})["version"]
