"""Checks which transactional ids and partitions clients may use, and translates error codes for old clients."""

from api.kafka.context import Caller
from broker.transactions.host import TRANSACTIONS_TOPIC
from broker.transactions.transaction import HTTP_ID_PREFIX
from metadata.image import Image
from metadata.topic_configs import MIRROR_SOURCE
from wire.errors import ErrorCode, RefusedError


def check_usable(caller: Caller, transactional_id: str) -> None:
    """Raise RefusedError if the id is reserved for the nodes.

    The error is fatal to clients. The node logs the reason, because the answers of these APIs have no message.
    """
    context = caller.listener.context
    try:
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
    """Return NONE if the partition may be part of a transaction and get markers, or else the error code.

    The topic of transactions is refused because only its coordinators write to it, and a mirror because it is
    read-only.
    """
    if topic_name == TRANSACTIONS_TOPIC:
        return ErrorCode.INVALID_TOPIC_EXCEPTION
    if not has_partition(image, topic_name, partition):
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    is_read_only = MIRROR_SOURCE in image.topics[image.topic_ids[topic_name]].configs
    return ErrorCode.POLICY_VIOLATION if is_read_only else ErrorCode.NONE


def known_code(refused: RefusedError, version: int, *, fenced_since: int) -> ErrorCode:
    """Return the refusal's error code in the form that this version of an API knows.

    Versions before `fenced_since` get INVALID_PRODUCER_EPOCH in place of PRODUCER_FENCED (KIP-588).
    """
    if refused.code is ErrorCode.PRODUCER_FENCED and version < fenced_since:
        return ErrorCode.INVALID_PRODUCER_EPOCH
    return refused.code
