"""Groups on the command line against a real node: list, describe, seek, and consume as a member."""

import contextlib
import io
import json
import signal
import threading
import time

import pytest
from confluent_kafka import Consumer

from cli.main import run
from cli.records.consuming.command_member import CommandMember
from kraft_log import testing
from tests.cli.harness.real_cluster import Cluster
from tests.waiting import wait_until

HEADINGS = "GROUP TOPIC PARTITION CURRENT-OFFSET LOG-END-OFFSET LAG OLDEST STALLED CONSUMER-ID HOST CLIENT-ID"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    found = Cluster(tmp_path_factory.mktemp("groups"))
    with testing.cluster(settings={"offsets.topic.num.partitions": 3}) as made:
        found.environment["KRAFT_DATA_DIR"] = str(made.data_directory)
        found.kafka_servers = made.bootstrap_servers
        yield found


def rows(cluster, *arguments):
    code, out, err = here(cluster, "group", *arguments, "--format", "json")
    assert code == 0, err
    return json.loads(out)


def make(cluster, *arguments):
    code, _, err = here(cluster, "topic", "create", *arguments)
    assert code == 0, err


def refusal(cluster, *arguments):
    """Run a command that fails; returns its exit code and stderr."""
    code, _, err = here(cluster, *arguments)
    return code, err


def here(cluster, *arguments):
    """Run a command in this process, which is ten times as fast; returns exit code, stdout and stderr."""
    out, err = io.StringIO(), io.StringIO()
    with pytest.MonkeyPatch.context() as patch, contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
        patch.setenv("KRAFT_DATA_DIR", cluster.environment["KRAFT_DATA_DIR"])
        patch.delenv("KRAFT_BOOTSTRAP_SERVER", raising=False)
        before = signal.getsignal(signal.SIGTERM)
        try:
            code = run(list(arguments))
        finally:
            signal.signal(signal.SIGTERM, before)
    return code, out.getvalue(), err.getvalue()


def member(cluster, topic, group, count):
    """Start a member and wait until it has printed `count` records."""
    consumer = cluster.open("consume", topic, "-g", group, "--from-beginning")
    assert consumer.stdout is not None
    lines = [consumer.stdout.readline() for _ in range(count)]
    return consumer, lines


def test_a_group_continues_at_its_committed_offsets_and_shows_its_lag(cluster):
    make(cluster, "orders", "-p", "2")
    cluster.run("produce", "orders", "-p", "0", stdin=b"a\nb\nc\n")
    cluster.run("produce", "orders", "-p", "1", stdin=b"x\ny\n")
    assert len(cluster.run("consume", "orders", "-g", "billing", "--from-beginning", "-n", "3").split()) == 3
    text = here(cluster, "group", "describe", "billing")[1].splitlines()
    assert text[0].split() == HEADINGS.split()
    described = rows(cluster, "describe", "billing")
    assert [sum(one[key] for one in described) for key in ("current_offset", "lag")] == [3, 2], "of both partitions"
    assert len(cluster.run("consume", "orders", "-g", "billing", "-n", "2").split()) == 2
    assert {(one["current_offset"], one["lag"]) for one in rows(cluster, "describe", "billing")} == {(3, 0), (2, 0)}
    assert [(one["consumer_group_id"], one["state"], one["members_count"]) for one in rows(cluster, "list")] == [
        ("billing", "EMPTY", 0)
    ]
    assert here(cluster, "group", "list", "-q")[1] == "billing\n"
    assert rows(cluster, "list", "--state", "stable") == []


@pytest.mark.ci
def test_seek_refuses_a_unix_time_as_an_offset(cluster):
    make(cluster, "dated", "-p", "1")
    cluster.run("produce", "dated", stdin=b"a\nb\n")
    now_s = int(time.time()) - 3600
    seek = "seek", "by-time", "-t", "dated", "--to"
    assert [row["new_offset"] for row in rows(cluster, *seek, "0")] == [0]
    for number in (now_s, now_s * 1000, now_s * 10**9):
        code, err = refusal(cluster, "group", *seek, str(number))
        assert code == 2, err
        assert f"--to @{now_s}000" in err, err
    for target in (["9999999999"], ["1000000"], [str(now_s), "--as-kafka"]):
        (row,) = rows(cluster, *seek, *target, "--dry-run")
        assert (row["old_offset"], row["new_offset"]) == (0, 2)


