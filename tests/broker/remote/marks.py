"""Write records with marks such as `<gone-trimmed>`, and search a folder's files for them."""

import asyncio
import re

OFTEN = ("log.retention.check.interval.ms=100", "log.cleaner.backoff.ms=50")


def marks_in(folder):
    """The files that have each mark, such as `<gone-trimmed>`."""
    while True:
        found = {}
        try:
            for path in folder.rglob("*"):
                for mark in () if path.is_dir() else re.findall(rb"<((?:gone|kept)-[a-z-]+)>", path.read_bytes()):
                    found.setdefault(mark.decode(), set()).add(str(path.relative_to(folder)))
        except FileNotFoundError:
            continue  # a file may have been renamed, so the search must not just skip it
        return found


async def until_gone(folder, meanwhile=lambda: asyncio.sleep(0.5), timeout_s=40):
    deadline_s = asyncio.get_running_loop().time() + timeout_s
    while left := {mark: files for mark, files in marks_in(folder).items() if mark.startswith("gone")}:
        assert asyncio.get_running_loop().time() < deadline_s, f"still there: {left}"
        await meanwhile()


def body(key, value):
    return {"key": {"type": "STRING", "data": key}, "value": value and {"type": "STRING", "data": value}}


async def put(site, key, value, name="t"):
    await site.http("POST", f"/topics/{name}/partitions/0/records", json=body(key, value))


async def trim(site, offset, name="t"):
    await site.http("POST", f"/topics/{name}/partitions/0/records:trim", json={"before_offset": offset})
