"""`kraft produce` writes each line exactly once, and reports what was acknowledged after a failure."""

import json
import os
import threading

import pytest

from cli.records.inputs.line_runs import RUN_RECORDS
from cli.records.inputs.line_source import LINE_BYTES_MAX, LineFormat, runs
from cli.terminal.failure import Failure
from kraft_log.core.partitioner import partition_for_key


def unavailable(outcome: str):
    return 503, {"error_code": 50003, "message": "the leader is gone", "outcome": outcome}


def test_each_line_becomes_a_record_byte_for_byte(kraft, cluster):
    cluster.add_topic("a", 1)
    ended = kraft("produce", "a", stdin=b"one\n\n two \r\nthree\tx\nlast without newline")
    assert ended.code == 0
    assert cluster.values("a") == ["one", "", " two \r", "three\tx", "last without newline"]
    assert ended.out.startswith("Wrote 5 records (")


def test_keys_go_to_the_partitions_that_kafka_clients_choose(kraft, cluster):
    cluster.add_topic("a", 6)
    stdin = b"".join(b"key-%d:value:%d\n" % (i % 20, i) for i in range(200))
    assert kraft("produce", "a", "-K", ":", stdin=stdin).code == 0
    for partition, log in enumerate(cluster.topics["a"]):
        for record in log:
            assert partition_for_key(record["key"]["data"].encode(), 6) == partition
    assert set(cluster.values("a")) == {f"value:{i}" for i in range(200)}


def test_one_key_and_one_partition_for_all(kraft, cluster):
    cluster.add_topic("a", 3)
    assert kraft("produce", "a", "-k", "same", "-p", "2", stdin=b"x\ny\n").code == 0
    assert [record["key"]["data"] for record in cluster.topics["a"][2]] == ["same", "same"]
    assert kraft("produce", "a", "-p", "3", stdin=b"x\n").code == 3
    assert kraft("produce", "a", "-k", "x", "-K", ":", stdin=b"x\n").code == 2


@pytest.mark.sampled(2)
@pytest.mark.parametrize("codec", ["gzip", "snappy", "lz4", "zstd"])
def test_batches_are_compressed(kraft, cluster, codec):
    cluster.add_topic("a", 1)
    assert kraft("produce", "a", "-z", codec, stdin=b"x\n" * 1000).code == 0
    assert len(cluster.values("a")) == 1000


def test_a_script_gets_the_offsets(kraft, cluster):
    cluster.add_topic("a", 1)
    cluster.add_record("a", 0, "before")
    ended = kraft("produce", "a", "--format", "json", stdin=b"x\ny\n")
    assert json.loads(ended.out)["partitions"] == [
        {"partition_id": 0, "records": 2, "first_offset": 1, "last_offset": 2}
    ]
    assert kraft("produce", "a", "-q", stdin=b"x\n").out == ""


def test_acks_are_passed_on(kraft, cluster):
    cluster.add_topic("a", 1)
    kraft("produce", "a", "--acks", "1", stdin=b"x\n")
    assert cluster.requests[-1][1].endswith("/records?acks=1")


@pytest.mark.ci
def test_a_failure_reports_the_acknowledged_records_and_where_to_resume(kraft, cluster):
    cluster.add_topic("a", 1)
    writes: list[str] = []

    def third_write_fails(method, target):
        if method != "POST" or not target.endswith("/records?acks=1"):
            return None
        writes.append(target)
        return unavailable("not_written") if len(writes) > 2 else None

    cluster.rules.append(third_write_fails)
    stdin = b"".join(b"%d\n" % i for i in range(3 * RUN_RECORDS))
    ended = kraft("produce", "a", "--acks", "1", "--timeout", "4", stdin=stdin)
    assert ended.code == 5
    assert "the leader is gone" in ended.err
    assert "20,000 records acknowledged. To write what is missing from line 20001 on" in ended.err
    cluster.rules.clear()
    assert kraft("produce", "a", "--resume-at", "20001", stdin=stdin).code == 0
    assert cluster.values("a") == [str(i) for i in range(3 * RUN_RECORDS)]


