"""Describes a cluster as a file for `kraft apply`, such that applying the file changes nothing.

A file owns all settings of a topic or a group that it names, and all ACLs and quotas of a user. So a thing is left out
entirely if a part of it is hidden from the user who exports. No password, and no setting of a node, is exported.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import groupby
from typing import Any, TypeVar

from msgspec import structs

from archive.checkpoints import group_settings_of
from cli.access.acl_words import stored_acl
from cli.applying.acls import fits_in_file
from cli.applying.places import key_text
from cli.applying.quotas import limit_value, read_quotas
from cli.applying.settings import own_settings, with_unit
from cli.applying.topics import read_settings
from cli.applying.wanted import DEFAULT, DEFAULT_NAME, LIMITS, QUOTA_SECTIONS, RESOURCE_KEYS
from cli.backups.cluster_state import read_cluster_state
from cli.client.cluster_partitions import PAGE, list_topics
from cli.client.concurrent_requests import ask_each
from cli.client.http_client import HttpClient, RequestFailure
from cli.schemas.registry_copies import RegistryReader, export_registry
from cli.terminal.failure import ExitCode
from cli.terminal.partial_results import check_complete, unanswered_in
from cli.terminal.plain_text import printable
from cli.terminal.rendering import count, json_text
from metadata.access.acls import ANY_NAME, Acl, PatternType, Permission, ResourceType
from metadata.access.rule_flaws import acl_flaw, quota_flaw
from schemas.model import GLOBAL, SchemaReference

Table = dict[str, Any]
T = TypeVar("T")


class Export:
    def __init__(self, client: HttpClient, cluster_id: str, *, sees_all: bool) -> None:
        self._client = client
        self.remarks: list[str] = []
        """What the file lacks."""
        state = _unless_denied(lambda: read_cluster_state(client, is_whole=True))
        if not sees_all:
            self.remarks.append(f"The file has only what {client.user_text} may see.")
        quotas = _unless_denied(self._quotas)
        users = None if quotas is None else _unless_denied(self._users)
        if users is None:
            self.remarks.append("The file lacks the users, which need describe and describe-configs on the cluster.")
        sections = {
            "topics": self._topics(),
            "groups": self._groups(self._listed_groups() if state is None else group_settings_of(state)),
            "users": users,
            "quotas": quotas,
            **self._schemas(),
        }
        self.document: Table = {"cluster_id": cluster_id} | {key: value for key, value in sections.items() if value}

    def lines(self) -> Iterator[str]:
        """Yield the lines of the TOML file."""
        yield from (f"# {printable(remark)}" for remark in self.remarks)
        yield from _table_lines(self.document, ())

    def _topics(self) -> Table:
        listed = {row["topic_name"]: row for row in list_topics(self._client, internal=False)}
        settings = read_settings(self._client, listed)
        if hidden_count := len(listed.keys() - settings.keys()):
            self.remarks.append(f"The file lacks {count(hidden_count, 'topic')} whose settings are hidden.")
        # While a reassignment runs, a topic's replication factor counts old and new replicas.
        moving = self._client.api.list_all_partitions(limit=PAGE, state="reassigning")["data"]
        leaving = {row["topic_name"]: row.get("removing_replica_ids") for row in moving if row["partition_id"] == 0}
        return {
            name: {
                "partitions": topic["partitions_count"],
                "replication_factor": topic["replication_factor"] - len(leaving.get(name) or ()),
                **_settings(own_settings(settings[name])),
            }
            for name, topic in listed.items()
            if name in settings
        }

    def _listed_groups(self) -> list[str]:
        """Return the groups that exist. Only an administrator can also find those that have nothing but settings."""
        listed = self._client.api.list_consumer_groups()
        check_complete(unanswered_in(listed))
        return [row["consumer_group_id"] for row in listed["data"]]

    def _groups(self, names: Iterable[str]) -> Table:
        def read(name: str) -> Table:
            rows = _unless_denied(lambda: self._client.api.list_group_configs(name)["data"]) or ()
            return _settings(own_settings(row for row in rows if not row["is_declared"]))

        named = sorted(name for name in names if name.strip())
        return {name: table for name, table in zip(named, ask_each(self._client, read, named), strict=True) if table}

    def _users(self) -> Table:
        rows = self._client.api.list_acls()["data"]
        acls = [stored_acl(row) for row in rows if fits_in_file(row)]
        if unmatched_count := len(rows) - len(acls):
            self.remarks.append(f"The file lacks {count(unmatched_count, 'ACL')} that can never apply: kraft acl list")
        users: Table = {}
        acls.sort(key=lambda acl: (acl.entry.principal, -acl.entry.permission, acl.pattern, acl.entry))
        for _, same in groupby(
            acls, key=lambda acl: (acl.pattern, acl.entry.principal, acl.entry.host, acl.entry.permission)
        ):
            first, *others = same
            user = users.setdefault(first.entry.principal.removeprefix("User:"), {})
            entry = _acl_entry([first, *others])
            if acl_flaw(first) and "literal" not in entry:
                user["literal"] = True
            user.setdefault("allow" if first.entry.permission is Permission.ALLOW else "deny", []).append(entry)
        return users

    def _quotas(self) -> Table:
        quotas: Table = {}
        for entity, limits in read_quotas(self._client).items():
            names = structs.asdict(entity)
            table = quotas
            for section, field in QUOTA_SECTIONS.items():
                if names[field] is not None:
                    table = table.setdefault(section, {}).setdefault(names[field] or DEFAULT_NAME, {})
            table |= {word: limit_value(key, limits[key]) for word, key in LIMITS.items() if key in limits}
            if quota_flaw(entity):
                table["literal"] = True
        return quotas

    def _schemas(self) -> Table:
        """Return the sections with the latest version and the level of each subject, and the registry's level."""
        copy = _unless_denied(lambda: export_registry(self._client)) or RegistryReader(self._client).read(None)
        sources = {schema.schema_id: schema.source for schema in copy.schemas}
        live = sorted((version for version in copy.versions if not version.is_deleted), key=lambda it: it.version)
        # The copy also has the referenced versions of subjects that the user may not describe.
        visible = set(self._client.api.list_subjects())
        latest = {version.subject: version for version in live if version.subject in visible}

        def reference(used: SchemaReference) -> Table:
            is_in_file = used.subject in latest and latest[used.subject].version == used.version
            return {"name": used.name, "subject": used.subject} | ({} if is_in_file else {"version": used.version})

        levels = {own.subject: {"compatibility": own.level.value} for own in copy.settings if own.level}
        default = levels.pop(GLOBAL, None)
        subjects: Table = {name: {} for name in sorted(latest.keys() | levels.keys())}
        for name, table in subjects.items():
            table.update(levels.get(name, {}))
            if name in latest:
                source = sources[latest[name].schema_id]
                table["type"] = source.schema_type.lower()
                if source.references:
                    table["references"] = list(map(reference, source.references))
                table["schema"] = source.text
        return {"registry": default, "schemas": subjects}


