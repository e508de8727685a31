"""A node finds out how much memory it has, and its budgets follow."""

import pytest

from api.http.protocol.errors import ApiError
from api.http.protocol.in_flight import HttpBytesInFlight, RequestBytes
from broker.configuration.broker_configs import describe_setting
from broker.configuration.config import ConfigError, load_config
from broker.configuration.memory_budgets import fit_to_memory, own_bytes, shrunk_limit
from runtime.system.limits import usable_memory_bytes

MIB = 2**20
NO_LIMIT = 9223372036854771712


@pytest.mark.parametrize(
    ("own", "files"),
    [
        ("0::/", {"memory.max": 4096}),
        ("0::/a/b:c", {"a/b:c/memory.max": 4096, "a/memory.max": 8192, "other/memory.max": 1}),
        ("0::/a/b", {"a/b/memory.max": "max", "a/memory.max": 4096}),
        ("4:memory:/a/b\n0::/", {"memory/a/b/memory.limit_in_bytes": NO_LIMIT, "memory/a/memory.limit_in_bytes": 4096}),
        ("5:cpu:/x\n4:memory:/docker/1", {"memory/memory.limit_in_bytes": 4096, "memory/x/memory.limit_in_bytes": 1}),
        ("4:memory:/pod/1", {"memory/memory.stat": "rss 1\nhierarchical_memory_limit 4096\ntotal_rss 1"}),
    ],
)
def test_memory_is_the_lowest_limit_of_the_cgroup_and_its_parents(own, files, tmp_path):
    for name, text in (files | {"own": own}).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert usable_memory_bytes(tmp_path, tmp_path / "own") == 4096


def test_memory_without_cgroups_is_that_of_the_machine(tmp_path):
    assert 128 * MIB < usable_memory_bytes(tmp_path, tmp_path / "missing") < 2**50


@pytest.mark.parametrize(
    ("usable_mib", "settings", "expected_mib"),
    [
        (8192, [], [8192, 256, 128, 100]),
        (512, [], [512, 64, 32, 100]),
        (512, ["queued.max.request.bytes=-1"], [512, 64, 32, 100]),
        (8192, ["node.memory.bytes=256MiB"], [256, 32, 16, 100]),
        (256, ["node.memory.bytes=2GiB"], [2048, 256, 128, 100]),
        (256, ["socket.request.max.bytes=200MiB"], [256, 32, 16, 200]),
        (256, ["queued.max.request.bytes=256MiB", f"log.cleaner.dedupe.buffer.size={128 * MIB}"], [256, 256, 128, 100]),
    ],
)
def test_default_budgets_shrink_but_stated_ones_and_request_limits_stay(usable_mib, settings, expected_mib, tmp_path):
    stated, _ = load_config(None, {}, [f"node.directory={tmp_path}", *settings])
    config = fit_to_memory(stated, usable_mib * MIB, usable_mib * MIB)
    in_force = {
        "node.memory.bytes": config.memory_bytes,
        "queued.max.request.bytes": config.queued_max_request_bytes,
        "log.cleaner.dedupe.buffer.size": config.cleaning.buffer_bytes,
        "socket.request.max.bytes": config.socket_request_max_bytes,
    }
    assert [size_bytes / MIB for size_bytes in in_force.values()] == expected_mib
    assert [int(describe_setting(name, config, {}).value) / MIB for name in in_force] == expected_mib
    assert config.log_dir_producer_memory_bytes == 128 * MIB, "S13"


@pytest.mark.parametrize(
    ("usable_mib", "share_mib", "settings", "expected"),
    [
        (2048, 512, [], (512, 64, 2048, 1000)),
        (1024, 100, [], (128, 16, 1024, 500)),
        (96, 32, [], (96, 12, 96, 46)),
        (2048, 512, ["node.memory.bytes=1GiB"], (1024, 128, 1024, 500)),
    ],
)
def test_a_share_of_memory_shrinks_buffers_but_no_limit_on_state(usable_mib, share_mib, settings, expected, tmp_path):
    stated, _ = load_config(None, {}, [f"node.directory={tmp_path}", *settings])
    config = fit_to_memory(stated, usable_mib * MIB, share_mib * MIB)
    sizes = own_bytes(config), config.queued_max_request_bytes, config.memory_bytes
    assert (*(size_bytes / MIB for size_bytes in sizes), shrunk_limit(1000, config)) == expected


def test_memory_high_bounds_only_the_unthrottled_memory(tmp_path):
    for name, text in {"own": "0::/a", "memory.max": 8192, "memory.high": 4096}.items():
        (tmp_path / name).write_text(f"{text}\n")
    assert [usable_memory_bytes(tmp_path, tmp_path / "own", unthrottled=one) for one in (False, True)] == [8192, 4096]


def test_memory_setting_without_its_unit_is_refused(tmp_path):
    with pytest.raises(ConfigError, match=r"node\.memory\.bytes=512"):
        load_config(None, {}, [f"node.directory={tmp_path}", "node.memory.bytes=512"])


def test_http_body_above_a_shrunk_budget_passes_alone():
    account = HttpBytesInFlight(32 * MIB, alone_bytes_max=256 * MIB)
    small, large, second = (RequestBytes(account) for _ in range(3))
    small.reserve_body(MIB)
    large.reserve_body(30 * MIB)
    large.set_body(200 * MIB)
    with pytest.raises(ApiError):
        second.reserve_body(40 * MIB)
    with pytest.raises(ApiError):
        large.set_body(300 * MIB)
    large.release()
    second.reserve_body(40 * MIB)