def test_without_a_producer_id_a_batch_in_doubt_is_not_sent_again(kraft, cluster):
    cluster.add_topic("a", 1)
    cluster.rules.append(lambda _, target: unavailable("unknown") if "/records" in target else None)
    ended = kraft("produce", "a", "--acks", "1", stdin=b"x\ny\n")
    assert ended.code == 5
    assert "lines 1 to 2" in ended.err
    assert "may or may not have been written" in ended.err
    assert sum("/records" in target for _, target in cluster.requests) == 1


def test_without_a_producer_id_a_batch_is_not_sent_again_after_a_broken_connection(kraft, cluster):
    cluster.add_topic("a", 1)
    cluster.rules.append(lambda method, _: "drop" if method == "POST" else None)
    ended = kraft("produce", "a", "--acks", "1", stdin=b"x\ny\n")
    assert ended.code == 5
    assert "0 records acknowledged" in ended.err
    assert sum(method == "POST" for method, _ in cluster.requests) == 1


@pytest.mark.ci
def test_a_lost_answer_loses_and_duplicates_no_record(kraft, cluster):
    cluster.add_topic("a", 1)
    cluster.hang_up_after = [True, False, True, True]
    stdin = b"".join(b"%d\n" % i for i in range(3 * RUN_RECORDS))
    ended = kraft("produce", "a", "--format", "json", stdin=stdin)
    assert ended.code == 0
    assert cluster.values("a") == [str(i) for i in range(3 * RUN_RECORDS)]
    (receipt,) = json.loads(ended.out)["partitions"]
    assert (receipt["first_offset"], receipt["last_offset"]) == (0, 3 * RUN_RECORDS - 1)


def test_during_a_failover_a_batch_in_doubt_stays_with_its_partition(kraft, cluster):
    """After a lost answer and without a leader, another partition would get duplicates."""
    cluster.add_topic("a", 3)
    cluster.hang_up_after = [True]
    left = [unavailable("not_written")] * 3

    def leaderless_afterwards(_, target):
        return left.pop() if "/records" in target and sum(map(len, cluster.topics["a"])) and left else None

    cluster.rules.append(leaderless_afterwards)
    assert kraft("produce", "a", stdin=b"x\n").code == 0
    assert cluster.values("a") == ["x"]
    assert left == []


def test_the_producer_waits_for_a_server_that_is_away_for_a_moment(kraft, cluster):
    cluster.add_topic("a", 1)
    left = ["drop"] * 5
    cluster.rules.append(lambda _, target: left.pop() if "/records" in target and left else None)
    assert kraft("produce", "a", stdin=b"x\n").code == 0
    assert cluster.values("a") == ["x"]


def test_an_unknown_outcome_is_reported(kraft, cluster):
    cluster.add_topic("a", 1)
    cluster.rules.append(lambda _, target: unavailable("unknown") if "/records" in target else None)
    ended = kraft("produce", "a", "--timeout", "2", stdin=b"x\ny\n")
    assert ended.code == 5
    assert "the leader is gone" in ended.err
    assert "0 records acknowledged, 2 with an unknown outcome" in ended.err


def test_a_producer_whose_topic_was_restored_gets_another_id(kraft, cluster):
    cluster.add_topic("a", 1)
    unknown = {"error_code": 40901, "message": "its first sequence must be 0", "outcome": "not_written"}
    too_large = {"error_code": 41301, "message": "too large", "outcome": "not_written"}
    left = [(409, unknown), None, (413, too_large)]  # the two halves are two batches
    cluster.rules.append(lambda _, target: left.pop() if "/records" in target and left else None)
    assert "Wrote 2 records" in kraft("produce", "a", stdin=b"x\ny\n").out
    assert sum(target.endswith("/producers") for _, target in cluster.requests) == 2


