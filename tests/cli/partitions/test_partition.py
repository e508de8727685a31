"""Listing and moving partitions, transferring leaders, and draining brokers."""

import json

import pytest

from broker.configuration.units import parse_bytes_per_s
from tests.cli.harness.fake_cluster import consequence


@pytest.fixture
def replication(cluster):
    return cluster.replication


def moved(replication, topic):
    return [tuple(row["replica_ids"]) for row in replication.rows() if row["topic_name"] == topic]


# -- list -------------------------------------------------------------------------------------------------------------


def test_the_list_shows_the_problems_of_each_partition(kraft, replication):
    replication.place("ok", (1, 2, 3))
    replication.place("pay", (1, 2, 3), (2, 3, 1), (3, 1, 2))
    replication.placement["pay", 0]["in_sync_replica_ids"] = [1, 3]
    replication.placement["pay", 1] |= {"in_sync_replica_ids": [], "leader_id": None, "min_in_sync_replicas": 2}
    replication._begin(("pay", 2), [3, 2, 4])
    lines = kraft("partition", "list").out.splitlines()
    assert lines[0].split() == ["TOPIC", "PARTITION", "LEADER", "REPLICAS", "ISR", "STATE"]
    states = [line.split(maxsplit=5)[-1] for line in lines[1:]]
    assert states[:2] == ["ok", "under-replicated (2 of 3)"]
    assert "no leader, below min ISR (0 of 2)" in lines[3]
    assert states[3] == "moving +4 -1"


def test_partitions_are_filtered_by_state(kraft, replication):
    replication.place("a", (1, 2), (2, 1))
    replication.placement["a", 1]["in_sync_replica_ids"] = [2]
    under = json.loads(kraft("partition", "list", "--under-replicated", "--format", "json").out)
    assert [(row["topic_name"], row["partition_id"]) for row in under] == [("a", 1)]
    assert "metadata" not in under[0]
    ended = kraft("partition", "list", "--unavailable")
    assert ended == (0, "", "No partition is without a leader.\n")
    assert kraft("partition", "list", "--reassigning").err == "No partition is being reassigned.\n"
    ended = kraft("partition", "list", "--broker", "4", "--reassigning", "--under-min-isr")
    assert ended.err == "No partition on broker 4 is below min ISR or being reassigned.\n"
    assert kraft("partition", "list", "--under-min-isr", "--format", "json").out == "[]\n"
    assert len(kraft("partition", "list", "--unavailable", "--under-replicated").out.splitlines()) == 2
    assert kraft("partition", "list", "-t", "nothing").code == 3
    assert len(kraft("partition", "list", "-t", "a", "--broker", "1", "--format", "ndjson").out.splitlines()) == 2


def test_internal_partitions_are_listed_with_a_filter(kraft, replication):
    replication.place("a", (1, 2))
    replication.place("__consumer_offsets", (1, 2))
    replication.placement["__consumer_offsets", 0]["in_sync_replica_ids"] = [2]

    def topics(*arguments):
        return [row["topic_name"] for row in json.loads(kraft("partition", "list", *arguments, "--format", "json").out)]

    assert topics() == ["a"]
    assert topics("--internal") == topics("--broker", "1") == ["__consumer_offsets", "a"]
    assert topics("--under-replicated") == topics("-t", "__consumer_offsets") == ["__consumer_offsets"]


def test_wide_shows_the_lag_of_replicas(kraft, replication):
    followers = [{"broker_id": 2, "lag": 1234}, {"broker_id": 3, "lag": None}, {"broker_id": 4, "lag": 0}]
    replication.place("a", (1, 2, 3, 4), in_sync_replica_ids=[1], followers=followers, size_bytes=None)
    assert "node 2 by 1,234 records, node 3, node 4 " in kraft("partition", "list", "--format", "wide").out


# -- move -------------------------------------------------------------------------------------------------------------


