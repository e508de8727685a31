"""Why a node should get no traffic, for load balancers and `kraft up`."""

from kraft.quorum import MetadataQuorum, QuorumStatus


def readiness_reasons(
    quorum: MetadataQuorum,
    *,
    has_listeners: bool,
    is_draining: bool,
    is_registered: bool,
    is_in_service: bool,
    has_disk: bool,
) -> list[str]:
    """Return the reasons why this node should get no traffic. The list is empty if the node is ready."""
    reasons = []
    if not has_listeners:
        reasons.append("listeners are not open yet")
    if is_draining:
        reasons.append("shutting down")
    if quorum.leader_id is None:
        reasons.append("the metadata quorum has no leader")
    if not is_registered:
        reasons.append("not registered yet")
    elif not is_in_service:
        reasons.append("fenced: the controller has not brought this broker online yet")
    if not has_committed_directory(quorum.status()):
        reasons.append("this voter has a new metadata directory, and does not count until it has caught up")
    if not has_disk:
        reasons.append("every log directory is offline")
    return reasons


def has_committed_directory(status: QuorumStatus) -> bool:
    """Whether the quorum accepts this node's metadata directory.

    The result is False only for a voter with a new, empty directory, which does not count until it has caught up (S16).
    """
    return all(voter.directory_ok for voter in status.voters if voter.node_id == status.node_id)
