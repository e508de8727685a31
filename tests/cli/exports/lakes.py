"""What the tests of exports share: destinations as their readers see them, and writes to the topic `t`."""

import json
import shutil
from pathlib import Path

from tests.cli.backups.sites import records

PROJECT = Path(__file__).parents[3]


class Lake:
    def export(self, group="g", form="ndjson"):
        """The arguments of the command."""
        return ("consume", "t", *(("-g", group, "--drain") if group else ()), "--to", self.url, "--format", form)

    def files(self):
        """The files that a reader of the topic's folder sees."""
        return {name.removeprefix("t/"): data for name, data in self.all_files().items() if "_kraft/" not in name}

    def documents(self):
        return [json.loads(line) for _, data in sorted(self.files().items()) for line in data.splitlines()]

    def rows(self):
        return sorted((document["partition_id"], document["offset"]) for document in self.documents())


class FolderLake(Lake):
    def __init__(self, path):
        self.url = str(path)
        self.path = path / "t"
        self.state_path = path / "_kraft/t"

    def all_files(self):
        files = (one for one in self.path.parent.rglob("*") if one.is_file())
        return {str(one.relative_to(self.path.parent)): one.read_bytes() for one in files}

    def remove_files(self):
        for name in self.files():
            (self.path / name).unlink()

    def put(self, name, data):
        (self.path.parent / name).parent.mkdir(parents=True, exist_ok=True)
        (self.path.parent / name).write_bytes(data)

    def delete(self, folder):
        shutil.rmtree(self.path.parent / folder)


class BucketLake(Lake):
    def __init__(self, bucket, name):
        self.url = f"s3://bucket/{name}?endpoint={bucket.endpoint}"
        self._bucket = bucket
        self._prefix = f"{name}/"

    def all_files(self):
        files = self._bucket.files.items()
        return {key.removeprefix(self._prefix): data for key, data in files if key.startswith(self._prefix)}

    def remove_files(self):
        for name in self.files():
            del self._bucket.files[f"{self._prefix}t/{name}"]

    def put(self, name, data):
        self._bucket.files[self._prefix + name] = data

    def delete(self, folder):
        for name in self.all_files():
            if name.startswith(f"{folder}/"):
                del self._bucket.files[self._prefix + name]


def rows(*ranges):
    """The partition and offset of each record, from each partition's offsets or their number."""
    ranges = [range(some) if isinstance(some, int) else some for some in ranges]
    return [(partition, offset) for partition, some in enumerate(ranges) for offset in some]


def interrupt(*_, **__):
    raise KeyboardInterrupt


async def write(site, *counts):
    """One batch for each partition."""
    for partition, count in enumerate(counts):
        if count:
            await site.write(records(*[b"value"] * count), partition=partition)


async def trim(site, offset, partition=0):
    await site.http("POST", f"/topics/t/partitions/{partition}/records:trim", json={"before_offset": offset})


async def committed(site, group="g"):
    return {partition: offset for (name, _, partition), (offset, *_) in (await site.offsets()).items() if name == group}
