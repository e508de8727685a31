"""Reads and checks the TOML files, without a cluster. A later file replaces the keys that it names."""

import sys
import tomllib
from collections.abc import Callable, Collection, Hashable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final, TypeVar

import click

from cli.access.acl_words import ADMIN, CLUSTER, Resource, new_acl, principal_of, rights, stored_acl
from cli.access.quota import parse_number, parse_rate
from cli.applying.places import Place, Problems, TomlFile, key_text
from cli.applying.settings import LEFT_ALONE
from cli.applying.wanted import (
    DEFAULT,
    DEFAULT_NAME,
    LIMITS,
    QUOTA_SECTIONS,
    RESOURCE_KEYS,
    Placed,
    Settings,
    Wanted,
    WantedAcl,
    WantedGroup,
    WantedQuota,
    WantedReference,
    WantedSubject,
    WantedTopic,
    WantedUser,
)
from cli.changes.configs import split_setting
from cli.schemas.schema_files import TYPES_BY_ENDING, read_text
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.setting_units import parse_setting
from kraft_log.core.access.saved_text import NotTextError, decode_text
from metadata import group_configs, topic_configs
from metadata.access.acl_filter import check_acl
from metadata.access.acls import Permission
from metadata.access.quota_changes import FIELDS, checked_changes, checked_entity
from metadata.bounds import MAX_PARTITIONS_PER_TOPIC, MAX_REPLICAS
from metadata.setting_hints import similar_name
from metadata.topic_names import check_name, check_not_internal
from schemas.model import NUMBER_MAX, SCHEMA_TYPES, Level
from schemas.subjects import subject_named

STDIN: Final = Path("-")
_TOP_KEYS: Final = ("cluster_id", "topics", "groups", "users", "quotas", "schemas", "registry")
_COUNTS_MAX: Final = {"partitions": MAX_PARTITIONS_PER_TOPIC, "replication_factor": MAX_REPLICAS}
_SETTINGS: Final = (*topic_configs.TOPIC_CONFIGS, *group_configs.GROUP_CONFIGS, *group_configs.STREAMS_CONFIGS)
_FIRST_KEYS: Final = frozenset(name.partition(".")[0] for name in _SETTINGS)
_KIND_NAMES: Final = {dict: "a table", list: "an array", str: "a text in quotes", bool: "true or false"}
_HINTS: Final = {
    "password": "files hold no passwords, so create the user with kraft user create",
    "queues": "a queue is a group, so write [groups.NAME]",
    "acls": "ACLs are the keys allow and deny of [users.NAME]",
    "quota": "write [quotas.users.NAME]",
}

Table = dict[str, Any]
T = TypeVar("T")


def read_files(paths: Sequence[Path]) -> Wanted:
    """Return what the files want together. Raise Failure with all their mistakes."""
    reader = _Reader()
    for path in paths:
        reader.read(TomlFile(path, _text_of(path)))
    reader.problems.check()
    reader.check_whole()
    reader.problems.check()
    return reader.wanted


def _text_of(path: Path) -> str:
    if path != STDIN:
        return read_text(path)
    try:
        return decode_text(sys.stdin.buffer.read())
    except NotTextError as error:
        raise Failure(f"stdin, {error}") from None


