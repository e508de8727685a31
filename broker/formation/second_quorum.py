"""Decides whether this node has formed a second quorum by mistake, beside the cluster to which it belongs (V14).

The configuration of a cluster's first node names only that node as a voter, even after the cluster has grown. If the
node starts with an empty disk while the other nodes can't reach it, it forms a new quorum with the same cluster id. The
mistake shows when another node dials it as a member of the older quorum. The node then gives up its own quorum and its
records.

That takes acknowledged records out of service, so the rule is narrow. A quorum that has several voters, or that an
operator has recovered, never gives up. A copy or an earlier generation of this quorum has the same origin, and
therefore does not count as older. The module is pure.
"""

from kraft.peers.origins import is_formed_earlier
from kraft.status import MemberClaim, QuorumStatus
from metadata.image import Image


def claim_to_obey(status: QuorumStatus, image: Image) -> MemberClaim | None:
    """Return an older quorum's claim that this node is its member, if this node must give up its own quorum for it.

    Return None if there is no such claim.
    """
    has_formed_alone = image.first_voters_count == 1 and status.generation == 0
    if not has_formed_alone or status.voter_ids != [status.node_id]:
        return None
    for claim in status.member_claims:
        # A quorum that knows this very directory was copied from it, before either of the two had an origin.
        if is_formed_earlier(claim.origin, than=status.origin) and claim.directory_id != status.directory_id:
            return claim
    return None


def given_up_reason(node_id: int) -> str:
    """Say why a node serves nothing after it has given up its quorum, and what to do."""
    return (
        f"node {node_id} started with an empty disk and began a second cluster with this cluster's id, so it serves "
        "nothing. What clients wrote to it meanwhile is set aside in its log directories. Restart the node: it then "
        "copies its partitions from the other nodes"
    )
