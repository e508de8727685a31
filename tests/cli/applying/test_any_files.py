"""Random files are applied to random clusters, in runs that are interrupted at random requests.

The expectation is a model of plain dictionaries, which `expected_after` derives from the manual's rules.
"""

import copy
import json
import os
import random
import re

import pytest

from cli.client.http_client import HttpClient

SEED = int(os.environ.get("KRAFT_TEST_SEED", "1"))
SETTINGS = {
    "topics": {
        "retention.ms": ["1d", "30d", -1],
        "cleanup.policy": ["compact", "delete"],
        "deletion.protection": [True, False],
        "segment.bytes": ["1MB", "64MiB"],
        "compression.type": ["gzip", "zstd"],
    },
    "groups": {
        "share.order": ["key", "none"],
        "share.record.lock.duration.ms": ["5s", "2m"],
        "errors.deadletterqueue.topic.name": ["dlq.a", "dlq.b"],
    },
    "quotas": {"write": ["1MB/s", 500], "read": ["2MB/s"], "request_time": [50, 0.5]},
}
PROTECTING = {"retention.ms", "cleanup.policy", "deletion.protection", "errors.deadletterqueue.topic.name"}
ACLS = [
    (permission, operation, kind, name)
    for permission in ("allow", "deny")
    for operation in ("read", "describe")
    for kind in ("topics", "groups")
    for name in ("a", "a*")
]
SCHEMAS = ['"int"', '"long"', '"float"', '"double"']
"""Each can read the records of those before it."""
NAMES = ["a", "b.c", "d", "e"]


def some(chance, items):
    return [item for item in items if chance.random() < 0.5]


def random_model(chance, present=None):
    """Return a cluster, or with `present` files that are possible for that cluster."""

    def settings(section):
        resets = ["default"] if present and section != "quotas" else []
        return {key: chance.choice(SETTINGS[section][key] + resets) for key in some(chance, SETTINGS[section])}

    def least(section, name, key):
        return (present or {}).get(section, {}).get(name, {}).get(key, 0)

    model = {section: {name: settings(section) for name in some(chance, NAMES)} for section in SETTINGS}
    for name, topic in model["topics"].items():
        topic["partitions"] = max(1, least("topics", name, "partitions") + chance.randrange(2))
    model["users"] = {name: set(some(chance, ACLS)) for name in some(chance, NAMES)}
    model["schemas"] = {
        name: {
            "schema": least("schemas", name, "schema") + chance.randrange(2),
            "level": chance.choice(["NONE", "BACKWARD"]),
        }
        for name in some(chance, NAMES)
    }
    return model


def expected_after(before, files, *, removes_denies):
    after = copy.deepcopy(before)
    for section in ("topics", "groups"):
        for name, wanted in files[section].items():
            kept = {key: value for key, value in before[section].get(name, {}).items() if key in PROTECTING}
            after[section][name] = {key: value for key, value in (kept | wanted).items() if value != "default"}
    for name, acls in files["users"].items():
        kept = {acl for acl in before["users"].get(name, ()) if acl[0] == "deny" and not removes_denies}
        after["users"][name] = acls | kept
        after["quotas"].pop(name, None)
    after["quotas"] |= files["quotas"]
    after["schemas"] |= files["schemas"]
    return {section: {name: value for name, value in named.items() if value} for section, named in after.items()}


def toml_of(model):
    lines = ["[topics]"]
    for section, header in (("topics", "topics"), ("groups", "groups"), ("quotas", "quotas.users")):
        for name, table in model[section].items():
            lines += [f'[{header}."{name}"]', *(f"{key} = {json.dumps(value)}" for key, value in table.items())]
    for name, acls in model["users"].items():
        lines.append(f'[users."{name}"]')
        for permission, operation, kind, resource in sorted(acls):
            lines += [f'[[users."{name}".{permission}]]', f'operations = "{operation}"', f'{kind} = ["{resource}"]']
    for name, subject in model["schemas"].items():
        lines += [f'[schemas."{name}"]', "type = 'avro'", f"schema = '{SCHEMAS[subject['schema']]}'"]
        lines.append(f"compatibility = '{subject['level']}'")
    return "\n".join(lines)


