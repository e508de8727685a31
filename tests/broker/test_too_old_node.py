"""A node whose release is older than its cluster's metadata version stops, and says what to do."""

import pytest
from msgspec import structs

from broker.cluster_image import ClusterImage
from broker.errors import ForeignMetadataError
from metadata import codec
from metadata.commands import Proposal, SetMetadataVersion
from metadata.image import LATEST_METADATA_VERSION, Image

LATER = LATEST_METADATA_VERSION + 1
ADVICE = f"too old for its cluster: .* version to {LATER}, .* Install the release that the other nodes run"


def new_image() -> ClusterImage:
    return ClusterImage("c", post=lambda notify: notify(), on_bug=pytest.fail)


def test_the_entry_that_raises_the_version_is_not_applied():
    image = new_image()
    command = SetMetadataVersion(expected_version=1, version=LATER, secret=bytes(16))
    with pytest.raises(ForeignMetadataError, match=ADVICE):
        image.apply(1, codec.encode_proposal(Proposal(command=command)))
    assert image.image.applied_index == 0


@pytest.mark.parametrize("has_new_fields", [False, True])
def test_a_snapshot_of_a_later_version_is_refused_for_its_version(has_new_fields):
    snapshot = codec.encode_snapshot(structs.replace(Image.empty("c"), cluster_metadata_version=LATER))
    if has_new_fields:
        snapshot = snapshot.replace(b"answers", b"unknown")
    with pytest.raises(ForeignMetadataError, match=ADVICE):
        new_image().restore(1, snapshot)