@pytest.mark.long
@pytest.mark.parametrize("command", [("consume", "-n", "2", "--timeout", "60"), ("work", "--", "awk", "1")])
def test_a_running_member_or_worker_reads_an_added_partition(cluster, command):
    topic = f"growing-{command[0]}"
    make(cluster, topic, "-p", "1")
    cluster.run("produce", topic, "old")
    here(cluster, "group", "seek", topic, "-t", topic, "--to", "start", *["--queue"] * (command[0] == "work"))
    with cluster.open(command[0], topic, "-g", topic, *command[1:]) as process:
        try:
            assert process.stdout.readline() == b"old\n"
            here(cluster, "topic", "add-partitions", topic, "-p", "2")
            cluster.run("produce", topic, "added", "-p", "1")
            assert process.stdout.readline() == b"added\n"
        finally:
            process.terminate()


@pytest.mark.ci
def test_seek_begins_a_queue_only_on_request(cluster):
    make(cluster, "mails", "-p", "1")
    cluster.run("produce", "mails", stdin=b"old\nnew\n")
    seek = "group", "seek", "senders", "--to", "1", "-t", "mails"
    assert "seek with --queue" in here(cluster, *seek)[2]
    assert "not a share group" in here(cluster, *seek, "--queue")[2]
    here(cluster, "group", "delete", "senders")
    assert here(cluster, *seek, "--queue")[0] == 0
    assert cluster.run("work", "mails", "-g", "senders", "--drain", "--", "cat") == b"new"

    changed = rows(cluster, "config", "senders", "-c", "share.retry.delays.ms=1000, 1s,2m")
    shown = {row["name"]: (row["value"], row["source"]) for row in changed}
    assert shown["share.retry.delays.ms"] == ("1000,1000,120000", "DYNAMIC_GROUP_CONFIG")
    assert shown["errors.deadletterqueue.topic.name"] == ("dlq.senders", "PRESET_CONFIG")
    assert "did you mean" in here(cluster, "group", "config", "senders", "-c", "share.retry.delay.ms=1,2")[2]


@pytest.mark.ci
def test_offsets_of_an_empty_group_change_except_in_a_dry_run(cluster):
    make(cluster, "again", "-p", "2")
    cluster.run("produce", "again", "-p", "0", stdin=b"a\nb\nc\n")
    cluster.run("consume", "again", "-g", "sought", "--from-beginning", "-n", "3")

    def seek(*arguments):
        return [(one["old_offset"], one["new_offset"]) for one in rows(cluster, "seek", "sought", *arguments)]

    assert seek("--to", "start", "--dry-run") == [(3, 0), (0, 0)]
    assert seek("--by", "-1") == [(3, 2), (0, 0)]
    assert seek("--to", "1", "-t", "again") == [(2, 1), (0, 0)]
    assert seek("--to", "end", "-t", "again:0") == [(1, 3)]
    assert seek("--to", "@-1h", "-t", "again:0") == [(3, 0)]
    assert cluster.run("consume", "again", "-g", "sought", "-n", "2") == b"a\nb\n"
    assert refusal(cluster, "group", "seek", "sought")[0] == 2
    assert refusal(cluster, "group", "seek", "unknown", "--to", "end")[0] == 3
    assert here(cluster, "group", "delete", "sought")[1] == "Deleted group sought.\n"
    assert refusal(cluster, "group", "delete", "sought")[0] == 3
    assert refusal(cluster, "group", "delete", "sought", "--if-exists")[0] == 0
    assert refusal(cluster, "group", "describe", "sought") == (
        3,
        "kraft: there is no group 'sought': it has no members and no committed offsets; check its name\n",
    )


@pytest.mark.ci
def test_a_member_commits_printed_records_and_leaves_on_ctrl_c(cluster):
    make(cluster, "live", "-p", "2")
    cluster.run("produce", "live", "-p", "0", stdin=b"a\nb\n")
    cluster.run("produce", "live", "-p", "1", stdin=b"c\n")
    consumer, lines = member(cluster, "live", "shared", 3)
    with consumer:
        assert set(lines) == {b"a\n", b"b\n", b"c\n"}
        (described,) = rows(cluster, "describe", "shared", "--members")
        assert (described["partitions_count"], described["assignment"]) == (2, ["live-0", "live-1"])
        code, message = refusal(cluster, "group", "seek", "shared", "--to", "start")
        assert code == 4
        assert "has a member now: stop its consumers first" in message
        assert refusal(cluster, "group", "delete", "shared")[0] == 4
        consumer.send_signal(signal.SIGINT)
        assert consumer.wait(30) == 130
        assert consumer.stderr is not None
        assert consumer.stderr.read() == b""
    (state,) = rows(cluster, "describe", "shared", "--state")
    assert (state["state"], state["members_count"]) == ("EMPTY", 0), "it has left, without a session timeout"
    assert {(one["current_offset"], one["lag"]) for one in rows(cluster, "describe", "shared")} == {(2, 0), (1, 0)}


