"""No change that a script may make without -y deletes an unfinished job or a waiting dead letter (Q12).

The changes are drawn from all settings of topics, groups and the cluster, and from the deletions and seeks of queues.
"""

from collections import Counter
from itertools import cycle, islice
from random import Random

import pytest

from metadata.broker_settings import DYNAMIC_SETTINGS
from metadata.group_configs import GROUP_CONFIGS
from metadata.topic_configs import TOPIC_CONFIGS, ConfigType
from tests.simulation.queues.sites import scenario

C = "/v3/clusters/-"
SMALL_SEGMENTS = {"segment.bytes": "14"}
TOPICS = {
    "default": SMALL_SEGMENTS,
    "compacted": {"cleanup.policy": "compact"},
    "sized": {"retention.bytes": "1"},
    "aged": SMALL_SEGMENTS | {"retention.ms": "86400000"},
    "unread": SMALL_SEGMENTS | {"retention.jobs": "true"},
    "shared": SMALL_SEGMENTS | {"retention.queue": "{name}-owner"},
}
"""Each of these topics keeps its jobs for as long as nothing is changed."""
TEXTS = {
    "retention.queue": ["{name}-fast"],
    "errors.deadletterqueue.topic.name": ["", "dlq.other"],
    "share.auto.offset.reset": ["latest"],
    "share.rate.limit": ["1/h"],
}
"""Values of the settings that take any text."""
ROUNDS_COUNT = 40
JOB = {"key": {"type": "STRING", "data": "key"}, "value": {"type": "STRING", "data": "job"}}


def values_of(config):
    if config.name.startswith("max.connection"):
        return ["1000"]  # the test needs its own connections
    if config.type is ConfigType.BOOLEAN:
        return ["true", "false"]
    if config.type in (ConfigType.STRING, ConfigType.LIST):
        return [*config.choices, *TEXTS.get(config.name, [""])]
    return sorted({str(max(config.minimum, min(number, config.maximum))) for number in (-1, 1, 1000)})


