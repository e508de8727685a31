"""A cluster in this process with a topic `t` of two partitions, and the two kinds of destination."""

import pytest

from tests.archive.bucket_server import bucket
from tests.cli.backups.conftest import kraft, source, target
from tests.cli.exports.lakes import BucketLake, FolderLake

__all__ = ["bucket", "kraft", "source", "target"]


@pytest.fixture
async def site(source):
    await source.create("t", 2)
    return source


@pytest.fixture
def folder(tmp_path):
    return FolderLake(tmp_path / "lake")


@pytest.fixture(params=["folder", "bucket"])
def new_lake(request, tmp_path, bucket):
    """Makes an empty destination with a name."""
    if request.param == "folder":
        return lambda name: FolderLake(tmp_path / name)
    return lambda name: BucketLake(bucket, name)