def test_a_topic_moves_to_the_given_brokers(kraft, replication):
    replication.place("pay", (1, 2, 3), (2, 3, 1), (3, 1, 2))
    ended = kraft("partition", "move", "pay", "--to", "2,3,4")
    assert ended.code == 0
    assert ended.err == "Moving 3 partitions: 3 replicas to copy to broker 4.\n"
    assert "pay-0  1,2,3 -> 2,3,4\n" in ended.out
    assert "Moved 3 partitions in" in ended.out
    assert all({*replicas} == {2, 3, 4} for replicas in moved(replication, "pay"))
    assert {row["leader_id"] for row in replication.rows()} == {2, 3, 4}
    assert {election["election"] for election in replication.elections} == {"PREFERRED"}
    assert "Nothing to move" in kraft("partition", "move", "pay", "--to", "2,3,4").out


def test_a_script_gets_the_outcome_of_each_move(kraft, replication):
    replication.place("a", (1,), (1,))
    (row,) = json.loads(kraft("partition", "move", "a:1", "--to", "3", "--format", "json").out)
    assert row == {
        "topic_name": "a", "partition_id": 1, "replica_ids_before": [1], "replica_ids": [3], "state": "moved",
    }  # fmt: skip
    lines = kraft("partition", "move", "a", "--to", "4", "--format", "ndjson").out.splitlines()
    assert [json.loads(line)["state"] for line in lines] == ["moved", "moved"]
    assert kraft("partition", "move", "a", "--to", "4", "--format", "json").out == "[]\n"


def test_a_dry_run_shows_the_plan(kraft, replication):
    replication.place("a", (1, 2))
    lines = kraft("partition", "move", "a", "--to", "3,4", "--dry-run").out.splitlines()
    assert lines[0].split() == ["TOPIC", "PARTITION", "FROM", "TO", "COPIED", "TO"]
    assert lines[1].split() == ["a", "0", "1,2", "3,4", "3,4"]
    assert moved(replication, "a") == [(1, 2)]


def test_a_replication_factor_is_changed(kraft, replication):
    replication.place("a", (1,), (2,))
    assert kraft("partition", "move", "a", "-r", "3").code == 0
    assert [len(replicas) for replicas in moved(replication, "a")] == [3, 3]


def test_a_throttle_is_removed_after_its_move(kraft, replication):
    replication.place("a", (1,))
    ended = kraft("partition", "move", "a", "--to", "2", "--throttle", "50MB")
    assert "at most 50.0 MB/s.\n" in ended.err
    assert replication.throttles == [50_000_000, None]
    replication.throttle = 1000
    assert "at most 1.0 kB/s (set earlier" in kraft("partition", "move", "a", "--to", "3").err
    kraft("partition", "move", "a", "--to", "3", "--throttle", "none")
    assert replication.throttle is None
    assert kraft("partition", "move", "a", "--to", "3", "--throttle", "fast").code == 2


def test_a_move_continues_without_the_command(kraft, replication):
    replication.polls_per_move = 10_000
    replication.place("a", (1,))
    ended = kraft("partition", "move", "a", "--to", "2", "--no-wait")
    assert (ended.code, ended.out) == (0, "Moving 1 partition: kraft partition list --reassigning\n")
    replication.brokers[3]["is_fenced"] = False
    ended = kraft("partition", "move", "a", "--to", "3", "--timeout", "2")
    assert ended.code == 5
    assert "1 partition not moved yet after 2 s" in ended.err
    assert "kraft partition move TOPIC --cancel" in ended.err


def test_a_move_is_cancelled(kraft, replication, monkeypatch):
    replication.polls_per_move = 10_000
    replication.place("a", (1,), (2,))
    kraft("partition", "move", "a", "--to", "3", "--no-wait")
    assert kraft("partition", "move", "a:0", "--cancel").out == "Cancelled the reassignment of 1 partition.\n"
    assert moved(replication, "a") == [(1,), (3, 2)]
    assert kraft("partition", "move", "--all", "--cancel").out == "Cancelled the reassignment of 1 partition.\n"
    assert kraft("partition", "move", "--all", "--cancel").out == "No reassignment is running.\n"


