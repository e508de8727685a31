"""Columns give the same bytes as the encoder that takes one record at a time."""

import random

import pytest

from wire.record_batch import assemble_batch, build_batch
from wire.record_columns import encode_columns

NOW_MS = 1_700_000_000_000
SIZES = (0, 1, 2, 5, 20, 54, 55, 56, 57, 58, 63, 64, 65, 200, 8182, 8191, 8192, 9000)
"""Around those at which a length takes a byte more."""


@pytest.mark.parametrize("count", [1, 2, 64, 65, 130, 8200])
def test_columns_are_encoded_as_their_records(count):
    chance = random.Random(count)
    sizes = SIZES if count < 1000 else SIZES[:8]
    for has_keys, headers in ((False, ()), (True, ()), (True, (("a", b"1"), ("é", None)))):
        values = [chance.randbytes(chance.choice(sizes)) for _ in range(count)]
        keys = values[::-1] if has_keys else None
        records = [(keys and keys[index], value, headers, NOW_MS) for index, value in enumerate(values)]
        batch = assemble_batch(encode_columns(keys, values, headers), count=count, timestamps=(NOW_MS, NOW_MS))
        assert batch == build_batch(records)