async def build(real, model):
    """Make the cluster with the other commands."""
    await real.do("acl enforce report")
    for name, topic in model["topics"].items():
        settings = "".join(f" -c {key}={value}" for key, value in topic.items() if key != "partitions")
        await real.do(f"topic create {name} -p {topic['partitions']}{settings}")
    for name, group in model["groups"].items():
        await real.do(*(f"group config {name} -c {key}={value}" for key, value in group.items()))
    for name, limits in model["quotas"].items():
        await real.do(*(f"quota set {name} --{key.replace('_', '-')} {value}" for key, value in limits.items()))
    for name, acls in model["users"].items():
        for permission, operation, kind, resource in sorted(acls):
            options = "--deny " * (permission == "deny") + "-g" * (kind == "groups")
            await real.do(f"acl grant {name} {operation} {options} {resource}")
    for name, subject in model["schemas"].items():
        await real.http("POST", f"/subjects/{name}/versions", {"schema": SCHEMAS[subject["schema"]]})
        await real.http("PUT", f"/config/{name}", {"compatibility": subject["level"]})


async def exported_model(real):
    export = json.loads((await real.kraft("apply --export --format json")).out)
    for topic in export.get("topics", {}).values():
        assert topic.pop("replication_factor") == 1
    return {
        "topics": export.get("topics", {}),
        "groups": export.get("groups", {}),
        "quotas": export.get("quotas", {}).get("users", {}),
        "users": {
            name: {
                (permission, operation, kind, resource)
                for permission, entries in user.items()
                for entry in entries
                for operation in entry["operations"]
                for kind in ("topics", "groups")
                for resource in entry.get(kind, ())
            }
            for name, user in export.get("users", {}).items()
        },
        "schemas": {
            name: {"schema": SCHEMAS.index(subject["schema"]), "level": subject["compatibility"]}
            for name, subject in export.get("schemas", {}).items()
            if "schema" in subject  # an interrupted run may have set only the level
        },
    }


def permissions(model):
    """Return the user, operation, kind and name of everything that the model's ACLs let through."""

    def matches(acls, permission, operations, kind, name):
        patterns = ("a", "a*") if name == "a" else ("a*",)
        return any((permission, operation, kind, pattern) in acls for operation in operations for pattern in patterns)

    return {
        (user, operation, kind, name)
        for user, acls in model["users"].items()
        for operation in ("read", "describe")
        for kind in ("topics", "groups")
        for name in ("a", "ab")
        if matches(acls, "allow", (operation, "read"), kind, name)
        and not matches(acls, "deny", [operation], kind, name)
    }


class Interrupter:
    """Counts the requests that change the cluster, and ends the command before or after one of them."""

    def __init__(self, monkeypatch, chance):
        self.changes_count = 0
        self.stops_at = None
        send = HttpClient.request

        def request(client, call, **options):
            is_check = b"validate_only" in bytes(call.body or b"") or re.search(
                r"^/compat|^/subjects/[^/]+$", call.target
            )
            if call.method != "GET" and not is_check:
                self.changes_count += 1
                if self.changes_count == self.stops_at:
                    if chance.random() < 0.5:
                        send(client, call, **options)
                    raise KeyboardInterrupt
            return send(client, call, **options)

        monkeypatch.setattr(HttpClient, "request", request)


@pytest.mark.long
@pytest.mark.parametrize("case", [pytest.param(0, marks=pytest.mark.ci), *range(1, 8)])
async def test_interrupted_runs_reach_the_files_and_touch_nothing_else(real, monkeypatch, case):
    chance = random.Random(SEED * 100 + case)
    before = random_model(chance)
    await build(real, before)
    files = random_model(chance, before)
    removes_denies = chance.random() < 0.5
    options = "--yes" + " --remove-denies" * removes_denies
    expected = expected_after(before, files, removes_denies=removes_denies)
    interrupter = Interrupter(monkeypatch, chance)
    for _ in range(3):
        interrupter.stops_at = interrupter.changes_count + chance.randint(1, 10)
        ended = await real.apply(toml_of(files), options)
        assert ended.code == (130 if interrupter.changes_count == interrupter.stops_at else 0), ended
        assert permissions(await exported_model(real)) <= permissions(before) | permissions(expected)
    interrupter.stops_at = None
    assert (await real.apply(toml_of(files), options)).code == 0
    assert await exported_model(real) == expected

    changes_count = interrupter.changes_count
    assert (await real.plan(toml_of(files), options))["steps"] == []
    assert (await real.apply(toml_of(files), options)).code == 0
    exported = (await real.kraft("apply --export")).out
    assert "Nothing to do" in (await real.apply(exported, "--remove-denies")).out
    assert interrupter.changes_count == changes_count