def test_a_dry_run_neither_moves_nor_cancels_and_fails_where_the_action_would(kraft, replication):
    replication.polls_per_move = 10_000
    replication.place("a", (1,), (1,))
    kraft("partition", "move", "a:0", "--to", "3", "--no-wait")
    assert (
        "would cancel the reassignment of 1 partition" in kraft("partition", "move", "a", "--cancel", "--dry-run").err
    )
    assert kraft("partition", "move", "a:1", "--to", "2", "--dry-run").code == 0
    replication.refused["a", 1] = "it may not"
    assert kraft("partition", "move", "a:1", "--to", "2", "--dry-run").code == 1
    assert moved(replication, "a") == [(3, 1), (1,)]


def test_a_move_that_goes_on_or_has_finished_is_not_reported_as_cancelled(kraft, replication, monkeypatch):
    replication.polls_per_move = 10_000
    replication.place("a", (1,), (1,), (1,))
    kraft("partition", "move", "a", "--to", "3", "--no-wait")
    failures = [
        {"topic_name": "a", "partition_id": partition, "error_code": code, "message": "no"}
        for partition, code in ((0, 409), (1, 404))
    ]
    monkeypatch.setattr(replication, "_reassign", lambda _: (207, {"successes": [], "failures": failures}))
    ended = kraft("partition", "move", "a", "--cancel", "--format", "json")
    assert (ended.code, [row["partition_id"] for row in json.loads(ended.out)]) == (1, [2])
    assert "1 partition could not be cancelled" in ended.err
    assert kraft("partition", "move", "a:0", "--cancel").out == ""


def test_a_cancelled_move_is_not_reported_as_done(kraft, replication, cluster, monkeypatch):
    monkeypatch.setattr("cli.partitions.reassignment_watch.SETTLE_S", 0.0)
    replication.place("a", (1,))
    cluster.rules.append(lambda _, target: (200, {"data": []}) if "reassignment?" in target else None)
    ended = kraft("partition", "move", "a", "--to", "2")
    assert (ended.code, ended.err.splitlines(keepends=True)[-1]) == (4, "kraft: not moved: a-0 was cancelled\n")


def test_refused_moves_are_named_and_the_others_are_done(kraft, replication):
    replication.place("a", (1,), (1,))
    replication.refused["a", 1] = "it may not"
    ended = kraft("partition", "move", "a", "--to", "2")
    assert ended.code == 1
    assert "kraft: 1 partition could not be moved\nkraft: a-1: it may not\n" in ended.err
    assert moved(replication, "a") == [(2,), (1,)]


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("arguments", "code", "part"),
    [
        (("a", "--to", "9"), 3, "there is no broker 9: the brokers are 1, 2, 3, 4"),
        (("a", "--to", "3"), 4, "node 3 is offline"),
        (("a", "--to", "2"), 4, "2 replicas of a need 2 brokers, and there are 1: add one"),
        (("b", "--to", "2"), 3, "topic 'b' does not exist"),
        (("a:5", "--to", "1,2"), 3, "topic a has no partition 5: it has 0 to 0"),
        (("a:x", "--to", "1,2"), 2, "expected TOPIC or TOPIC:PARTITION"),
        (("a", "--to", "1,1"), 2, "expected broker ids, each once"),
        (("a", "--to", "1", "--from", "1"), 2, "both --from and --to"),
        (("a",), 2, "Name the target"),
        ((), 2, "Name topics"),
        (("a", "--all", "--to", "1"), 2, "Name topics"),
    ],
)
def test_impossible_moves_are_refused_before_any_starts(kraft, replication, arguments, code, part):
    replication.place("a", (1, 2))
    replication.brokers[3]["is_fenced"] = True
    ended = kraft("partition", "move", *arguments)
    assert ended.code == code
    assert part in " ".join(ended.err.split())
    assert moved(replication, "a") == [(1, 2)]


@pytest.mark.parametrize(
    ("text", "expected"),
    [("50MB", 50_000_000), ("10MiB/s", 10 << 20), ("500k", 500_000), ("1.5g", 1_500_000_000), ("1000", 1000)],
)
def test_all_formats_of_rates_are_parsed(text, expected):
    assert parse_bytes_per_s(text) == expected