def _unless_denied(read: Callable[[], T]) -> T | None:
    try:
        return read()
    except RequestFailure as failure:
        if failure.exit_code is not ExitCode.DENIED:
            raise
        return None


def _settings(own: Mapping[str, str]) -> Table:
    return {name: _setting_value(name, value) for name, value in own.items()}


def _setting_value(name: str, value: str) -> object:
    if value == DEFAULT:
        return [value]  # this is the name of a queue or a topic, and must not reset the setting
    text = with_unit(name, value)
    if text in ("true", "false"):
        return text == "true"
    is_number = re.fullmatch(r"0|-?[1-9][0-9]{0,17}", text) is not None
    return int(text) if is_number else text


def _acl_entry(acls: list[Acl]) -> Table:
    """Return the entry of `allow` or `deny` for ACLs that differ only in their operations."""
    pattern = acls[0].pattern
    host = acls[0].entry.host
    entry: Table = {"operations": [acl.entry.operation.name.lower().replace("_", "-") for acl in acls]}
    is_prefix = pattern.pattern_type is PatternType.PREFIXED
    if pattern.resource_type is ResourceType.CLUSTER:
        entry["cluster"] = True
    else:
        key = next(key for key, kind in RESOURCE_KEYS.items() if kind == pattern.resource_type.name)
        entry[key] = [pattern.name + "*" * is_prefix]
    if host != ANY_NAME:
        entry["host"] = host
    if not is_prefix and pattern.name != ANY_NAME and pattern.name.endswith("*"):
        entry["literal"] = True
    return entry


# -- TOML -------------------------------------------------------------------------------------------------------------


def _table_lines(table: Table, keys: tuple[str, ...]) -> Iterator[str]:
    values = {key: value for key, value in table.items() if not isinstance(value, dict)}
    if keys and values:
        yield ""
        yield f"[{'.'.join(map(key_text, keys))}]"
    # A key that has a value is one of Kraft's, so the dots of a setting need no quotes.
    yield from (f"{key} = {_value_text(value)}" for key, value in values.items())
    for key, inner in table.items():
        if key not in values:
            yield from _table_lines(inner, (*keys, key))


def _value_text(value: object) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{key} = {_value_text(inner)}" for key, inner in value.items()) + " }"
    if isinstance(value, list) and isinstance(value[0], dict):
        return "[\n" + "".join(f"  {_value_text(item)},\n" for item in value) + "]"
    if isinstance(value, str) and _fits_in_single_quotes(value):
        return f"'''\n{value}'''" if "\n" in value else f"'{value}'"
    return json_text(value)  # JSON's texts, numbers, flags and lists are also TOML


def _fits_in_single_quotes(text: str) -> bool:
    """Whether a text, such as a schema, would need escapes in double quotes, and needs none in single quotes."""
    quote = "'''" if "\n" in text else "'"
    is_plain = text.replace("\n", "").replace("\t", "").isprintable() and quote not in text and not text.endswith("'")
    return is_plain and ('"' in text or "\n" in text)
