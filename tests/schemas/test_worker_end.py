"""The worker of a killed node ends silently, because its standard error is the node's log."""

import subprocess
import sys

import msgspec
import pytest

from broker.schemas.jobs import LENGTH_BYTES

PROGRAM = "from broker.schemas import worker; worker.AnyJob = str; worker.work_on = len; worker.main()"
JOB = msgspec.msgpack.encode("a job")
FRAME = len(JOB).to_bytes(LENGTH_BYTES) + JOB


@pytest.mark.parametrize("sent", [FRAME, FRAME[:-1], FRAME[:1]], ids=["a whole job", "half a job", "half a length"])
def test_a_worker_prints_nothing_when_its_node_dies(sent):
    pipe = subprocess.PIPE
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM, "", str(2**30)], stdin=pipe, stdout=pipe, stderr=pipe
    ) as worker:
        worker.stdout.close()
        worker.stdin.write(sent)
        worker.stdin.close()
        assert worker.stderr.read() == b""