class _Reader:
    def __init__(self) -> None:
        self.wanted = Wanted()
        self.problems = Problems(ExitCode.USAGE)
        self._named: dict[Hashable, Place] = {}
        """Where the present file has named each thing that has several spellings."""

    def read(self, file: TomlFile) -> None:
        top = Place(file)
        try:
            document = tomllib.loads(file.text)
        except (ValueError, RecursionError) as error:
            self.problems.add(top, f"this is no valid TOML: {error}")
            return
        if not document:
            self.problems.add(top, "the file names nothing: kraft apply --export writes a first file")
        self._named.clear()
        entries = {"topics": self._topic, "groups": self._group, "users": self._user, "schemas": self._subject}
        for key, value, place in self._items(document, top, _TOP_KEYS):
            with self.problems.at(place):
                if key == "cluster_id":
                    self.wanted.cluster_id = Placed(_name(value), place)
                elif key == "registry":
                    for _, level, inner in self._items(value, place, ["compatibility"]):
                        self.wanted.default_level = Placed(_level(level), inner)
                elif key == "quotas":
                    self._quota_sections(value, place, QUOTA_SECTIONS, {})
                else:
                    for name, table, inner in self._items(value, place):
                        with self.problems.at(inner):
                            entries[key](_name(name), _of_kind(table, dict), inner)

    def check_whole(self) -> None:
        """Check what only all files together decide."""
        for subject in self.wanted.subjects.values():
            if subject.schema is None:
                if subject.level is None or subject.type or subject.references or subject.import_folders:
                    self.problems.add(subject.place, "the schema is missing: name its file, or give its text as schema")
            elif subject.type is None:
                source = subject.schema.value
                subject.type = TYPES_BY_ENDING.get(source.suffix.lower()) if isinstance(source, Path) else None
                if subject.type is None:
                    self.problems.add(subject.schema.place, 'add type = "avro", "json" or "protobuf"')

    def _items(
        self, table: object, place: Place, known: Collection[str] | None = None
    ) -> Iterator[tuple[str, Any, Place]]:
        """Yield each key of a table with its value and place. A key that is not `known` is a problem instead."""
        for key, value in _of_kind(table, dict).items():
            if known is None or key in known:
                yield key, value, place.at(key)
                continue
            meant = similar_name(key, known, similarity_min=0.7)
            hint = _HINTS.get(key) or (f"did you mean {meant}?" if meant else f"the keys here are {', '.join(known)}")
            self.problems.add(place.at(key), f"unknown key: {hint}{_quotes_hint(place, key, value)}")

    def _name_once(self, thing: Hashable, place: Place) -> None:
        if (first := self._named.setdefault(thing, place)) is not place:
            raise click.BadParameter(f"the file names this twice, first on line {first.file.line_of(first.keys)}")

    # -- topics and groups

    def _topic(self, name: str, table: Table, place: Place) -> None:
        check_name(name)
        check_not_internal(name, "apply a file to")
        topic = self.wanted.topics.setdefault(name, WantedTopic(place))
        for key in _COUNTS_MAX.keys() & table.keys():
            with self.problems.at(place.at(key)):
                setattr(topic, key, Placed(_count(table[key], _COUNTS_MAX[key]), place.at(key)))
        settings = {key: value for key, value in table.items() if key not in _COUNTS_MAX}
        topic.settings |= self._settings(settings, place, _find_topic_setting, topic_configs.validate)

    def _group(self, name: str, table: Table, place: Place) -> None:
        group = self.wanted.groups.setdefault(name, WantedGroup(place))
        group.settings |= self._settings(table, place, group_configs.find_config, group_configs.validate)

    def _settings(
        self, table: Table, owner: Place, find: Callable[[str], object], validate: Callable[[str, str], str]
    ) -> Settings:
        """Read settings, whose names may be dotted keys or stand in quotes."""
        settings: Settings = {}
        for keys, value in _leaves(table):
            name = ".".join(keys)
            place = owner.at(*keys)
            if keys[0] not in _FIRST_KEYS and (hint := _quotes_hint(owner, keys[0], table[keys[0]])):
                meant = similar_name(name, (*_SETTINGS, *_COUNTS_MAX), similarity_min=0.9)
                if keys[0] in ("config", "configs", "settings"):
                    hint = ": settings stand directly in the table of their topic or group"
                self.problems.add(place, f"unknown key: did you mean {meant}?" if meant else f"unknown key{hint}")
                continue
            with self.problems.at(place):
                find(name)
                self._name_once((owner.keys, name), place)
                if name in LEFT_ALONE:
                    raise click.BadParameter(f"files can't have this setting, because {LEFT_ALONE[name]}")
                text = None if value == DEFAULT else split_setting(parse_setting(f"{name}={_setting_text(value)}"))[1]
                settings[name] = Placed(None if text is None else validate(name, text), place)
        return settings

    # -- users and quotas

    def _user(self, name: str, table: Table, place: Place) -> None:
        principal = principal_of(name)
        _name(principal.removeprefix("User:"))
        self._name_once(("user", principal), place)
        user = self.wanted.users.setdefault(principal, WantedUser(place))
        is_literal = _of_kind(table.get("literal", False), bool)
        for key, entries, inner in self._items(table, place, ("allow", "deny", "literal")):
            if key == "literal":
                continue
            acls: list[WantedAcl] = []
            user.acls[Permission[key.upper()]] = acls
            with self.problems.at(inner):
                for index, entry in enumerate(_of_kind(entries, list)):
                    with self.problems.at(inner.at(index)):
                        acls += self._acls(
                            principal, entry, inner.at(index), denies=key == "deny", is_literal=is_literal
                        )

    def _acls(self, principal: str, entry: object, place: Place, *, denies: bool, is_literal: bool) -> list[WantedAcl]:
        """Read an entry of `allow` or `deny`, which has the arguments of `kraft acl grant`."""
        known = ("operations", *RESOURCE_KEYS, "cluster", "host", "literal")
        given = {key: value for key, value, _ in self._items(entry, place, known)}
        if given != entry:
            return []  # an unknown key has been reported, and explains what else is missing
        if "operations" not in given:
            raise click.BadParameter('operations is missing, as in { operations = "read", topics = ["orders"] }')
        has_exact_names = _of_kind(given.get("literal", False), bool)
        resources = [
            Resource.of(resource_type, name, is_literal=has_exact_names)
            for key, resource_type in RESOURCE_KEYS.items()
            for name in _names(given.get(key, []))
        ]
        if _of_kind(given.get("cluster", False), bool):
            resources.append(CLUSTER)
        operations = ",".join(_names(given["operations"]))
        if operations == ADMIN and not given.keys().isdisjoint((*RESOURCE_KEYS, "cluster")):
            raise click.BadParameter("admin covers everything, so it takes no resource")
        if not resources and operations != ADMIN:
            raise click.BadParameter(f"name a resource: {', '.join(RESOURCE_KEYS)} or cluster = true")
        host = _name(given.get("host", "*"))
        found = []
        for operation, resource in rights(operations, resources):
            acl = stored_acl(new_acl(principal, operation, resource, host=host, denies=denies))
            check_acl(acl)
            found.append(WantedAcl(acl, place, is_literal or has_exact_names))
        return found

    def _quota_sections(self, table: object, place: Place, known: Collection[str], outer: dict[str, str]) -> None:
        """Read tables such as `users.alice`. `outer` has the user to whom a table `clients` belongs."""
        for section, entries, section_place in self._items(table, place, known):
            with self.problems.at(section_place):
                for name, limits, inner in self._items(entries, section_place):
                    with self.problems.at(inner):
                        self._quota(outer | {QUOTA_SECTIONS[section]: _name(name)}, _of_kind(limits, dict), inner)

    def _quota(self, names: dict[str, str], table: Table, place: Place) -> None:
        if "clients" in table and names.keys() == {"user"}:
            self._quota_sections({"clients": table["clients"]}, place, ["clients"], names)
            table = {key: value for key, value in table.items() if key != "clients"}
            if not table:
                return  # the file names only quotas of this user's clients
        entity = checked_entity(
            (kind, None if names[field] == DEFAULT_NAME else names[field])
            for kind, field in FIELDS.items()
            if field in names
        )
        self._name_once(entity, place)
        quota = self.wanted.quotas.setdefault(entity, WantedQuota(place))
        for key, value, inner in self._items(table, place, (*LIMITS, "literal")):
            with self.problems.at(inner):
                if key == "literal":
                    quota.is_literal = _of_kind(value, bool)
                else:
                    parse = parse_rate if key in ("write", "read") else parse_number
                    quota.limits |= checked_changes(entity, {LIMITS[key]: parse(_setting_text(value))})

    # -- schemas

    def _subject(self, name: str, table: Table, place: Place) -> None:
        name = subject_named(name)
        self._name_once(("subject", name), place)
        subject = self.wanted.subjects.setdefault(name, WantedSubject(place))
        folder = place.file.path.parent
        if {"file", "schema"} <= table.keys():
            raise click.BadParameter("give either file or schema")
        known = ("file", "schema", "type", "references", "import_folders", "compatibility")
        for key, value, inner in self._items(table, place, known):
            with self.problems.at(inner):
                if key == "file":
                    read_text(folder / _name(value))
                    subject.schema = Placed(folder / value, inner)
                elif key == "schema":
                    subject.schema = Placed(_name(value), inner)
                elif key == "type":
                    subject.type = _choice(value, SCHEMA_TYPES)
                elif key == "references":
                    subject.references = list(map(_reference, _of_kind(value, list)))
                elif key == "import_folders":
                    subject.import_folders = [folder / text for text in _names(value)]
                else:
                    subject.level = Placed(_level(value), inner)


