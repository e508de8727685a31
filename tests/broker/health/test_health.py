"""Health reasons name what is wrong, the partitions or brokers concerned, and what to do."""

import pytest
from msgspec import structs

from broker.health.cluster_health import Health, PartitionSurvey, health_of
from broker.health.conditions import Condition, Finding
from broker.health.trouble_reasons import NodeView, set_aside_notice
from metadata.broker_reports import (
    BrokerReport,
    ClusterTroubles,
    SetAsideRecords,
    StoreReport,
    UnreachedPort,
    troubles_of,
)
from metadata.image import Endpoint
from metadata.requests import ConfigChange, CreateTopicRequest
from tests.metadata.harness.world import SESSION_MS, World

SILENT_3 = "node 3 does not answer: start it if it has stopped, or else check its network"


def cluster(**configs: str) -> World:
    world = World(brokers=3)
    settings = {"min.insync.replicas": "2"} | {k.replace("_", "."): v for k, v in configs.items()}
    changes = tuple(ConfigChange(name=name, value=value) for name, value in settings.items())
    world.ask(CreateTopicRequest(name="pay", replicas_assignments=((1, 2, 3), (2, 3, 1)), configs=changes))
    return world


def health(world: World, **facts) -> Health:
    survey = PartitionSurvey(world.image, facts.pop("broker_defaults", {}))
    return health_of(survey, **{"leader_id": 1, "disk_reasons": [], "view": view(), **facts})


def view(**facts) -> NodeView:
    """The view of node 1, one of three voters."""
    return NodeView(**{"node_id": 1, "voters": (1, 2, 3), **facts})


def stop_brokers(world: World, *dead: int) -> None:
    world.pass_time(SESSION_MS + 1000, alive=tuple({1, 2, 3} - {*dead}))
    world.settle()


def test_partitions_of_users_are_named_before_internal_ones():
    world = World(brokers=3)
    world.ask(CreateTopicRequest(name="__consumer_offsets", replicas_assignments=((1, 2, 3),), internal=True))
    world.create("pay", (1, 2, 3))
    world.die(2, 3)
    first, second, *_ = health(world).reasons
    assert first == "nodes 2 and 3 do not answer: start them if they have stopped, or else check their network"
    assert "(pay-0, __consumer_offsets-0)" in second


def test_a_healthy_cluster_has_no_reasons():
    found = health(cluster())
    assert found.healthy
    assert not any((found.reasons, found.leaderless, found.under_replicated, found.offline_replicas))
    assert not any((found.fenced_brokers, found.under_min_in_sync, found.at_min_in_sync, found.reassigning))


def test_a_dead_broker_is_named_with_its_partitions():
    world = cluster()
    stop_brokers(world, 3)
    found = health(world)
    assert found.reasons == [SILENT_3, "2 partitions (pay-0, pay-1) are under-replicated"]
    assert found.offline_replicas == [("pay", 0, 3), ("pay", 1, 3)]
    assert found.at_min_in_sync == found.under_replicated
    assert found.leaderless == found.under_min_in_sync == []


def test_brokers_that_catch_up_are_named():
    world = cluster()
    stop_brokers(world, 3)
    world.start(3, incarnation=2)
    assert health(world).reasons == ["2 partitions (pay-0, pay-1) are under-replicated: brokers [3] are catching up"]


def test_partitions_that_refuse_acks_all_are_named():
    world = cluster()
    stop_brokers(world, 3)
    stop_brokers(world, 2, 3)
    found = health(world)
    assert found.under_min_in_sync == [("pay", 0), ("pay", 1)]
    assert (
        "2 partitions (pay-0, pay-1) have fewer in-sync replicas than min.insync.replicas: writes with acks=all are "
        "refused there until more have caught up"
    ) in found.reasons


def test_the_brokers_min_insync_replicas_counts_for_topics_without_one():
    world = World(brokers=3)
    world.ask(CreateTopicRequest(name="pay", replicas_assignments=((1, 2, 3),)))
    stop_brokers(world, 2, 3)
    assert health(world).under_min_in_sync == []
    assert health(world, broker_defaults={"min.insync.replicas": "2"}).under_min_in_sync == [("pay", 0)]


def test_a_partition_without_a_leader_names_the_brokers_that_could_lead_it():
    """Broker 1 left the in-sync replicas while two others were in sync, so starting it would not help (S3)."""
    world = cluster()
    stop_brokers(world, 1)
    stop_brokers(world, 1, 2)
    stop_brokers(world, 1, 2, 3)
    found = health(world)
    assert (
        "2 partitions (pay-0, pay-1) have no leader: waiting for any of the brokers [2, 3], start or reconnect them"
    ) in found.reasons
    assert found.leaderless == [("pay", 0), ("pay", 1)]


