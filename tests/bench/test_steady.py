"""The steady load counts a stall for every record that it delays, and its table shows that."""

from scripts.bench.steady import latency
from scripts.bench.steady.__main__ import ROWS, latency_lines
from scripts.bench.steady.latency import Run


class VirtualTime:
    now_s = 0.0

    def monotonic(self):
        return self.now_s

    def sleep(self, seconds):
        self.now_s += seconds


def test_one_slow_sync_counts_for_all_records_that_were_due_meanwhile(tmp_path, monkeypatch):
    clock, stalls_s = VirtualTime(), [0.5]
    monkeypatch.setattr(latency, "time", clock)
    monkeypatch.setattr("os.fdatasync", lambda _: clock.sleep(stalls_s.pop() if stalls_s else 0.001))
    run = latency.through_bare_loop(tmp_path, per_s=1000, seconds=2)
    assert (tmp_path / "bare").stat().st_size == 2000 * 1024
    assert 400 < sum(us > 100_000 for us in run.latencies_us) < 430
    assert max(run.latencies_us[1000:]) < 20_000


def test_the_bound_on_one_node_is_relative_to_the_slower_of_kafka_and_the_disk():
    runs = {"Kraft": Run([9000], 1), "Kafka": Run([3000], 1, cpu_s=1, jit_s=0.3), "bare loop": Run([4000], 1)}
    kraft, kafka, _ = latency_lines(ROWS["one-node"], runs)
    assert (kraft["bound"], kafka["side"]) == ("2.25 of bare loop: OVER (<= 2)", "Kafka (JIT 30%)")
