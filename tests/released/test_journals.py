"""The metadata log of every release replays to the images that the release's own code has got (see `journals.py`)."""

import tarfile
from functools import cache

import msgspec
import pytest

from kraft.snapshot import decode_snapshot
from metadata import codec
from metadata.applying.apply import apply
from metadata.image import Image
from tests.released.journals import ARCHIVE, CLUSTER_ID, COMMITS

FORMATS = range(1, len(COMMITS) + 1)


@cache
def files() -> dict[str, bytes]:
    with tarfile.open(ARCHIVE) as archive:
        return {member.name: archive.extractfile(member).read() for member in archive if member.isfile()}


@pytest.mark.parametrize("number", FORMATS)
def test_the_journal_of_a_stored_cluster_replays_to_the_snapshot_of_its_release(number):
    image = Image.empty(CLUSTER_ID)
    for index, command in msgspec.msgpack.decode(files()[f"{number}/stored"]):
        image = apply(image, index, codec.decode_proposal(command)).image
    assert image.topic("orders") is not None
    assert image == codec.decode_snapshot(decode_snapshot(files()[f"{number}/snapshot"]).state)


@pytest.mark.parametrize("number", FORMATS)
def test_each_entry_has_the_effect_that_it_had_at_each_metadata_version_of_a_release(number):
    names = [name for name in files() if name.startswith(f"{number}/version-")]
    assert names
    for name in names:
        for story in msgspec.msgpack.decode(files()[name]):
            image = Image.empty(CLUSTER_ID)
            for index, command, snapshot in story:
                image = apply(image, index, codec.decode_proposal(command)).image
                assert image == codec.decode_snapshot(snapshot), f"{name}, entry {index}"
