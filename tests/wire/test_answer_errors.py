"""The error codes of answers, wherever the message has them."""

from uuid import UUID

from wire.answer_errors import error_codes
from wire.errors import ErrorCode
from wire.messages import API
from wire.messages.fetch import FetchableTopicResponse, FetchResponse, PartitionData
from wire.messages.metadata import MetadataResponse
from wire.messages.produce import PartitionProduceResponse, ProduceResponse, TopicProduceResponse

TOPIC = UUID(int=1)


def test_each_partition_that_failed_has_its_code():
    codes = [0, ErrorCode.NOT_LEADER_OR_FOLLOWER, 0, ErrorCode.CORRUPT_MESSAGE, ErrorCode.CORRUPT_MESSAGE]
    partitions = [PartitionProduceResponse(index, code) for index, code in enumerate(codes)]
    assert error_codes(ProduceResponse([TopicProduceResponse("t", TOPIC, partitions)])) == [6, 2, 2]


def test_the_answer_s_own_code_counts_too():
    assert error_codes(FetchResponse(error_code=ErrorCode.UNSUPPORTED_VERSION)) == [35]
    topics = [FetchableTopicResponse("t", partitions=[PartitionData(0, ErrorCode.OFFSET_OUT_OF_RANGE)])]
    assert error_codes(FetchResponse(error_code=ErrorCode.INVALID_FETCH_SESSION_EPOCH, responses=topics)) == [71, 1]


def test_every_api_is_readable():
    """Also with its defaults, which may be null."""
    for api in API.values():
        assert error_codes(api.response()) == [], api.name
    assert error_codes(MetadataResponse()) == []