# -- single values, whose functions raise BadParameter ----------------------------------------------------------------


def _of_kind(value: object, kind: type[T]) -> T:
    if not isinstance(value, kind):
        raise click.BadParameter(f"expected {_KIND_NAMES[kind]}, not {str(value)[:60]!r}")
    return value


def _name(value: object) -> str:
    if not (text := _of_kind(value, str)).strip():
        raise click.BadParameter("a name or a value is empty, perhaps because a variable was not set")
    return text


def _names(value: object) -> list[str]:
    return [_name(item) for item in (value if isinstance(value, list) else [value])]


def _count(value: object, maximum: int) -> int:
    if type(value) is not int or not 1 <= value <= maximum:
        raise click.BadParameter(f"expected a whole number from 1 to {maximum}, not {value!r}")
    return value


def _choice(value: object, choices: Collection[str]) -> str:
    if (text := _of_kind(value, str).upper()) not in choices:
        raise click.BadParameter(f"expected one of {', '.join(choices)}, not {value!r}")
    return text


def _level(value: object) -> str | None:
    level = _choice(value, [*Level, DEFAULT.upper()])
    return None if level == DEFAULT.upper() else level


def _reference(value: object) -> WantedReference:
    table = _of_kind(value, dict)
    if table.keys() - {"version"} != {"name", "subject"}:
        raise click.BadParameter('a reference is { name = "NAME", subject = "SUBJECT" }, and may have a version')
    version = _count(table["version"], NUMBER_MAX) if "version" in table else None
    return WantedReference(_name(table["name"]), subject_named(_name(table["subject"])), version)


