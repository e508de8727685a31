"""The imitated volume keeps its limits and leaves nothing behind, and the rows are judged by their bounds."""

import contextlib
import os
import time
from pathlib import Path

import pytest

from scripts.bench.partitions.__main__ import lines
from scripts.bench.partitions.rows import Bound
from scripts.bench.partitions.volume_server import BURST_S, Limits, Throttle
from scripts.bench.partitions.volumes import limited_volume, missing_requirement


def test_a_volume_allows_a_burst_and_then_its_writes_or_bytes_a_second():
    throttle = Throttle(Limits(500, 100, 1.5))
    ends_s = [throttle.end_s(0, 4096) for _ in range(550)]
    assert [ends_s[0], ends_s[49], ends_s[-1]] == pytest.approx([0.0015, 0.0015, 1.0015])
    assert throttle.end_s(10, 20_000_000) == pytest.approx(10.1015)


def test_a_single_run_that_moves_leaders_is_not_hidden_by_the_median():
    this = [{"p50_ms": 10.0, "moved": moved} for moved in (0, 7, 0)]
    other = [{"p50_ms": 100.0, "moved": 0}] * 3
    own, _, ratio = lines("row", [this, other], [Bound("p50_ms", at_most=0.15)])
    assert own["moved"] == 7
    assert (ratio["p50_ms"], ratio["bound"]) == (0.1, "p50_ms ok (<= 0.15), pairs 0.10 to 0.10")


@pytest.mark.long
@pytest.mark.skipif(missing_requirement() is not None, reason=f"needs {missing_requirement()}")
def test_a_volume_delays_real_syncs_and_is_removed_after_an_interrupt(tmp_path: Path):
    (mount_point := tmp_path / "volume").mkdir()
    with contextlib.suppress(KeyboardInterrupt), limited_volume(mount_point, Limits(100, 100, 0)) as volume:
        began_s, before = time.monotonic(), volume.writes_count()
        with (mount_point / "file").open("wb", buffering=0) as file:
            for _ in range(20):
                file.write(b"x")
                os.fdatasync(file.fileno())
        writes_count = volume.writes_count() - before
        assert 20 <= writes_count <= 100 * (time.monotonic() - began_s + BURST_S)
        raise KeyboardInterrupt
    assert list(tmp_path.rglob("*")) == [mount_point]
    assert str(tmp_path) not in Path("/proc/mounts").read_text()
    assert not [
        file for file in Path("/sys/block").glob("loop*/loop/backing_file") if str(tmp_path) in file.read_text()
    ]
