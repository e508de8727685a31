"""A node's process reuses the memory of large answers, and gives it back when it is idle."""

import platform
import subprocess
import sys

import pytest

ANSWERS = """
import asyncio, resource
from runtime.system import allocator
from runtime.system.limits import resident_bytes

def faults_of_answer():
    before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    b"".join([b"x" * (size << 20) for size in [1] * 8])
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before

async def main():
    before_bytes = resident_bytes()
    await asyncio.to_thread(faults_of_answer)
    assert min(faults_of_answer() for _ in range(5)) < 100
    assert resident_bytes() > before_bytes + (12 << 20)
    allocator.IDLE_S = 0.02
    releasing = asyncio.create_task(allocator.release_memory_when_idle())
    while resident_bytes() > before_bytes + (4 << 20):
        await asyncio.sleep(0.02)

allocator.keep_free_memory()
asyncio.run(main())
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc has these settings")
def test_large_buffers_of_any_thread_are_reused_and_later_released(pytestconfig):
    subprocess.run([sys.executable, "-c", ANSWERS], cwd=pytestconfig.rootpath, timeout=60, check=True)
