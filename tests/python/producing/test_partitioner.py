"""Every client must find a key where every other client put it."""

import random

import aiokafka.partitioner
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kraft_log.core.partitioner import TOGETHER_MIN, murmur2, partition_for_key, partitions_for_keys

KAFKA_VECTORS = [  # org.apache.kafka.common.utils.UtilsTest
    (b"21", -973932308),
    (b"foobar", -790332482),
    (b"a-little-bit-long-string", -985981536),
    (b"a-little-bit-longer-string", -1486304829),
    (b"lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58897971),
    (b"abc", 479470107),
]


@pytest.mark.parametrize(("key", "signed"), KAFKA_VECTORS)
def test_hashes_are_those_of_kafkas_own_tests(key, signed):
    assert murmur2(key) == signed % 2**32


@given(st.binary(max_size=200), st.integers(1, 10_000))
def test_a_key_lands_where_another_clients_partitioner_puts_it(key, partitions):
    assert murmur2(key) == aiokafka.partitioner.murmur2(key)
    everywhere = list(range(partitions))
    assert partition_for_key(key, partitions) == aiokafka.partitioner.DefaultPartitioner()(key, everywhere, everywhere)


def test_the_empty_key_is_a_key():
    assert murmur2(b"") == 275646681
    assert 0 <= partition_for_key(b"", 3) < 3


def test_many_keys_go_where_each_would_go_by_itself():
    rng = random.Random(1)
    keys = [rng.randbytes(length) for length in range(40) for _ in range(rng.choice([1, TOGETHER_MIN, 50]))]
    keys += [b"\xff" * 7] * 20 + [b"\0" * 8] * 20
    rng.shuffle(keys)
    for partitions in (1, 6, 10_000):
        assert partitions_for_keys(keys, partitions) == [partition_for_key(key, partitions) for key in keys]