@pytest.mark.ci
def test_printed_records_are_committed_after_ctrl_c(cluster, monkeypatch):
    make(cluster, "cut", "-p", "1")
    cluster.run("produce", "cut", "-p", "0", stdin=b"a\nb\n")
    mark_printed = CommandMember.mark_printed

    def interrupt(member):
        mark_printed(member)
        raise KeyboardInterrupt

    monkeypatch.setattr(CommandMember, "mark_printed", interrupt)
    monkeypatch.setattr("cli.records.outputs.printer.Printer.write", lambda *_: None)
    assert here(cluster, "consume", "cut", "-g", "cut-off", "--from-beginning")[0] == 130
    assert [(one["current_offset"], one["lag"]) for one in rows(cluster, "describe", "cut-off")] == [(2, 0)]


@pytest.mark.ci
def test_a_member_whose_reader_has_left_commits_no_record_that_it_did_not_print(cluster):
    make(cluster, "long")
    cluster.run("produce", "long", stdin=b"0\n" + (b"x" * 99 + b"\n") * 10_000)  # no pipe holds its first fetch
    consumer, lines = member(cluster, "long", "cut-short", 1)
    with consumer:
        consumer.stdout.close()
        assert (consumer.wait(30), b"the last records come again" in consumer.stderr.read()) == (0, True)
    assert lines == [b"0\n"]
    assert cluster.run("consume", "long", "-g", "cut-short", "--from-beginning", "-n", "1") == b"0\n"


@pytest.mark.ci
def test_a_later_commit_does_not_include_records_that_were_not_printed(cluster, monkeypatch):
    make(cluster, "since")
    cluster.run("produce", "since", stdin=b"a\n")

    def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr("cli.records.outputs.printer.Printer.write", interrupt)
    assert here(cluster, "consume", "since", "-g", "unprinted", "--from-beginning")[0] == 130
    assert cluster.run("consume", "since", "-g", "unprinted", "-n", "1", "--timeout", "30") == b"a\n"


@pytest.mark.long
def test_a_member_with_a_blocked_output_keeps_its_partitions_until_it_has_printed(cluster):
    make(cluster, "slow", "-p", "2")
    for partition in "01":
        cluster.run(
            "produce",
            "slow",
            "-p",
            partition,
            stdin=b"".join(b"%s %099d\n" % (partition.encode(), n) for n in range(3000)),
        )
    first, lines = member(cluster, "slow", "patient", 1)
    second = cluster.open("consume", "slow", "-g", "patient", "--from-beginning")
    with first, second:
        readers = [threading.Thread(target=lambda one=one: lines.extend(one.stdout)) for one in (first, second)]
        try:
            readers[1].start()
            wait_until(lambda: len(_members_of(cluster, "patient")) == 2)
            readers[0].start()
            wait_until(lambda: len(set(lines)) == 6000)
        finally:
            for one in (first, second):
                one.send_signal(signal.SIGTERM)
            for reader in filter(threading.Thread.is_alive, readers):
                reader.join()
    assert len(lines) == 6000


@pytest.mark.ci
def test_a_member_that_has_printed_nothing_yet_misses_no_record(cluster):
    """The group's next reader starts where this one waited, not at a later end."""
    make(cluster, "news")
    cluster.run("produce", "news", stdin=b"old\n")
    for _ in range(30):
        assert refusal(cluster, "consume", "news", "-g", "waits", "--timeout", "1")[0] == 5
        if here(cluster, "group", "describe", "waits")[0] == 0:
            break
    assert [(one["current_offset"], one["lag"]) for one in rows(cluster, "describe", "waits")] == [(1, 0)]
    cluster.run("produce", "news", stdin=b"new\n")
    assert cluster.run("consume", "news", "-g", "waits", "-n", "1", "--timeout", "30") == b"new\n"