def test_a_partition_that_lost_its_last_replica_needs_an_unclean_election():
    world = World(brokers=1)
    world.ask(CreateTopicRequest(name="pay"))
    world.pass_time(SESSION_MS + 1000, alive=())
    world.start(1, incarnation=2, directory=900)
    reasons = health(world).reasons
    assert reasons[0] == "1 partition (pay-0) has no leader"
    assert "kraft partition transfer-leader pay-0 --unclean" in reasons[1]
    assert "the running replica with the most complete log" in reasons[1]


@pytest.mark.parametrize(("topics", "command"), [(["pay"], "pay --unclean`"), (["pay", "log"], "--unclean`")])
def test_one_command_elects_leaders_for_all_partitions_that_lost_their_last_replica(topics, command):
    world = World(brokers=1)
    for topic in topics:
        world.ask(CreateTopicRequest(name=topic, partitions_count=2))
    world.pass_time(SESSION_MS + 1000, alive=())
    world.start(1, incarnation=2, directory=900)
    assert health(world).reasons[1].endswith(f"`kraft partition transfer-leader {command}")


def test_of_many_partitions_only_a_few_are_named():
    world = World(brokers=2)
    world.ask(CreateTopicRequest(name="pay", partitions_count=9, replication_factor=2))
    world.pass_time(SESSION_MS + 1000, alive=(1,))
    assert "9 partitions (pay-0, pay-1, pay-2, pay-3, pay-4, ...) are under-replicated" in health(world).reasons


def test_a_dead_broker_without_replicas_may_be_unregistered():
    world = World(brokers=2)
    world.ask(CreateTopicRequest(name="pay", replicas_assignments=((1,),)))
    world.pass_time(SESSION_MS + 1000, alive=(1,))
    advice = SILENT_3.replace("3", "2") + "; it has no replicas, so you can also remove it from the cluster"
    assert health(world).reasons == [advice]


@pytest.mark.parametrize("leader_id", [None, 3])
def test_a_quorum_without_a_leader_and_an_offline_disk_are_named(leader_id):
    unreached = view(unreached=(2, 3), has_controller_session=False)
    found = health(
        cluster(),
        leader_id=leader_id,
        disk_reasons=[Finding(Condition.DISK_OFFLINE, "/data is offline")],
        view=unreached,
    )
    assert found.reasons == [
        "the metadata quorum has no leader: start the other voters, or fix the network; node 1 can't reach [2, 3]",
        (
            "only if a majority of the voters is permanently lost: `kraft quorum recover --dry-run` shows what can be "
            "saved"
        ),
        "/data is offline",
    ]
    assert not found.healthy


def test_a_cluster_of_several_nodes_names_what_is_still_on_one_node():
    world = World(brokers=3)
    world.create("pay", (1,))
    assert "`kraft quorum keep 3`" in health(world, view=view(voters=(1,))).keeping[0]
    assert "`kraft partition move pay -r 3 --to 1,2,3`" in health(world, wanted_voters=3).keeping[0]
    world.image = structs.replace(world.image, first_voters_count=3)
    assert "pay has only one replica" in health(world, view=view(voters=(1, 2, 3))).keeping[0]
    meant = structs.replace(world.image.topic("pay"), configs={"min.insync.replicas": "1"})
    world.image = structs.replace(world.image, topics={meant.topic_id: meant})
    assert health(world, wanted_voters=3).keeping == []


def test_voters_that_reach_each_other_are_expected_to_elect_a_leader():
    waiting, last_resort = health(cluster(), leader_id=None, view=view(is_election_overdue=True)).reasons
    assert health(cluster(), leader_id=None).reasons == [waiting]
    assert waiting.startswith("the metadata quorum has no leader yet: its voters elect one")
    assert last_resort.startswith("only if")
    assert "has lost its disks: `kraft quorum recover --dry-run`" in last_resort


@pytest.mark.parametrize("leader_id", [None, 3])
def test_a_node_without_a_controller_session_names_the_broken_link(leader_id):
    """If the others had no leader, this node would get their vote requests; an observer learns the leader from them."""
    isolated = view(unreached=(3,), has_controller_session=False)
    expected = ["nodes 1 and 3 can't reach each other: fix the network between them"]
    assert health(cluster(), leader_id=leader_id, view=isolated).reasons == expected


@pytest.mark.parametrize("is_in_kubernetes", [False, True])
def test_notices_about_old_volumes_name_kubectl_only_in_a_pod(is_in_kubernetes):
    aside = SetAsideRecords(broker_id=1, path="/data/logs/set-aside", size_bytes=10)
    own = [set_aside_notice(aside, is_in_kubernetes=is_in_kubernetes)]
    facts = view(refused_links=("node 3 is of another quorum",), findings=own, is_in_kubernetes=is_in_kubernetes)
    about_records, about_link = health(cluster(), view=facts).notices
    assert ("`kubectl exec POD -- kraft log dirs --log-dir /data/logs`" in about_records) == is_in_kubernetes
    assert ("`kubectl delete pvc/data-POD pod/POD`" in about_link) == is_in_kubernetes
    assert ("--format" in about_link) != is_in_kubernetes


