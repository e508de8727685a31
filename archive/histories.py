"""Decides whether two checkpoints are of the same cluster, and whether one of them continues the other (R8).

The cluster id can't show either, because it is a setting. A cluster that starts again with empty disks gets the same id
from the same configuration. So a cluster is recognized by its *formation*, the random id that it draws when it is
formed, and keeps when it grows or is recovered.

A copy of a cluster's directories has that formation too. The copy and the original each go on with a *history* of their
own, and neither has what the other has written since. The same happens when an operator puts older directories back.
"""

import re
from uuid import UUID

from archive.checkpoints import Checkpoint


def is_of_same_formation(state: Checkpoint, earlier: Checkpoint) -> bool:
    """Whether the cluster whose present state is `state` has made `earlier`, or is a copy of the cluster that has.

    Releases before 0.4.0 record no formation. The other random ids of a cluster then stand in for it: the id of its
    quorum, which changes at each recovery, and the ids of its topics.
    """
    if state.cluster_id != earlier.cluster_id:
        return False
    formation_id = _formation_id(state)
    earlier_id = _formation_id(earlier)
    if formation_id is not None and earlier_id is not None:
        return formation_id == earlier_id
    # A quorum has the formation's id until its first recovery.
    earlier_ids = {earlier.quorum_id, earlier_id} - {None}
    if state.quorum_id in earlier_ids or formation_id in earlier_ids:
        return True
    # If `state` would have none of the earlier topics anyway, nothing shows that this is another cluster.
    topic_ids = {topic.topic_id for topic in earlier.topics if re.fullmatch(state.pattern or ".*", topic.name)}
    return not topic_ids or any(topic.topic_id in topic_ids for topic in state.topics)


def _formation_id(checkpoint: Checkpoint) -> UUID | None:
    return None if checkpoint.history is None else checkpoint.history.formation_id


def continues(later: Checkpoint, earlier: Checkpoint) -> bool:
    """Whether the cluster that made `later` has gone through the state of `earlier`. In doubt, the answer is no.

    If it has, everything that `later` lacks of `earlier` was deleted in that cluster, and was not lost.
    """
    if later.cluster_id != earlier.cluster_id:
        return False
    if earlier.number in later.abandoned_numbers:
        return False
    if later.history is None or earlier.history is None:
        return later.quorum_id == earlier.quorum_id
    timelines = later.history.timelines
    last_id = earlier.history.timelines[-1].timeline_id
    # Each timeline ends where the next begins, and the last ends at the checkpoint.
    last_indexes = [timeline.after_index for timeline in timelines[1:]]
    last_indexes.append(later.history.index)
    return any(
        timeline.timeline_id == last_id and earlier.history.index <= last_index
        for timeline, last_index in zip(timelines, last_indexes, strict=True)
    )
