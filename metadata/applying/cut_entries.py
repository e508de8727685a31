"""Notes the cuts of partitions: the events after which a log may lack records that were committed before (G4).

A cut is a recovery, an unclean election, the take-over of a store, or a broker's report that its log has become
shorter. It is named by the first leader epoch after it. The metadata does not know at which offset the log was cut:
that is where this epoch begins in the leader's log. The coordinators of groups ask for it (`broker/groups/cuts.py`).
"""

from collections.abc import Collection
from typing import Final

from msgspec import structs

from metadata.image import SAFEGUARDS_METADATA_VERSION, Image, Topic

CUTS_KEPT: Final = 8
"""For each partition. A coordinator deals with a cut within seconds, so earlier ones matter only if it was away."""


def with_cuts(image: Image, topic: Topic, partitions: Collection[int]) -> Topic:
    """Return the topic with a cut before the present leader epoch of each of these partitions.

    The topic is unchanged while the cluster may have nodes that could not read that.
    """
    if not partitions or image.cluster_metadata_version < SAFEGUARDS_METADATA_VERSION:
        return topic
    added = {index: (*topic.cuts_of(index), topic.partitions[index].leader_epoch)[-CUTS_KEPT:] for index in partitions}
    return structs.replace(topic, cut_epochs={**(topic.cut_epochs or {}), **added})