def deck(random, path, configs):
    """Return an endless round of changes, which has each value and the deletion of each setting."""
    rows = [{"name": config.name, "value": value} for config in configs for value in values_of(config)]
    rows += [{"name": config.name, "operation": "DELETE"} for config in configs]
    random.shuffle(rows)
    changes = cycle([("POST", path, {"data": [row]}) for row in rows])
    return changes, -(-len(rows) // ROUNDS_COUNT)


def queue_changes(random):
    targets = [{"to": "latest"}, {"offset": 4}, {"shift": 2}, {"timestamp": 2**41}, {"offset": 4, "is_replay": True}]
    places = [{}, {"topics": ["{name}"]}, {"partitions": [{"topic_name": "{name}", "partition_id": 0}]}]
    bodies = [target | place for target in targets for place in places]
    bodies.append({"offsets": [{"topic_name": "{name}", "partition_id": 0, "offset": 5}]})
    changes = []
    for group in ("/share-groups/{name}", "/consumer-groups/{name}", "/share-groups/{name}-owner"):
        changes += [("DELETE", group, None), *(("POST", f"{group}/offsets:reset", body) for body in bodies)]
    random.shuffle(changes)
    return cycle(changes), -(-len(changes) // ROUNDS_COUNT)


def named(value, name):
    if isinstance(value, dict):
        return {key: named(item, name) for key, item in value.items()}
    if isinstance(value, list):
        return [named(item, name) for item in value]
    return value.replace("{name}", name) if isinstance(value, str) else value


async def make_work(site, name, kind, *, has_copies):
    """Make five jobs with the same key, of which two die. Return the offsets that are needed, by topic."""
    rows = [{"name": key, "value": value} for key, value in named(TOPICS[kind], name).items()]
    await site.must("POST", "/topics", {"topic_name": name, "partitions_count": 1, "configs": rows})
    configs = {"errors.deadletterqueue.copy.record.enable": str(has_copies).lower()}
    queues = {"unread": [], "shared": [name, f"{name}-owner"]}.get(kind, [name])
    for queue in queues:
        await site.must("PUT", f"/share-groups/{queue}", {"topics": [name], "configs": configs})
    for _ in range(5):
        await site.must("POST", f"/topics/{name}/partitions/0/records", JOB)
    if not queues:
        return {name: set(range(5))}
    await site.must("POST", f"/share-groups/{name}-fast/offsets:reset", {"topics": [name], "to": "latest"})
    await site.must("PUT", f"/topics/dlq.{name}/configs/segment.bytes", {"value": "14"})
    for _ in range(2):
        wanted = {"topics": [name], "max_records": 1, "timeout": 3_000}
        (job,) = (await site.must("POST", f"/share-groups/{name}/records:acquire", wanted))["records"]
        await site.must("POST", f"/share-groups/{name}/records:acknowledge", {"reject": [job["receipt"]]})
    await site.wait(1)
    return {name: set(range(2 if has_copies else 0, 5)), f"dlq.{name}": {0, 1}}


async def has_records(site, topic, offsets):
    missing = set(offsets)
    while missing:
        _, page = await site.world.ask("GET", f"/topics/{topic}/partitions/0/records?offset={min(missing)}", None)
        found = {record["offset"] for record in page.get("records", ())}
        if min(missing) not in found:
            return False
        missing -= found
    return True


async def change_as_a_script(site, kind):
    random = Random(kind)
    decks = [
        deck(random, "/topics/{name}/configs:alter", TOPIC_CONFIGS.values()),
        deck(random, "/topics/dlq.{name}/configs:alter", TOPIC_CONFIGS.values()),
        deck(random, "/groups/{name}/configs:alter", GROUP_CONFIGS.values()),
        deck(random, "/broker-configs:alter", [setting.config for setting in DYNAMIC_SETTINGS.values()]),
        queue_changes(random),
    ]
    outcomes = Counter()
    losses = []
    for number in range(ROUNDS_COUNT):
        name = f"{kind}{number}"
        needed = await make_work(site, name, kind, has_copies=random.random() < 0.7)
        drawn = [change for changes, count in decks for change in islice(changes, count)]
        made = []
        for method, path, body in (named(list(change), name) for change in random.sample(drawn, len(drawn))):
            change = {"method": method, "path": C + path, "body": body or {}}
            found = (await site.must("POST", "/changes:preview", {"changes": [change]}))["consequences"]
            if any(each["needs_confirmation"] for each in found):
                outcomes["stopped"] += 1
            elif (await site.world.ask(method, path, body))[0] < 300:
                made.append((method, path, body))
        outcomes["made"] += len(made)
        await site.wait(2)
        await site.world.ask("POST", f"/topics/{name}/partitions/0/records", JOB)  # it may close a segment
        await site.wait()
        if not all([await has_records(site, topic, offsets) for topic, offsets in needed.items()]):
            losses.append(made)
        resets = [
            {"name": body["data"][0]["name"], "operation": "DELETE"} for _, path, body in made if "broker" in path
        ]
        for row in resets:
            await site.must("POST", "/broker-configs:alter", {"data": [row]})
        for topic in needed:
            await site.must("DELETE", f"/topics/{topic}/configs/deletion.protection")
            await site.must("DELETE", f"/topics/{topic}")
    assert losses == []
    assert min(outcomes["stopped"], outcomes["made"] // 10) > 5, "scripts must be stopped, but only seldom"


@pytest.mark.long
@pytest.mark.parametrize("kind", TOPICS)
def test_a_change_that_needs_no_confirmation_deletes_no_job_and_no_dead_letter(kind, monkeypatch):
    monkeypatch.setattr("broker.groups.share.group.HTTP_IDLE_MS", 0)
    scenario(settings=("log.cleaner.backoff.ms=1000",))(change_as_a_script)(kind)
