"""`max.decompressed.message.bytes` limits each record of a compressed batch, as in Kafka 4.4."""

import pytest

from logstore.append_rules import check_append
from logstore.log_config import LogConfig
from wire.errors import ErrorCode
from wire.record_batch import Compression, build_batch

CONFIG = LogConfig.from_topic_configs({"max.decompressed.message.bytes": "1000"})
LARGEST_VALUE = 993
"""A record has seven more bytes: attributes, timestamp, offset, no key, two for the value's size, and no headers."""


def batch(*value_sizes, compression):
    return build_batch([(None, bytes(size), (), 1) for size in value_sizes], compression=compression)


@pytest.mark.parametrize("compression", [codec for codec in Compression if codec is not Compression.NONE])
def test_the_limit_applies_to_each_record_and_names_the_first_above_it(compression):
    fitting = batch(LARGEST_VALUE, LARGEST_VALUE, compression=compression)
    assert check_append(fitting, CONFIG, now_ms=1).fault is None
    fault = check_append(fitting + batch(5, LARGEST_VALUE + 1, compression=compression), CONFIG, now_ms=1).fault
    assert fault.code == ErrorCode.INVALID_RECORD
    assert "record 3 of those sent together has 1001 bytes after decompression" in fault.message


def test_an_uncompressed_batch_has_only_the_limit_of_max_message_bytes():
    assert check_append(batch(5_000, compression=Compression.NONE), CONFIG, now_ms=1).fault is None
