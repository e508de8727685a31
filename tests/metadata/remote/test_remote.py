"""The metadata of the cluster's store: which manifests and starts count, and the settings of a tiered topic."""

import dataclasses

import pytest

from metadata.remote.remote_changes import NewManifest, NewStart, SeeStore, StorePartitions
from metadata.requests import AlterConfigsRequest, ChangeRemoteRequest, ConfigChange
from tests.metadata.harness.world import DEFAULT_SETTINGS, World
from wire.errors import ErrorCode, RefusedError


class TieredWorld(World):
    """Its topic `t` is tiered, on two of three brokers."""

    def __init__(self, **policy):
        super().__init__(brokers=3, policy=dataclasses.replace(DEFAULT_SETTINGS.topics, has_store=True, **policy))
        self.upgrade()
        self.create("t", (1, 2), remote_storage_enable="true")

    def change(self, kind, **fields):
        key = {"topic_id": self.image.topic_ids["t"], "partition": 0}
        change = kind(**key, **{"leader_epoch": self.partition("t").leader_epoch, **fields})
        self.ask(ChangeRemoteRequest(change=StorePartitions(changes=(change,))))
        return self.image.remote.partition(**key)

    def upload(self, number, end_offset, **fields):
        numbers = {"expected_number": number - 1, "number": number, "manifest": f"m{number}"}
        ends = {"start_offset": 0, "end_offset": end_offset, "last_leader_epoch": 0, "size_bytes": 1}
        return self.change(NewManifest, **numbers, **ends, **fields).end_offset

    def free(self, offset):
        return self.change(NewStart, start_offset=0, local_start_offset=offset).local_start_offset

    def see(self, *broker_ids, sees=True):
        for broker_id in broker_ids:
            self.ask(ChangeRemoteRequest(change=SeeStore(broker_id=broker_id, sees=sees)))

    def configure(self, **configs):
        changes = tuple(ConfigChange(name=key.replace("_", "."), value=value) for key, value in configs.items())
        return self.ask(AlterConfigsRequest(name="t", changes=changes))


@pytest.fixture
def world():
    return TieredWorld()


def test_r2_a_manifest_counts_only_after_its_predecessor_and_in_its_leader_epoch(world):
    assert [world.upload(1, 10), world.upload(1, 20), world.upload(3, 30)] == [10, 10, 10]
    former = world.partition("t").leader_epoch
    world.die(1)
    assert [world.upload(2, 15, leader_epoch=former), world.upload(2, 20)] == [10, 20]


def test_r1_the_local_start_needs_the_records_in_a_store_that_all_replicas_see(world):
    world.upload(1, 10)
    world.see(1, 3)
    assert world.free(5) == 0
    world.see(2)
    assert [world.free(11), world.free(5), world.free(4)] == [0, 5, 5]
    world.see(2, sees=False)
    world.restore()
    assert world.free(10) == 5


def test_r3_an_upload_from_before_a_switch_off_and_on_does_not_count(world):
    world.upload(1, 10)
    world.configure(remote_storage_enable="false", remote_log_delete_on_disable="true")
    world.configure(remote_storage_enable="true")
    assert world.upload(2, 20) == 0


@pytest.mark.parametrize(
    ("configs", "message"),
    [
        ({"remote_storage_enable": "false"}, "to delete them for good, also set remote.log.delete.on.disable=true"),
        ({"local_retention_ms": "-1"}, "is above retention.ms"),
        ({"retention_bytes": "5", "local_retention_bytes": "6"}, "is above retention.bytes"),
        ({"remote_log_copy_disable": "true", "local_retention_ms": "1"}, "set local.retention.ms=-2"),
        ({"cleanup_policy": "compact"}, "can't become compacted"),
    ],
)
def test_settings_that_would_lose_records_are_refused(world, configs, message):
    world.upload(1, 10)
    world.see(1, 2)
    world.free(5)
    with pytest.raises(RefusedError, match=message) as refused:
        world.configure(**configs)
    assert refused.value.code == ErrorCode.INVALID_CONFIG


def test_a_topic_becomes_compacted_only_when_all_its_brokers_have_seen_the_store(world):
    world.upload(1, 10)
    world.see(1)
    with pytest.raises(RefusedError, match=r"until brokers \[2\] have reached"):
        world.configure(cleanup_policy="compact")
    world.see(2)
    world.configure(cleanup_policy="compact")


def test_a_tiered_topic_needs_a_store():
    world = World(brokers=1, policy=dataclasses.replace(DEFAULT_SETTINGS.topics, has_store=False))
    with pytest.raises(RefusedError, match=r"set remote\.storage\.url on all nodes"):
        world.create("t", (1,), remote_storage_enable="true")


@pytest.mark.parametrize("replaces", [False, True])
@pytest.mark.parametrize("may_delete", ["false", "true"])
def test_a_tool_that_deletes_the_tiering_setting_keeps_the_records_where_new_topics_are_tiered(replaces, may_delete):
    world = TieredWorld(stores_new_topics=True)
    world.upload(1, 10)
    declared = {"retention.ms": "5000", "remote.log.delete.on.disable": may_delete}
    changes = [ConfigChange(name=name, value=value) for name, value in declared.items()]
    changes.append(ConfigChange(name="remote.storage.enable", operation="DELETE"))
    world.ask(AlterConfigsRequest(name="t", changes=tuple(changes), replaces=replaces))
    assert world.image.topic("t").configs == declared | {"remote.storage.enable": "true"}
    assert world.upload(2, 20) == 20


def test_deleting_the_tiering_setting_gives_a_topic_the_default_of_new_topics():
    world = TieredWorld(stores_new_topics=True)
    world.configure(remote_storage_enable="false", remote_log_delete_on_disable="true")
    world.configure(remote_storage_enable=None)
    assert world.image.topic("t").configs["remote.storage.enable"] == "true"


def test_deleting_the_tiering_setting_warns_of_the_loss_where_new_topics_are_not_tiered(world):
    with pytest.raises(RefusedError, match=r"deletes the topic's records .* leave remote\.storage\.enable=true"):
        world.configure(remote_storage_enable=None)
    world.configure(remote_storage_enable=None, remote_log_delete_on_disable="true")
    assert "remote.storage.enable" not in world.image.topic("t").configs