@pytest.mark.long
def test_two_members_share_the_partitions_and_print_each_record_once(cluster):
    make(cluster, "split", "-p", "4")
    members = [cluster.open("consume", "split", "-g", "pair", "--from-beginning") for _ in range(2)]
    found: list[bytes] = []
    readers = [threading.Thread(target=lambda one=one: found.extend(one.stdout)) for one in members]
    for reader in readers:
        reader.start()
    try:
        while [one["partitions_count"] for one in _members_of(cluster, "pair")] != [2, 2]:
            assert all(one.poll() is None for one in members)
        for partition in range(4):
            lines = b"".join(b"%d:%d\n" % (partition, number) for number in range(5))
            cluster.run("produce", "split", "-p", str(partition), stdin=lines)
        while sum(1 if one["lag"] is None else one["lag"] for one in rows(cluster, "describe", "pair")) != 0:
            assert all(one.poll() is None for one in members)
    finally:
        for one in members:
            one.send_signal(signal.SIGTERM)
            assert one.wait(30) == 130
        for reader in readers:
            reader.join()
        for one in members:
            one.stdout.close()
            one.stderr.close()
    assert sorted(found) == sorted(b"%d:%d\n" % (partition, number) for partition in range(4) for number in range(5))


def _members_of(cluster, group):
    listed = {one["consumer_group_id"] for one in rows(cluster, "list")}
    return rows(cluster, "describe", group, "--members") if group in listed else []


def test_options_that_contradict_a_group_are_refused(cluster):
    for arguments, said in (
        (["-p", "0"], "the group assigns partitions"),
        (["-o", "47"], "kraft group seek"),
        (["--rebalance-timeout", "0"], "at least 1 s"),
        (["-o", "start", "--from-beginning"], "can't be combined"),
    ):
        code, message = refusal(cluster, "consume", "t", "-g", "g", *arguments)
        assert code == 2
        assert said in message
    assert refusal(cluster, "consume", "nothing", "-g", "g")[0] == 3, "who subscribes to nothing waits for ever"
    make(cluster, "unread")
    assert refusal(cluster, "consume", "unread", "-g", "quiet", "--timeout", "1")[0] == 5


def test_a_group_has_settings_before_it_exists(cluster):
    def own():
        return {one["name"]: one["value"] for one in rows(cluster, "config", "later") if not one["is_default"]}

    changed = here(cluster, "group", "config", "later", "-c", "consumer.session.timeout.ms=10s")
    assert changed[:2] == (0, "Changed 1 setting of group later.\n")
    assert own() == {"consumer.session.timeout.ms": "10000"}
    assert "from 100 to" in refusal(cluster, "group", "config", "later", "-c", "consumer.session.timeout.ms=5")[1]
    assert here(cluster, "group", "config", "later", "-d", "consumer.session.timeout.ms")[0] == 0
    assert own() == {}
    shown = [line.split()[:3] for line in here(cluster, "group", "config", "later")[1].splitlines()]
    assert ["share.auto.offset.reset", "earliest", "preset,"] in shown
    assert ["errors.deadletterqueue.topic.name", "dlq.later", "preset,"] in shown


@pytest.mark.ci
def test_a_member_over_http_reads_beside_one_of_kip_848_and_the_tools_show_both(cluster):
    def has_partitions(count):
        consumer.poll(0.05)
        return count == len(consumer.assignment())

    def shim(*arguments):
        return here(cluster, "shims", *arguments, "--bootstrap-server", cluster.kafka_servers)[1]

    make(cluster, "both", "-p", "2")
    cluster.run("produce", "both", "-p", "0", stdin=b"a\n")
    shim("kafka-configs", "--alter", "--group", "mixed", "--add-config", "consumer.heartbeat.interval.ms=100")
    assert "consumer.heartbeat.interval.ms=100 " in shim("kafka-configs", "--describe", "--group", "mixed")
    classic, _ = member(cluster, "both", "mixed", 1)
    settings = {"bootstrap.servers": cluster.kafka_servers, "group.id": "mixed", "group.protocol": "consumer"}
    with classic, contextlib.closing(Consumer(settings)) as consumer:
        try:
            consumer.subscribe(["both"])
            wait_until(lambda: has_partitions(1), "it has its half")
            members = rows(cluster, "describe", "mixed", "--members")
            assert [(one["protocol"], one["partitions_count"]) for one in members] == [("CLASSIC", 1), ("CONSUMER", 1)]
            assert "CONSUMER (mixed)" in shim("kafka-groups", "--list", "--group-type", "consumer")
            assert "mixed" not in shim("kafka-consumer-groups", "--list", "--type", "classic")
        finally:
            classic.terminate()
        wait_until(lambda: has_partitions(2), "it has all")


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_describe_says_that_a_group_has_members_but_no_offsets(cluster, protocol):
    def has_joined():
        consumer.poll(0.05)
        return _members_of(cluster, name)

    name = f"idle-{protocol}"
    make(cluster, name)
    settings = {"bootstrap.servers": cluster.kafka_servers, "group.id": name, "group.protocol": protocol}
    with contextlib.closing(Consumer(settings)) as consumer:
        consumer.subscribe([name])
        wait_until(has_joined, "the consumer is a member")
        wait_until(lambda: rows(cluster, "describe", name), "the member has its partition")
        assert here(cluster, "group", "describe", name)[2] == ""
        assert here(cluster, "topic", "delete", name, "--yes")[0] == 0
        notice = (
            f"Consumer group '{name}' has 1 member, but no committed offsets or assigned partitions to show. "
            "--members lists the members.\n"
        )
        assert here(cluster, "group", "describe", name) == (0, "", notice)
        assert rows(cluster, "describe", name) == []
        wait_until(
            lambda: has_joined() and here(cluster, "group", "describe", name, "--members")[2] == "", "it is stable"
        )