def test_a_fenced_broker_that_others_reach_is_not_reported_as_stopped():
    world = cluster()
    stop_brokers(world, 3)
    partitions = "2 partitions (pay-0, pay-1) are under-replicated"
    for troubles, reason in (
        (ClusterTroubles(cut_links=((1, 3),)), "nodes 1 and 3 can't reach each other: fix the network between them"),
        (
            ClusterTroubles(hanging=(3,)),
            (
                "node 3 is running but sends no heartbeats: its log shows whether it is still starting; "
                "if not, it hangs, so restart it"
            ),
        ),
        (
            ClusterTroubles(without_disk=(3,)),
            "node 3 has no log directory left: repair or replace its disk, then restart it",
        ),
    ):
        assert health(world, view=view(troubles=troubles)).reasons == [reason, partitions]
    outdated = view(troubles=ClusterTroubles(hanging=(3,)), has_controller_session=False)
    assert health(world, view=outdated).reasons == [SILENT_3, partitions]


def test_a_node_with_long_waiting_requests_is_named():
    (reason,) = health(cluster(), view=view(troubles=ClusterTroubles(overwhelmed=(2,)))).reasons
    assert reason.startswith("requests wait at node 2 for more than 10 s")


def test_replicas_that_share_one_of_several_machines_are_no_reason_but_listed():
    world = World()
    for broker_id, host in ((1, "10.0.0.1"), (2, "10.0.0.1"), (3, "10.0.0.2")):
        world.start(broker_id, host=host)
    world.ask(CreateTopicRequest(name="pay", replicas_assignments=((1, 2), (2, 3))))
    world.ask(CreateTopicRequest(name="single", replicas_assignments=((1,),)))
    found = health(world)
    assert (found.healthy, found.on_one_machine) == (True, [("pay", 0)])
    stop_brokers(world, 3)
    assert health(world).on_one_machine == [], "there is no other machine to move them to"


@pytest.mark.parametrize(("dead", "has_condition"), [((3,), False), ((2, 3), True)])
def test_h3_a_take_over_that_the_registry_could_not_serve_is_advised_with_its_condition(dead, has_condition):
    world = cluster()
    minimum = (ConfigChange(name="min.insync.replicas", value="2"),)
    world.ask(CreateTopicRequest(name="__schemas", replicas_assignments=((1, 2, 3),), internal=True, configs=minimum))
    stop_brokers(world, *dead)
    store = StoreReport(broker_id=1, troubles=("run `kraft restore /mnt/store --take-over`",))
    assert (
        "only when enough replicas are in sync" in health(world, view=view(store=store)).reasons[-1]
    ) == has_condition


@pytest.mark.parametrize(("linked_to_1", "linked_to_2"), [((2, 3), (1, 3)), ((2,), (1, 3)), ((2,), (1,))])
def test_a_fenced_node_that_loses_large_packets_is_not_said_to_hang_or_to_be_down(linked_to_1, linked_to_2):
    world = cluster()
    stop_brokers(world, 3)
    port = UnreachedPort(broker_id=1, owner_id=3, address="three:9092", error="", loses_large_packets=True)
    reports = {
        1: BrokerReport(linked=linked_to_1, unreached=tuple({3} - {*linked_to_1}), unreached_ports=(port,)),
        2: BrokerReport(linked=linked_to_2),
    }
    troubles = troubles_of(reports, controller_id=1, silent=[3], without_disk=[])
    conditions = {finding.condition for finding in health(world, view=view(troubles=troubles)).findings}
    assert conditions - {Condition.LINK_CUT} == {Condition.LARGE_PACKETS_LOST, Condition.UNDER_REPLICATED}


@pytest.mark.parametrize(
    ("hosts", "peers", "is_reported"),
    [
        (("kafka-1", "Kafka-1."), ("10.0.0.1", "10.0.0.2"), True),
        (("127.0.0.1", "localhost"), ("127.0.0.1", "127.0.0.1"), True),
        (("kafka-1", "kafka-2"), ("10.0.0.1", "10.0.0.2"), False),
        (("localhost", "localhost"), ("kafka-1", "kafka-2"), True),
    ],
)
def test_running_nodes_that_advertise_one_address_are_reported(hosts, peers, is_reported):
    world = World()
    for broker_id, host, peer in zip((1, 2), hosts, peers, strict=True):
        world.start(broker_id, host=peer, listeners={"PLAINTEXT": Endpoint(host, 9092)})

    def reasons():
        return [one.text for one in health(world).findings if one.condition is Condition.ADDRESS_SHARED]

    assert [text.startswith("nodes 1 and 2 advertise") for text in reasons()] == [True] * is_reported
    world.die(2)
    assert reasons() == []