@pytest.mark.parametrize("text", ["", "0", "-1", "fast", "1 parsec", "1MBMB", "9" * 30])
def test_an_invalid_rate_is_refused(text):
    with pytest.raises(ValueError, match="bytes a second"):
        parse_bytes_per_s(text)


# -- leaders ----------------------------------------------------------------------------------------------------------


def test_a_leadership_is_transferred(kraft, replication):
    replication.place("orders", (1, 2, 3))
    assert (
        kraft("partition", "transfer-leader", "orders-0", "--to", "2").out == "orders-0: broker 2 leads, broker 1 did\n"
    )
    ended = kraft("partition", "transfer-leader", "orders:0", "--to", "2", "--format", "json")
    assert [row["changed"] for row in json.loads(ended.out)] == [False]
    assert replication.elections[-1]["election"] == "DESIGNATED"
    assert kraft("partition", "transfer-leader", "--to", "2").code == 2
    assert kraft("partition", "transfer-leader", "orders", "--to", "2").code == 2
    replication.refused["orders", 0] = "broker 3 is not in sync"
    ended = kraft("partition", "transfer-leader", "orders-0", "--to", "3")
    assert ended.code == 1
    assert "orders-0: broker 3 is not in sync" in ended.err


def test_a_kept_leader_leads_although_the_cluster_hands_the_partition_back_before_the_reordering(
    kraft, cluster, replication
):
    def hand_back(_method, target):
        if target.endswith("/partitions:reassign"):
            replication.placement["orders", 0]["leader_id"] = 1

    replication.place("orders", (1, 2, 3))
    cluster.rules.append(hand_back)
    assert kraft("partition", "transfer-leader", "orders-0", "--to", "2", "--keep").code == 0
    row = replication.partition("orders", 0)
    assert (row["leader_id"], row["replica_ids"]) == (2, [2, 1, 3])


def test_a_leader_that_can_no_longer_be_kept_fails_the_command(kraft, cluster, replication):
    def fall_behind(_method, target):
        if target.endswith("/partitions:elect-leaders") and replication.elections:
            replication.refused["orders", 0] = "broker 2 is not in sync"

    replication.place("orders", (1, 2, 3))
    cluster.rules.append(fall_behind)
    ended = kraft("partition", "transfer-leader", "orders-0", "--to", "2", "--keep")
    assert ended.code == 1
    assert "which does not lead" in ended.err
    assert "orders-0: broker 2 is not in sync" in ended.err


def test_an_election_for_all_partitions_names_those_that_it_skipped(kraft, replication):
    replication.place("a", (1, 2), (2, 1), leader_id=2)
    replication.refused["a", 0] = "broker 1 has a full disk"
    ended = kraft("partition", "transfer-leader", "--preferred")
    assert (ended.code, ended.out) == (0, "No leader changed.\n")
    assert ended.err == "kraft: 1 partition skipped\nkraft: a-0: broker 1 has a full disk\n"
    replication.refused.clear()
    assert "leader of 1 partition" in kraft("partition", "transfer-leader", "--preferred").out


def test_the_first_replica_becomes_leader_of_all_or_the_named_partitions(kraft, replication):
    replication.place("a", (1, 2), (2, 1))
    replication.place("a-0", (3, 2))
    assert (
        kraft("partition", "transfer-leader", "--preferred").out == "The first replica leads every partition already.\n"
    )
    assert "partitions" not in replication.elections[-1]
    kraft("partition", "transfer-leader", "--preferred", "a")
    assert len(replication.elections[-1]["partitions"]) == 2
    kraft("partition", "transfer-leader", "--preferred", "a-0")
    assert [named["topic_name"] for named in replication.elections[-1]["partitions"]] == ["a-0"]
    kraft("partition", "transfer-leader", "--preferred", "a-1")
    assert replication.elections[-1]["partitions"] == [{"topic_name": "a", "partition_id": 1}]
    assert kraft("partition", "transfer-leader", "--preferred", "b").code == 3