def test_a_duplicate_counts_as_written(kraft, cluster):
    cluster.add_topic("a", 1)
    before = {"error_code": 40902, "message": "written before", "outcome": "written"}
    left = [(409, before)]
    cluster.rules.append(lambda _, target: left.pop() if "/records" in target and left else None)
    assert "Wrote 1 record" in kraft("produce", "a", stdin=b"x\n").out


def test_partitions_without_a_leader_get_no_records(kraft, cluster):
    cluster.add_topic("a", 3)
    cluster.leaderless = {0, 1}
    assert kraft("produce", "a", stdin=b"x\n").code == 0
    assert [record["value"]["data"] for record in cluster.topics["a"][2]] == ["x"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("acks", ["all", "1"])
def test_partitions_that_lose_their_leader_get_no_more_records(kraft, cluster, monkeypatch, acks):
    monkeypatch.setattr("cli.records.producing.producer.LEADERS_AGE_S_MIN", 0)
    monkeypatch.setattr("cli.records.producing.producer.LEADERS_AGE_S_MAX", 0)
    cluster.add_topic("a", 3)
    cluster.rules.append(lambda _, target: cluster.leaderless.update({0, 1}) if "/records" in target else None)
    assert kraft("produce", "a", "--acks", acks, stdin=b"x\n" * (2 * RUN_RECORDS + 1)).code == 0
    writes = [target for _, target in cluster.requests if "/records" in target]
    assert ["/partitions/2/" in target for target in writes[1:]] == [True, True]


def test_a_batch_stays_with_the_partition_that_has_refused_a_copy_of_it(kraft, cluster):
    """A proxy delivers the batch twice, and passes on only the refusal of the second copy (P2)."""
    cluster.add_topic("a", 2)
    real, left = cluster.answer, [unavailable("not_written")]

    def hide_first_answer(method, target, body):
        answer = real(method, target, body)
        return left.pop() if "/records" in target and left else answer

    cluster.answer = hide_first_answer
    assert kraft("produce", "a", stdin=b"x\n").code == 0
    assert cluster.values("a") == ["x"]


def test_the_acknowledged_half_of_a_batch_is_not_sent_again(kraft, cluster):
    cluster.add_topic("a", 2)
    left = [None, (413, None)]
    cluster.rules.append(
        lambda _, target: None if "/records" not in target else left.pop() if left else unavailable("not_written")
    )
    ended = kraft("produce", "a", "--timeout", "2", stdin=b"x\ny\n")
    assert ended.code == 5
    assert "missing from line 2 on" in ended.err
    assert "may or may not" not in ended.err
    assert len({target.partition("?")[0] for _, target in cluster.requests if "/records" in target}) == 1


@pytest.mark.ci
def test_a_batch_that_is_too_large_is_halved_and_a_record_is_refused(kraft, cluster):
    cluster.add_topic("a", 1)
    real = cluster.answer

    def small_only(method, target, body):
        if method == "POST" and len(body) > 400:
            cluster.requests.append((method, target))
            return 413, {"error_code": 413, "message": "the record is above 400 bytes", "outcome": "not_written"}
        return real(method, target, body)

    cluster.answer = small_only
    lines = [b"%d" % i for i in range(500)]
    assert kraft("produce", "a", stdin=b"\n".join(lines)).code == 0
    assert cluster.values("a") == [line.decode() for line in lines]
    ended = kraft("produce", "a", stdin=b"small\n" + b"x" * 1000)
    assert ended.code == 1
    assert "line 2: the record is above 400 bytes" in ended.err
    assert "1 record acknowledged. To write what is missing from line 2 on" in ended.err


def test_a_line_without_a_key_ends_the_command_and_is_named(kraft, cluster):
    cluster.add_topic("a", 1)
    ended = kraft("produce", "a", "-K", "=", stdin=b"k=v\nnothing here\n")
    assert ended.code == 1
    assert "line 2 has no key separator '='" in ended.err


def test_a_missing_topic_ends_with_3(kraft):
    assert kraft("produce", "nothing", stdin=b"x\n").code == 3


def test_lines_of_a_slow_writer_are_sent_at_once():
    reader, writer = os.pipe()
    found = runs(reader, LineFormat())
    os.write(writer, b"one\ntwo\nthr")
    assert [line.value for line in next(found)] == [b"one", b"two"]
    os.write(writer, b"ee\n")
    assert [(line.number, line.value) for line in next(found)] == [(3, b"three")]
    os.close(writer)
    assert list(found) == []
    os.close(reader)


@pytest.mark.ci
def test_a_line_without_an_end_is_refused_before_it_fills_the_memory():
    reader, writer = os.pipe()

    def write_for_ever() -> None:
        try:
            for _ in range(LINE_BYTES_MAX // 65536 + 100):
                os.write(writer, b"x" * 65536)
        except BrokenPipeError:
            pass
        os.close(writer)

    thread = threading.Thread(target=write_for_ever)
    thread.start()
    with pytest.raises(Failure, match="line 1 is longer than 64 MiB"):
        list(runs(reader, LineFormat()))
    os.close(reader)
    thread.join(10)


def test_tombstones_are_written_on_request():
    line_format = LineFormat(key_separator=b":", null_marker=b"NULL")
    assert line_format.parse(1, b"k:NULL")[:3] == (1, b"k", None)
    assert line_format.parse(1, b"NULL:v")[:3] == (1, None, b"v")


@pytest.mark.parametrize("partitions", [1, 3])
def test_above_a_quota_it_waits_and_goes_on(kraft, cluster, partitions):
    cluster.add_topic("slow", partitions)
    left = [429, 429]
    refusal = {"error_code": 42901, "message": "above the quota", "outcome": "not_written", "retry_after_s": 0.01}
    cluster.rules.append(lambda _, target: (left.pop(), refusal) if left and "/records" in target else None)
    assert kraft("produce", "slow", stdin=b"a\nb\n").code == 0
    assert cluster.values("slow") == ["a", "b"]


KEYED = b"".join(b"k%d:%d\n" % (number, number) for number in range(30))


def writes_of(cluster):
    return [target.partition("?")[0].rpartition("/")[2] for _, target in cluster.requests if "/records" in target]


@pytest.mark.parametrize(("acks", "expected"), [("all", ["records:bundle"]), ("1", ["records"] * 3)])
def test_only_numbered_batches_share_a_request(kraft, cluster, acks, expected):
    cluster.add_topic("a", 3)
    assert "Wrote 30 records" in kraft("produce", "a", "-K", ":", "--acks", acks, stdin=KEYED).out
    assert writes_of(cluster) == expected


@pytest.mark.sampled(2)
@pytest.mark.parametrize("response", ["drop", (404, b"<html>"), (413, b"<html>"), unavailable("not_written")])
def test_p2_the_parts_of_a_failed_bundle_go_again_as_they_were(kraft, cluster, response):
    cluster.add_topic("a", 3)
    real, bodies = cluster.answer, []

    def hide_response(method, target, body):
        answer = real(method, target, body)
        bodies.extend([body] * ("/records" in target))
        return response if "/records:bundle" in target else answer

    cluster.answer = hide_response
    assert "Wrote 30 records" in kraft("produce", "a", "-K", ":", stdin=KEYED).out
    assert writes_of(cluster) == ["records:bundle", *["records"] * 3]
    assert all(body in bodies[0] for body in bodies)
    assert sorted(map(int, cluster.values("a"))) == list(range(30))


def test_s15_a_refusal_after_a_lost_bundle_leaves_all_its_records_in_doubt(kraft, cluster):
    cluster.add_topic("a", 3)
    cluster.hang_up_after.append(True)
    too_large = 413, {"error_code": 413, "message": "too large", "outcome": "not_written"}
    cluster.rules.append(lambda _, target: too_large if "/records?" in target else None)
    ended = kraft("produce", "a", "-K", ":", stdin=KEYED)
    assert "0 records acknowledged, 30 with an unknown outcome" in ended.err
    assert len(writes_of(cluster)) <= 1 + 3