def _setting_text(value: object) -> str:
    """Return a value as it would be typed on the command line."""
    if isinstance(value, list):
        return ",".join(map(_setting_text, value))
    if not isinstance(value, str | int | float):
        raise click.BadParameter(f"expected a text, a number, true or false, not {str(value)[:60]!r}")
    return str(value).lower() if isinstance(value, bool) else str(value)


def _leaves(table: Table) -> Iterator[tuple[tuple[str, ...], object]]:
    """Yield the keys and the value of everything in nested tables. An empty table counts as a value."""
    for key, value in table.items():
        if isinstance(value, dict) and value:
            yield from (((key, *keys), leaf) for keys, leaf in _leaves(value))
        else:
            yield (key,), value


def _find_topic_setting(name: str) -> None:
    if "." not in name and name not in _SETTINGS and (meant := similar_name(name, _COUNTS_MAX, similarity_min=0.5)):
        raise click.BadParameter(f"unknown key: did you mean {meant}?")
    topic_configs.find_config(name)


def _quotes_hint(owner: Place, key: str, value: object) -> str:
    """Return advice for a table that may be the rest of a name with dots, as in `[topics.shop.orders]`."""
    if len(owner.keys) < 2 or not isinstance(value, dict):
        return ""
    *sections, name = owner.keys
    return f"; a name with dots needs quotes, as in [{'.'.join(map(str, sections))}.{key_text(f'{name}.{key}')}]"