def test_an_unclean_election_needs_a_confirmation(kraft, replication):
    replication.place("a", (1, 2), in_sync_replica_ids=[])
    ended = kraft("partition", "transfer-leader", "a-0", "--unclean")
    assert ended.code == 1
    assert "then set aside? There is no terminal to ask: confirm with -y" in ended.err
    assert replication.elections == []
    assert kraft("partition", "transfer-leader", "a-0", "--unclean", "-y").code == 0
    assert (replication.elections[0]["accept_data_loss"], replication.elections[0]["election"]) == (True, "UNCLEAN")


def test_an_unclean_election_says_what_it_would_give_up_before_it_asks(kraft, cluster, replication):
    replication.place("a", (1, 2), in_sync_replica_ids=[])
    cluster.previews = [[consequence("a-0: broker 1 would lead.")]]
    assert "a-0: broker 1 would lead. Elect a leader" in kraft("partition", "transfer-leader", "a", "--unclean").err
    assert replication.elections == []


def elected(replication):
    named = [named for election in replication.elections for named in election["partitions"]]
    return [f"{one['topic_name']}-{one['partition_id']}" for one in named]


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("names", "expected"),
    [
        ((), ["__consumer_offsets-0", "a-0", "a-2", "a-0-0", "b-7-0"]),
        (("a",), ["a-0", "a-2"]),
        (("a-0",), ["a-0"]),
        (("a-0:0", "b-7"), ["a-0-0", "b-7-0"]),
        (("a:0,1",), ["a-0", "a-1"]),
    ],
)
def test_an_unclean_election_takes_partitions_topics_or_all_without_a_leader(kraft, replication, names, expected):
    for topic, partitions in (("__consumer_offsets", 1), ("a", 3), ("a-0", 1), ("b-7", 1)):
        replication.place(topic, *[(1, 2)] * partitions, in_sync_replica_ids=[])
    replication.placement["a", 1]["in_sync_replica_ids"] = [1]
    assert kraft("partition", "transfer-leader", *names, "--unclean", "-y").code == 0
    assert elected(replication) == expected


def test_an_unclean_election_takes_more_partitions_than_a_request(kraft, replication, monkeypatch):
    monkeypatch.setattr("cli.partitions.partition_leaders.PARTITIONS_A_REQUEST", 2)
    replication.place("a", *[(1, 2)] * 7, in_sync_replica_ids=[])
    replication.refused["a", 1] = "none of the replicas [1, 2] is online: start one"
    question = kraft("partition", "transfer-leader", "--unclean").err
    assert "Elect a leader for 7 partitions (a-0, a-1, a-2, a-3, a-4, ...) that" in question
    ended = kraft("partition", "transfer-leader", "--unclean", "-y")
    assert [len(election["partitions"]) for election in replication.elections] == [2, 2, 2, 1]
    assert (ended.code, ended.out.count("broker 1 leads")) == (1, 6)
    assert "1 partition got no leader\nkraft: a-1: none of the replicas" in ended.err


def test_an_unclean_election_says_what_makes_it_needless(kraft, replication):
    replication.place("a", (1, 2))
    assert kraft("partition", "transfer-leader", "--unclean") == (0, "Every partition has a leader.\n", "")
    assert kraft("partition", "transfer-leader", "a", "--unclean", "--format", "json").out == "[]\n"
    assert kraft("partition", "transfer-leader", "b", "--unclean").code == 3
    assert "has no partition 4" in kraft("partition", "transfer-leader", "a-4", "--unclean").err
    replication.place("b", (1, 2), in_sync_replica_ids=[], eligible_leader_replica_ids=[2])
    question = kraft("partition", "transfer-leader", "--unclean").err
    assert "Starting broker 2 would give 1 partition a leader with all records." in question
    assert replication.elections == []


# -- brokers ----------------------------------------------------------------------------------------------------------