def test_describe_says_that_a_queue_has_no_partitions(cluster):
    make(cluster, "chores")
    assert here(cluster, "group", "seek", "helpers", "--to", "start", "-t", "chores", "--queue")[0] == 0
    assert here(cluster, "group", "describe", "helpers")[2] == ""
    assert here(cluster, "topic", "delete", "chores", "--yes")[0] == 0
    assert here(cluster, "group", "describe", "helpers") == (0, "", "Queue 'helpers' has no partitions to show.\n")


def test_describe_marks_the_member_that_a_rebalance_waits_for(cluster):
    make(cluster, "stalled", "-p", "2")
    settings = {"bootstrap.servers": cluster.kafka_servers, "group.id": "stalled"}

    def marks():
        lines = here(cluster, "group", "describe", "stalled", "--members")[1].splitlines()
        return {line.split()[3]: line.split()[-1] for line in lines}

    with (
        contextlib.closing(Consumer(settings | {"client.id": "new"})) as new,
        contextlib.closing(Consumer(settings | {"client.id": "busy"})) as busy,
    ):
        busy.subscribe(["stalled"], on_revoke=lambda *_: None)  # so that it joins again only in a poll
        wait_until(lambda: busy.poll(0.05) or busy.assignment())
        assert marks() == {"CLIENT-ID": "PROTOCOL", "busy": "CLASSIC"}
        new.subscribe(["stalled"])
        wait_until(lambda: marks() == {"CLIENT-ID": "AWAITED", "busy": "JOIN", "new": "-"})


@pytest.mark.ci
def test_a_worker_says_that_its_queue_is_paused_and_drains_it_after_the_pause(cluster):
    make(cluster, "bills", "-p", "1")
    cluster.run("produce", "bills", stdin=b"job\n")
    here(cluster, "group", "seek", "payers", "--to", "start", "-t", "bills", "--queue")
    assert "Paused queue payers." in here(cluster, "group", "pause", "payers")[1]
    assert [row["consumer_group_id"] for row in rows(cluster, "list", "--state", "paused")] == ["payers"]
    assert "PAUSED" in here(cluster, "group", "list")[1]
    assert "'payers' is paused" in here(cluster, "group", "describe", "payers")[2]
    assert "the queue is paused" in "".join(here(cluster, "group", "jobs", "payers", "-t", "bills", "-p0", "-o0")[1:])
    with cluster.open("work", "bills", "-g", "payers", "--drain", "--", "cat") as worker:
        try:
            assert b"is ready for jobs" in worker.stderr.readline()
            assert b"queue payers is paused" in worker.stderr.readline()
            assert worker.poll() is None
        finally:
            assert rows(cluster, "resume", "payers") == {"consumer_group_id": "payers", "is_paused": False}
        assert (worker.communicate(timeout=60)[0], worker.returncode) == (b"job", 0)


def test_only_a_queue_can_be_paused_and_a_pause_can_be_ended_without_its_queue(cluster):
    make(cluster, "bulletins", "-p", "1")
    here(cluster, "group", "seek", "readers", "--to", "start", "-t", "bulletins")
    for verb in ("pause", "resume"):
        assert "is a consumer group" in refusal(cluster, "group", verb, "readers")[1]
        assert "mistyped" in refusal(cluster, "group", verb, "mistyped")[1]
    here(cluster, "group", "config", "deleted", "-c", "share.paused=true")
    assert here(cluster, "group", "resume", "deleted")[0] == 0
    assert ("share.paused", "false") in [(row["name"], row["value"]) for row in rows(cluster, "config", "deleted")]
