"""Advice for a cluster that has grown by nodes, while its votes or its records are still on one of them (pure)."""

from collections.abc import Collection, Iterator

from metadata.image import OPERATIONS_METADATA_VERSION, Image
from metadata.keeping import GROWN_MIN_IN_SYNC_REPLICAS, GROWN_REPLICAS
from metadata.topic_names import INTERNAL_TOPICS


def growth_advice(image: Image, *, voters: Collection[int], wanted_voters: int, generation: int) -> Iterator[str]:
    """What to type so that the cluster outlasts the loss of a node."""
    staying = sorted(one.broker_id for one in image.brokers.values() if one.mark not in ("drained", "lost"))
    if len(voters) == 1 and len(staying) > 1 and wanted_voters <= 1:
        steps = ["add a node"] if len(staying) < GROWN_REPLICAS else []
        steps += ["`kraft cluster upgrade`"] if image.cluster_metadata_version < OPERATIONS_METADATA_VERSION else []
        way = ", then ".join([*steps, "`kraft quorum keep 3`"])
        yield f"node {min(voters)} is the only voter, so its loss stops the cluster; to have three: {way}"
    if min(len(staying), wanted_voters) < GROWN_REPLICAS or (
        image.first_voters_count >= GROWN_REPLICAS and not generation
    ):
        return
    single = [one.name for one in image.topics.values() if not one.grows and one.partitions[0].target_count == 1]
    if single:
        name = min(single, key=lambda name: (name in INTERNAL_TOPICS, name))
        subject = f"{name} has" if len(single) == 1 else f"{len(single):,} topics, such as {name}, have"
        yield (
            f"{subject} one replica by a stated factor, which stays; to have three: `kraft partition move {name} -r "
            f"{GROWN_REPLICAS} --to {','.join(map(str, staying))}`, then `kraft topic config {name} -c "
            f"min.insync.replicas={GROWN_MIN_IN_SYNC_REPLICAS}`"
        )
