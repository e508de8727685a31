"""Kafka's own `kafka-dump-log` reads the files of a partition and reports no error."""

import subprocess

import pytest

from logstore.log_config import LogConfig
from logstore.storage import PosixStorage
from tests.clients.installation import MissingError, environment_of, java_tools
from tests.logstore.harness.cleaning_harness import clean, commit
from tests.logstore.harness.owner import Owner
from wire.record_batch import build_batch, check_batches

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]
TOOL = "org.apache.kafka.tools.DumpLogSegments"


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_kafkas_tool_finds_every_indexed_offset(tmp_path, policy):
    config = LogConfig(segment_bytes=60_000, cleanup_policy=policy)
    owner = Owner(PosixStorage(), str(tmp_path / "data")).open(config)
    log = owner.log(config=config)
    for number in range(400):
        records = [(b"k%d" % (number % 250), bytes(number % 300), (), 1000 + number)] * (1 + number % 9)
        buffer = build_batch(records)
        log.append(buffer, check_batches(buffer, max_batch_bytes=1 << 20), leader_epoch=1, now_ms=0)
    log.roll()
    commit(owner, log)
    assert policy == "delete" or clean(log).totals.removed_records > 0
    owner.close()
    files = [str(path) for path in sorted((tmp_path / "data").rglob("*index")) if path.stat().st_size]
    assert len(files) >= 4
    try:
        command = [*java_tools(), TOOL, "--files", ",".join(files)]
    except MissingError as error:
        pytest.skip(str(error))
    ended = subprocess.run(command, capture_output=True, env=environment_of("java"), check=True, timeout=120, text=True)
    assert ended.stdout.count("Dumping ") == len(files)
    assert [line for line in ended.stdout.splitlines() if "ismatch" in line or "ndexed offset" in line] == []
