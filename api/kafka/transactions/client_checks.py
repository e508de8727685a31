"""The transactional ids and partitions that clients may use, and the codes that old ones know."""

from api.kafka.context import Caller
from broker.transactions.host import TRANSACTIONS_TOPIC
from broker.transactions.transaction import HTTP_ID_PREFIX
from metadata.image import Image
from metadata.topic_configs import MIRROR_SOURCE
from metadata.versions import check_transactions
from wire.errors import ErrorCode, RefusedError


def check_usable(caller: Caller, transactional_id: str) -> None:
    """Raise a refusal that is fatal to clients if the cluster must be upgraded first, or if the id is a node's.

    These answers have no message, so the node logs the reason.
    """
    context = caller.listener.context
    try:
        check_transactions(context.node.image)
        _check_not_reserved(transactional_id)
    except RefusedError as refused:
        context.refusals.log_once("transaction refused", reason=refused.message)
        raise


def _check_not_reserved(transactional_id: str) -> None:
    if transactional_id.startswith(HTTP_ID_PREFIX):
        raise RefusedError(
            ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            f"ids that begin with {HTTP_ID_PREFIX!r} belong to the nodes: choose another transactional.id",
        )


def has_partition(image: Image, topic_name: str, partition: int) -> bool:
    topic = image.topic(topic_name)
    return topic is not None and 0 <= partition < len(topic.partitions)


def partition_error(image: Image, topic_name: str, partition: int) -> ErrorCode:
    """NONE if the partition can have markers; only coordinators write to their own log."""
    if topic_name == TRANSACTIONS_TOPIC:
        return ErrorCode.INVALID_TOPIC_EXCEPTION
    if not has_partition(image, topic_name, partition):
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    is_read_only = MIRROR_SOURCE in image.topics[image.topic_ids[topic_name]].configs
    return ErrorCode.POLICY_VIOLATION if is_read_only else ErrorCode.NONE


def known_code(refused: RefusedError, version: int, *, fenced_since: int) -> ErrorCode:
    """The code for a version of an API; before PRODUCER_FENCED, INVALID_PRODUCER_EPOCH had its meaning (KIP-588)."""
    if refused.code is ErrorCode.PRODUCER_FENCED and version < fenced_since:
        return ErrorCode.INVALID_PRODUCER_EPOCH
    return refused.code