def test_brokers_are_listed_with_their_replicas(kraft, replication):
    replication.place("a", (1, 2), (2, 1))
    replication.brokers[3]["is_fenced"] = True
    replication.brokers[4]["is_draining"] = True
    lines = kraft("broker", "list").out.splitlines()
    assert " ".join(lines[1].split()[:4]) == "1 online 1 2"
    assert " ".join(lines[3].split()[:2]) == "3 offline"
    assert lines[4].split()[:2] == ["4", "stopping"]
    assert len(json.loads(kraft("broker", "list", "--format", "json").out)) == 4


@pytest.mark.ci
def test_a_broker_is_drained_stopped_and_removed(kraft, replication):
    replication.place("a", (4, 1), (1, 4), (2, 3))
    ended = kraft("broker", "remove", "4")
    assert (ended.code, ended.err) == (4, "kraft: broker 4 holds 2 replicas: kraft broker drain 4\n")
    assert kraft("broker", "drain", "4").code == 0
    assert not any(4 in replicas for replicas in moved(replication, "a"))
    assert "Nothing to move" in kraft("broker", "drain", "4").out
    ended = kraft("broker", "remove", "4")
    assert (ended.code, ended.err) == (4, "kraft: broker 4 is online: stop its node first\n")
    replication.brokers[4]["is_fenced"] = True
    assert kraft("broker", "remove", "4").out == "Removed broker 4.\n"
    assert 4 not in replication.brokers
    assert kraft("broker", "remove", "4").code == 3
    assert kraft("broker", "drain", "9").code == 3


def test_a_drain_includes_partitions_created_meanwhile(kraft, replication, cluster):
    replication.place("a", (4,))
    late = [lambda: replication.place("b", (4,))]

    def create_meanwhile(_, target):
        if "reassignment?" in target and late:
            late.pop()()

    cluster.rules.append(create_meanwhile)
    assert kraft("broker", "drain", "4").code == 0
    assert not any(4 in row["replica_ids"] for row in replication.rows())


def test_a_script_that_drains_gets_one_document(kraft, replication):
    replication.place("a", (4, 1))
    assert [row["state"] for row in json.loads(kraft("broker", "drain", "4", "--format", "json").out)] == ["moved"]


def plan_text(*entries, **others):
    partitions = [{"topic": "a", "partition": number, "replicas": replicas, **others} for number, replicas in entries]
    return json.dumps({"version": 1, "partitions": partitions})


def test_a_plan_of_kafka_is_carried_out_as_it_is(kraft, replication, away):
    replication.place("a", (1, 2), (2, 1), (1, 2))
    (away / "plan").write_text(plan_text((0, [4, 3]), (2, [1, 2]), log_dirs=["any", "any"]), encoding="utf-16")
    ended = kraft("partition", "move", "--plan", "plan")
    assert (ended.code, ended.out.splitlines()[0]) == (0, "a-0  1,2 -> 4,3")
    assert moved(replication, "a") == [(4, 3), (2, 1), (1, 2)]
    assert kraft("partition", "move", "--plan", "plan", "--to", "1").code == 2


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (plan_text((0, [3]), (0, [4])), "a-0 occurs twice"),
        (plan_text((0, [3, 3])), "each broker once"),
        (plan_text((0, [3]), (1, ["4"])), "entry 2 needs"),
        (plan_text((0, [3]), (7, [4])), "no partition 7"),
        (plan_text((0, [3]), (1, [9])), "no broker 9"),
        (plan_text((0, [3]), log_dirs=["/disk2"]), "remove log_dirs"),
        ('{"topics":[{"topic":"a"}],"version":1}', "names no partitions"),
        (f"Current partition replica assignment\n{plan_text((0, [3]))}", "must hold one plan"),
    ],
)
def test_a_wrong_plan_moves_nothing(kraft, replication, text, said):
    replication.place("a", (1, 2), (2, 1))
    ended = kraft("partition", "move", "--plan", "-", stdin=text.encode())
    assert ended.code != 0, ended
    assert said in ended.err, ended
    assert moved(replication, "a") == [(1, 2), (2, 1)]
